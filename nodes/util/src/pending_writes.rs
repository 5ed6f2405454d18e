//! Notices writes that hang. They return no error, so only their age shows them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Problem, Severity};

/// The unfinished writes of one server. While one is overdue, its [list](crate::Problems) has a problem. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct PendingWrites(Arc<Mutex<Deadlines>>);

#[derive(Debug, Default)]
struct Deadlines {
    /// Each with the number of its write, since two may be equal.
    all: BTreeSet<(Instant, u64)>,
    begun: u64,
}

/// A write counts as unfinished until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct PendingWrite {
    writes: PendingWrites,
    deadline: (Instant, u64),
}

impl PendingWrites {
    pub const PROBLEM_KIND: &str = "hanging writes";

    /// A busy disk answers a small write sooner, and clients begin to give up.
    pub const PATIENCE: Duration = Duration::from_secs(10);

    /// For the test of a few bytes, on which a status waits.
    pub const TEST_PATIENCE: Duration = Duration::from_secs(3);

    /// Records a write that hangs if it takes longer than `patience`.
    pub fn begin(&self, patience: Duration) -> PendingWrite {
        let mut deadlines = self.0.lock();
        deadlines.begun += 1;
        let deadline = (Instant::now() + patience, deadlines.begun);
        deadlines.all.insert(deadline);

        PendingWrite {
            writes: self.clone(),
            deadline,
        }
    }

    pub(crate) fn is_any_overdue(&self) -> bool {
        let earliest = self.0.lock().all.first().copied();
        earliest.is_some_and(|(deadline, _number)| deadline <= Instant::now())
    }

    /// A symptom, since writes also hang while the storage fails as a whole.
    pub fn problem() -> Problem {
        let sentence = "Writes to the storage hang, so pushes get no answer: check whether its disk or bucket, or the disk of `metadata.dir`, is frozen, overloaded or out of reach";
        Problem::new(Severity::Symptom, Self::PROBLEM_KIND, sentence)
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.writes.0.lock().all.remove(&self.deadline);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Problems;

    #[tokio::test(start_paused = true)]
    async fn a_write_is_a_problem_from_its_deadline_until_its_end() {
        let problems = Problems::default();
        let writes = problems.pending_writes();
        let small = writes.begin(PendingWrites::PATIENCE);
        let _large = writes.begin(PendingWrites::PATIENCE * 10);
        assert_eq!(problems.all(), []);

        tokio::time::advance(PendingWrites::PATIENCE).await;
        assert_eq!(problems.all(), [PendingWrites::problem()]);

        drop(small);
        assert_eq!(problems.all(), []);
    }
}
