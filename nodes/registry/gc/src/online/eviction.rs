//! The leading node evicts content of mirrors, also while a run waits. [`Evictor`](roadstead_mirror::Evictor) has the steps.

use std::sync::Arc;

use roadstead_admin::StopReason;
use roadstead_mirror::evicted_data;

use super::coordinator::Coordinator;

impl Coordinator {
    pub(super) fn is_eviction_due(&self) -> bool {
        !self.collector.backend.is_read_only() && self.collector.evictor.is_due(&self.schedule)
    }

    /// Evicts what has expired, and what is above the limits. Removes the data, also of an earlier eviction that was
    /// interrupted.
    pub(super) async fn evict(&mut self, term: u64) -> Result<(), StopReason> {
        // Postpone first, so that a failed eviction is not repeated at once.
        self.schedule.postpone();

        let store = Arc::clone(&self.store);
        let evictor = self.collector.evictor.clone();
        // Evict nothing from a store that cannot fence removals: the data could not be removed afterwards.
        store.prove_fences().await?;

        let reading = Box::pin(evictor.begin_pass(&*store, &mut self.inventory));
        let read = self.cancelled.run_until_cancelled(reading).await;
        let mut pass = read.ok_or(StopReason::Cancelled)??;
        evictor
            .evict_unused(&*store, &self.inventory, &mut pass)
            .await?;

        let mut has_leftover = false;
        for list in evicted_data::lists(&*store).await? {
            let digests = evicted_data::read(&*store, &list).await?;
            if self.remove_unlinked(term, digests).await? {
                store.remove_if_exists(&list).await?;
            } else {
                has_leftover = true;
            }
        }

        let unlisted = std::mem::take(&mut *evictor.unlisted.lock());
        for digests in unlisted.chunks(evicted_data::LISTED) {
            if !self.remove_unlinked(term, digests.to_vec()).await? {
                evictor.unlisted.lock().extend_from_slice(digests);
                has_leftover = true;
            }
        }

        evictor.end_pass(&pass, has_leftover, &mut self.schedule);
        Ok(())
    }
}
