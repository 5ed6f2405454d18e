//! The one list of a server's problems. Status, the metric `roadstead_problems` and the log all read it.
//!
//! A part finds the list by the task in which it is built, and workers inherit it from their [`Supervisor`](crate::Supervisor).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::PendingWrites;

tokio::task_local!(static CURRENT: Problems);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The label in the metrics.
    pub kind: &'static str,
    /// The number of affected things, such as damaged files.
    pub count: usize,
    /// For an operator: what is wrong, and the remedy. Commands stand in backticks.
    pub sentence: String,
    pub severity: Severity,
}

/// The gravest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients fail, or the cluster lacks a process that it should have. No further machine may be stopped.
    Outage,
    Warning,
    /// A failure whose cause may be another problem: each worker fails while the storage does.
    Symptom,
}

impl Problem {
    pub fn new(severity: Severity, kind: &'static str, sentence: impl Into<String>) -> Self {
        Self {
            kind,
            count: 1,
            sentence: sentence.into(),
            severity,
        }
    }

    pub fn outage(kind: &'static str, sentence: impl Into<String>) -> Self {
        Self::new(Severity::Outage, kind, sentence)
    }

    pub fn warning(kind: &'static str, sentence: impl Into<String>) -> Self {
        Self::new(Severity::Warning, kind, sentence)
    }
}

/// A part that the list asks each time that it is read.
pub(crate) trait ProblemSource: Send + Sync {
    fn problem(&self) -> Option<Problem>;
}

/// Clones share the list.
#[derive(Debug, Clone, Default)]
pub struct Problems(Arc<Mutex<ProblemList>>);

#[derive(Debug, Default)]
struct ProblemList {
    by_kind: BTreeMap<&'static str, Problem>,
    stored: BTreeMap<&'static str, Vec<Problem>>,
    sources: Vec<Weak<dyn ProblemSource>>,
    writes: PendingWrites,
}

impl Problems {
    /// The list of the server for which this task works. Outside a server, as in a command, it is a new one.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Makes this the current list during `work`.
    pub fn around<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// As [`around`](Self::around), for work that blocks a thread.
    pub fn in_scope<T>(self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, work)
    }

    /// Sets the only problem of its kind. A count of 0 ends it.
    pub fn set(&self, kind: &'static str, count: usize, sentence: impl Into<String>) {
        let problem = Problem {
            count,
            ..Problem::warning(kind, sentence)
        };
        self.0.lock().by_kind.insert(kind, problem);
    }

    /// Replaces this server's copy of the problems in a stored record. Status reads the record itself, since a copy may be old.
    pub fn set_stored(&self, record: &'static str, problems: impl IntoIterator<Item = Problem>) {
        self.0
            .lock()
            .stored
            .insert(record, problems.into_iter().collect());
    }

    /// These copies, for the metric and the log.
    pub fn stored(&self) -> Vec<Problem> {
        self.0.lock().stored.values().flatten().cloned().collect()
    }

    /// The kinds that were ever set. The metric shows 0 for them, so that a graph has no gaps.
    pub fn kinds(&self) -> Vec<&'static str> {
        self.0.lock().by_kind.keys().copied().collect()
    }

    pub fn all(&self) -> Vec<Problem> {
        let list = self.0.lock();
        let set = list.by_kind.values().filter(|problem| problem.count > 0);
        let sources = list.sources.iter().filter_map(Weak::upgrade);

        set.cloned()
            .chain(sources.filter_map(|source| source.problem()))
            .chain(list.writes.is_any_overdue().then(PendingWrites::problem))
            .collect()
    }

    /// All parts that write share them, so a disk that hangs is one problem.
    pub fn pending_writes(&self) -> PendingWrites {
        self.0.lock().writes.clone()
    }

    /// The source leaves the list when it is dropped.
    pub(crate) fn add<S: ProblemSource + 'static>(&self, source: S) -> Arc<S> {
        let source = Arc::new(source);
        let listed: Weak<S> = Arc::downgrade(&source);

        let mut list = self.0.lock();
        list.sources.retain(|other| other.strong_count() > 0);
        list.sources.push(listed);
        source
    }
}

/// The problem of one part, such as a file whose previous version stays in use. It ends with the part. Clones share it.
#[derive(Debug, Clone)]
pub struct Alarm(Arc<Mutex<Option<Problem>>>);

impl ProblemSource for Mutex<Option<Problem>> {
    fn problem(&self) -> Option<Problem> {
        self.lock().clone()
    }
}

impl Default for Alarm {
    /// Joins the [current](Problems::current) list.
    fn default() -> Self {
        Self(Problems::current().add(Mutex::new(None)))
    }
}

impl Alarm {
    /// Returns whether the problem is new, or has changed.
    pub fn raise(&self, problem: Problem) -> bool {
        self.0.lock().replace(problem.clone()) != Some(problem)
    }

    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    pub fn is_raised(&self) -> bool {
        self.0.lock().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_shows_only_in_its_own_server_and_ends_with_its_part() {
        let [own, other] = [Problems::default(), Problems::default()];
        let alarm = own.clone().in_scope(Alarm::default);
        let problem = Problem::warning("users", "The file is invalid");

        assert!(alarm.raise(problem.clone()));
        assert!(!alarm.raise(problem.clone()));
        assert_eq!(own.all(), [problem]);
        assert_eq!(other.all(), []);

        drop(alarm);
        assert_eq!(own.all(), []);
    }
}
