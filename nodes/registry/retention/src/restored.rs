//! Records of restored and repaired tags. The file of such a tag is new, but the tag keeps the time of its push.
//!
//! ```text
//! /roadstead/retention/restored/<SHA-256 of the repository's name>/<id>      the tags of one restoration, in JSON
//! ```
//! A tag is recorded before it is written, and a run reads the records after the tags: so it sees no restored tag without
//! its record. Only its restoration writes a file, so nodes need no lock.

use std::time::{Duration, SystemTime};

use roadstead_content::RegistryError;
use roadstead_metadata_client::{Timestamp, Unavailable};
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_repository::store_time;
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Driver, JsonRecord, StoreError, StorePath};
use roadstead_tag_rules::{PushTime, TaggedImage};
use serde::{Deserialize, Serialize};

/// Tags in a file, and its limit in bytes.
pub(crate) const TAGS_IN_RECORD: usize = 1000;
const LIMIT: usize = 1 << 20;

/// A younger record may be for tags that are still to be written.
const SETTLED_AFTER: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RestoredTag {
    tag: String,
    digest: Digest,
    pushed: Timestamp,
    /// The latest time that the restoration may have given to the tag's file; `None` until it is known. A younger file is
    /// from a push.
    written: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restoration {
    began: Timestamp,
    /// Until then the tags stay, whatever the rules say.
    until: Timestamp,
    tags: Vec<RestoredTag>,
}

fn directory(repository: &Name) -> Result<StorePath, StoreError> {
    let hash = Digest::of(Algorithm::Sha256, repository.as_str().as_bytes());
    Ok(own::RESTORED_TAGS.join(hash.hex())?)
}

impl Restoration {
    pub(crate) fn new(began: Timestamp, stay: Duration) -> Self {
        Self {
            began,
            until: began.plus(stay),
            tags: Vec::new(),
        }
    }

    /// Adds a tag, and returns its position.
    pub(crate) fn add(&mut self, tag: &Tag, digest: Digest, pushed: Option<Timestamp>) -> usize {
        self.tags.push(RestoredTag {
            tag: tag.to_string(),
            digest,
            pushed: pushed.unwrap_or(self.began),
            written: None,
        });
        self.tags.len() - 1
    }

    pub(crate) fn remove_last(&mut self, count: usize) {
        self.tags.truncate(self.tags.len() - count);
    }

    /// Names sort by their time.
    pub(crate) fn new_file(&self, repository: &Name) -> Result<JsonRecord<Self>, StoreError> {
        let name = format!("{:016}-{}", self.began.0, uuid::Uuid::new_v4().simple());
        Ok(JsonRecord::new(directory(repository)?.join(&name)?, LIMIT))
    }

    /// Sets the time of a tag's file. Some stores report whole seconds here, and milliseconds in a listing.
    pub(crate) fn set_written(&mut self, at: usize, written: SystemTime) {
        let Timestamp(written) = written.into();
        let rest = if written.is_multiple_of(1000) { 999 } else { 0 };
        self.tags[at].written = Some(Timestamp(written + rest));
    }

    /// Returns whether it concerns any of these tags, which are sorted.
    fn apply(&self, images: &mut [TaggedImage], now: Timestamp) -> bool {
        let mut is_needed = now < self.began.plus(SETTLED_AFTER);
        for restored in &self.tags {
            let found = images.binary_search_by(|it| it.tag.as_str().cmp(&restored.tag));
            let found = found.ok().map(|at| &mut images[at]);
            let Some(image) = found.filter(|it| it.digest == restored.digest) else {
                continue;
            };
            image.restored_until = image.restored_until.max(Some(self.until.into()));
            is_needed |= now < self.until;
            image.time = match (restored.written, image.pushed) {
                (Some(written), Some(file)) if Timestamp::from(file) <= written => {
                    PushTime::Restored(restored.pushed.into())
                }
                (None, Some(file)) if Timestamp::from(file) < self.began.plus(SETTLED_AFTER) => {
                    PushTime::Before(file)
                }
                _ => continue,
            };
            is_needed = true;
        }
        is_needed
    }
}

/// Records that `rewrite` gives the file of an existing tag a new time, although the tag is not pushed.
pub async fn keeping_push_time<T>(
    store: &dyn Driver,
    (repository, tag, digest): (&Name, &Tag, Digest),
    rewrite: impl Future<Output = Result<T, RegistryError>>,
) -> Result<T, RegistryError> {
    let link = layout::tag_current(repository, tag);
    let began = Timestamp::from(store_time(store).await?);
    let pushed = store.stat(&link).await?.modified;
    let mut record = Restoration::new(began, Duration::ZERO);
    record.add(tag, digest, pushed.map(Timestamp::from));
    let file = record.new_file(repository)?;
    file.save(store, &record).await?;
    let rewritten = rewrite.await?;
    if let Some(written) = store.stat(&link).await?.modified {
        record.set_written(0, written);
        file.save(store, &record).await?;
    }
    Ok(rewritten)
}

/// Gives the restored ones of these sorted tags their times. Returns the records that are no longer needed.
pub(crate) async fn apply_restorations(
    store: &dyn Driver,
    repository: &Name,
    images: &mut [TaggedImage],
    (now, in_use): (Timestamp, Duration),
) -> Result<Vec<StorePath>, RegistryError> {
    let mut obsolete = Vec::new();
    for path in store.list_paths(&directory(repository)?).await? {
        let Some(content) = store.get_optional(&path, LIMIT).await? else {
            continue;
        };
        let mut record: Restoration = serde_json::from_slice(&content).map_err(|_damaged| {
            Unavailable::because(format!(
                "the record of restored tags {path} cannot be read; remove it, and mark the restored tags of {repository}"
            ))
        })?;
        // The present period counts. A repaired tag has none, and `inuse: 0` names none.
        if record.until > record.began && !in_use.is_zero() {
            record.until = record.began.plus(in_use);
        }
        if !record.apply(images, now) {
            obsolete.push(path);
        }
    }
    Ok(obsolete)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../tests/golden/retention-restored-1.json");

    #[test]
    fn the_record_has_a_frozen_format() {
        let record: Restoration = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), GOLDEN.trim_end());
    }

    #[test]
    fn a_record_is_needed_until_its_tag_is_pushed_again() {
        let record: Restoration = serde_json::from_str(GOLDEN).unwrap();
        let (restored, later) = (&record.tags[0], record.until.plus(SETTLED_AFTER));
        for (file, expected) in [
            (record.began, PushTime::Restored(restored.pushed.into())),
            (later, PushTime::OfFile),
        ] {
            let (tag, digest) = (restored.tag.parse().unwrap(), restored.digest.clone());
            let mut images = [TaggedImage::new(tag, digest, Some(file.into()))];
            assert_eq!(record.apply(&mut images, later), file != later);
            assert_eq!(images[0].time, expected);
        }
        assert!(record.apply(&mut [], record.began));
    }
}
