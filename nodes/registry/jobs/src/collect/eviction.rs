//! The leading node evicts content of mirrors, also while a run waits. `mirror/eviction.rs` decides what goes.

use std::sync::Arc;
use std::time::Duration;

use roadstead_garbage::CachedContent;
use roadstead_metadata_client::Timestamp;
use roadstead_mirror::{Eviction, EvictionPass, PinnedImages, evicted_data};

use super::coordinator::{Coordinator, StopReason};

impl Coordinator {
    pub(super) fn is_eviction_due(&self) -> bool {
        let eviction = &self.collector.evictor.eviction;
        eviction.is_enabled() && self.schedule.is_due(eviction.space_change())
    }

    /// Evicts what has expired, and what is above the limits. Removes the data, also of an earlier eviction that was
    /// interrupted.
    pub(super) async fn evict(&mut self, term: u64) -> Result<(), StopReason> {
        // After a failure, the next attempt is not at once.
        self.schedule.postpone();
        let store = Arc::clone(&self.store);
        let evictor = self.collector.evictor.clone();
        let eviction = &evictor.eviction;
        // In a store that cannot fence removals, the data would stay.
        store.prove_fences().await?;
        eviction.usage.merge(&*store, eviction.cncf_ttl()).await?;
        let requested = eviction.requested();
        eviction.begin_measurement();
        let content = self.read_mirrors(eviction).await?;
        let blobs = content.blobs;
        let now = self.collector.metadata.now().await?;
        let removal = eviction.removals.lock().await;
        let pins = PinnedImages::read(&*store).await?;
        let plan = eviction.plan(content, &pins, &self.marker, now).await;
        evicted_data::write(&*store, &plan.unlinked).await?;
        evictor.evict_unused(&plan.links).await?;
        eviction.count_evicted(&plan);
        drop(removal);
        let mut has_leftover = false;
        for list in evicted_data::lists(&*store).await? {
            let digests = evicted_data::read(&*store, &list).await?;
            if self.remove_unlinked(term, digests).await? {
                evicted_data::remove(&*store, &list).await?;
            } else {
                has_leftover = true;
            }
        }
        eviction.end_measurement(&plan, now, requested);
        let left = |expiry: Timestamp| Duration::from_millis(expiry.0.saturating_sub(now.0));
        self.schedule.passed(EvictionPass {
            blobs,
            next_expiry: plan.next_expiry.map(left),
            ttl: eviction.shortest_ttl(),
            is_exceeded: eviction.is_exceeded(),
            has_leftover,
        });
        Ok(())
    }

    async fn read_mirrors(&mut self, eviction: &Eviction) -> Result<CachedContent, StopReason> {
        let reading = eviction.read_content(&*self.store, &mut self.marker, &eviction.repositories);
        let read = self.cancelled.run_until_cancelled(Box::pin(reading)).await;
        Ok(read.ok_or(StopReason::Cancelled)??.cached)
    }
}
