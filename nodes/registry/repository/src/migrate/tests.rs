//! The decoding of former formats. The journal's tests cover the migration itself.

use roadstead_machine::Timestamp;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::MemoryDriver;
use roadstead_storage_driver::layout::own;

use super::*;
use crate::notes::NoteKind;

fn digest_of(text: &str) -> Digest {
    Digest::of(Algorithm::Sha256, text.as_bytes())
}

async fn converted(file: &str, content: String) -> ConvertedNotes {
    let store: &dyn Driver = &MemoryDriver::new();
    let path = own::REMOVED_TAGS.join(file).unwrap();
    store.put_one(&path, content.into()).await.unwrap();
    ConvertedNotes::read(store).await.unwrap()
}

#[tokio::test]
async fn undo_lists_have_a_frozen_format() {
    let removal = |tag: &str, parts: &[&str]| ImageNote {
        repository: "team/app".parse().unwrap(),
        at: Timestamp(1_800_000_000_000),
        noted: Timestamp(1_800_000_001_000),
        kind: NoteKind::Removal,
        tag: Some(tag.parse().unwrap()),
        digest: digest_of("one"),
        pushed: Timestamp(1_700_000_000_000),
        since: Timestamp(1_800_000_000_000),
        until: Timestamp(1_800_000_600_000),
        parts: parts.iter().copied().map(digest_of).collect(),
    };

    let golden = include_str!("../../tests/golden/removed-tags-1.txt");
    let converted = converted("1-a", golden.to_owned()).await;
    converted.check_complete().unwrap();
    assert_eq!(
        converted.notes,
        [removal("v1", &["one", "two"]), removal("v1.0", &[])]
    );
}

#[tokio::test]
async fn the_name_of_a_list_and_the_order_of_the_times_give_the_kind_of_note() {
    let digest = digest_of("one");
    let untagged = ImageNote::name_of_untagged(&digest);
    for (file, pushed, kind) in [
        ("1-a", 10, NoteKind::Removal),
        ("undo-1-a", 10, NoteKind::Loss),
        ("undo-1-a", 21, NoteKind::Push),
        ("forget-1-a", 21, NoteKind::Forgotten),
    ] {
        let list = format!("roadstead removed tags 1\napp {untagged} {digest} {pushed} 20 30 -\n");
        let notes = converted(file, list).await.notes;
        assert_eq!((notes[0].kind, &notes[0].tag), (kind, &None), "{file}");
    }
}

#[tokio::test]
async fn a_damaged_or_newer_list_is_named() {
    for content in [
        "roadstead removed tags 2\n",
        "roadstead removed tags 1\napp",
    ] {
        let converted = converted("x", content.to_owned()).await;
        let refusal = converted.check_complete().unwrap_err().to_string();
        assert!(refusal.contains("/retention/removed/x"), "{refusal}");
    }
}
