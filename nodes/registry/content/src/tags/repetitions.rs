//! Changes that a gateway repeats although a bucket may still carry out their first attempt.
//!
//! ```text
//! /roadstead/repetitions/<end>-<push or deletion>-<hash of the repository>
//! ```
//! The first attempt names the tag's version as its condition, but that condition holds again when a client undoes the change. So a
//! repeated change leaves this empty file. Until `end`, in seconds of the bucket's clock, the changes of its repository wait that the
//! first attempt could undo.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use roadstead_http_server::RequestHandle;
use roadstead_images::RegistryError;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::store_time;
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Optional as _, StoreError};
use tokio::time::{Instant, sleep_until};

use super::Tags;
use super::moves::{TagMoves, TaggedManifest};
use crate::abandoned_requests::refuse_abandoned;
use crate::client;

/// A file's name has whole seconds, and must not end early.
const ROUNDING: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum RepeatedChange {
    #[display("push")]
    Push,
    #[display("deletion")]
    Deletion,
}

/// A repeated change whose first attempt has not expired.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Repetition {
    change: RepeatedChange,
    /// As in the file's name.
    end: Duration,
    expires_at: Instant,
}

impl Tags {
    /// Records a change whose earlier attempt may take effect for this long. Call it before the response. A push that is recorded
    /// before it begins may have to wait for its own record.
    pub async fn record_repetition(
        &self,
        name: &Name,
        change: RepeatedChange,
        pending: Duration,
    ) -> Result<(), RegistryError> {
        if pending.is_zero() || !self.has_late_attempts() {
            return Ok(());
        }

        let end = self.store_seconds().await? + pending + ROUNDING;
        let file = format!("{}-{change}-{}", end.as_secs(), hash(name).hex());
        let path = own::REPETITIONS.join(&file).map_err(StoreError::from)?;
        Ok(self.backend.store.put_one(&path, Bytes::new()).await?)
    }

    /// Lets a client's deletion begin once no repeated push can undo it, and only if the client has not turned to another node.
    /// A deletion with a `pending` attempt is recorded first.
    pub async fn admit_deletion(
        &self,
        name: &Name,
        request: Option<&RequestHandle>,
        pending: Duration,
    ) -> Result<(), RegistryError> {
        self.record_repetition(name, RepeatedChange::Deletion, pending)
            .await?;

        let repetitions = self.find_repetitions(name).await?;
        if let Some(push) = latest(&repetitions, RepeatedChange::Push) {
            Box::pin(self.outwait(name, push)).await?;
        }
        refuse_abandoned(&self.backend, request).await
    }

    /// The repetition that could undo this push: any deletion, or a push if a tag returns to a former image.
    pub(crate) async fn threat_to(
        &self,
        target: TaggedManifest<'_>,
        moves: &mut TagMoves,
        repetitions: &[Repetition],
    ) -> Result<Option<Repetition>, StoreError> {
        let deletion = latest(repetitions, RepeatedChange::Deletion);
        let push = latest(repetitions, RepeatedChange::Push);
        if deletion.is_some() || push.is_none() {
            return Ok(deletion);
        }

        let TaggedManifest { name, digest, tags } = target;
        self.read_old(moves, name, tags).await?;
        let mut index_entries = Vec::new();
        for (index, tag) in tags.iter().enumerate() {
            if moves.old.get(index).and_then(Option::as_ref) != Some(digest) {
                index_entries.push(layout::tag_index(name, tag, digest));
            }
        }

        let exist = self.backend.store.which_exist(&index_entries).await?;
        Ok(push.filter(|_| exist.contains(&true)))
    }

    /// Also removes the expired files, of any repository.
    pub(crate) async fn find_repetitions(
        &self,
        name: &Name,
    ) -> Result<Vec<Repetition>, StoreError> {
        if !self.has_late_attempts() {
            return Ok(Vec::new());
        }
        let store = &self.backend.store;
        let listed = store.list(&own::REPETITIONS, None, usize::MAX).await;
        let files = listed.optional()?.unwrap_or_default();
        if files.is_empty() {
            return Ok(Vec::new());
        }

        let now = self.store_seconds().await?;
        let own_hash = hash(name);
        let mut found = Vec::new();
        let mut expired = Vec::new();
        for file in &files {
            match parse(&file.name) {
                Some((end, ..)) if end <= now => expired.push(own::REPETITIONS.join(&file.name)?),
                Some((end, change, hash)) if hash == own_hash.hex() => found.push(Repetition {
                    change,
                    end,
                    expires_at: Instant::now() + end.saturating_sub(now),
                }),
                _ => {}
            }
        }

        if !expired.is_empty() {
            let store = Arc::clone(store);
            tokio::spawn(async move {
                let _or_by_the_next_change = store.remove_files(&expired).await;
            });
        }
        Ok(found)
    }

    /// Waits until the first attempt has expired. The caller must not count as a write in flight meanwhile.
    pub(crate) async fn outwait(
        &self,
        name: &Name,
        repetition: Repetition,
    ) -> Result<(), RegistryError> {
        let Repetition {
            change,
            end,
            expires_at,
        } = repetition;
        tracing::debug!(target: "recovery", "a change waits for the first attempt of a repeated one");
        tracing::warn!(
            repository = %name,
            seconds = expires_at.duration_since(Instant::now()).as_secs_f32().round(),
            "this request waits: an earlier {change} in the repository was repeated after a failure, and its first attempt may still reach the storage"
        );
        sleep_until(expires_at).await;

        // The store was not asked meanwhile, so this time does not count against the client's deadline.
        if let Some(budget) = RequestBudget::current() {
            budget.progress();
        }
        if client::has_left() {
            return Err(RegistryError::Busy("the client closed the connection"));
        }

        // The gateway may have repeated this very request meanwhile.
        let repetitions = self.find_repetitions(name).await?;
        if repetitions.iter().any(|other| other.end > end) {
            return Err(RegistryError::Busy(
                "the first attempt of a repeated change may still reach the storage",
            ));
        }
        Ok(())
    }

    /// A directory refuses the late writes of a lost node, and a single registry has no other node.
    fn has_late_attempts(&self) -> bool {
        self.backend.store.kind().is_bucket() && !self.backend.lease.is_single_registry()
    }

    async fn store_seconds(&self) -> Result<Duration, StoreError> {
        let now = store_time(&*self.backend.store).await?;
        Ok(now.duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

fn latest(repetitions: &[Repetition], change: RepeatedChange) -> Option<Repetition> {
    let of_change = repetitions
        .iter()
        .filter(|repetition| repetition.change == change);
    of_change.max_by_key(|repetition| repetition.end).copied()
}

fn hash(name: &Name) -> Digest {
    Digest::of(Algorithm::Sha256, name.as_str().as_bytes())
}

fn parse(file: &str) -> Option<(Duration, RepeatedChange, &str)> {
    let (end, rest) = file.split_once('-')?;
    let end: u32 = end.parse().ok()?;
    let (change, hash) = match rest.split_once('-')? {
        ("push", hash) => (RepeatedChange::Push, hash),
        ("deletion", hash) => (RepeatedChange::Deletion, hash),
        _ => return None,
    };
    Some((Duration::from_secs(end.into()), change, hash))
}
