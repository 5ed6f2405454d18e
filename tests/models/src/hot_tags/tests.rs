//! No pull gets a tag that was replaced before it began, and each flaw is detected.

use stateright::{Checker, HasDiscoveries, Model};

use super::*;

const fn of(changes: [Change; 2], exists: bool) -> HotTags {
    HotTags {
        flaw: None,
        changes,
        exists,
        faults: 1,
    }
}

const MOVES: HotTags = of([Change::Push, Change::Push], true);
const CREATIONS: HotTags = of([Change::Push, Change::Push], false);
const REMOVAL: HotTags = of([Change::Remove, Change::Push], true);

#[test]
fn a_changed_tag_is_seen_at_once_at_a_node_that_is_paused_at_any_point() {
    for model in [MOVES, CREATIONS, REMOVAL] {
        let checker = model.checker().threads(2).spawn_bfs().join();
        println!("{model:?}: {} states", checker.unique_state_count());
        checker.assert_properties();
    }
}

#[test]
fn each_flaw_of_hot_tags_is_detected() {
    for (flaw, model) in [
        (Flaw::AwaitsNobody, MOVES),
        (Flaw::GivesUp, MOVES),
        (Flaw::NoReadGeneration, MOVES),
        (Flaw::LeaseFromAnswer, MOVES),
        (Flaw::SkipsUnchanged, MOVES),
        (Flaw::ForgetsPredecessor, MOVES),
        (Flaw::RemovesUnannounced, REMOVAL),
        (Flaw::OverwritesAsNew, CREATIONS),
    ] {
        let flaw = Some(flaw);
        let checker = HotTags { flaw, ..model }
            .checker()
            .threads(2)
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_bfs()
            .join();
        let Some(path) = checker.discovery("no pull gets a replaced tag") else {
            panic!("{flaw:?} gives no stale answer");
        };
        println!("{flaw:?}: {} steps", path.into_actions().len());
    }
}
