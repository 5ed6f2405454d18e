//! Evicts a cached tag that the upstream has lacked for `ttl`. Its image cannot expire with it: pulls of the tag, of another
//! tag or of the digest all count as uses.
//!
//! ```text
//! /roadstead/mirror/fetched/<repository>/_records/tag-<hex>/withdrawn
//!   {"since": <ms>}
//! ```
//! The file lies beside the tag's record, and is removed with it.

use std::time::Duration;

use roadstead_commands::ImageName;
use roadstead_content::{Cause, Origin, RegistryError, fetched};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::FetchRecord;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use serde::{Deserialize, Serialize};

use super::{Evictor, pins};

const FILE_LIMIT: usize = 256;

#[derive(Debug, Serialize, Deserialize)]
struct Withdrawal {
    /// When a node first found that the upstream lacks the tag.
    since: Timestamp,
}

/// A tag of a mirror, while it has this digest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CachedTag<'a> {
    pub(crate) evictor: &'a Evictor,
    pub(crate) name: &'a Name,
    pub(crate) tag: &'a Tag,
    pub(crate) digest: &'a Digest,
}

impl<'a> CachedTag<'a> {
    /// The upstream has the tag, so a later withdrawal gets a whole `ttl`.
    pub(crate) async fn confirm(self) -> Result<(), StoreError> {
        let file = withdrawal_of(self.name, &self.fetch_record())?.path;
        if self.ttl().is_some() && self.store().stat_optional(&file).await?.is_some() {
            self.store().remove_if_exists(&file).await?;
        }
        Ok(())
    }

    /// The upstream has just answered that it lacks the tag. Returns whether the tag is evicted now. Each write first awaits
    /// `is_withdrawal`, which tells that answer from an outage.
    pub(crate) async fn expire(
        self,
        is_withdrawal: impl Future<Output = bool>,
    ) -> Result<bool, RegistryError> {
        let Some(ttl) = self.ttl() else {
            return Ok(false);
        };
        if !self.is_fetched().await? {
            return Ok(false);
        }

        let now = self.evictor.caches.now();
        let record = withdrawal_of(self.name, &self.fetch_record())?;
        let withdrawal = record.load_lenient(self.store()).await?;
        let is_waiting = withdrawal
            .as_ref()
            .is_some_and(|it| it.since.plus(ttl) > now);
        if is_waiting || !is_withdrawal.await {
            return Ok(false);
        }
        if withdrawal.is_none() {
            record
                .save(self.store(), &Withdrawal { since: now })
                .await?;
            tracing::info!(name = %self.name, tag = %self.tag, ?ttl, "the upstream no longer has a cached tag: unless it is pinned, it is evicted after the ttl");
            return Ok(false);
        }

        // A pin waits for this lock. The client does not: a later pull evicts the tag.
        let Ok(_removal) = self.evictor.caches.removals.try_write() else {
            return Ok(false);
        };
        if self.is_pinned().await? {
            return Ok(false);
        }

        // The tag's record stays until it is stale: another node may be fetching the tag again.
        let origin = Origin::of(Cause::Eviction).best_effort();
        let tags = &self.evictor.content.tags;
        Box::pin(tags.remove(self.name, self.tag, Some(self.digest), &origin)).await
    }

    /// `None` if the mirror evicts nothing by age.
    fn ttl(self) -> Option<Duration> {
        let ttl = self.evictor.caches.mirror(self.name)?.rules.ttl;
        ttl.filter(|_| !self.evictor.content.backend.is_read_only())
    }

    /// An image that was pushed again may exist nowhere else, so it keeps its tag.
    async fn is_fetched(self) -> Result<bool, StoreError> {
        let linked =
            fetched::linked_at(&self.evictor.content.backend, self.name, self.digest).await?;
        let manifest = FetchRecord::Manifest(self.digest.clone());
        Ok(manifest.holds(self.store(), self.name, linked).await?
            && self
                .fetch_record()
                .holds(self.store(), self.name, None)
                .await?)
    }

    async fn is_pinned(self) -> Result<bool, StoreError> {
        let references = [
            None,
            Some(Reference::Tag(self.tag.clone())),
            Some(Reference::Digest(self.digest.clone())),
        ];
        for reference in references {
            let image = ImageName {
                repository: self.name.clone(),
                reference,
            };
            if pins::exists(self.store(), &image).await? {
                return Ok(true);
            }
        }

        let mirror = self.evictor.caches.mirror(self.name);
        Ok(mirror.is_some_and(|mirror| mirror.is_pinned(self.name)))
    }

    fn fetch_record(self) -> FetchRecord {
        FetchRecord::Tag(self.tag.clone(), self.digest.clone())
    }

    fn store(self) -> &'a dyn Driver {
        &*self.evictor.content.backend.store
    }
}

fn withdrawal_of(name: &Name, tag: &FetchRecord) -> Result<JsonRecord<Withdrawal>, StoreError> {
    let path = tag.directory(name)?.join("withdrawn")?;
    Ok(JsonRecord::new(path, FILE_LIMIT))
}

#[cfg(test)]
mod tests {
    use roadstead_oci::Algorithm;

    use super::*;

    #[test]
    fn withdrawals_have_a_frozen_format() {
        let golden = include_str!("../../tests/golden/withdrawn-1.txt");
        let (path, content) = golden.trim_end().split_once('\n').unwrap();
        let withdrawal: Withdrawal = serde_json::from_str(content).unwrap();
        assert_eq!(serde_json::to_string(&withdrawal).unwrap(), content);

        let tag = FetchRecord::Tag("v1".parse().unwrap(), Digest::of(Algorithm::Sha256, b""));
        let record = withdrawal_of(&"hub/a".parse().unwrap(), &tag).unwrap();
        assert_eq!(record.path.as_str(), path);
    }
}
