//! How many parts of one upload are in flight.
//!
//! Stores limit the rate of each connection, so a fast client needs many. An upload always gets two parts from the budget for
//! buffers. Further ones take the bucket's shared memory, for which all uploads queue in turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use roadstead_util::{BUFFERS, Reservation};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::part_tasks::PartTasks;
use crate::{Bucket, Failure};

/// The least parts in flight, which need no shared memory.
const OWN_PARTS: usize = 2;

/// A part that takes longer shows that the link or the store is the limit. More parts would only run into their timeouts.
const QUICK: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct PartWindow {
    size: Arc<AtomicUsize>,
    least: usize,
    most: usize,
    own: Arc<Semaphore>,
}

/// The place of a part in the window.
#[derive(Debug)]
pub(super) struct PartSlot {
    size: Arc<AtomicUsize>,
    least: usize,
    most: usize,
    taken_at: Instant,
    _permit: OwnedSemaphorePermit,
}

impl PartWindow {
    pub(super) fn new(bucket: &Bucket) -> Self {
        let profile = &bucket.profile;
        let (least, most) = if profile.needs_parts_in_order {
            (1, 1)
        } else {
            // An operator who has lowered the budget has little memory.
            (OWN_PARTS, OWN_PARTS + BUFFERS.limit() / profile.part_size)
        };
        Self {
            size: Arc::clone(&bucket.part_window),
            least,
            most,
            own: Arc::new(Semaphore::new(least)),
        }
    }

    /// Waits until a further part may be sent. If it gets shared memory, its `reserved` memory is released.
    pub(super) async fn slot(
        &self,
        tasks: &mut PartTasks,
        bucket: &Bucket,
        reserved: &mut Reservation,
    ) -> Result<PartSlot, Failure> {
        while let in_flight = tasks.in_flight()?
            && in_flight >= self.size.load(Ordering::Relaxed).max(self.least)
        {
            tasks.wait_below(in_flight).await?;
        }

        // A part that was joined from spilled bytes has no reservation, and holds shared memory already.
        let length = reserved.bytes() as u64;
        let permit = tokio::select! {
            biased;
            Ok(own) = Arc::clone(&self.own).acquire_owned() => own,
            shared = bucket.reserve_memory(length) => {
                reserved.release();
                shared
            }
        };
        Ok(PartSlot {
            size: Arc::clone(&self.size),
            least: self.least,
            most: self.most,
            taken_at: Instant::now(),
            _permit: permit,
        })
    }
}

impl PartSlot {
    /// Frees the slot. The window triples with each round of quick parts, and shrinks with each slow one.
    pub(super) fn end(self) {
        let is_quick = self.taken_at.elapsed() < QUICK;
        self.size
            .update(Ordering::Relaxed, Ordering::Relaxed, |size| {
                let wanted = if is_quick {
                    size.max(self.least) + 2
                } else {
                    size / 2
                };
                wanted.clamp(self.least, self.most)
            });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ObjectKeys, SentPart, ServiceProfile};

    const PROFILE: ServiceProfile = ServiceProfile {
        name: "test",
        signing_role: "",
        part_size: 10 << 20,
        most_parts: 10_000,
        needs_parts_in_order: false,
        most_sources: 10_000,
        has_strict_conditions: true,
        reports_missing_deletes: true,
        versions_are_checksums: false,
        largest_conditional_copy: 0,
    };

    /// The time in which the client sends a part.
    const ARRIVES_IN: Duration = Duration::from_millis(10);

    /// Sends parts that each take this time, and returns the most that were in flight.
    async fn upload(bucket: &Bucket, parts: u32, each: Duration) -> usize {
        let (window, mut tasks) = (PartWindow::new(bucket), PartTasks::default());
        let mut most = 0;
        for index in 0..parts {
            tokio::time::sleep(ARRIVES_IN).await;
            let mut reserved = BUFFERS.for_content();
            reserved.charge(PROFILE.part_size);
            let slot = window
                .slot(&mut tasks, bucket, &mut reserved)
                .await
                .unwrap();

            let send = async move {
                tokio::time::sleep(each).await;
                slot.end();
                Ok(SentPart { index, tag: None })
            };
            tasks.spawn(usize::MAX, send).await.unwrap();
            most = most.max(tasks.in_flight().unwrap());
        }
        tasks.finish().await.unwrap();
        most
    }

    #[tokio::test(start_paused = true)]
    async fn only_quick_parts_widen_the_window_and_uploads_share_the_memory() {
        let bucket = Bucket::new(PROFILE, ObjectKeys::new(""));
        let quick = Duration::from_millis(200);
        assert_eq!(upload(&bucket, 100, 2 * QUICK).await, 2);
        assert_eq!(upload(&bucket, 100, quick).await, 14);
        assert_eq!(upload(&bucket, 4, quick).await, 4, "the next chunk");

        let later = async {
            tokio::time::sleep(10 * quick).await;
            upload(&bucket, 100, quick).await
        };
        let (_, of_later) = tokio::join!(upload(&bucket, 1000, quick), later);
        assert!((6..=10).contains(&of_later), "{of_later}");

        let in_order = ServiceProfile {
            needs_parts_in_order: true,
            ..PROFILE
        };
        assert_eq!(
            upload(&Bucket::new(in_order, ObjectKeys::new("")), 100, quick).await,
            1
        );
    }
}
