//! The status of the members, and changes of the group.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_client::ClusterClient;
use tonic::Code;

use super::retry::admin_error;
use super::{RemoteMetadata, group_client};
use crate::MemberAnswer;
use crate::transport::look_up_ahead;

/// Why a change or a status of the group failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct AdminError(pub String);

impl RemoteMetadata {
    /// Resolves the names of the configured members. A command starts without known addresses, so a slow resolver would use
    /// up the time of its calls, and healthy members would seem silent.
    pub async fn look_up_members(&self) {
        let members = self.group.members();
        join_all(members.iter().map(String::as_str).map(look_up_ahead)).await;
    }

    /// The status of each configured member, and of further members that those report.
    pub async fn status(&self) -> Vec<MemberAnswer> {
        self.status_within(group_client::STATUS_WITHIN).await
    }

    /// The same, with this time for each answer.
    pub async fn status_within(&self, within: Duration) -> Vec<MemberAnswer> {
        let began = tokio::time::Instant::now();
        let mut all = self.ask_each(self.group.members(), within).await;
        let answers = all.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let known = answers.flat_map(|status| status.members.iter().map(|member| &member.addr));
        let queried: BTreeSet<&String> = all.iter().map(|(addr, _)| addr).collect();
        let more: BTreeSet<String> = known
            .filter(|addr| !queried.contains(addr))
            .cloned()
            .collect();

        // A silent member must not double the wait.
        let left = within.saturating_sub(began.elapsed()).max(within / 2);
        all.extend(self.ask_each(more, left).await);
        all
    }

    /// All at once, since an unavailable member costs the whole timeout.
    async fn ask_each(
        &self,
        members: impl IntoIterator<Item = String>,
        within: Duration,
    ) -> Vec<MemberAnswer> {
        let queries = members.into_iter().map(async |addr| {
            let answer = self.status_of(&addr, within).await;
            (addr, answer)
        });
        join_all(queries).await
    }

    /// The status of the member at an address.
    pub async fn status_of(
        &self,
        addr: &str,
        within: Duration,
    ) -> Result<wire::StatusResponse, AdminError> {
        let answer = self.group.ask_status(addr, within).await;
        answer.map_err(|status| admin_error(&status))
    }

    /// Asks a member of a lost group to start again blank. Returns whether the member at `addr` has another disk now.
    pub async fn retire(&self, addr: &str, incarnation: &[u8]) -> Result<bool, AdminError> {
        let failed =
            |reason: &str| AdminError(format!("the member at {addr} keeps its log: {reason}"));
        let connection = self
            .group
            .connection(addr)
            .map_err(|it| failed(&it.to_string()))?;
        let incarnation = incarnation.to_vec();
        match ClusterClient::new(connection)
            .retire(wire::RetireRequest { incarnation })
            .await
        {
            Err(status) if status.code() == Code::AlreadyExists => Err(failed(status.message())),
            answer => Ok(answer.is_ok()),
        }
    }

    /// Adds a blank member that runs at `addr`.
    pub async fn add(&self, id: u64, addr: &str) -> Result<(), AdminError> {
        let addr = addr.to_owned();
        self.group
            .administer(self.budget, move |mut cluster| {
                let addr = addr.clone();
                async move {
                    let request = wire::AddMemberRequest { id, addr };
                    cluster.add_member(request).await.map(|_done| ())
                }
            })
            .await
    }

    /// Removes a member from the group.
    pub async fn remove(&self, id: u64) -> Result<(), AdminError> {
        self.group
            .administer(self.budget, move |mut cluster| async move {
                let request = wire::RemoveMemberRequest { id };
                cluster.remove_member(request).await.map(|_done| ())
            })
            .await
    }
}
