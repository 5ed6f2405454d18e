//! Sums up the events of a requested collection, to tell the operator what it frees and when.

use std::time::Duration;

use roadstead_repository::{CollectEvent, HeldManifests};
use roadstead_util::{Age, format_size};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CollectTiming {
    /// Without the grace period and the push window.
    pub now: bool,
    /// The command ends when the request is saved.
    pub no_wait: bool,
}

/// The sums of a collection's events.
#[derive(Debug, Default, Serialize)]
pub struct CollectTotals {
    pub removed: usize,
    pub bytes: u64,
    spared_bytes: u64,
    pub pending: bool,
    /// The size of the blobs in the last mark of a running registry.
    #[serde(skip)]
    pub planned: Option<u64>,
}

impl CollectTotals {
    fn add(&mut self, event: &CollectEvent) {
        match *event {
            CollectEvent::Marked { bytes, .. } => self.planned = bytes,
            CollectEvent::Removed { removed, bytes } => {
                self.removed += removed;
                self.bytes += bytes;
            }
            CollectEvent::UploadsEnded(bytes) => self.bytes += bytes,
            CollectEvent::Spared { bytes, .. } => self.spared_bytes = bytes,
            CollectEvent::Requested => self.pending = true,
            _ => {}
        }
    }

    /// Adds an event to the sums, and returns the sentences to print for it.
    pub fn summarize(&mut self, event: &CollectEvent) -> Vec<String> {
        self.add(event);

        let sentence = match *event {
            CollectEvent::Waiting { seconds } => {
                let wait = Duration::from_secs(seconds);
                return Vec::from_iter(self.planned.map(|bytes| forecast(bytes, wait)));
            }
            CollectEvent::Spared { bytes, .. } => {
                format!(
                    "{} stay, since pushes may be in progress",
                    format_size(bytes)
                )
            }
            CollectEvent::UploadsEnded(bytes) => {
                format!("ended abandoned uploads of {}", format_size(bytes))
            }
            CollectEvent::UploadsOpen(bytes) => format!(
                "unfinished uploads hold {}: those that are idle for ten minutes would go, too",
                format_size(bytes)
            ),
            CollectEvent::Held(held) => return remedies(held),
            CollectEvent::Requested => event.to_string(),
            _ => return Vec::new(),
        };
        vec![sentence]
    }
}

fn forecast(bytes: u64, wait: Duration) -> String {
    let size = format_size(bytes);

    // Marking and removing take their time, too, so the seconds of a short wait would promise too much.
    if wait < Duration::from_mins(1) {
        format!("up to {size} will be freed, usually within two minutes")
    } else {
        format!("up to {size} will be freed after {}", Age(wait))
    }
}

fn remedies(held: HeldManifests) -> Vec<String> {
    const FORGET: &str = "name their repositories to `roadstead history forget`";
    let kinds = [
        (
            held.unused,
            "untagged",
            "add --delete-untagged, or name their repositories to `roadstead history forget`",
        ),
        (held.restorable, "restorable", FORGET),
        (held.in_use, "in use", FORGET),
    ];
    let kinds = kinds.into_iter().filter(|it| it.0 > 0);
    let sentence = |(count, kind, remedy)| {
        format!("manifests that stay as {kind}: {count}; to free them, {remedy}")
    };
    kinds.map(sentence).collect()
}
