//! A node's part in the relay of changed tags. The cache's `DESIGN.md` has the protocol.

use std::time::Duration;

use roadstead_oci::{Name, Tag};
use roadstead_proto::metadata::v1 as wire;
use roadstead_util::millis;
use tokio::time::{sleep, timeout};

use crate::{Lease, Metadata};

/// How long a node trusts a tag from the start of its read, and the leader's answer from the start of its poll.
pub const TAG_LEASE: Duration = Duration::from_millis(900);

/// How long others wait for such a lease, since clocks run at slightly different speeds.
pub const TAG_LEASE_WAIT: Duration = Duration::from_millis(950);

/// Tags in one call at most.
pub const MAX_CHANGED_TAGS: usize = 1000;

/// How long the leader holds a poll. A lease has to outlast the next poll as well, and a slow answer.
const POLL_WAIT: Duration = Duration::from_millis(300);

/// The pause after a failed poll, and between checks for a lease.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const LEASE_PAUSE: Duration = Duration::from_millis(50);

/// A tag that a node has written or removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedTag {
    pub name: Name,
    pub tag: Tag,
    pub is_removed: bool,
}

/// An answer of the leader.
#[derive(Debug)]
pub struct TagUpdate {
    pub changed: Vec<ChangedTag>,
    /// Any other tag may have changed, too.
    pub has_missed: bool,
    /// Until this time of the lease's clock, every change of a tag waits for this node.
    pub trusted_until: Duration,
}

/// Passes the tags that nodes change to `apply`, for ever. The next poll acknowledges them.
pub async fn follow_tags(metadata: &dyn Metadata, lease: &Lease, apply: impl Fn(TagUpdate)) {
    let (mut known, mut wait) = (None, Duration::ZERO);
    loop {
        let Some(epoch) = lease.epoch() else {
            sleep(LEASE_PAUSE).await;
            continue;
        };
        let until = lease.now() + TAG_LEASE;
        let poll = metadata.poll_tags(wire::PollTagsRequest {
            epoch,
            known,
            wait: millis(wait),
        });
        let answer = match poll.await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(%error, "could not read the tags that other nodes have changed");
                wait = Duration::ZERO;
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        let changed: Vec<_> = answer.changed.iter().filter_map(parsed).collect();
        apply(TagUpdate {
            has_missed: answer.missed || changed.len() < answer.changed.len(),
            changed,
            trusted_until: if answer.trusted {
                until
            } else {
                Duration::ZERO
            },
        });
        known = answer.position;
        wait = POLL_WAIT.min(until.saturating_sub(lease.now()) / 2);
    }
}

fn parsed(changed: &wire::ChangedTag) -> Option<ChangedTag> {
    Some(ChangedTag {
        name: changed.repository.parse().ok()?,
        tag: changed.tag.parse().ok()?,
        is_removed: changed.removed,
    })
}

/// Call it after the store has changed the tags. Returns when no node answers with what they were before: all have
/// dropped them, or every lease from before has ended.
pub async fn relay_tags(metadata: &dyn Metadata, name: &Name, tags: &[Tag], is_removed: bool) {
    let relaying = async {
        for batch in tags.chunks(MAX_CHANGED_TAGS) {
            let changed = batch.iter().map(|tag| wire::ChangedTag {
                repository: name.to_string(),
                tag: tag.to_string(),
                removed: is_removed,
            });
            let changed = changed.collect();
            if let Err(error) = metadata.drop_tags(wire::DropTagsRequest { changed }).await {
                tracing::debug!(%error, "could not tell other nodes of a changed tag: waiting until they read it again");
                tracing::debug!(target: "recovery", "waiting until the tag leases expire");
                std::future::pending::<()>().await;
            }
        }
    };
    let _dropped_or_expired = timeout(TAG_LEASE_WAIT, relaying).await;
}
