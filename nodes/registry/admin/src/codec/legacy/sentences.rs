//! Parses the English sentences of release 1.0.0 into replies. A sentence that is only printed may stay a warning.

use roadstead_config::parse_period;
use roadstead_repository::CollectEvent;

use crate::retention::RetentionReply;

pub(super) fn collection(line: &str) -> Option<CollectEvent> {
    let (line, reason) = match line.split_once(" (") {
        Some((line, reason)) => (line, Some(reason.strip_suffix(')')?.to_owned())),
        None => (line, None),
    };
    let words = line.split(' ').map(|it| it.trim_end_matches([':', ';']));
    Some(match *words.collect::<Vec<_>>() {
        [name, "manifest", "eligible", _, _, digest] => {
            CollectEvent::UnneededManifest(name.to_owned(), digest.parse().ok()?, reason)
        }
        [name, "layer", "link", "eligible", _, _, digest] => {
            CollectEvent::UnneededLink(name.to_owned(), digest.parse().ok()?, reason)
        }
        ["blob", "eligible", _, _, blob] => CollectEvent::UnneededBlob(blob.parse().ok()?, reason),
        [needed, "blobs", "marked,", blobs, _, _, manifests, ..] => CollectEvent::Marked {
            needed: needed.parse().ok()?,
            blobs: blobs.parse().ok()?,
            manifests: manifests.parse().ok()?,
            bytes: None,
        },
        ["waiting", seconds, "s", ..] => CollectEvent::Waiting {
            seconds: seconds.parse().ok()?,
        },
        ["removing", unneeded, spared, ..] => CollectEvent::Removing {
            unneeded: unneeded.parse().ok()?,
            spared: spared.parse().ok()?,
        },
        [removed, "removed,", bytes, "bytes", "freed"] => CollectEvent::Removed {
            removed: removed.parse().ok()?,
            bytes: bytes.parse().ok()?,
        },
        _ => return None,
    })
}

pub(super) fn retention(line: &str) -> Option<RetentionReply> {
    use RetentionReply as Reply;
    let (first, rest) = line.split_once(' ')?;
    let parts = rest.split_once(": ").or_else(|| rest.split_once(" for "));
    let (words, value) = parts.unwrap_or((rest, ""));
    let period = || value.split(' ').flat_map(parse_period).sum();
    Some(match words {
        "removed" if let Some((_, digest)) = first.split_once('@') => {
            let (reason, tag) = value.rsplit_once("; it can be restored as ")?;
            Reply::UntaggedRemoved(tag.parse().ok()?, digest.parse().ok()?, reason.to_owned())
        }
        "removed" => Reply::Removed(first.parse().ok()?, value.to_owned()),
        "tag removed; it can be restored" | "tags removed; they can be restored" => {
            Reply::RunEnded(first.parse().ok()?, period())
        }
        "restored" => Reply::Restored(first.parse().ok()?, value.parse().ok()?),
        "not restored" => Reply::NotRestored(first.parse().ok()?, value.to_owned()),
        "is not in the registry" => Reply::UnknownImage(first.parse().ok()?),
        "images marked as in use" => Reply::Marked(first.parse().ok()?, period()),
        _ => return None,
    })
}
