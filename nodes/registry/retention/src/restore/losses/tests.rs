use roadstead_oci::Algorithm;

use super::*;

fn deleted(tag: &str, image: &str, second: u64, user: &str) -> Loss {
    let digest = Digest::of(Algorithm::Sha256, image.as_bytes());
    Loss {
        deleter: Some((Cause::Deletion, user.to_owned())),
        ..Loss::new(tag.parse().ok(), &digest, Timestamp(second * 1000))
    }
}

#[test]
fn a_series_of_deletions_ends_at_a_pause() {
    let losses = [
        deleted("revoked", "1", 10, "ci"),
        deleted("other", "2", 80, "ann"),
        deleted("a", "3", 85, "ci"),
        deleted("b", "4", 92, "ci"),
        deleted("c", "5", 100, "ci"),
        deleted("d", "6", 900, "ann"),
    ];
    assert_eq!(with_or_after(&losses, &losses[4]), losses[2..]);
}

#[test]
fn a_manifest_returns_with_the_tags_of_its_deletion() {
    let [earlier, tag, manifest] =
        [("rc", 1), ("v1", 2), ("", 2)].map(|(tag, at)| deleted(tag, "1", at, "ci"));
    let all = [earlier.clone(), tag.clone(), manifest.clone()];
    assert_eq!(tags_of(&all, &manifest), [tag]);
    let apart = [earlier.clone(), manifest.clone()];
    assert_eq!(tags_of(&apart, &manifest), [earlier]);
}

#[test]
fn a_note_is_a_proof_of_the_manifest_alone() {
    let digest = deleted("", "1", 0, "").digest;
    let note = |kind| ImageNote::new(kind, &"a".parse().unwrap(), &digest, Timestamp(1));
    let (losses, former) = find(&[], &[note(NoteKind::Loss)]);
    assert_eq!(losses[0].tag, None);
    assert!(former.all.contains(&digest) && former.complete.is_empty());
    let (losses, former) = find(&[], &[note(NoteKind::Forgotten)]);
    assert!(losses.is_empty() && former.all.is_empty() && former.forgotten.contains(&digest));
}
