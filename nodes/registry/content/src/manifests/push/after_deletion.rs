//! A push waits while any of its tags is [fenced for its removal](crate::tags::removal_fence), or while the first attempt of a
//! [repeated change](crate::tags::repetitions) could undo it.

use std::time::Duration;

use roadstead_images::RegistryError;
use tokio::time::{Instant, timeout_at};

use super::ParsedPush;
use super::rules::References;
use crate::backend::gc_guard::GcGuard;
use crate::client;
use crate::manifests::Manifests;
use crate::tags::moves::TagMoves;
use crate::tags::repetitions::Repetition;

/// Long enough for a removal that waits until the lease of a hanging node has expired, and shorter than a gateway's patience.
const LONGEST_WAIT: Duration = Duration::from_secs(15);

impl Manifests {
    /// The repeated change that the push has to wait for. Content that is fetched again after a loss waits for none.
    pub(super) async fn find_threat(
        &self,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
        found: Option<Vec<Repetition>>,
    ) -> Result<Option<Repetition>, RegistryError> {
        let repetitions = match found {
            Some(found) => found,
            None if pushed.rules.references == References::Fetched => Vec::new(),
            None => Box::pin(self.tags.find_repetitions(pushed.name)).await?,
        };

        let target = pushed.tagged_manifest();
        Ok(Box::pin(self.tags.threat_to(target, moves, &repetitions)).await?)
    }

    /// Waits for the removals of the push's tags. Returns the guard with which the push starts over.
    ///
    /// The push must not be registered as in flight meanwhile, since a removal may be waiting for such pushes.
    pub(super) async fn wait_for_removals(
        &self,
        pushed: ParsedPush<'_>,
        register: impl Fn() -> GcGuard,
    ) -> Result<GcGuard, RegistryError> {
        let ParsedPush { name, tags, .. } = pushed;
        let deadline = Instant::now() + LONGEST_WAIT;

        loop {
            timeout_at(deadline, self.tags.unfenced(name, tags))
                .await
                .map_err(|_late| {
                    RegistryError::Busy("the storage has not confirmed the removal of this tag yet")
                })?;

            // A client that has given up may have changed the tag at another node.
            if client::has_left() {
                return Err(RegistryError::Busy("the client closed the connection"));
            }

            let guard = register();
            if !self.tags.is_fenced(name, tags) {
                return Ok(guard);
            }
        }
    }
}
