//! The protocol holds in every reachable state, and each flaw is detected.

use stateright::{Checker, HasDiscoveries, Model};

use super::*;

/// Explores larger models, which takes hours and tens of gigabytes.
const LARGER: &str = "ROADSTEAD_MODELS_LARGER";

fn of(start: Start) -> Collecting {
    Collecting {
        start,
        flaw: None,
        nodes: 2,
        lapses: 1,
        crashes: 0,
        losses: 0,
        departures: 0,
        versions: 2,
        evictions: 0,
        immediate: 0,
    }
}

fn with_more(model: Collecting) -> Collecting {
    #[expect(
        clippy::disallowed_methods,
        reason = "how much is explored is no configuration of the registry"
    )]
    let is_larger = std::env::var(LARGER).is_ok();
    if !is_larger {
        return model;
    }
    Collecting {
        lapses: model.lapses + 1,
        crashes: 1,
        losses: 1,
        departures: 1,
        versions: model.versions + 1,
        ..model
    }
}

/// Explores all states. The `sometimes` properties show that the model reaches the interesting ones.
fn holds(model: Collecting) {
    let start = model.start;
    let checker = with_more(model).checker().threads(2).spawn_bfs().join();
    println!(
        "{start:?}: {} states, up to {} steps from the first",
        checker.unique_state_count(),
        checker.max_depth()
    );
    checker.assert_properties();
}

#[test]
fn a_collected_layer_can_be_pushed_again() {
    holds(of(Start::Layer));
}

#[test]
fn a_condemned_index_can_be_tagged_again() {
    holds(Collecting {
        versions: 3,
        ..of(Start::Index)
    });
}

#[test]
fn a_tag_can_move_to_a_condemned_index_despite_a_crash() {
    holds(Collecting {
        crashes: 1,
        versions: 1,
        ..of(Start::Moved)
    });
}

#[test]
fn a_manifest_of_a_deleted_index_can_be_pushed_again() {
    holds(of(Start::Deleted));
}

#[test]
fn a_removed_tag_is_restored_with_its_whole_image_or_not_at_all() {
    holds(of(Start::Restored));
}

#[test]
fn evicted_data_can_be_pushed_again() {
    holds(Collecting {
        evictions: 2,
        versions: 1,
        ..of(Start::Evicted)
    });
}

#[test]
fn an_eviction_during_a_run_shortens_no_push_window() {
    holds(Collecting {
        evictions: 1,
        ..of(Start::Layer)
    });
}

#[test]
fn a_run_without_a_wait_loses_nothing_and_spares_confirmed_layers() {
    for start in [Start::Layer, Start::Index] {
        holds(Collecting {
            immediate: 1,
            // The larger model adds a waiting run, which this one replaces.
            versions: 0,
            ..of(start)
        });
    }
}

#[test]
fn lost_acknowledgements_are_repeated() {
    holds(Collecting {
        losses: 1,
        ..of(Start::Moved)
    });
}

#[test]
fn clients_may_disconnect_before_the_answer() {
    holds(Collecting {
        versions: 1,
        departures: 1,
        ..of(Start::Layer)
    });
}

#[test]
fn the_model_detects_each_flaw() {
    for (flaw, start) in [
        (Flaw::OnlyVerifies, Start::Layer),
        (Flaw::NoSecondCheck, Start::Layer),
        (Flaw::NoVetoes, Start::Layer),
        (Flaw::UnfencedDeletes, Start::Layer),
        (Flaw::DeposedLeaderRenews, Start::Layer),
        (Flaw::UnfencedLinks, Start::Moved),
        (Flaw::WholeTrees, Start::Index),
        (Flaw::NoSecondMark, Start::Layer),
        (Flaw::KeepsCaches, Start::Layer),
        (Flaw::RefusesUnasked, Start::Layer),
        (Flaw::ReleasesEarly, Start::Layer),
        (Flaw::LearnsLate, Start::Layer),
        (Flaw::PromisesWithoutLease, Start::Layer),
        (Flaw::EvictsLinked, Start::Layer),
        (Flaw::ForgetsLookups, Start::Layer),
        (Flaw::ListsLate, Start::Restored),
        (Flaw::RestoresFromMemory, Start::Restored),
    ] {
        let model = Collecting {
            flaw: Some(flaw),
            immediate: u8::from(flaw == Flaw::ForgetsLookups),
            departures: u8::from(flaw == Flaw::LearnsLate),
            evictions: u8::from(flaw == Flaw::EvictsLinked),
            ..of(start)
        };
        let checker = model
            .checker()
            .threads(2)
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_bfs()
            .join();
        let mut broken = checker.discoveries().into_iter();
        let Some((property, path)) = broken.find(|(name, _)| name.starts_with('G')) else {
            panic!("{flaw:?} breaks nothing");
        };
        let steps = path.into_actions().len();
        println!("{flaw:?} breaks \"{property}\" in {steps} steps");
    }
}
