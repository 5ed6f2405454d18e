//! The steps of a history. The seed decides only their order, so that each history has each kind on any machine.

use super::is_short;
use crate::failures::rng::Rng;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Push,
    Sign,
    Mistake,
    Undo,
    UndoInOtherRepository,
    ChangeUndo,
    ReadHistory,
    EditRules,
    RunRetention,
    RestoreRemoved,
    Collect,
    CollectNow,
    FillStorage,
    SwitchMirror,
    UseMirror,
    Kill,
    Copy,
    FlipByte,
}

/// How often a step comes in a long history, in the short one of a directory, and in the short one of a bucket, where
/// restarts and collections take many seconds. The end of each history has more mistakes, and a collection beside pushes.
const COUNTS: [(Step, usize, usize, usize); 18] = [
    (Step::Push, 15, 8, 2),
    (Step::Sign, 6, 2, 1),
    (Step::Mistake, 8, 3, 1),
    (Step::Undo, 8, 3, 1),
    (Step::UndoInOtherRepository, 1, 1, 1),
    (Step::ChangeUndo, 3, 1, 0),
    (Step::ReadHistory, 1, 0, 0),
    (Step::EditRules, 4, 2, 0),
    (Step::RunRetention, 5, 3, 1),
    (Step::RestoreRemoved, 3, 1, 0),
    (Step::Collect, 4, 2, 0),
    (Step::CollectNow, 1, 0, 0),
    (Step::FillStorage, 1, 1, 1),
    (Step::SwitchMirror, 2, 1, 0),
    (Step::UseMirror, 2, 1, 0),
    (Step::Kill, 1, 1, 0),
    (Step::Copy, 2, 1, 0),
    (Step::FlipByte, 3, 2, 0),
];

pub(super) fn shuffled(seed: u64, is_directory: bool) -> Vec<Step> {
    let (mut rng, mut steps) = (Rng::new(!seed), Vec::new());
    for (step, long, in_directory, in_bucket) in COUNTS {
        let count = match (is_short(seed), is_directory) {
            (true, true) => in_directory,
            (true, false) => in_bucket,
            (_, false) if matches!(step, Step::Copy | Step::FlipByte) => 0,
            _ => long,
        };
        for _ in 0..count {
            steps.insert(rng.size(0, steps.len() + 1), step);
        }
    }
    steps
}
