//! Records of tags that have moved upstream, and wait for the mirror's `delay`. All nodes and later processes read them.
//!
//! ```text
//! /roadstead/mirror/waiting/<SHA-256 of repository:tag>
//!   {"image": "docker.io/library/nginx:1", "served": "sha256:…", "next": "sha256:…", "since": <ms>, "until": <ms>,
//!    "earlier": [{"digest": "sha256:…", "since": <ms>}, …]}
//! ```
//! A lost or damaged record starts the wait again.

use std::time::Duration;

use futures::TryStreamExt as _;
use roadstead_commands::{ImageName, WaitingImage};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Reference};
use roadstead_repository::walk::side_by_side;
use roadstead_storage_driver::layout::own::MIRROR_WAITING;
use roadstead_storage_driver::{Driver, StoreError, StorePath, layout};
use serde::{Deserialize, Serialize};

/// The largest record that is read, in bytes.
const FILE_LIMIT: usize = 4096;

/// So many of the longest digests fit into a record.
const MAX_EARLIER: usize = 16;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WaitRecord {
    pub(crate) image: ImageName,
    /// The record holds only while the stored tag has this image, or one of `earlier`.
    pub(crate) served: Digest,
    pub(crate) next: Digest,
    /// When the mirror first saw the tag at `next`.
    pub(crate) since: Timestamp,
    /// By the `delay` at the last comparison.
    pub(crate) until: Timestamp,
    /// The images that the tag had upstream between `served` and `next`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<Sighting>,
}

/// An image, and when the mirror first saw it under the tag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sighting {
    pub(crate) digest: Digest,
    pub(crate) since: Timestamp,
}

impl WaitRecord {
    /// Of too many images, it drops those between the closest neighbours, so that the tag advances in even steps.
    pub(crate) fn new(
        image: ImageName,
        served: Digest,
        mut earlier: Vec<Sighting>,
        next: Sighting,
        delay: Duration,
    ) -> Self {
        while earlier.len() > MAX_EARLIER {
            let gap = |at: &usize| {
                earlier[at + 1]
                    .since
                    .0
                    .saturating_sub(earlier[at - 1].since.0)
            };
            let densest = (1..earlier.len() - 1).min_by_key(gap).unwrap_or(1);
            earlier.remove(densest);
        }
        Self {
            image,
            served,
            next: next.digest,
            since: next.since,
            until: next.since.plus(delay),
            earlier,
        }
    }

    /// The images that follow this one, the oldest first. Empty if the record does not hold for it.
    pub(crate) fn after(&self, served: &Digest) -> Vec<Sighting> {
        let passed = match self.earlier.iter().position(|seen| seen.digest == *served) {
            Some(at) => at + 1,
            None if self.served == *served => 0,
            None => return Vec::new(),
        };
        let next = Sighting {
            digest: self.next.clone(),
            since: self.since,
        };
        self.earlier[passed..]
            .iter()
            .cloned()
            .chain([next])
            .collect()
    }

    /// The record for the stored tag's present image. `None` if it no longer holds.
    async fn at_stored_tag(mut self, store: &dyn Driver) -> Result<Option<Self>, StoreError> {
        let Some(Reference::Tag(tag)) = &self.image.reference else {
            return Ok(None);
        };
        let link = layout::tag_current(&self.image.repository, tag);
        let link = store.get_optional(&link, layout::LINK_LIMIT).await?;
        let Some(served) = link.and_then(|content| layout::link_target(&content)) else {
            return Ok(None);
        };

        self.earlier = self.after(&served);
        self.served = served;
        Ok(self.earlier.pop().map(|_next| self))
    }

    pub(crate) fn path(image: &ImageName) -> Result<StorePath, StoreError> {
        let id = Digest::of(Algorithm::Sha256, image.to_string().as_bytes());
        Ok(MIRROR_WAITING.join(id.hex())?)
    }

    pub(crate) async fn read(
        store: &dyn Driver,
        path: &StorePath,
    ) -> Result<Option<Self>, StoreError> {
        let content = match store.get_optional(path, FILE_LIMIT).await {
            Err(StoreError::TooLarge { .. }) => None,
            content => content?,
        };
        Ok(content.and_then(|it| serde_json::from_slice(&it).ok()))
    }

    pub(crate) async fn write(&self, store: &dyn Driver) -> Result<(), StoreError> {
        let content = serde_json::json!(self).to_string();
        store
            .put_one(&Self::path(&self.image)?, content.into())
            .await
    }

    /// The records that hold, and the paths of those whose tags have moved on or were evicted.
    pub(crate) async fn read_all(
        store: &dyn Driver,
    ) -> Result<(Vec<Self>, Vec<StorePath>), StoreError> {
        let paths = store.list_paths(&MIRROR_WAITING).await?;
        let mut reads = side_by_side(paths.into_iter().map(|path| async move {
            let record = match Self::read(store, &path).await? {
                Some(record) => record.at_stored_tag(store).await?,
                None => None,
            };
            Ok::<_, StoreError>((path, record))
        }));
        let (mut waiting, mut ended) = (Vec::new(), Vec::new());
        while let Some((path, record)) = reads.try_next().await? {
            match record {
                Some(record) => waiting.push(record),
                None => ended.push(path),
            }
        }
        Ok((waiting, ended))
    }

    /// The next image to become due, or else the newest.
    pub(crate) fn at(&self, now: Timestamp) -> WaitingImage {
        let delay = self.until.0.saturating_sub(self.since.0);
        let left = |since: Timestamp| since.0.saturating_add(delay).saturating_sub(now.0);
        let earlier = self.earlier.iter().find(|seen| left(seen.since) > 0);
        WaitingImage {
            digest: earlier.map_or(&self.next, |seen| &seen.digest).clone(),
            seconds_left: left(earlier.map_or(self.since, |seen| seen.since)).div_ceil(1000),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../tests/golden/waiting-2.json");

    #[test]
    fn a_record_has_a_frozen_format_and_holds_while_its_tag_advances() {
        let record: WaitRecord = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), GOLDEN.trim_end());

        let images = [&record.served, &record.earlier[0].digest, &record.next];
        assert_eq!(images.map(|served| record.after(served).len()), [2, 1, 0]);
    }

    #[test]
    fn many_moves_leave_a_readable_record_with_even_steps() {
        let mut record: WaitRecord = serde_json::from_str(GOLDEN).unwrap();
        for minute in 1..=1000_u64 {
            let digest = Digest::of(Algorithm::Sha512, &minute.to_be_bytes());
            let next = Sighting {
                digest,
                since: Timestamp(minute * 60_000),
            };
            let earlier = record.after(&record.served);
            record = WaitRecord::new(record.image, record.served, earlier, next, Duration::ZERO);
        }

        assert!(serde_json::to_vec(&record).unwrap().len() < FILE_LIMIT - 700);
        assert_eq!(record.earlier[0].since, Timestamp(10));
        let gaps = record
            .earlier
            .windows(2)
            .map(|pair| pair[1].since.0 - pair[0].since.0);
        assert!(gaps.max().unwrap() < 200 * 60_000);
    }
}
