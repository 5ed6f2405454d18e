//! Moves of tags that a node has missed. The entries carry a position in the leader's relay, also on the disk.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_metadata_client::{PollTagsRequest, PollTagsResponse, RelayPosition, Unavailable};
use roadstead_oci::Name;
use tokio::time::sleep;

use crate::cluster::{POLL_TIMEOUT, RETRY_PAUSE};
use crate::link::Link;
use crate::state::LastKnownState;

/// The epoch of no node: such a poll needs no lease, acknowledges nothing, and no push waits for it.
const ONLOOKER: u64 = u64::MAX;

impl LastKnownState {
    /// Keeps up with the relay, which remembers only its latest tags. Never ends.
    pub(crate) async fn follow_moves(&self) {
        loop {
            if let Err(error) = self.read_moves(POLL_TIMEOUT).await {
                tracing::debug!(%error, "could not read the tags that other nodes have moved for last-known content");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Invalidates the tags that were relayed before this call.
    pub(crate) async fn read_moves(&self, mut wait: Duration) -> Result<(), Unavailable> {
        loop {
            let asked = self.follower.position.lock().tags;
            let poll = PollTagsRequest {
                epoch: ONLOOKER,
                known: asked.map(|(term, leader, number)| RelayPosition {
                    term,
                    leader,
                    number,
                }),
                wait: roadstead_util::millis(wait),
            };
            let answer = self.backend().metadata.poll_tags(poll).await?;
            let Some(reached) = answer.position else {
                return Err(Unavailable::because("it relays no tags"));
            };
            let reached = (reached.term, reached.leader, reached.number);
            if self.apply_moves(asked, reached, &answer) {
                return Ok(());
            }
            wait = Duration::ZERO;
        }
    }

    /// Returns whether the entries reflect all up to the position that the answer has reached.
    fn apply_moves(
        &self,
        asked: Option<(u64, u64, u64)>,
        (term, leader, number): (u64, u64, u64),
        answer: &PollTagsResponse,
    ) -> bool {
        let mut position = self.follower.position.lock();
        let same_leader = position.tags.filter(|it| (it.0, it.1) == (term, leader));
        // Another read has ended meanwhile, or entries were restored.
        if position.tags != asked {
            return !position.was_down && same_leader.is_some_and(|it| it.2 >= number);
        }
        let was_down = std::mem::take(&mut position.was_down);
        if was_down {
            self.table.revise();
        }
        // A service that has lost its state counts from the beginning again.
        if same_leader.is_none_or(|it| it.2 > number) {
            // What the former leader relayed last is lost. This one is asked for all that it has.
            if was_down {
                self.invalidate_all_tags();
            }
            position.tags = Some((term, leader, 0));
            self.table.revise();
            return false;
        }
        if answer.missed {
            self.invalidate_all_tags();
        }
        let mut moved = HashMap::<Name, HashSet<&str>>::new();
        for it in &answer.changed {
            if let Ok(name) = it.repository.parse() {
                moved.entry(name).or_default().insert(&it.tag);
            }
        }
        for (name, tags) in &moved {
            self.table.invalidate(
                name,
                true,
                |link, _| matches!(link, Link::Tag(tag) if tags.contains(tag.as_str())),
            );
        }
        position.tags = Some((term, leader, number));
        true
    }

    fn invalidate_all_tags(&self) {
        for name in self.table.names() {
            self.table
                .invalidate(&name, true, |link, _| matches!(link, Link::Tag(_)));
        }
    }
}
