//! A push that moves a tag away from an image waits while another request deletes that image.
//!
//! The deletion reads the tag, and then removes it on the condition that it is unchanged. Some buckets, such as `MinIO`, ignore
//! that condition, and would remove the tag with its new image.

use std::time::Duration;

use roadstead_oci::Digest;
use tokio::time::{Instant, timeout_at};

use super::ParsedPush;
use crate::backend::gc_guard::{GcGuard, revision};
use crate::client;
use crate::error::RegistryError;
use crate::manifests::Manifests;
use crate::tags::moves::TagMoves;

/// Long enough for a deletion that waits until the lease of a hanging node has expired. After it the push goes on: a failed
/// deletion stays announced for a minute, and a script may delete other tags of the image for longer.
const LONGEST_WAIT: Duration = Duration::from_secs(15);

impl Manifests {
    /// An image that would lose a tag to this push, and whose deletion, or that of one of its tags, has been announced.
    ///
    /// The push must be registered as in flight. A deletion that is announced after this check then waits for the push, and
    /// finds that the tag has moved.
    pub(super) async fn replaced_image_in_deletion(
        &self,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
    ) -> Result<Option<Digest>, RegistryError> {
        // A directory compares and removes a tag in one step.
        if !self.backend.is_on_bucket() {
            return Ok(None);
        }

        let invalidation = self.backend.collection.invalidation();
        let mut in_deletion = invalidation.pending_manifests(pushed.name);
        in_deletion.remove(pushed.digest);
        if in_deletion.is_empty() {
            return Ok(None);
        }

        // Most pushes have read their tags by now, and send no request here.
        self.tags.read_old(moves, pushed.name, pushed.tags).await?;
        let mut replaced = moves.old.iter().flatten();
        Ok(replaced.find(|old| in_deletion.contains(old)).cloned())
    }

    /// Waits for the deletion of this image, and for those that follow it. Returns the guard with which the push starts over.
    pub(super) async fn wait_for_deletions(
        &self,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
        mut deleted: Digest,
        register: impl Fn() -> GcGuard,
    ) -> Result<GcGuard, RegistryError> {
        let invalidation = self.backend.collection.invalidation();
        let deadline = Instant::now() + LONGEST_WAIT;

        loop {
            let manifest = revision(pushed.name, &deleted);
            let _or_waited_enough = timeout_at(deadline, invalidation.settled(&manifest)).await;

            // A client that has given up may have changed the tag at another node.
            if client::has_left() {
                return Err(RegistryError::Busy("the client closed the connection"));
            }

            // The deletion may have removed the tags, so the push has to read them again.
            moves.old.clear();

            let guard = register();
            match self.replaced_image_in_deletion(pushed, moves).await? {
                Some(next) if Instant::now() < deadline => deleted = next,
                _ => return Ok(guard),
            }
        }
    }
}
