//! Deletions and collections that a node has missed, since it was down, paused or without a lease.
//!
//! The entries carry the versions of the metadata service up to which they are complete. Before each stale answer the node
//! reads what has happened since; without the service it serves none.

use std::time::Duration;

use roadstead_content::Tags;
use roadstead_metadata_client::{GcObject, InvalidationReader, InvalidationUpdate, Unavailable};
use tokio::time::{Instant, sleep, timeout};

use crate::link::Link;
use crate::state::LastKnownState;
use crate::table::KnownLink;

/// How long one request to the metadata service waits for a change.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a failed request to the metadata service.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A pull waits this long for the metadata service: longer than an election.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(4);

impl LastKnownState {
    /// Keeps up with the metadata service, which remembers only its latest deletions. Never ends.
    pub(crate) async fn follow_cluster(&self) {
        loop {
            self.apply_collection(false);
            if let Err(error) = self.read_deletions(POLL_TIMEOUT).await {
                tracing::debug!(%error, "could not read the deletions of other nodes for last-known content");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Whether the entries reflect each deletion and relayed move that was acknowledged before this call.
    pub(crate) async fn catch_up(&self) -> bool {
        if !self.is_node() {
            return true;
        }
        let requested = Instant::now();
        let mut last = self.follower.caught_up.lock().await;
        if let Some((_, outcome)) = last.filter(|(begun, _)| *begun > requested) {
            return outcome;
        }
        let begun = Instant::now();
        let collection = self.backend().collection.refresh();
        let moves = Box::pin(self.read_moves(Duration::ZERO));
        let reading =
            async { tokio::try_join!(self.read_deletions(Duration::ZERO), moves, collection) };
        let outcome = match timeout(CATCH_UP_WITHIN, reading).await {
            Ok(Ok((is_complete, (), ()))) => {
                self.apply_collection(true);
                is_complete && !self.follower.position.lock().has_silent_node
            }
            _failed_or_late => {
                if last.is_none_or(|(_, had_succeeded)| had_succeeded) {
                    tracing::warn!(
                        "last-known content is not served while the metadata service is unreachable too: other nodes may have deleted it"
                    );
                }
                false
            }
        };
        *last = Some((begun, outcome));
        outcome
    }

    /// Returns false if entries from further back were restored meanwhile.
    async fn read_deletions(&self, wait: Duration) -> Result<bool, Unavailable> {
        let asked = self.follower.position.lock().deletions;
        let update = self
            .backend()
            .metadata
            .invalidations(InvalidationReader::Observer, asked, wait)
            .await?;
        let mut position = self.follower.position.lock();
        if position.deletions < asked {
            return Ok(false);
        }
        // Another read may have brought a later version meanwhile.
        if let Some(update) = update
            && (position.deletions == asked || position.deletions < Some(update.version))
        {
            if asked.is_none() && position.deletions.is_some() {
                return Ok(false);
            }
            self.apply_deletions(asked, &update);
            position.deletions = Some(update.version);
            position.has_silent_node = update.has_unannounced_node;
        }
        Ok(true)
    }

    /// A deletion is settled before it is acknowledged.
    fn apply_deletions(&self, since: Option<u64>, update: &InvalidationUpdate) {
        // An earlier version is that of a service which has lost its state.
        let is_continuation = since.is_some_and(|since| since <= update.version);
        let Some(settled) = update.settled.as_ref().filter(|_| is_continuation) else {
            self.unconfirm_all(true);
            return;
        };
        for object in settled {
            match object {
                GcObject::Revision { repository, digest } if *digest == Tags::any_manifest() => {
                    let is_tag = |link: &Link, _: &KnownLink| matches!(link, Link::Tag(_));
                    self.table.invalidate(repository, false, is_tag);
                }
                GcObject::Revision { repository, digest } => {
                    self.invalidate_manifest(repository, digest);
                }
                GcObject::Layer { repository, digest } => self.invalidate_blob(repository, digest),
                GcObject::Data { .. } => {}
            }
        }
    }

    /// A collection waits only for nodes with a lease, and the service keeps no list of what it has removed.
    /// `is_current`: the node has just read the state; before that, it may be that of the start.
    fn apply_collection(&self, is_current: bool) {
        let backend = self.backend();
        let mut position = self.follower.position.lock();
        let before = backend.lease.epoch();
        let (version, _) = backend.collection.version();
        let epoch = backend.lease.epoch().filter(|epoch| Some(*epoch) == before);
        if version < position.collection && !is_current {
            return;
        }
        if version != position.collection {
            if epoch.is_none() || epoch != position.epoch {
                self.unconfirm_all(false);
            }
            position.collection = version;
            self.table.revise();
        }
        position.epoch = epoch;
    }
}
