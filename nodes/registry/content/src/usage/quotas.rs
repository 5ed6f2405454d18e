//! Admits pushes within the quotas.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::{Config, QuotaSettings};
use roadstead_oci::{Digest, Manifest, Name};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::RetentionMetrics;
use tokio::time::{Instant, sleep, timeout};

use super::counter::{UsageScope, children, stored_sizes};
use super::tracker::TimedCount;
use super::{UsageCounter, UsageTracker};
use crate::catalog::RepositoryFilter as _;
use crate::collection_tracker::CollectionTracker;
use crate::error::RegistryError;
use crate::usage_report::{ContentId, ContentSizes, QuotaRefusal};

/// Without counting again, a node admits this part of the free space: other nodes admit pushes, too.
const SHARES: u64 = 10;

/// The age of a count at which a push needs a new one, and at which the metrics do.
const VALID_FOR_PUSHES: Duration = Duration::from_secs(10);
const VALID_FOR_METRICS: Duration = Duration::from_mins(15);

/// A push waits this long for a count. Gateways and containerd wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Interval of the check whether a garbage collection has ended, and the pause after a failed count.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub struct Quotas(Vec<Quota>);

#[derive(Debug)]
struct Quota {
    settings: QuotaSettings,
    scope: UsageScope,
    tracker: UsageTracker,
    /// Pushes of this node that the latest count may lack.
    admitted: Mutex<Vec<Arc<QuotaPush>>>,
}

#[derive(Debug)]
struct QuotaPush {
    content: ContentSizes,
    ended: OnceLock<Instant>,
}

/// Holds the space of a push. After it is dropped, the next count tells whether the push has succeeded.
#[derive(Debug)]
pub struct SpaceReservation(Arc<QuotaPush>);

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        self.0.ended.get_or_init(Instant::now);
    }
}

#[derive(Debug)]
pub struct QuotaStatus {
    pub prefix: String,
    /// `None` until the registry has counted it.
    pub used: Option<u64>,
    pub limit: u64,
}

impl Quotas {
    pub(crate) fn new(store: &Arc<dyn Driver>, config: &Config) -> Self {
        let quotas = config.quotas.iter().map(|quota| Quota {
            settings: quota.clone(),
            scope: UsageScope::of_quota(quota, config),
            tracker: UsageTracker::new(
                UsageCounter::new(Arc::clone(store)).for_quota(quota, config),
            ),
            admitted: Mutex::default(),
        });
        Self(quotas.collect())
    }

    fn of(&self, name: &Name) -> Vec<&Quota> {
        self.0.iter().filter(|it| it.scope.has(name)).collect()
    }

    pub async fn status(&self, wait: Duration) -> Vec<QuotaStatus> {
        let rows = self.0.iter().map(|quota| quota.status(wait));
        futures::future::join_all(rows).await
    }

    /// Admits a manifest of this length, whose references exist. `None` without a quota.
    pub async fn reserve(
        &self,
        store: &dyn Driver,
        name: &Name,
        digest: &Digest,
        manifest: &Manifest,
        length: usize,
    ) -> Result<Option<SpaceReservation>, RegistryError> {
        let Some(first) = self.of(name).pop() else {
            return Ok(None);
        };
        let known = first
            .tracker
            .latest()
            .map(|it| Arc::clone(&it.report))
            .unwrap_or_default();
        let mut content = stored_sizes(store, &children(manifest), &known.content).await?;
        content.push((ContentId::of(digest), length as u64));
        let content = content.into_iter().collect();
        self.reserve_sizes(name, content).await.map(Some)
    }

    /// Holds the space of an image before its parts are stored, so that none of them stays if the whole does not fit. The
    /// sizes may be false: each manifest is still admitted by those in the store.
    pub async fn reserve_sizes(
        &self,
        name: &Name,
        content: ContentSizes,
    ) -> Result<SpaceReservation, RegistryError> {
        let ended = OnceLock::new();
        let reservation = SpaceReservation(Arc::new(QuotaPush { content, ended }));
        for quota in self.of(name) {
            let is_recent = quota
                .tracker
                .latest()
                .is_some_and(|it| !it.is_older_than(VALID_FOR_PUSHES));
            if !is_recent || quota.admit(&reservation.0, SHARES).is_err() {
                quota.count_again().await?;
                quota.admit(&reservation.0, 1)?;
            }
        }
        Ok(reservation)
    }

    /// Spares a client the upload of layers whose manifest would be refused.
    pub async fn refuse_if_full(&self, name: &Name) -> Result<(), RegistryError> {
        for quota in self.of(name) {
            if quota.full().is_some() {
                quota.count_again().await?;
                if let Some(count) = quota.full() {
                    return Err(quota.refusal(&count, 0, 0));
                }
            }
        }
        Ok(())
    }

    /// Counts at the start, after each garbage collection and now and then, and reports the counts as metrics.
    pub async fn keep_counting(&self, collection: &CollectionTracker, metrics: &RetentionMetrics) {
        let mut collected = collection.view().stamp;
        while !self.0.is_empty() {
            let stamp = collection.view().stamp;
            let is_collected = stamp.is_over && std::mem::replace(&mut collected, stamp) != stamp;
            for quota in &self.0 {
                let is_old = quota
                    .tracker
                    .latest()
                    .is_none_or(|it| it.is_older_than(VALID_FOR_METRICS));
                if (is_old || is_collected) && quota.tracker.count().await.is_err() {
                    sleep(FAILURE_PAUSE).await;
                }
                if let Some(used) = quota.used() {
                    let (prefix, limit) = (quota.settings.label(), quota.settings.limit);
                    metrics.set_quota(&prefix, used, limit);
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Quota {
    /// If that takes too long, the count before it stays in use.
    async fn count_again(&self) -> Result<(), RegistryError> {
        let counted = timeout(TIMEOUT, self.tracker.count()).await;
        counted.map_or(Ok(()), |counted| counted.map(drop))
    }

    /// Admits a push that adds nothing, or fits with the other pushes since the count into one share of the free space.
    fn admit(&self, push: &Arc<QuotaPush>, shares: u64) -> Result<(), RegistryError> {
        let mut admitted = self.admitted.lock();
        let count = self.tracker.latest().ok_or(RegistryError::Busy(
            "the space of this quota is still being counted",
        ))?;
        let uncounted = uncounted(&mut admitted, &count);
        let new = push.content.iter();
        let needed = new
            .filter(|(id, _)| !count.report.content.contains_key(id))
            .map(|(id, bytes)| bytes.saturating_sub(uncounted.get(id).copied().unwrap_or(0)));
        let needed = needed.fold(0, u64::saturating_add);
        let others = total(&uncounted, 0);
        let free = self.settings.limit.saturating_sub(count.report.total.bytes);
        if needed > 0 && others.saturating_add(needed) > free / shares {
            return Err(self.refusal(&count, others, needed));
        }
        admitted.push(Arc::clone(push));
        Ok(())
    }

    fn used(&self) -> Option<u64> {
        let mut admitted = self.admitted.lock();
        let count = self.tracker.latest()?;
        let uncounted = uncounted(&mut admitted, &count);
        Some(total(&uncounted, count.report.total.bytes))
    }

    fn full(&self) -> Option<Arc<TimedCount>> {
        self.tracker
            .latest()
            .filter(|count| count.report.total.bytes >= self.settings.limit)
    }

    fn refusal(&self, count: &TimedCount, uncounted: u64, needed: u64) -> RegistryError {
        RegistryError::QuotaExceeded(QuotaRefusal {
            prefix: self.settings.label(),
            used: count.report.total.bytes.saturating_add(uncounted),
            limit: self.settings.limit,
            needed,
            report: Arc::clone(&count.report),
        })
    }

    async fn status(&self, wait: Duration) -> QuotaStatus {
        self.tracker.recent(wait).await;
        QuotaStatus {
            prefix: self.settings.label(),
            used: self.used(),
            limit: self.settings.limit,
        }
    }
}

fn total(sizes: &ContentSizes, base: u64) -> u64 {
    sizes.values().copied().fold(base, u64::saturating_add)
}

/// Forgets the pushes that ended before the count, and returns the content of the others that the count lacks.
fn uncounted(admitted: &mut Vec<Arc<QuotaPush>>, count: &TimedCount) -> ContentSizes {
    admitted.retain(|push| push.ended.get().is_none_or(|ended| *ended >= count.began));
    let mut sizes = ContentSizes::new();
    for (id, bytes) in admitted.iter().flat_map(|push| &push.content) {
        if !count.report.content.contains_key(id) {
            let size = sizes.entry(*id).or_default();
            *size = (*size).max(*bytes);
        }
    }
    sizes
}
