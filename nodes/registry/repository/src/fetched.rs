//! Records of what a mirror has fetched. Content without one may have been pushed, and be the only copy.
//!
//! ```text
//! /roadstead/mirror/fetched/<repository>/_records/<id>/record
//!   roadstead fetched 1
//!   <time of the manifest's link, in milliseconds; absent for a layer, and before the link is written>
//! ```
//! Every push of a manifest or a tag, by any registry, writes the manifest's link again, and a mirror never does. So the
//! record of a manifest holds only while that link is not newer. A tag's record holds whatever the times: it lets the tag follow
//! the upstream, and alone permits no removal.

use std::collections::HashMap;
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Driver, Put, ScanContent, StoreError, StorePath};

const FILE: &str = "record";
const HEADER: &str = "roadstead fetched 1\n";
const FILE_LIMIT: usize = 64;

/// A record that was written before its link holds for a link that follows within this time.
const LINKED_WITHIN: Duration = Duration::from_mins(1);

/// Age at which a record without a link is removed: no download takes this long to write the link.
const STALE_AFTER: Duration = Duration::from_hours(1);

/// Records in one call to the store.
const BATCH: usize = 256;

/// Content of a repository that a mirror has fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchRecord {
    Manifest(Digest),
    Layer(Digest),
    /// The tag while it points to this manifest.
    Tag(Tag, Digest),
}

impl FetchRecord {
    pub(crate) fn id(&self) -> String {
        match self {
            Self::Manifest(digest) => format!("manifest-{}", digest.hex()),
            Self::Layer(digest) => format!("layer-{}", digest.hex()),
            // Hashed, since the tag and the digest together may be too long for a file's name.
            Self::Tag(tag, digest) => {
                let both = Digest::of(Algorithm::Sha256, format!("{tag}@{digest}").as_bytes());
                format!("tag-{}", both.hex())
            }
        }
    }

    /// Writes records, each with the time of its manifest's link. Tags come first, since a manifest that has a record is
    /// not examined again after a crash.
    pub async fn write(
        store: &dyn Driver,
        repository: &Name,
        records: &[(Self, Option<Timestamp>)],
    ) -> Result<(), StoreError> {
        let (mut tags, mut others) = (Vec::new(), Vec::new());
        for (record, linked) in records {
            let linked = linked.map(|Timestamp(at)| format!("{at}\n"));
            let put = Put {
                path: file_of(repository, &record.id())?,
                content: format!("{HEADER}{}", linked.unwrap_or_default()).into(),
            };
            match record {
                Self::Tag(..) => tags.push(put),
                Self::Manifest(_) | Self::Layer(_) => others.push(put),
            }
        }
        for puts in tags.chunks(BATCH).chain(others.chunks(BATCH)) {
            store.put(puts.to_vec()).await?;
        }
        Ok(())
    }

    pub async fn remove(&self, store: &dyn Driver, repository: &Name) -> Result<(), StoreError> {
        store.remove_if_exists(&self.directory(repository)?).await
    }

    /// Further files in it are removed with the record.
    pub fn directory(&self, repository: &Name) -> Result<StorePath, StoreError> {
        Ok(directory_of(repository)?.join(&self.id())?)
    }

    /// Whether the record exists. With `linked`, the time of a manifest's link: and the manifest has not been pushed since.
    pub async fn holds(
        &self,
        store: &dyn Driver,
        repository: &Name,
        linked: Option<Timestamp>,
    ) -> Result<bool, StoreError> {
        let id = self.id();
        match written(store, repository, &id).await? {
            Some(written) => covers(store, (repository, &id), written, linked).await,
            None => Ok(false),
        }
    }
}

/// The fetch records of a repository, with their times. [`take`](Self::take) removes each one that is still in use.
#[derive(Debug)]
pub(crate) struct FetchRecords {
    repository: Name,
    written: HashMap<String, Timestamp>,
}

impl FetchRecords {
    /// Reads the records. List the links first: a record is written before its link, so none is then missed.
    pub(crate) async fn read(store: &dyn Driver, repository: &Name) -> Result<Self, StoreError> {
        let directory = directory_of(repository)?;
        let entries = store.scan(&directory, FILE, ScanContent::Nothing).await?;
        let written = entries.into_iter().filter_map(|entry| {
            let written = Timestamp::from(entry.file?.modified?);
            Some((entry.name, written))
        });
        Ok(Self {
            repository: repository.clone(),
            written: written.collect(),
        })
    }

    /// As [`FetchRecord::holds`], and removes the record from this set.
    pub(crate) async fn take(
        &mut self,
        store: &dyn Driver,
        record: &FetchRecord,
        linked: Option<Timestamp>,
    ) -> Result<bool, StoreError> {
        match self.written.remove_entry(&record.id()) {
            Some((id, written)) => covers(store, (&self.repository, &id), written, linked).await,
            None => Ok(false),
        }
    }

    /// Whether a tag lacked its manifest until a mirror fetched that again, at the time `linked`. The CNCF registry
    /// leaves such tags in its cache. The record must have the same time, which rules out a copy of the storage.
    pub(crate) async fn was_dangling(
        &self,
        store: &dyn Driver,
        (tag, digest): (&Tag, &Digest),
        linked: Timestamp,
    ) -> Result<bool, StoreError> {
        let link = layout::tag_current(&self.repository, tag);
        let tagged = store.modified(&link).await?.map(Timestamp::from);
        let id = FetchRecord::Manifest(digest.clone()).id();
        Ok(tagged.is_some_and(|tagged| tagged < linked)
            && recorded_time(store, &self.repository, &id).await? == Some(linked.0.to_string()))
    }

    /// Removes the old ones among the remaining records: their tags have moved, or a client has deleted their content.
    pub(crate) async fn remove_stale(
        &self,
        store: &dyn Driver,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let is_old = |written: Timestamp| written.plus(STALE_AFTER) < now;
        for (id, listed) in &self.written {
            // The content may have been fetched again since the listing.
            if is_old(*listed)
                && written(store, &self.repository, id)
                    .await?
                    .is_some_and(is_old)
            {
                let directory = directory_of(&self.repository)?.join(id)?;
                store.remove_if_exists(&directory).await?;
            }
        }
        Ok(())
    }
}

async fn covers(
    store: &dyn Driver,
    (repository, id): (&Name, &str),
    written: Timestamp,
    linked: Option<Timestamp>,
) -> Result<bool, StoreError> {
    let Some(linked) = linked.filter(|linked| *linked > written) else {
        return Ok(true);
    };
    // The link looks newer than the record, but may lie on a disk with another clock: so the record's content decides.
    Ok(
        match recorded_time(store, repository, id).await?.as_deref() {
            Some("") => linked <= written.plus(LINKED_WITHIN),
            recorded => recorded == Some(linked.0.to_string().as_str()),
        },
    )
}

/// The time in a record, which may be empty.
async fn recorded_time(
    store: &dyn Driver,
    repository: &Name,
    id: &str,
) -> Result<Option<String>, StoreError> {
    let file = file_of(repository, id)?;
    let content = store.get_lenient(&file, FILE_LIMIT).await?;
    let content = String::from_utf8_lossy(content.as_deref().unwrap_or_default());
    let time = content.strip_prefix(HEADER);
    Ok(time.map(|time| time.trim_end().to_owned()))
}

async fn written(
    store: &dyn Driver,
    repository: &Name,
    id: &str,
) -> Result<Option<Timestamp>, StoreError> {
    let modified = store.modified(&file_of(repository, id)?).await?;
    Ok(modified.map(Timestamp::from))
}

/// The directory of a repository's records. No nested repository collides with it: no name's component begins with `_`.
fn directory_of(repository: &Name) -> Result<StorePath, StoreError> {
    Ok(own::MIRROR_FETCHED.join(&format!("{repository}/_records"))?)
}

fn file_of(repository: &Name, id: &str) -> Result<StorePath, StoreError> {
    Ok(directory_of(repository)?.join(&format!("{id}/{FILE}"))?)
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::{FileStore as _, MemoryDriver};

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn digest_of(text: &str) -> Digest {
        Digest::of(Algorithm::Sha256, text.as_bytes())
    }

    #[tokio::test]
    async fn records_have_a_frozen_format() {
        let (store, hub, digest) = (MemoryDriver::new(), name("hub/a"), digest_of(""));
        let records = [
            (FetchRecord::Manifest(digest.clone()), Some(Timestamp(7))),
            (FetchRecord::Layer(digest.clone()), None),
            (
                FetchRecord::Tag("v1".parse().unwrap(), digest),
                Some(Timestamp(7)),
            ),
        ];
        FetchRecord::write(&store, &hub, &records).await.unwrap();
        let mut files = Vec::new();
        for (record, _) in &records {
            let file = file_of(&hub, &record.id()).unwrap();
            files.extend(format!("{file}\n").bytes());
            files.extend(store.get(&file, FILE_LIMIT).await.unwrap());
        }
        let golden = include_str!("../tests/golden/mirror-fetched-1.txt");
        assert_eq!(String::from_utf8(files).unwrap(), golden);
    }

    #[tokio::test]
    async fn a_record_ends_with_a_later_link_and_goes_when_it_is_stale() {
        let (store, hub) = (MemoryDriver::new(), name("hub/a"));
        let record = FetchRecord::Manifest(digest_of(""));
        let write = async |linked| {
            let records = [(record.clone(), linked)];
            FetchRecord::write(&store, &hub, &records).await.unwrap();
            written(&store, &hub, &record.id()).await.unwrap().unwrap()
        };
        let holds = async |linked| record.holds(&store, &hub, Some(linked)).await.unwrap();
        let at = write(None).await;
        assert!(
            holds(at.plus(LINKED_WITHIN)).await,
            "a crash after the link"
        );
        let ahead = at.plus(10 * LINKED_WITHIN);
        assert!(!holds(ahead).await);
        let at = write(Some(ahead)).await;
        assert!(holds(at).await && holds(ahead).await);
        assert!(!holds(Timestamp(at.0 + 1)).await, "pushed again");
        let records = FetchRecords::read(&store, &hub).await.unwrap();
        records.remove_stale(&store, ahead).await.unwrap();
        assert!(holds(at).await);
        let later = at.plus(2 * STALE_AFTER);
        records.remove_stale(&store, later).await.unwrap();
        assert!(!holds(at).await);
    }
}
