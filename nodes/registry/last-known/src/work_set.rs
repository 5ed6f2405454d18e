//! Work for a background task.

use std::collections::HashSet;

use parking_lot::Mutex;
use roadstead_oci::Name;
use tokio::sync::Notify;

/// Repositories that wait for one task. A name that is added twice waits once.
#[derive(Debug, Default)]
pub(crate) struct WorkSet {
    items: Mutex<HashSet<Name>>,
    added: Notify,
}

impl WorkSet {
    pub(crate) fn add(&self, item: Name) {
        self.items.lock().insert(item);
        self.added.notify_one();
    }

    pub(crate) fn take(&self) -> HashSet<Name> {
        std::mem::take(&mut *self.items.lock())
    }

    /// Waits for items. A dropped call loses none.
    pub(crate) async fn next(&self) -> HashSet<Name> {
        loop {
            let items = self.take();
            if !items.is_empty() {
                return items;
            }
            self.added.notified().await;
        }
    }
}
