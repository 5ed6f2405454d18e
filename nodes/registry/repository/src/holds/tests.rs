use roadstead_machine::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name, References};

use super::*;
use crate::dates::{DatedEvent, ImageEvent, KeptUntil};
use crate::refusal::CollectRefusal;
use crate::view::DeletedIndex;
use crate::view::Hold::{Attached, BelowTop, Damage, Released, Tagged, Unused};

const UNTAGGED: MarkRules = MarkRules {
    untagged: true,
    ..MarkRules::PLAIN
};

/// Each manifest is a letter, followed by the letters of its children and of its subject.
fn repository<const N: usize>(
    inventory: &mut Inventory,
    manifests: [(char, &str, &str); N],
) -> (RepositoryView, [DigestId; N]) {
    let digest = |letter: char| Digest::of(Algorithm::Sha256, letter.to_string().as_bytes());
    let ids = manifests.map(|(letter, children, subjects)| {
        let id = inventory.digests.id(&digest(letter));
        let references = References {
            manifests: children.chars().map(digest).collect(),
            subjects: subjects.chars().map(digest).collect(),
            ..References::default()
        };
        inventory.remember(id, &references);
        id
    });
    let revisions = ids.map(|id| Revision {
        name: id,
        content: id,
        is_fetched: false,
        modified: Some(SystemTime::UNIX_EPOCH),
    });
    let name: Name = "a".parse().unwrap();
    let view = RepositoryView {
        revisions: revisions.into(),
        ..RepositoryView::absent(&name)
    };
    (view, ids)
}

fn dated(event: ImageEvent, until: u64) -> Hold {
    Hold::Dated(KeptUntil {
        until: Timestamp(until),
        reason: DatedEvent {
            at: Timestamp(1),
            event,
        },
    })
}

/// An index, its two platforms, and its signature.
const SIGNED: [(char, &str, &str); 4] = [
    ('i', "ab", ""),
    ('a', "", ""),
    ('b', "", ""),
    ('s', "", "i"),
];

#[test]
fn each_manifest_has_the_strongest_hold_that_reaches_it() {
    let mut inventory = Inventory::default();
    let (mut view, [index, one, other, _]) = repository(&mut inventory, SIGNED);
    let of = |view: &RepositoryView, rules| {
        holds(std::slice::from_ref(view), &inventory, &rules).concat()
    };
    assert_eq!(of(&view, MarkRules::PLAIN), [Unused; 4]);
    assert_eq!(of(&view, UNTAGGED), [Released; 4]);
    let online = MarkRules {
        depth: Depth::TopOnly,
        ..UNTAGGED
    };
    assert_eq!(of(&view, online), [Released, BelowTop, BelowTop, BelowTop]);
    view.roots.released = [index, one].into();
    assert_eq!(
        of(&view, MarkRules::PLAIN),
        [Released, Released, Unused, Released]
    );
    view.unreadable_tags
        .push(CollectRefusal::TornLink.entry(&"v1"));
    assert_eq!(of(&view, UNTAGGED), [Damage; 4]);
    view.roots.in_use = vec![
        (dated(ImageEvent::Pulled, 20), one),
        (dated(ImageEvent::Pulled, 10), other),
    ];
    assert_eq!(of(&view, UNTAGGED), [dated(ImageEvent::Pulled, 20); 4]);
    view.roots.held = vec![(dated(ImageEvent::LostTag, 15), index)];
    assert_eq!(of(&view, UNTAGGED), [dated(ImageEvent::Pulled, 20); 4]);
    let undo = dated(ImageEvent::LostTag, 30);
    (view.roots.held, view.roots.tagged) = (vec![(undo, index)], vec![one]);
    assert_eq!(of(&view, UNTAGGED), [undo, Tagged, undo, undo]);
}

#[test]
fn holds_reach_referrers_and_missing_platforms_in_other_repositories() {
    let mut inventory = Inventory::default();
    let (mut first, [index, _]) = repository(&mut inventory, [SIGNED[0], SIGNED[1]]);
    let (mut second, _) = repository(&mut inventory, [SIGNED[1], SIGNED[2], SIGNED[3]]);
    first.roots.tagged.push(index);
    let both = holds(&[first, second.clone()], &inventory, &UNTAGGED);
    assert_eq!(both[1], [Released, Tagged, Tagged]);
    second.roots.subjects.push((Attached, index));
    assert_eq!(
        holds(&[second], &inventory, &UNTAGGED),
        [[Released, Released, Attached]]
    );
}

#[test]
fn a_deletion_takes_only_the_parts_that_nothing_else_holds() {
    let mut inventory = Inventory::default();
    let manifests = [
        ('i', "abcd", ""),
        ('a', "", ""),
        ('b', "", ""),
        ('c', "", ""),
        ('d', "", ""),
        ('j', "d", ""),
        ('s', "", ""),
    ];
    let (mut view, [index, used, tagged, restorable, _shared, _, signature]) =
        repository(&mut inventory, manifests);
    view.roots
        .in_use
        .push((dated(ImageEvent::Pulled, 10), used));
    view.roots
        .held
        .push((dated(ImageEvent::LostTag, 10), restorable));
    let tags = [(index, None), (tagged, None), (signature, Some(index))];
    let deleted = manifests_to_delete(&view, &inventory, &[index], &tags);
    assert_eq!(deleted, [index, used, signature].into());
}

#[test]
fn earlier_pulls_keep_only_the_platforms_that_another_index_has() {
    let mut inventory = Inventory::default();
    let (mut view, [own, shared, _other_index, deleted]) = repository(
        &mut inventory,
        [
            ('a', "", ""),
            ('b', "", ""),
            ('j', "b", ""),
            ('i', "ab", ""),
        ],
    );
    view.revisions.pop();
    view.roots.deleted_indexes = vec![DeletedIndex {
        id: deleted,
        parts: vec![own, shared],
    }];
    let pulled = dated(ImageEvent::Pulled, 10);
    view.roots.pulled_before_deletion = vec![(pulled, own), (pulled, shared)];

    let plain = holds(std::slice::from_ref(&view), &inventory, &MarkRules::PLAIN).concat();
    assert_eq!(plain, [Unused, pulled, pulled]);
    assert_eq!(restorable_indexes(&view, &plain), [(deleted, Unused)]);
}
