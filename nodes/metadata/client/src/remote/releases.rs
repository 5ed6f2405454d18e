//! Keeps a process from starting in a running cluster of an outdated release.

use std::time::Duration;

use roadstead_machine::{Nodes, decode_nodes};
use roadstead_proto::metadata::v1::StatusResponse;
use roadstead_util::{OutdatedProcess, is_outdated};
use tokio::time::{sleep, timeout};

use super::RemoteMetadata;
use super::last_known::{ANSWER_WITHIN, prompt_answers};
use crate::Metadata as _;
use crate::address::LATE_BY;

/// Two renewals of an outdated node.
const RENEWS_WITHIN: Duration = Duration::from_secs(3);

impl RemoteMetadata {
    /// Fails if such members or nodes run. Members that do not answer in time count as stopped.
    pub async fn check_releases(
        &self,
        own_version: &str,
        within: Duration,
    ) -> Result<(), OutdatedProcess> {
        let ask = |addr: String| async move { self.group.ask_status(&addr, ANSWER_WITHIN).await };
        let asked = prompt_answers(self.group.members().into_iter().map(ask).collect());
        let members = timeout(within, asked).await.unwrap_or_default();
        if let Some(id) = outdated_member(&members, own_version) {
            return Err(OutdatedProcess(format!("member {id}")));
        }
        // A cluster that was killed leaves its leases behind: only a further renewal shows that a node runs.
        let has_outdated = |nodes: Nodes| nodes.values().any(|node| is_outdated(&node.version));
        let mut led = members.iter().filter(|member| member.leader.is_some());
        let has_leases = led.any(|member| decode_nodes(&member.nodes).is_ok_and(has_outdated));
        if !has_leases || self.outdated_node().await.is_none() {
            return Ok(());
        }
        sleep(RENEWS_WITHIN + LATE_BY).await;
        self.outdated_node().await.map_or(Ok(()), Err)
    }

    /// An outdated node whose lease has just been renewed: a leader of the previous release still does that.
    async fn outdated_node(&self) -> Option<OutdatedProcess> {
        let view = self.cluster_view().await.ok()?;
        let renewed = view.last_renewed.iter().filter(|it| *it.1 < RENEWS_WITHIN);
        let mut nodes = renewed.filter_map(|(id, _)| view.nodes.get(id));
        let node = nodes.find(|node| is_outdated(&node.version))?;
        Some(OutdatedProcess(format!("the node at {}", node.address)))
    }
}

/// An outdated member that takes part in the group. If the other members keep it out, it must not stop their restarts.
fn outdated_member(members: &[StatusResponse], own_version: &str) -> Option<u64> {
    // Members of the previous release still work with releases that this one refuses.
    let is_kept_out = members.iter().any(|member| member.version == own_version);
    let mut outdated = members.iter().filter(|member| is_outdated(&member.version));
    let found = outdated.find(|member| !is_kept_out || member.leader == Some(member.id));
    found.map(|member| member.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_member_stops_a_start_unless_members_of_this_program_keep_it_out() {
        const OWN: &str = "9.0.0+abc1234";
        for (versions, leader, expected) in [
            (["1.1.0", "1.1.0"], None, Some(1)),
            (["1.1.0+8bb8d02", "0.1.0+1bcae64"], Some(1), Some(1)),
            ([OWN, "1.1.0"], Some(2), Some(2)),
            ([OWN, "1.1.0"], Some(1), None),
            ([OWN, "1.1.0"], None, None),
            (["1.2.0+1978eb5", "1.1.0"], Some(1), Some(2)),
            (["1.2.0+1978eb5", "1.2.0"], Some(1), None),
        ] {
            let status = |(id, version): (u64, &str)| StatusResponse {
                id,
                version: version.to_owned(),
                leader,
                ..StatusResponse::default()
            };
            let members: Vec<_> = (1..).zip(versions).map(status).collect();
            assert_eq!(outdated_member(&members, OWN), expected, "{versions:?}");
        }
    }
}
