//! The budget of work that several requests wait for.

use std::sync::Arc;

use super::{BudgetOptions, BudgetState, RequestBudget};

impl RequestBudget {
    /// Creates a budget for work that this request begins and others may join. It has the latest of their deadlines,
    /// counts as abandoned when all their clients have left, and reports progress and failures to each of them.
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
