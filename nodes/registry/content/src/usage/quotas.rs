//! Admits pushes within the quotas.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use roadstead_cache::{Cache, ReadGeneration};
use roadstead_config::QuotaSettings;
use roadstead_oci::{Digest, Manifest, Name};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_util::{Reading, Refreshed, format_size};
use tokio::time::{Instant, sleep};

use super::breakdown::{HeldBytes, KeptContent};
use super::counter::{UsageCounter, children, stored_sizes};
use crate::backend::Backend;
use crate::catalog::RepositoryFilter as _;
use crate::error::RegistryError;
use crate::images::RepositoryImages;
use crate::usage_report::{ContentId, ContentSizes, QuotaRefusal, UsageReport};

/// Without counting again, a node admits only the free space divided by this: other nodes admit pushes, too.
const SHARES: u64 = 10;

/// The age of a count at which a push needs a new one, and at which the metrics do.
const VALID_FOR_PUSHES: Duration = Duration::from_secs(10);
const VALID_FOR_METRICS: Duration = Duration::from_mins(15);

/// Near the limit, a push waits this long for a count. Gateways and containerd wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Far from the limit, a push waits only for a count this quick. For the first count, only until this long after the start.
const QUICK: Duration = Duration::from_secs(3);

/// Pushes that are remembered before the first count.
const UNCOUNTED_PUSHES: usize = 10_000;

/// Interval of the check whether a garbage collection has ended, and the pause after a failed count.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub struct Quotas(Vec<Quota>);

#[derive(Debug)]
struct Quota {
    settings: QuotaSettings,
    counter: Arc<UsageCounter>,
    counts: Refreshed<(), Count>,
    /// Shows which repositories have lost a manifest, since it learns of the deletions at all nodes.
    cache: Cache,
    /// The start of a server. A command has none, and waits for the first count.
    started: OnceLock<Instant>,
    /// Pushes of this node that the latest count may lack.
    admitted: Mutex<Vec<Arc<QuotaPush>>>,
    /// The new bytes of the last image, if it was refused.
    refused: AtomicU64,
}

#[derive(Debug)]
struct Count {
    report: Arc<UsageReport>,
    /// The cache's read generation from before the count. It shows which repositories have lost a manifest since.
    generation: ReadGeneration,
}

#[derive(Debug)]
struct QuotaPush {
    name: Name,
    content: ContentSizes,
    ended: OnceLock<Instant>,
}

/// Reserves quota for a push. After it is dropped, the space stays reserved until the next count.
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

impl QuotaStatus {
    /// From this share on, a quota is a problem.
    pub const NEARLY_FULL_PERCENT: u64 = 90;

    pub fn warning(&self) -> Option<String> {
        let prefix = &self.prefix;
        match self.used?.saturating_mul(100) / self.limit.max(1) {
            ..Self::NEARLY_FULL_PERCENT => None,
            used @ Self::NEARLY_FULL_PERCENT..100 => {
                Some(format!("{prefix} has used {used}% of its quota"))
            }
            _ => Some(format!(
                "{prefix} has reached its quota: pushes are refused"
            )),
        }
    }
}

impl Quotas {
    pub(crate) fn new(backend: &Backend) -> Self {
        let (store, config) = (&backend.store, &backend.config);
        let quotas = config.quotas.iter().map(|quota| Quota {
            settings: quota.clone(),
            counter: Arc::new(UsageCounter::new(Arc::clone(store)).for_quota(quota, config)),
            counts: Refreshed::new(1, 1).with_warning(UsageCounter::FAILED),
            cache: backend.cache.clone(),
            started: OnceLock::new(),
            admitted: Mutex::default(),
            refused: AtomicU64::new(0),
        });
        Self(quotas.collect())
    }

    fn of(&self, name: &Name) -> Vec<&Quota> {
        self.0.iter().filter(|it| it.counter.has(name)).collect()
    }

    /// A repository's bytes by the reason for which they are kept. `None` without a quota, which supplies the sizes.
    pub async fn untagged_bytes(&self, images: &RepositoryImages) -> Option<HeldBytes> {
        let quota = self.of(images.view.name.as_ref()?).pop()?;
        let total = &mut KeptContent::default();
        quota.counter.add_holds(images, total).await.ok()
    }

    pub async fn status(&self, wait: Duration) -> Vec<QuotaStatus> {
        let rows = self.0.iter().map(|quota| quota.status(wait));
        join_all(rows).await
    }

    /// As [`status`](Self::status), without a new count.
    pub fn last_counted(&self) -> impl Iterator<Item = QuotaStatus> {
        self.0.iter().map(Quota::last_counted)
    }

    /// A sentence for each quota that has refused an image at this node, and still has no room for it.
    pub fn refusals(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|quota| {
            let needed = Some(quota.refused.load(Ordering::Relaxed)).filter(|it| *it > 0)?;
            let free = quota.settings.limit.saturating_sub(quota.used()?);
            let (prefix, size) = (quota.settings.label(), format_size(needed));
            (needed > free).then(|| format!("The quota of {prefix} has refused an image of {size}"))
        })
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
        let known = first.latest().map(|it| Arc::clone(&it.value.report));
        let known = known.unwrap_or_default();
        let mut content = stored_sizes(store, &children(manifest), &known.content).await?;
        content.push((ContentId::of(digest), length as u64));
        let content = content.into_iter().collect();
        self.reserve_sizes(name, content).await.map(Some)
    }

    /// Reserves quota for a whole image before its parts are stored, so that an image that does not fit leaves no parts.
    /// These sizes may be false, so each manifest is checked again by the sizes in the store.
    pub async fn reserve_sizes(
        &self,
        name: &Name,
        content: ContentSizes,
    ) -> Result<SpaceReservation, RegistryError> {
        let (asked, quotas) = (Instant::now(), self.of(name));
        let (name, ended) = (name.clone(), OnceLock::new());
        let reservation = SpaceReservation(Arc::new(QuotaPush {
            name,
            content,
            ended,
        }));
        let push = &reservation.0;
        let results = join_all(quotas.iter().map(|it| it.reserve(push, asked))).await;
        let Some(refusal) = results.into_iter().find_map(Result::err) else {
            return Ok(reservation);
        };
        for quota in quotas {
            quota.admitted.lock().retain(|it| !Arc::ptr_eq(it, push));
        }
        Err(refusal)
    }

    /// Spares a client the upload of layers whose manifest would be refused.
    pub async fn refuse_if_full(&self, name: &Name) -> Result<(), RegistryError> {
        let asked = Instant::now();
        for quota in self.of(name) {
            let limit = quota.settings.limit;
            if quota
                .latest()
                .is_some_and(|it| it.value.report.total.bytes >= limit)
            {
                quota
                    .count_unless(|_| false, TIMEOUT.saturating_sub(asked.elapsed()))
                    .await;
                if let Some(count) = quota.latest()
                    && let used = quota.certainly_used(&count, Some(asked))
                    && used >= limit
                {
                    return Err(quota.refusal(&count.value, used, 0));
                }
            }
        }
        Ok(())
    }

    /// Counts at the start, after each garbage collection and now and then, and reports the counts as metrics.
    pub async fn keep_counting(&self, backend: &Backend, metrics: &RetentionMetrics) {
        let quotas = self.0.iter();
        join_all(quotas.map(|it| it.keep_counting(backend, metrics))).await;
    }
}

impl Quota {
    fn latest(&self) -> Option<Arc<Reading<Count>>> {
        self.counts.last(&())
    }

    /// Counts again unless the last count `suffices`. `false` if the new one fails, which is logged, or outlasts `wait`.
    async fn count_unless(
        &self,
        suffices: impl Fn(&Reading<Count>) -> bool,
        wait: Duration,
    ) -> bool {
        let (counter, cache) = (Arc::clone(&self.counter), self.cache.clone());
        let count = Box::pin(async move {
            let generation = cache.read_generation();
            let report = counter.count().await.map(Arc::new);
            report.map(|report| Count { report, generation })
        });
        let counted = self.counts.read_unless(&(), suffices, wait, count).await;
        matches!(counted, Ok(Some(_)))
    }

    /// Renews a count that is older than `age`, and waits only if that can end in time.
    async fn renew(&self, age: Duration, wait: Duration) -> bool {
        let is_slow = self.latest().is_some_and(|it| it.took > wait);
        let wait = if is_slow { Duration::ZERO } else { wait };
        self.count_unless(|it| it.is_fresh() || it.age() < age, wait)
            .await
    }

    async fn keep_counting(&self, backend: &Backend, metrics: &RetentionMetrics) {
        self.started.get_or_init(Instant::now);
        let mut collected = backend.collection.view().stamp;
        loop {
            let stamp = backend.collection.view().stamp;
            let is_counted = if stamp.is_over && std::mem::replace(&mut collected, stamp) != stamp {
                self.count_unless(|_| false, Duration::MAX).await
            } else {
                // A count costs listings for each repository. The node that takes a push reports it.
                let is_unchanged = |count: &Reading<Count>| {
                    let kept = self.certainly_used(count, Some(Instant::now()));
                    backend.wakeup.is_idle_since(count.began)
                        && kept == count.value.report.total.bytes
                };
                let is_valid = |it: &Reading<Count>| {
                    it.is_fresh()
                        || it.age() < VALID_FOR_METRICS
                        || (backend.is_on_bucket() && is_unchanged(it))
                };
                self.count_unless(is_valid, Duration::MAX).await
            };
            if !is_counted {
                sleep(FAILURE_PAUSE).await;
            }
            if let Some(used) = self.used() {
                metrics.set_quota(&self.settings.label(), used, self.settings.limit);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn reserve(&self, push: &Arc<QuotaPush>, asked: Instant) -> Result<(), RegistryError> {
        let wait = match (self.latest(), self.started.get()) {
            (Some(_), _) => QUICK,
            (None, Some(started)) => QUICK.saturating_sub(started.elapsed()),
            (None, None) => Duration::MAX,
        };
        self.renew(VALID_FOR_PUSHES, wait).await;
        if self.admit(push, SHARES, None).is_ok() {
            return Ok(());
        }
        self.count_unless(|it| it.began > asked, TIMEOUT).await;
        self.admit(push, 1, Some(asked))
    }

    /// Whether a count from before a request may include manifests of this repository that were deleted since.
    fn is_outdated(&self, count: &Reading<Count>, asked: Option<Instant>, name: &Name) -> bool {
        Some(count.began) < asked && !self.cache.has_kept_manifests(count.value.generation, name)
    }

    /// The counted bytes, without the repositories for which the count is outdated.
    fn certainly_used(&self, count: &Reading<Count>, asked: Option<Instant>) -> u64 {
        let report = &count.value.report;
        let all = asked.iter().flat_map(|_| &report.repositories);
        let outdated = all.filter(|(name, _)| self.is_outdated(count, asked, name));
        outdated.fold(report.total.bytes, |sum, (_, it)| {
            sum.saturating_sub(it.bytes)
        })
    }

    /// Admits a push that adds nothing, or fits with the other pushes since the count into one share of the free space;
    /// before the first count, any push. Only the final check passes `asked`, the request's time, to allow for deletions.
    fn admit(
        &self,
        push: &Arc<QuotaPush>,
        shares: u64,
        asked: Option<Instant>,
    ) -> Result<(), RegistryError> {
        let mut admitted = self.admitted.lock();
        if let Some(count) = self.latest() {
            let uncounted = self.uncounted(&mut admitted, &count, asked);
            let new = push.content.iter();
            let needed = new
                .filter(|(id, _)| !count.value.report.content.contains_key(id))
                .map(|(id, bytes)| bytes.saturating_sub(uncounted.get(id).copied().unwrap_or(0)));
            let needed = needed.fold(0, u64::saturating_add);
            let used = self.certainly_used(&count, asked);
            let free = self.settings.limit.saturating_sub(used);
            if needed > 0 && total(&uncounted, needed) > free / shares {
                self.refused.store(needed, Ordering::Relaxed);
                return Err(self.refusal(&count.value, total(&uncounted, used), needed));
            }
        } else {
            admitted.truncate(UNCOUNTED_PUSHES);
        }
        admitted.push(Arc::clone(push));
        self.refused.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Forgets the pushes that ended before the count, and returns the content of the others that the count lacks.
    fn uncounted(
        &self,
        admitted: &mut Vec<Arc<QuotaPush>>,
        count: &Reading<Count>,
        asked: Option<Instant>,
    ) -> ContentSizes {
        admitted.retain(|push| push.ended.get().is_none_or(|ended| *ended >= count.began));
        let pushes = admitted.iter();
        let kept = pushes
            .filter(|it| it.ended.get().is_none() || !self.is_outdated(count, asked, &it.name));
        let mut sizes = ContentSizes::new();
        for (id, bytes) in kept.flat_map(|push| &push.content) {
            if !count.value.report.content.contains_key(id) {
                let size = sizes.entry(*id).or_default();
                *size = (*size).max(*bytes);
            }
        }
        sizes
    }

    fn used(&self) -> Option<u64> {
        let mut admitted = self.admitted.lock();
        let count = self.latest()?;
        let uncounted = self.uncounted(&mut admitted, &count, None);
        Some(total(&uncounted, count.value.report.total.bytes))
    }

    fn refusal(&self, count: &Count, used: u64, needed: u64) -> RegistryError {
        RegistryError::QuotaExceeded(QuotaRefusal {
            prefix: self.settings.label(),
            used,
            limit: self.settings.limit,
            needed,
            report: Arc::clone(&count.report),
        })
    }

    async fn status(&self, wait: Duration) -> QuotaStatus {
        self.renew(Duration::ZERO, wait).await;
        self.last_counted()
    }

    fn last_counted(&self) -> QuotaStatus {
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
