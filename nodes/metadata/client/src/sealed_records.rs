//! The encrypted ACME records of a cluster, as they are sent and copied for processes that start without a quorum.
//!
//! Format: the byte 1; the version (8 bytes); for each record its id (16 bytes), the length of its document (4 bytes), and
//! the document. Numbers are big-endian.

use std::collections::BTreeMap;

use roadstead_machine::{MAX_DOCUMENT, MAX_RECORDS, Machine, RecordId};

const FORM: u8 = 1;

/// The sealed document of each record.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("SealedRecords({version:?})")]
pub struct SealedRecords {
    /// Changes with each write.
    pub version: u64,
    pub documents: BTreeMap<RecordId, Vec<u8>>,
}

impl SealedRecords {
    /// The longest encoding.
    pub const MAX_BYTES: usize = 1 + 8 + MAX_RECORDS * (16 + 4 + MAX_DOCUMENT);

    pub fn of(machine: &Machine) -> Self {
        let records = machine.certificates();
        let documents = records.documents();
        Self {
            version: records.version(),
            documents: documents.map(|(id, it)| (id, it.to_vec())).collect(),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORM];
        bytes.extend(self.version.to_be_bytes());
        for (id, document) in &self.documents {
            let length = u32::try_from(document.len()).unwrap_or(u32::MAX);
            bytes.extend(id.0);
            bytes.extend(length.to_be_bytes());
            bytes.extend(document);
        }
        bytes
    }

    /// `None` for damaged bytes, and for a later format.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, mut rest) = bytes.strip_prefix(&[FORM])?.split_first_chunk()?;
        let mut documents = BTreeMap::new();
        while !rest.is_empty() {
            let (id, after_id) = rest.split_first_chunk()?;
            let (length, after_length) = after_id.split_first_chunk()?;
            let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
            let (document, next) = after_length.split_at_checked(length)?;
            documents.insert(RecordId(*id), document.to_vec());
            rest = next;
        }
        let version = u64::from_be_bytes(*version);
        Some(Self { version, documents })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_frozen_and_a_truncated_copy_is_refused() {
        let frozen = b"\x01\0\0\0\0\0\0\x01\x02aaaaaaaaaaaaaaaa\0\0\0\x06sealed";
        let records = SealedRecords {
            version: 258,
            documents: BTreeMap::from([(RecordId([b'a'; 16]), b"sealed".to_vec())]),
        };
        assert_eq!(records.encode(), frozen);
        assert_eq!(SealedRecords::decode(frozen), Some(records));
        for length in (0..frozen.len()).filter(|length| *length != 9) {
            assert_eq!(SealedRecords::decode(&frozen[..length]), None, "{length}");
        }
    }
}
