//! Work for a background task.

use std::collections::HashSet;
use std::hash::Hash;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Items that wait for one task. An item that is added twice waits once.
#[derive(Debug)]
pub(crate) struct WorkSet<T> {
    items: Mutex<HashSet<T>>,
    added: Notify,
}

impl<T> Default for WorkSet<T> {
    fn default() -> Self {
        Self {
            items: Mutex::default(),
            added: Notify::new(),
        }
    }
}

impl<T: Hash + Eq> WorkSet<T> {
    pub(crate) fn add(&self, item: T) {
        self.items.lock().insert(item);
        self.added.notify_one();
    }

    pub(crate) fn take(&self) -> HashSet<T> {
        std::mem::take(&mut *self.items.lock())
    }

    /// Waits for items. A dropped call loses none.
    pub(crate) async fn next(&self) -> HashSet<T> {
        loop {
            let items = self.take();
            if !items.is_empty() {
                return items;
            }
            self.added.notified().await;
        }
    }
}
