//! Detects that the store was copied without its file times: the *witness*, a file written only once, has a newer time.
//!
//! ```text
//! /roadstead/retention/witness/<id>      written once
//! /roadstead/retention/copy              roadstead copy 1 <path of the witness> <its time> <from> <to>
//! ```
//! Times are milliseconds since 1970. Files with a time from `<from>` to `<to>` have it from the last copy; both are 0
//! before the first one.

use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use crate::store_clock::store_time;

const HEADER: &str = "roadstead copy 1 ";
const LIMIT: usize = 1024;

/// Files that are older or younger than the witness by more than this are not from the same copy.
const LONGEST_COPY: Duration = Duration::from_hours(24);

/// The range of file times that stem from a copy of the store, and so are no push times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreCopy {
    pub from: Timestamp,
    pub to: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct CopyRecord {
    witness: StorePath,
    written: Timestamp,
    last: StoreCopy,
}

impl StoreCopy {
    /// Finds the last copy; the range is empty without one. Until a copy is [recorded](Self::record), it ends now.
    pub async fn find(store: &dyn Driver) -> Result<Self, StoreError> {
        let Some(record) = CopyRecord::load(store).await? else {
            return Ok(Self::default());
        };
        let present = record.present(store).await?;
        Ok(present.unwrap_or(record).last)
    }

    /// Records the end of a copy, and writes the witness file if there is none. Call it before clients can push.
    pub async fn record(store: &dyn Driver) -> Result<(), StoreError> {
        if let Some(record) = CopyRecord::load(store).await?
            && let Some(present) = record.present(store).await?
        {
            if present != record {
                present.save(store).await?;
            }
            return Ok(());
        }
        let witness = own::COPY_WITNESSES.join(&uuid::Uuid::new_v4().simple().to_string())?;
        let content = "the time of this file shows copies\n".into();
        store.put_one(&witness, content).await?;
        let Some(written) = store.stat(&witness).await?.modified else {
            return store.remove(&witness).await;
        };
        let record = CopyRecord {
            witness,
            written: written.into(),
            last: Self::default(),
        };
        record.save(store).await
    }

    pub fn contains(self, time: Timestamp) -> bool {
        self.from < time && time <= self.to
    }
}

impl CopyRecord {
    /// Reads the record. An unreadable one counts as absent, which is safe: that releases no further image.
    async fn load(store: &dyn Driver) -> Result<Option<Self>, StoreError> {
        let content = store.get_lenient(&own::STORE_COPY, LIMIT).await?;
        Ok(content.and_then(|it| Self::decode(&String::from_utf8_lossy(&it))))
    }

    /// The record as it should be now. `None` without the witness.
    async fn present(&self, store: &dyn Driver) -> Result<Option<Self>, StoreError> {
        let Some(written) = store.modified(&self.witness).await?.map(Timestamp::from) else {
            return Ok(None);
        };
        // An earlier time is no sign of a copy: an archive that keeps only whole seconds rounds it down.
        if written <= self.written {
            return Ok(Some(self.clone()));
        }
        let now = Timestamp::from(store_time(store).await?);
        let last = StoreCopy {
            from: self.written.max(written.minus(LONGEST_COPY)),
            to: now.clamp(written, written.plus(LONGEST_COPY)),
        };
        Ok(Some(Self {
            witness: self.witness.clone(),
            written,
            last,
        }))
    }

    async fn save(&self, store: &dyn Driver) -> Result<(), StoreError> {
        store.put_one(&own::STORE_COPY, self.encode().into()).await
    }

    fn encode(&self) -> String {
        let (written, from, to) = (self.written.0, self.last.from.0, self.last.to.0);
        format!("{HEADER}{} {written} {from} {to}\n", self.witness)
    }

    fn decode(text: &str) -> Option<Self> {
        let mut fields = text.strip_prefix(HEADER)?.strip_suffix('\n')?.split(' ');
        let witness = fields.next()?.parse().ok()?;
        let mut time = || fields.next()?.parse().ok().map(Timestamp);
        let (written, from, to) = (time()?, time()?, time()?);
        Some(Self {
            witness,
            written,
            last: StoreCopy { from, to },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_has_a_frozen_format() {
        let record = CopyRecord {
            witness: own::COPY_WITNESSES.join("0f").unwrap(),
            written: Timestamp(1_800_000_000_500),
            last: StoreCopy {
                from: Timestamp(1_700_000_000_000),
                to: Timestamp(1_800_000_600_000),
            },
        };
        let golden = include_str!("../tests/golden/store-copy-1.txt");
        assert_eq!(record.encode(), golden);
        assert_eq!(CopyRecord::decode(golden), Some(record));
        assert_eq!(CopyRecord::decode(golden.split_at(80).0), None);
    }
}
