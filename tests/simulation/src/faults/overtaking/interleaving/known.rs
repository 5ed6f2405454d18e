//! The moments for which the program has a guard or a fence.

use roadstead_seeded::chance;

use super::Step::{
    AddTag, BuildOn, Collect, DeleteImage, DeleteTag, Move, Pull, Push, RunRetention, Tag, Upload,
};
use super::Trouble::{Crash, Deafness, Isolation, Pause};
use super::{Interleaving, Step, TAG_WRITE};
use crate::settings::one_of;
use crate::storage::traffic::Moment;

const CHUNK_WRITE: Moment = Moment("put", "roadstead/uploads/");
const TAG_REMOVAL: Moment = Moment("delete", "/tags/");
const LINK_REMOVAL: Moment = Moment("delete", "/revisions/");
const BLOB_REMOVAL: Moment = Moment("delete", "/blobs/");

pub(super) fn narrow_moments() -> Vec<Interleaving> {
    let kinds = [
        of_collections(),
        of_pushes(),
        of_deletions(),
        Interleaving::of_repeated_changes(),
    ];
    kinds.concat()
}

fn hold(held: Step, moment: Moment, seconds: u64) -> Interleaving {
    Interleaving::holding(held, moment, seconds)
}

/// Holds one of the first few such requests.
fn hold_any(held: Step, moment: Moment, seconds: u64) -> Interleaving {
    Interleaving {
        skipped: chance::within(0..4),
        ..hold(held, moment, seconds)
    }
}

fn of_collections() -> Vec<Interleaving> {
    let second_mark = Moment("list", "/_manifests/tags");
    let before_removal = Moment("list", "/_layers/sha256/");

    vec![
        // A collection meets a write under a valid lease, and a write that outlasts its lease or its signature.
        hold(Tag, TAG_WRITE, 25).after(0, &[Collect]),
        hold(Tag, TAG_WRITE, 0).with(Pause, 60).after(0, &[Collect]),
        hold(Tag, TAG_WRITE, 21)
            .with(Pause, 60)
            .after(0, &[Collect]),
        hold(Tag, TAG_WRITE, 90)
            .with(Pause, 90)
            .after(0, &[Collect]),
        hold(BuildOn, Moment("put", "/revisions/"), 9).after(0, &[Collect]),
        // Clients want content back that a collection has marked, or is removing.
        hold(Collect, Moment("list", "/blobs/"), 2).after(0, &[Tag]),
        hold_any(Collect, second_mark, 2).after(0, &[one_of(&[Tag, Pull])]),
        hold_any(Collect, BLOB_REMOVAL, 2).after(0, &[one_of(&[Push, BuildOn])]),
        hold(Collect, BLOB_REMOVAL, 19).after(11, &[Push]),
        hold(Collect, BLOB_REMOVAL, 60).after(45, &[Push]),
        // The removal of a former leader is late.
        hold(Collect, BLOB_REMOVAL, 19)
            .with(Crash, 19)
            .after(11, &[Collect, Push]),
        hold(Collect, BLOB_REMOVAL, 25)
            .with(Isolation, 25)
            .after(12, &[Collect, Push]),
        hold(Collect, before_removal, 0)
            .with(Pause, 60)
            .after(12, &[Collect, Push]),
        // A cache still lists a collected layer.
        hold(Collect, BLOB_REMOVAL, 0).after(12, &[BuildOn]),
    ]
}

fn of_pushes() -> Vec<Interleaving> {
    vec![
        // The first attempt of a write lands after its retry.
        hold(Move, TAG_WRITE, 19).after(11, &[Tag]),
        hold(Tag, TAG_WRITE, 19).after(11, &[DeleteTag]),
        // A node continues a push that a gateway has completed at another node.
        hold(Move, TAG_WRITE, 0).with(Pause, 19).after(12, &[Tag]),
        hold(Tag, TAG_WRITE, 0)
            .with(Pause, 25)
            .after(12, &[one_of(&[DeleteTag, DeleteImage])]),
        hold_any(Upload, CHUNK_WRITE, 0).with(Pause, 19),
        // A node does not learn that its chunk was accepted.
        hold_any(Upload, CHUNK_WRITE, 0).with(Deafness, 19),
        // Two clients create one tag, or a client moves a tag that retention is about to remove.
        hold(Tag, TAG_WRITE, 2).after(0, &[Move]),
        hold(RunRetention, Moment("head", "/current/link"), 4).after(2, &[Move]),
        hold(RunRetention, Moment("put", "-notes-"), 2).after(0, &[Move]),
        hold(RunRetention, TAG_REMOVAL, 2).after(0, &[Move]),
    ]
}

fn of_deletions() -> Vec<Interleaving> {
    let deletion = one_of(&[DeleteTag, DeleteImage]);
    let before_removal = one_of(&[Moment("list", "/revisions/"), LINK_REMOVAL]);

    vec![
        // A tag of the image is written after its deletion has listed the tags.
        hold(DeleteImage, TAG_REMOVAL, 2).after(0, &[AddTag]),
        hold(DeleteImage, TAG_REMOVAL, 2).after(0, &[Move]),
        hold(DeleteImage, LINK_REMOVAL, 2).after(0, &[AddTag]),
        Interleaving {
            also_held: Some(TAG_WRITE),
            ..hold(DeleteImage, LINK_REMOVAL, 2).after(0, &[AddTag])
        },
        hold(AddTag, TAG_WRITE, 2).after(0, &[DeleteImage]),
        // A node caches an image during its removal, or misses the deletion.
        hold(DeleteImage, LINK_REMOVAL, 19)
            .with(Pause, 20)
            .after(13, &[Pull]),
        hold(Move, TAG_WRITE, 0)
            .with(Deafness, 15)
            .after(0, &[DeleteImage, Pull]),
        // The first attempt of a removal lands after its retry, or after its signature has expired.
        hold(DeleteTag, TAG_REMOVAL, 19).after(11, &[Tag]),
        hold(DeleteImage, LINK_REMOVAL, 19).after(11, &[Tag]),
        hold(DeleteTag, TAG_REMOVAL, 50).after(45, &[Tag]),
        // A node continues a deletion that a gateway has completed at another node.
        hold(deletion, TAG_REMOVAL, one_of(&[0, 21]))
            .with(Pause, 70)
            .after(65, &[Tag]),
        hold(DeleteImage, before_removal, 0)
            .with(Pause, 70)
            .after(65, &[Tag]),
    ]
}
