//! Finds a member by its disk: the membership has its old address until a leader has recorded the new one.

use std::time::Duration;

use roadstead_proto::metadata::v1 as wire;
use tokio::time::timeout;
use tonic::Status;

use super::{Lane, PeerNetwork};
use crate::types::Member;

/// A connection and a round trip on a busy machine.
const IDENTIFY_WITHIN: Duration = Duration::from_secs(2);

impl PeerNetwork {
    /// Asks the member at an address for its id and incarnation.
    pub(crate) async fn identify(
        &self,
        addr: &str,
        question: wire::IdentifyRequest,
    ) -> Result<wire::IdentifyResponse, Status> {
        let mut peer = self.peer(addr, Lane::Raft)?;
        match timeout(IDENTIFY_WITHIN, peer.identify(question)).await {
            Ok(answer) => Ok(answer?.into_inner()),
            Err(_elapsed) => Err(Status::unavailable("no answer")),
        }
    }

    /// The answer of the member with that disk, if it runs at the address.
    pub(crate) async fn find(&self, member: &Member, addr: &str) -> Option<wire::IdentifyResponse> {
        let found = self.identify(addr, wire::IdentifyRequest::default()).await;
        found.ok().filter(|it| it.incarnation == member.incarnation)
    }

    /// The present address of a member of the membership.
    pub(crate) fn locate(&self, member: &Member) -> String {
        match self.moves.lock().get(&member.incarnation) {
            Some((from, to)) if *from == member.addr => to.clone(),
            _ => member.addr.clone(),
        }
    }

    /// Calls a member at `addr` from now on, if its disk answers there.
    pub(crate) async fn follow(&self, member: &Member, addr: String) -> Result<(), Status> {
        if addr != self.locate(member) {
            let text = || Status::unavailable(format!("it cannot call this member at {addr}"));
            self.find(member, &addr).await.ok_or_else(text)?;
            tracing::info!(from = member.addr, to = addr, "a member has a new address");
            self.moves
                .lock()
                .insert(member.incarnation, (member.addr.clone(), addr));
        }
        Ok(())
    }
}
