//! The files in `roadstead/events/`.
//!
//! | name | content |
//! |---|---|
//! | `QUEUE.NODE.SERIES.FIRST-END` | a batch: the envelopes at these positions of a node's queue, as JSON text sequence (RFC 7464). Never changed |
//! | `QUEUE.NODE.claim` | the id of the node that takes over these batches |
//!
//! Files with other names are left alone.

use std::ops::Range;

use bytes::Bytes;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{PathError, StorePath};
use serde::de::IgnoredAny;
use uuid::Uuid;

use crate::outbox::{MAX_ENVELOPE, QueueKey, QueuedEvent};

/// Bytes of envelopes in a batch, unless it has only one. A full queue has 1,000 to 2,000 batches.
pub(super) const BATCH_BYTES: usize = 256 << 10;

/// The size of a file with the largest envelope.
pub(super) const MAX_FILE: usize = MAX_ENVELOPE + 2;

/// JSON cannot contain it.
const RECORD_SEPARATOR: u8 = 0x1e;

/// Characters of an endpoint's name in a file name, which may have 255.
const LABEL: usize = 48;

/// The name of a queue in the storage. An endpoint without a name is named by its URL, whose path may be a secret: only the
/// hash shows it.
pub(super) fn queue_name((name, which): &QueueKey) -> String {
    let shown = if name.contains("://") {
        "unnamed"
    } else {
        name
    };
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let label: String = shown.chars().take(LABEL).map(plain).collect();
    let hash = Digest::of(Algorithm::Sha256, format!("{which} {name}").as_bytes());
    format!("{label}_{:.16}", hash.hex())
}

/// Batches of one node in which a position always means the same event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Series {
    pub(super) node: Uuid,
    pub(super) number: u64,
}

/// A batch of some queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) series: Series,
    pub(super) positions: Range<u64>,
}

impl Batch {
    pub(super) fn path(&self, queue: &str) -> Result<StorePath, PathError> {
        let (node, number) = (self.series.node.simple(), self.series.number);
        let Range { start, end } = self.positions;
        own::EVENTS.join(&format!("{queue}.{node}.{number}.{start}-{end}"))
    }

    pub(super) fn events(&self) -> u64 {
        self.positions.end - self.positions.start
    }
}

pub(super) fn claim_path(queue: &str, node: Uuid) -> Result<StorePath, PathError> {
    own::EVENTS.join(&format!("{queue}.{}.claim", node.simple()))
}

/// The queue and the node of a file, and its batch unless it is a claim.
pub(super) fn parse(name: &str) -> Option<(&str, Uuid, Option<Batch>)> {
    let (queue, rest) = name.split_once('.')?;
    let (node, rest) = rest.split_once('.')?;
    let node = node.parse().ok()?;
    let (batch, path) = if rest == "claim" {
        (None, claim_path(queue, node))
    } else {
        let (number, positions) = rest.split_once('.')?;
        let (start, end) = positions.split_once('-')?;
        let number = number.parse().ok()?;
        let batch = Batch {
            series: Series { node, number },
            positions: start.parse().ok()?..end.parse().ok()?,
        };
        if batch.positions.is_empty() {
            return None;
        }
        let path = batch.path(queue);
        (Some(batch), path)
    };
    (path.ok()?.name() == name).then_some((queue, node, batch))
}

pub(super) fn encode(events: &[QueuedEvent]) -> Bytes {
    let mut content = Vec::new();
    for event in events {
        content.push(RECORD_SEPARATOR);
        content.extend_from_slice(&event.envelope);
        content.push(b'\n');
    }
    content.into()
}

/// The envelopes, without damaged ones.
pub(super) fn decode(content: &Bytes) -> Vec<Bytes> {
    let records = content.split(|byte| *byte == RECORD_SEPARATOR);
    records
        .filter_map(|record| record.strip_suffix(b"\n"))
        .filter(|envelope| serde_json::from_slice::<IgnoredAny>(envelope).is_ok())
        .map(|envelope| content.slice_ref(envelope))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbox::Position;

    #[test]
    fn names_and_content_are_frozen() {
        let name = "builds_6b3eea91bb69ae08.0000000000000000000000000000002a.1.7-9";
        let content = Bytes::from_static(b"\x1e{\n \"a\": 1\n}\n\x1e{}\n");
        let queue = queue_name(&("builds".to_owned(), 0));
        let node = Uuid::from_u128(42);
        let batch = Batch {
            series: Series { node, number: 1 },
            positions: 7..9,
        };
        let path = batch.path(&queue).unwrap();
        assert_eq!(path.as_str(), format!("/roadstead/events/{name}"));
        assert_eq!(parse(name), Some((queue.as_str(), node, Some(batch))));
        let claim = name.replace("1.7-9", "claim");
        assert_eq!(parse(&claim), Some((queue.as_str(), node, None)));
        let envelopes = decode(&content);
        assert_eq!(envelopes, ["{\n \"a\": 1\n}", "{}"]);
        let queued = |envelope| QueuedEvent {
            position: Position::default(),
            envelope,
        };
        let events: Vec<_> = envelopes.into_iter().map(queued).collect();
        assert_eq!(encode(&events), content);
        for other in ["9-7", "7-7", "07-9", "7-9.v2", "7"] {
            assert_eq!(parse(&name.replace("7-9", other)), None, "{other}");
        }
    }

    #[test]
    fn any_name_of_an_endpoint_gives_a_file_name_without_its_url() {
        let long = "ä/.".repeat(300);
        for name in ["", "..", "https://hooks.example/s3cret", &long] {
            let queue = queue_name(&(name.to_owned(), 0));
            let path = claim_path(&queue, Uuid::nil()).unwrap();
            assert_eq!(parse(path.name()).unwrap().0, queue);
            assert!(!queue.contains("s3cret"));
            assert_ne!(queue, queue_name(&(name.to_owned(), 1)));
        }
    }
}
