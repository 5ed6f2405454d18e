//! Changes that a gateway repeats although a bucket may still carry out their first attempt.
//!
//! ```text
//! /roadstead/repetitions/<end>-<hash of the repository>
//! ```
//! The first attempt names the tag's version as its condition. But that condition holds again when the tag is deleted, or gets its
//! former image back. So a repeated push leaves this empty file, and such changes of its repository wait until `end`, in seconds of
//! the bucket's clock. A repeated deletion needs no file, since it delays its own response.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use roadstead_http_server::RequestHandle;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_repository::store_time;
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Optional as _, StoreError};
use tokio::time::{Instant, sleep_until};

use super::Tags;
use crate::abandoned_requests::refuse_abandoned;
use crate::client;
use crate::error::RegistryError;

/// A file's name has whole seconds, and must not end early.
const ROUNDING: Duration = Duration::from_secs(1);

/// The latest repeated push to a repository whose first attempt has not expired.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Repetition {
    /// As in the file's name.
    end: Duration,
    expires_at: Instant,
}

impl Tags {
    /// Records a push whose earlier attempt may take effect for this long. Call it before the push is acknowledged.
    pub async fn record_repetition(
        &self,
        name: &Name,
        pending: Duration,
    ) -> Result<(), RegistryError> {
        if pending.is_zero() || !self.has_late_attempts() {
            return Ok(());
        }

        let end = self.store_seconds().await? + pending + ROUNDING;
        let file = own::REPETITIONS.join(&format!("{}-{}", end.as_secs(), hash(name).hex()));
        let file = file.map_err(StoreError::from)?;
        Ok(self.backend.store.put_one(&file, Bytes::new()).await?)
    }

    /// Delays the response to a deletion until its earlier attempt has expired.
    pub async fn outwait_first_attempt(&self, name: &Name, expires_at: Instant) {
        if expires_at > Instant::now() && self.has_late_attempts() {
            wait_until(name, expires_at).await;
        }
    }

    /// Lets a client's deletion begin once no repeated push can undo it, and only if the client has not turned to another node.
    pub async fn admit_deletion(
        &self,
        name: &Name,
        request: Option<&RequestHandle>,
    ) -> Result<(), RegistryError> {
        if let Some(repetition) = self.find_repetition(name).await? {
            Box::pin(self.outwait(name, repetition)).await?;
        }
        refuse_abandoned(&self.backend, request).await
    }

    /// Waits if one of these tags has had the image before.
    pub(super) async fn admit_moves(
        &self,
        name: &Name,
        digest: &Digest,
        tags: &[&Tag],
        repetition: Repetition,
    ) -> Result<(), RegistryError> {
        let former = |tag: &&Tag| layout::tag_index(name, tag, digest);
        let entries: Vec<_> = tags.iter().map(former).collect();

        let exist = self.backend.store.which_exist(&entries).await?;
        if exist.contains(&true) {
            self.outwait(name, repetition).await?;
        }
        Ok(())
    }

    /// Also removes the expired files, of any repository.
    pub(crate) async fn find_repetition(
        &self,
        name: &Name,
    ) -> Result<Option<Repetition>, StoreError> {
        if !self.has_late_attempts() {
            return Ok(None);
        }
        let store = &self.backend.store;
        let listed = store.list(&own::REPETITIONS, None, usize::MAX).await;
        let files = listed.optional()?.unwrap_or_default();
        if files.is_empty() {
            return Ok(None);
        }

        let now = self.store_seconds().await?;
        let own_hash = hash(name);
        let mut latest = None;
        let mut expired = Vec::new();
        for file in &files {
            match parse(&file.name) {
                Some((end, _)) if end <= now => expired.push(own::REPETITIONS.join(&file.name)?),
                Some((end, hash)) if hash == own_hash.hex() => latest = latest.max(Some(end)),
                _ => {}
            }
        }
        if !expired.is_empty() {
            let store = Arc::clone(store);
            tokio::spawn(async move {
                let _or_by_the_next_change = store.remove_files(&expired).await;
            });
        }

        Ok(latest.map(|end| Repetition {
            end,
            expires_at: Instant::now() + end.saturating_sub(now),
        }))
    }

    async fn outwait(&self, name: &Name, repetition: Repetition) -> Result<(), RegistryError> {
        tracing::debug!(target: "recovery", "a change waits for the first attempt of a repeated push");
        wait_until(name, repetition.expires_at).await;

        if client::has_left() {
            return Err(RegistryError::Busy("the client closed the connection"));
        }
        // The gateway may have repeated this very request meanwhile.
        match self.find_repetition(name).await? {
            Some(later) if later.end > repetition.end => Err(RegistryError::Busy(
                "the first attempt of a repeated push may still reach the storage",
            )),
            _ => Ok(()),
        }
    }

    /// A directory refuses the late writes of a lost node, and a single registry has no other node.
    fn has_late_attempts(&self) -> bool {
        self.backend.is_on_bucket() && !self.backend.lease.is_single_registry()
    }

    async fn store_seconds(&self) -> Result<Duration, StoreError> {
        let now = store_time(&*self.backend.store).await?;
        Ok(now.duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

async fn wait_until(name: &Name, expires_at: Instant) {
    let left = expires_at.saturating_duration_since(Instant::now());
    tracing::warn!(
        repository = %name,
        seconds = left.as_secs_f32().round(),
        "a change was repeated at another node: waiting until its first attempt can no longer take effect"
    );
    sleep_until(expires_at).await;

    // The store was not asked meanwhile, so this time does not count against the client's deadline.
    if let Some(budget) = RequestBudget::current() {
        budget.progress();
    }
}

fn hash(name: &Name) -> Digest {
    Digest::of(Algorithm::Sha256, name.as_str().as_bytes())
}

fn parse(file: &str) -> Option<(Duration, &str)> {
    let (end, hash) = file.split_once('-')?;
    let end: u32 = end.parse().ok()?;
    Some((Duration::from_secs(end.into()), hash))
}
