//! The bytes of an object or a part. Of long runs of zeros only the length is kept, so that a layer may have any size.

use md5::{Digest as _, Md5};

/// Fewer zeros keep the entity tag that their bytes have.
const MANY_ZEROS: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(super) enum Content {
    Bytes(Vec<u8>),
    Zeros(u64),
}

impl Content {
    pub(super) fn of(bytes: &[u8]) -> Self {
        if bytes.len() >= MANY_ZEROS && is_zero(bytes) {
            Self::Zeros(bytes.len() as u64)
        } else {
            Self::Bytes(bytes.to_vec())
        }
    }

    pub(super) fn joined(parts: &[&Self]) -> Self {
        let is_zeros = |part: &&Self| match part {
            Self::Bytes(bytes) => is_zero(bytes),
            Self::Zeros(_) => true,
        };
        if parts.iter().all(is_zeros) {
            return Self::Zeros(parts.iter().map(|part| part.length()).sum());
        }

        let mut all = Vec::new();
        for part in parts {
            match part {
                Self::Bytes(bytes) => all.extend_from_slice(bytes),
                Self::Zeros(length) => all.resize(all.len() + index(*length), 0),
            }
        }
        Self::Bytes(all)
    }

    pub(super) fn length(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Zeros(length) => *length,
        }
    }

    pub(super) fn etag(&self, salt: &str) -> String {
        let md5 = match self {
            Self::Bytes(bytes) => Md5::new().chain_update(salt).chain_update(bytes),
            Self::Zeros(length) => Md5::new().chain_update(format!("{salt}{length} zeros")),
        };
        format!("\"{:032x}\"", u128::from_be_bytes(md5.finalize().into()))
    }

    /// The part that a header such as `bytes=0-99` names, or the whole.
    pub(super) fn slice(&self, range: Option<&str>) -> Self {
        let range = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        let (first, last) = range.unwrap_or_default();
        let end = last
            .parse()
            .map_or(u64::MAX, |last: u64| last + 1)
            .min(self.length());
        let start = first.parse().unwrap_or(0).min(end);

        match self {
            Self::Bytes(bytes) => Self::Bytes(bytes[index(start)..index(end)].to_vec()),
            Self::Zeros(_) => Self::Zeros(end - start),
        }
    }
}

/// Compares whole slices, which is quick also without optimization.
fn is_zero(bytes: &[u8]) -> bool {
    bytes
        .chunks(4096)
        .all(|chunk| *chunk == [0; 4096][..chunk.len()])
}

fn index(offset: u64) -> usize {
    usize::try_from(offset).expect("an offset in memory")
}
