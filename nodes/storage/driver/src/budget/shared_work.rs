//! The budget of work that several requests wait for.

use std::sync::Arc;

use super::{BudgetOptions, BudgetState, RequestBudget};

impl RequestBudget {
    /// The budget of work that this request begins, and that others may join. It lasts as long as the longest of theirs,
    /// its client has left when all of theirs have, and they all learn of its progress and its failures.
    #[must_use]
    pub fn for_shared_work(&self) -> Self {
        let shared = Self::new(BudgetOptions {
            has_closed: Arc::default(),
            ..self.0.options.clone()
        });
        let state = *self.0.state.lock();
        // Requests that join have deadlines of their own.
        *shared.0.state.lock() = BudgetState {
            is_expired: false,
            ..state
        };
        shared.work_for(self);
        shared
    }

    /// Adds a request to those that wait for this shared work.
    pub fn work_for(&self, request: &Self) {
        self.0.waiting.lock().push(request.clone());
    }

    pub(super) fn tell_waiting(&self, tell: impl FnMut(&Self)) {
        self.0.waiting.lock().iter().for_each(tell);
    }

    pub(super) fn have_waiting_closed(&self) -> bool {
        let waiting = self.0.waiting.lock();
        !waiting.is_empty() && waiting.iter().all(Self::has_closed)
    }
}
