//! The file that describes one backup.
//!
//! ```text
//! /roadstead/snapshots/<number>.jsonl.gz     lines of JSON: a header, the blobs, and the links and records with their content
//! ```
//! Times are nanoseconds since 1970. The format is frozen: `tests/golden` has a file of each version.

use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::num::NonZeroU32;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use roadstead_oci::Digest;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{StoreError, StorePath};
use roadstead_util::since_epoch;
use serde::{Deserialize, Serialize};

use crate::blobs::{self, Blobs, StoredBlob};
use crate::error::BackupError;
use crate::files::{FileKind, Files, SmallFile};
use crate::storage::Storage;

const VERSION: u32 = 1;
const ENDING: &str = ".jsonl.gz";

/// A bucket takes no more in one request. That is enough for fifty million links.
const LARGEST: usize = 5 << 30;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) made: SystemTime,
    /// The number of backups that the target keeps, until an operator names another.
    pub(crate) keep: NonZeroU32,
    pub(crate) blobs: Blobs,
    pub(crate) files: Files,
}

#[derive(Serialize, Deserialize)]
struct Header {
    version: u32,
    made: u64,
    keep: NonZeroU32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Line {
    Blob {
        digest: Digest,
        size: u64,
        modified: Option<u64>,
    },
    File {
        path: String,
        content: Content,
        modified: Option<u64>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Content {
    Text(String),
    Base64(String),
}

/// What an operator sees of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupSummary {
    /// `None` for a plain copy of a storage.
    pub number: Option<u64>,
    pub made: SystemTime,
    pub tags: usize,
    pub blobs: usize,
    pub bytes: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct KeptBackup {
    pub summary: BackupSummary,
    /// Its blobs that the target has lost, or has with another size.
    pub missing: usize,
}

/// The backups that a target keeps, the oldest first.
pub async fn list_backups(target: &Storage) -> Result<Vec<KeptBackup>, BackupError> {
    // In this order, a backup that is made meanwhile is not listed without its blobs.
    let numbers = numbers(target).await?;
    let stored = blobs::list(target).await?;

    let mut backups = Vec::new();
    for number in numbers {
        let snapshot = Snapshot::load(target, number).await?;
        let is_missing = |(digest, blob): &(&Digest, &StoredBlob)| {
            stored.get(digest).is_none_or(|it| it.size != blob.size)
        };
        backups.push(KeptBackup {
            summary: snapshot.summary(Some(number)),
            missing: snapshot.blobs.iter().filter(is_missing).count(),
        });
    }
    Ok(backups)
}

/// The numbers of the snapshots, the oldest first.
pub(crate) async fn numbers(target: &Storage) -> Result<Vec<u64>, BackupError> {
    let listed = target.driver.list_or_empty(&own::SNAPSHOTS).await;
    let entries = listed.map_err(|error| target.unreadable(error))?;

    let mut numbers: Vec<u64> = entries
        .iter()
        .filter_map(|entry| entry.name.strip_suffix(ENDING)?.parse().ok())
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}

pub(crate) fn path(number: u64) -> Result<StorePath, StoreError> {
    Ok(own::SNAPSHOTS.join(&format!("{number:06}{ENDING}"))?)
}

impl Snapshot {
    pub(crate) fn summary(&self, number: Option<u64>) -> BackupSummary {
        let sizes = self.blobs.values().map(|blob| blob.size);
        BackupSummary {
            number,
            made: self.made,
            tags: self.files.of_kind(FileKind::Tag).count(),
            blobs: self.blobs.len(),
            bytes: sizes.fold(0, u64::saturating_add),
        }
    }

    pub(crate) async fn load(target: &Storage, number: u64) -> Result<Self, BackupError> {
        let loading = async {
            let path = path(number)?;
            let compressed = target.driver.get(&path, LARGEST).await?;

            // A bucket's claim has to be renewed meanwhile.
            let decoded = tokio::task::spawn_blocking(move || Self::decode(&compressed)).await;
            let decoded = decoded.map_err(io::Error::other).flatten();
            decoded.map_err(|cause| StoreError::other(format!("{path}"), cause))
        };
        loading.await.map_err(|error| target.unreadable(error))
    }

    /// From here on the backup exists.
    pub(crate) async fn save(self, target: &Storage, number: u64) -> Result<Self, BackupError> {
        let encoding = tokio::task::spawn_blocking(move || Ok((self.encode()?, self))).await;
        let encoded = encoding.map_err(io::Error::other).flatten();
        let (compressed, snapshot) = encoded.map_err(|error| target.unwritable(error))?;

        let saving = async {
            target
                .driver
                .put_one(&path(number)?, compressed.into())
                .await
        };
        saving.await.map_err(|error| target.unwritable(error))?;
        Ok(snapshot)
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let mut writer = BufWriter::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let header = Header {
            version: VERSION,
            made: nanoseconds(self.made),
            keep: self.keep,
        };
        serde_json::to_writer(&mut writer, &header)?;
        writer.write_all(b"\n")?;

        let blobs = self.blobs.iter().map(|(digest, blob)| Line::Blob {
            digest: digest.clone(),
            size: blob.size,
            modified: blob.modified.map(nanoseconds),
        });
        let files = self.files.0.iter().map(|(path, file)| Line::File {
            path: path.to_string(),
            content: Content::of(&file.content),
            modified: file.modified.map(nanoseconds),
        });
        for line in blobs.chain(files) {
            serde_json::to_writer(&mut writer, &line)?;
            writer.write_all(b"\n")?;
        }
        writer.into_inner()?.finish()
    }

    /// The checksum of gzip shows a file that is cut off or damaged.
    fn decode(compressed: &[u8]) -> io::Result<Self> {
        let mut lines = BufReader::new(GzDecoder::new(compressed)).lines();
        let header: Header = serde_json::from_str(&lines.next().transpose()?.unwrap_or_default())?;
        if header.version != VERSION {
            return Err(io::Error::other(
                "a later release has made this backup; upgrade Roadstead",
            ));
        }

        let mut snapshot = Self {
            made: time(header.made),
            keep: header.keep,
            blobs: Blobs::new(),
            files: Files::default(),
        };
        for line in lines {
            snapshot.add(serde_json::from_str(&line?)?)?;
        }
        Ok(snapshot)
    }

    fn add(&mut self, line: Line) -> io::Result<()> {
        match line {
            Line::Blob {
                digest,
                size,
                modified,
            } => {
                let modified = modified.map(time);
                self.blobs.insert(digest, StoredBlob { size, modified });
            }
            Line::File {
                path,
                content,
                modified,
            } => {
                let file = SmallFile {
                    content: content.into_bytes()?,
                    modified: modified.map(time),
                };
                let path = path.parse().map_err(io::Error::other)?;
                self.files.0.insert(path, file);
            }
        }
        Ok(())
    }
}

impl Content {
    fn of(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_binary) => Self::Base64(BASE64_STANDARD.encode(bytes)),
        }
    }

    fn into_bytes(self) -> io::Result<Bytes> {
        match self {
            Self::Text(text) => Ok(text.into()),
            Self::Base64(text) => {
                let bytes = BASE64_STANDARD.decode(text).map_err(io::Error::other)?;
                Ok(bytes.into())
            }
        }
    }
}

fn nanoseconds(time: SystemTime) -> u64 {
    u64::try_from(since_epoch(time).as_nanos()).unwrap_or(u64::MAX)
}

fn time(nanoseconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(nanoseconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = include_bytes!("../tests/golden/snapshot-1.jsonl.gz");

    fn unpacked(compressed: &[u8]) -> String {
        io::read_to_string(GzDecoder::new(compressed)).unwrap()
    }

    #[test]
    fn the_snapshot_has_a_frozen_format() {
        let snapshot = Snapshot::decode(GOLDEN).unwrap();
        assert_eq!(snapshot.summary(None).tags, 1);
        assert_eq!(
            snapshot.files.0.values().last().unwrap().content,
            [0xff, 0][..]
        );
        assert_eq!(unpacked(&snapshot.encode().unwrap()), unpacked(GOLDEN));
    }

    #[test]
    fn a_snapshot_that_is_cut_off_is_no_shorter_backup() {
        for length in 0..GOLDEN.len() {
            assert!(Snapshot::decode(&GOLDEN[..length]).is_err(), "{length}");
        }
    }
}
