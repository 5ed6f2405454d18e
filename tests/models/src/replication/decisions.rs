//! Single decisions.

use super::version::{Decision, Policy, State, Target, decide};

const FOLLOW: Policy = Policy {
    follow_deletions: true,
    immutable: false,
};
const IMMUTABLE: Policy = Policy {
    follow_deletions: true,
    immutable: true,
};

fn push(image: char, site: &str, time: u64, earlier: Option<&State<char>>) -> State<char> {
    State::new(Target::Image(image), site, time, earlier)
}

fn delete(site: &str, time: u64, earlier: &State<char>) -> State<char> {
    State::new(Target::Deleted, site, time, [earlier])
}

#[test]
fn a_rollback_wins_in_spite_of_a_slow_clock() {
    let old = push('a', "eu", 100, None);
    let new = push('b', "eu", 200, Some(&old));
    let back = push('a', "us", 5, Some(&new));
    assert_eq!(back.time, 5);
    assert_eq!(decide(Some(&back), &new, FOLLOW), Decision::Keep);
    assert_eq!(decide(Some(&back), &back, FOLLOW), Decision::Keep);
    assert_eq!(decide(Some(&new), &back, FOLLOW), Decision::Take(back));
}

#[test]
fn the_later_of_two_concurrent_pushes_wins_at_both_sites() {
    let (early, late) = (push('b', "us", 1, None), push('a', "eu", 2, None));
    let winner = late.over(Some(&early));
    assert_eq!(
        decide(Some(&late), &early, FOLLOW),
        Decision::Win { loser: 'b' }
    );
    assert_eq!(
        decide(Some(&late), &winner, FOLLOW),
        Decision::Record(winner.clone())
    );
    assert_eq!(
        decide(Some(&early), &late, FOLLOW),
        Decision::Lose { winner, loser: 'b' }
    );
}

#[test]
fn the_winner_of_a_conflict_may_be_deleted_before_its_site_knows_of_the_conflict() {
    let (early, late) = (push('a', "us", 1, None), push('b', "eu", 2, None));
    let (resolved, deleted) = (late.over(Some(&early)), delete("eu", 3, &late));
    assert_eq!(decide(Some(&deleted), &resolved, FOLLOW), Decision::Keep);
    assert_eq!(
        decide(Some(&resolved), &deleted, FOLLOW),
        Decision::Delete(deleted.over(Some(&resolved)))
    );
}

#[test]
fn a_push_beats_a_later_concurrent_deletion() {
    let first = push('a', "eu", 1, None);
    let (pushed, deleted) = (push('b', "us", 2, Some(&first)), delete("eu", 3, &first));
    assert_eq!(decide(Some(&pushed), &deleted, FOLLOW), Decision::Keep);
    assert_eq!(
        decide(Some(&deleted), &pushed, FOLLOW),
        Decision::Take(pushed.over(Some(&deleted)))
    );
}

#[test]
fn only_a_clients_deletion_is_followed_and_only_by_rule() {
    let first = push('a', "eu", 1, None);
    let second = push('b', "eu", 2, Some(&first));
    let deleted = delete("eu", 3, &second);
    for absent in [Target::Removed, Target::Lost] {
        let peer = second.with(absent);
        assert_eq!(decide(Some(&first), &peer, FOLLOW), Decision::Keep);
    }
    let ignoring = decide(Some(&first), &deleted, Policy::default());
    assert_eq!(ignoring, Decision::Keep);
    assert_eq!(decide(Some(&deleted), &first, FOLLOW), Decision::Keep);
    assert_eq!(
        decide(Some(&first), &deleted, FOLLOW),
        Decision::Delete(deleted)
    );
}

#[test]
fn a_lost_tag_is_fetched_again_and_a_removed_one_only_after_a_push() {
    let first = push('a', "eu", 1, None);
    let (lost, removed) = (first.with(Target::Lost), first.with(Target::Removed));
    let again = push('a', "eu", 2, Some(&first));
    assert_eq!(decide(Some(&removed), &first, FOLLOW), Decision::Keep);
    assert_eq!(
        decide(Some(&removed), &again, FOLLOW),
        Decision::Take(again)
    );
    assert_eq!(decide(Some(&lost), &first, FOLLOW), Decision::Take(first));
}

#[test]
fn an_immutable_tag_is_created_but_neither_replaced_nor_deleted() {
    let own = push('a', "eu", 5, None);
    for peer in [
        push('b', "us", 1, None),
        push('b', "us", 9, None),
        push('b', "us", 9, Some(&own)),
        delete("us", 9, &own),
    ] {
        assert_eq!(decide(Some(&own), &peer, IMMUTABLE), Decision::Blocked);
    }
    assert_eq!(decide(None, &own, IMMUTABLE), Decision::Take(own));
}

#[test]
fn the_highest_counter_of_a_peer_causes_no_overflow() {
    let peer = push('a', "us", u64::MAX, None);
    let own = push('b', "eu", 1, Some(&peer));
    assert_eq!(decide(Some(&peer), &own, FOLLOW), Decision::Take(own));
}

#[test]
fn a_site_that_began_as_a_copy_follows_its_source_without_conflicts() {
    let original = State::found('a', "us", 1, None);
    let copy = State::found('a', "eu", 9, None);
    let adopted = original.over(Some(&copy));
    assert_eq!(
        decide(Some(&copy), &original, FOLLOW),
        Decision::Record(adopted.clone())
    );
    let moved = push('b', "us", 2, Some(&original));
    assert_eq!(
        decide(Some(&adopted), &moved, FOLLOW),
        Decision::Take(moved.over(Some(&adopted)))
    );
}

#[test]
fn a_manifest_without_a_push_undoes_no_deletion() {
    let deleted = delete("eu", 2, &push('a', "eu", 1, None));
    let unversioned = State::unversioned('a', 9);
    assert_eq!(decide(Some(&deleted), &unversioned, FOLLOW), Decision::Keep);
    let taken = decide(None, &unversioned, FOLLOW);
    assert_eq!(taken, Decision::Take(unversioned));
}

#[test]
fn a_version_is_bounded_and_a_forgotten_push_is_kept() {
    let first = push('a', "us", 1, None);
    let last = (0..100).fold(first.clone(), |state, term| {
        push('b', &format!("eu-{term}"), 1, Some(&state))
    });
    assert_eq!(last.version.0.len(), 16);
    let decision = decide(Some(&first), &last, FOLLOW);
    assert!(matches!(decision, Decision::Lose { loser: 'a', .. }));
    let deleted = delete("eu-99", 1, &last);
    assert_eq!(decide(Some(&first), &deleted, FOLLOW), Decision::Keep);
}

#[test]
fn local_retention_gives_a_concurrent_deletion_no_power_over_copies_of_a_push() {
    let first = push('a', "eu", 1, None);
    let (pushed, deleted) = (push('b', "us", 2, Some(&first)), delete("eu", 3, &first));
    let removed = pushed.with(Target::Removed);
    assert_eq!(decide(Some(&removed), &deleted, FOLLOW), Decision::Keep);
}

#[test]
fn recorded_pushes_beat_listed_tags_and_those_beat_seeded_and_restored_ones() {
    let now = 1_800_000_000_000;
    let ranked = [
        State::restored('a', "z", now + 3),
        State::seeded('b', "y", u64::MAX, 1),
        State::seeded('c', "x", now - 60_000, 2),
        State::seeded('d', "w", now, 2),
        State::seeded('e', "v", now, usize::MAX),
        State::suspect('f', "u", now, None),
        push('g', "t", now - 1, None),
    ];
    for pair in ranked.windows(2) {
        let decision = decide(Some(&pair[0]), &pair[1], FOLLOW);
        assert!(matches!(decision, Decision::Lose { .. }), "{pair:?}");
    }
}
