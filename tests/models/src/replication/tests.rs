//! Sites converge and lose nothing, and each flaw is detected.

use stateright::{Checker, HasDiscoveries, Model};

use super::*;

const STEPWISE: Replicating = Replicating {
    sites: 2,
    changes: 2,
    clients: Clients::NewImages,
    follows_deletions: true,
    has_conditional_writes: true,
    is_stepwise: true,
    fault: None,
    flaw: None,
};

const WHOLE_COPIES: Replicating = Replicating {
    changes: 3,
    is_stepwise: false,
    ..STEPWISE
};

const ROLLBACKS: Replicating = Replicating {
    clients: Clients::Rollbacks,
    ..WHOLE_COPIES
};

const UNCONDITIONAL: Replicating = Replicating {
    changes: 3,
    has_conditional_writes: false,
    ..STEPWISE
};

const IMMUTABLE_TAG: Replicating = Replicating {
    clients: Clients::Immutable,
    ..WHOLE_COPIES
};

const fn with(fault: Fault, model: Replicating) -> Replicating {
    Replicating {
        fault: Some(fault),
        ..model
    }
}

fn holds(model: Replicating) {
    let checker = model.checker().spawn_bfs().join();
    println!("{model:?}: {} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn two_sites_converge_after_pushes_rollbacks_and_deletions() {
    holds(Replicating {
        changes: 4,
        ..ROLLBACKS
    });
    holds(Replicating {
        is_stepwise: true,
        ..ROLLBACKS
    });
    holds(Replicating {
        follows_deletions: false,
        ..ROLLBACKS
    });
}

#[test]
fn three_sites_converge() {
    holds(Replicating {
        sites: 3,
        ..ROLLBACKS
    });
}

#[test]
fn an_immutable_tag_is_never_replaced() {
    holds(Replicating {
        sites: 3,
        ..IMMUTABLE_TAG
    });
    holds(with(
        Fault::Crash,
        Replicating {
            is_stepwise: true,
            ..IMMUTABLE_TAG
        },
    ));
}

#[test]
fn no_push_is_lost_to_a_crash_a_second_leader_or_a_late_write() {
    holds(with(Fault::Crash, STEPWISE));
    holds(with(
        Fault::SecondLeader,
        Replicating {
            changes: 3,
            ..STEPWISE
        },
    ));
    holds(UNCONDITIONAL);
}

#[test]
#[ignore = "takes as long as all other models of replication"]
fn three_changes_survive_a_crash() {
    holds(with(
        Fault::Crash,
        Replicating {
            changes: 3,
            ..STEPWISE
        },
    ));
}

#[test]
fn lost_and_restored_storage_deletes_nothing() {
    for fault in [
        Fault::LostRecords,
        Fault::OldRecords,
        Fault::OldStorage,
        Fault::LostLink,
    ] {
        holds(with(fault, WHOLE_COPIES));
    }
    holds(with(Fault::LostRecords, STEPWISE));
}

#[test]
fn a_restored_or_seeded_tag_rolls_no_site_back() {
    for fault in [Fault::OldLink, Fault::Seeded, Fault::SeededWithoutRecords] {
        holds(with(fault, WHOLE_COPIES));
    }
}

/// Each model holds without its flaw, as the tests above show.
#[test]
fn each_flaw_of_replication_is_detected() {
    for (flaw, model, broken) in [
        (Flaw::ClocksDecide, ROLLBACKS, STAYS),
        (Flaw::ComparesDigests, ROLLBACKS, KEPT),
        (Flaw::WinnerMerges, WHOLE_COPIES, KEPT),
        (Flaw::ForgetsLoser, WHOLE_COPIES, KEPT),
        (Flaw::NoIntention, with(Fault::Crash, STEPWISE), STAYS),
        (Flaw::RepeatsPending, with(Fault::Crash, STEPWISE), STAYS),
        (Flaw::SkipsPending, STEPWISE, STAYS),
        (Flaw::ForgetsOvertaken, UNCONDITIONAL, KEPT),
        (
            Flaw::AbsenceIsDeletion,
            with(Fault::LostLink, WHOLE_COPIES),
            DELETED,
        ),
        (
            Flaw::SameWriter,
            with(Fault::OldStorage, WHOLE_COPIES),
            KEPT,
        ),
        (
            Flaw::UnfencedRecords,
            with(Fault::SecondLeader, STEPWISE),
            KEPT,
        ),
        (Flaw::IgnoresImmutable, IMMUTABLE_TAG, IMMUTABLE),
        (
            Flaw::TrustsOldLinks,
            with(Fault::OldLink, WHOLE_COPIES),
            STAYS,
        ),
        (
            Flaw::TrustsOldLinks,
            with(Fault::Seeded, WHOLE_COPIES),
            STAYS,
        ),
        (
            Flaw::FileTimesDecide,
            with(Fault::SeededWithoutRecords, WHOLE_COPIES),
            STAYS,
        ),
    ] {
        let model = Replicating {
            flaw: Some(flaw),
            ..model
        };
        let checker = model
            .checker()
            .finish_when(HasDiscoveries::AnyOf([broken].into()));
        let Some(path) = checker.spawn_bfs().join().discovery(broken) else {
            panic!("in spite of {flaw:?}, {broken}");
        };
        println!("{flaw:?}: {} steps", path.into_actions().len());
    }
}
