//! Publishing staged objects as a blob, by copies within the store.

use std::sync::Arc;

use bytes::Bytes;
use roadstead_storage_driver::{PublishAttempt, PublishOutcome, StagedUpload, StoreError};

use crate::failure::optional;
use crate::{
    Failure, FailureCause, ObjectInfo, ObjectService, PutCondition, all_ordered, join, remove,
};

/// Retries before staged objects count as lost, where each write gives an object a new version.
const RETRIES: usize = 2;

/// A blob up to this size is read and hashed whenever a push finds it in the store.
const READ_IN_SECONDS: u64 = 1 << 30;

/// Publishes under `key`, one request at a time.
///
/// A staged object is written again between its lookup and the copy if a write that had timed out arrives after its retry.
/// That changes its version, unless versions are checksums: there, a changed version means other bytes.
pub(crate) async fn publish(
    service: Arc<dyn ObjectService>,
    segments: Vec<StagedUpload>,
    key: String,
    mut attempt: PublishAttempt,
) -> Result<PublishOutcome, StoreError> {
    let bucket = service.bucket();
    let (_lock, has_waited) = bucket.locks.lock(&key).await;
    if has_waited && attempt == PublishAttempt::First {
        attempt = PublishAttempt::Again;
    }

    let publication = Publication {
        service: &service,
        segments: &segments,
        key: &key,
        attempt,
    };
    if let Some(outcome) = publication.create_without_lookup().await? {
        return Ok(outcome);
    }

    if !bucket.profile.versions_are_checksums {
        for _ in 0..RETRIES {
            match publication.look_up_and_join().await {
                Err(StoreError::Damaged) => publication.forget_sources(),
                published => return published,
            }
        }
    }
    publication.look_up_and_join().await
}

struct Publication<'a> {
    service: &'a Arc<dyn ObjectService>,
    segments: &'a [StagedUpload],
    key: &'a str,
    attempt: PublishAttempt,
}

impl Publication<'_> {
    /// Copies a blob on the condition that it does not exist, which saves the round trip of a lookup. `None` if the
    /// blob exists, or cannot be published in this way.
    async fn create_without_lookup(&self) -> Result<Option<PublishOutcome>, StoreError> {
        let has_conditions = self.service.bucket().has_conditional_copies.get() == Some(&true);
        let Some(segment) = self.single_copy().filter(|_| has_conditions) else {
            return Ok(None);
        };

        let source = match self.source(segment).await {
            // Another node may have published the blob, and removed the staged object.
            Err(StoreError::Damaged) => return Ok(None),
            found => found?,
        };

        match self.service.copy_if_absent(&source, self.key).await {
            Ok(()) => Ok(Some(PublishOutcome::New)),
            // The blob exists, or the store refuses this form of a copy.
            Err(failure) if !failure.is_transient() => Ok(None),
            // The blob may be old, and damaged: it does not count as new.
            Err(failure) => {
                let target = self.find_after(failure).await?;
                Ok(Some(self.compare(&target).await))
            }
        }
    }

    async fn look_up_and_join(&self) -> Result<PublishOutcome, StoreError> {
        let found = optional(self.service.head(self.key).await).map_err(Failure::into_error)?;
        let damaged = match found {
            Some(target) if self.may_keep(&target) => return Ok(self.compare(&target).await),
            damaged => damaged,
        };

        let lookups = self.segments.iter().map(|segment| self.source(segment));
        let mut sources = all_ordered(lookups.collect()).await?;
        sources.retain(|source| source.size > 0);
        let mut joined = self.join(&sources).await;

        // Not every object can be overwritten. One of this length may have been published by another node a moment ago: it
        // is removed only if the store names it as the obstacle.
        if let (Err(failure), Some(damaged)) = (&joined, &damaged)
            && self.service.bucket().profile.has_strict_conditions
            && (damaged.size != self.size()
                || [FailureCause::OtherKind, FailureCause::OtherBlocks].contains(&failure.cause))
        {
            let removed = remove::object(&**self.service, self.key, Some(&damaged.version)).await;
            removed.map_err(Failure::writing)?;
            joined = self.join(&sources).await;
        }

        match joined {
            Ok(()) => self.test_conditional_copy(&sources).await,
            Err(failure) => drop(self.find_after(failure).await?),
        }
        Ok(damaged.map_or(PublishOutcome::New, |_| PublishOutcome::Replaced))
    }

    /// Finds out, once, whether the store refuses to copy over an existing object if the request says so. The test repeats
    /// the copy that has just succeeded, so a store that ignores the condition only writes the same bytes again.
    async fn test_conditional_copy(&self, sources: &[ObjectInfo]) {
        let (Some(_), [source]) = (self.single_copy(), sources) else {
            return;
        };

        // A throttled test is repeated with the next blob. Any other failure counts as a no: a store may always answer the
        // condition with 500, and the retries of a repeated test would then delay each push.
        let test = async || match self.service.copy_if_absent(source, self.key).await {
            Err(failure) if failure.is_throttled() => Err(failure),
            copied => Ok(copied.is_err_and(|failure| failure.is_changed())),
        };
        let result = &self.service.bucket().has_conditional_copies;
        let _or_still_unknown = result.get_or_try_init(test).await;
    }

    /// Looks for the blob after a copy has failed. Another node may have published it, and removed the staged objects.
    async fn find_after(&self, failure: Failure) -> Result<ObjectInfo, StoreError> {
        match self.service.head(self.key).await {
            Ok(target) if self.may_keep(&target) => Ok(target),
            _missing => Err(failure.publishing()),
        }
    }

    /// The only segment, if one conditional copy can publish it. A repeated attempt expects that the blob exists.
    fn single_copy(&self) -> Option<&StagedUpload> {
        let [segment] = self.segments else {
            return None;
        };

        let largest = self.service.bucket().profile.largest_conditional_copy;
        let fits = (1..=largest).contains(&segment.length);
        (fits && self.attempt == PublishAttempt::First).then_some(segment)
    }

    fn size(&self) -> u64 {
        self.segments.iter().map(|segment| segment.length).sum()
    }

    fn may_keep(&self, target: &ObjectInfo) -> bool {
        self.attempt != PublishAttempt::Replace && target.size == self.size()
    }

    /// The object of a segment: remembered, or from the store.
    async fn source(&self, segment: &StagedUpload) -> Result<ObjectInfo, StoreError> {
        let bucket = self.service.bucket();
        let key = bucket.keys.staged(&segment.staging_key);
        let key = key.ok_or(StoreError::Damaged)?;

        let remembered = bucket.finished.lock().get(&key).cloned();
        let object = match remembered {
            Some(object) => Ok(object),
            None => self.service.head_staged(&key).await,
        };
        let object = object.map_err(Failure::publishing)?;

        if object.size != segment.length {
            return Err(StoreError::Damaged);
        }
        Ok(object)
    }

    /// Makes the next attempt ask the store for the versions of the staged objects.
    fn forget_sources(&self) {
        let bucket = self.service.bucket();
        let keys: Vec<String> = self
            .segments
            .iter()
            .filter_map(|segment| bucket.keys.staged(&segment.staging_key))
            .collect();
        bucket.forget(&keys);
    }

    async fn join(&self, sources: &[ObjectInfo]) -> Result<(), Failure> {
        if sources.is_empty() {
            let put = self
                .service
                .put(self.key, Bytes::new(), &PutCondition::None);
            return put.await.map(drop);
        }

        Box::pin(join::join(self.service, sources, self.key, self.attempt)).await
    }

    /// Saves the caller from reading a target that exists, where its bytes are known.
    async fn compare(&self, target: &ObjectInfo) -> PublishOutcome {
        if self.has_same_checksum(target) || self.is_of_earlier_attempt(target).await {
            PublishOutcome::Identical
        } else {
            PublishOutcome::Existed
        }
    }

    /// Different checksums prove nothing: they also depend on parts and encryption.
    fn has_same_checksum(&self, target: &ObjectInfo) -> bool {
        let bucket = self.service.bucket();
        if let [only] = self.segments
            && bucket.profile.versions_are_checksums
            && !target.version.is_empty()
            && let Some(key) = bucket.keys.staged(&only.staging_key)
            && let Some(staged) = bucket.finished.lock().get(&key)
        {
            return staged.version == target.version;
        }
        false
    }

    /// A target that is newer than the last segment comes from an earlier attempt, or from another push of the same verified
    /// bytes. Reading a large one would make each retry of the client as slow as the request that has timed out.
    async fn is_of_earlier_attempt(&self, target: &ObjectInfo) -> bool {
        let keys = &self.service.bucket().keys;
        if self.attempt == PublishAttempt::Again
            && self.size() > READ_IN_SECONDS
            && let Some(key) = self
                .segments
                .last()
                .and_then(|it| keys.staged(&it.staging_key))
            && let Ok(last) = self.service.head(&key).await
            && let Some(staged_at) = last.modified
        {
            return target.modified > Some(staged_at);
        }
        false
    }
}
