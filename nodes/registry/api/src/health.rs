//! Health checks: each probes at an interval, and fails after a number of failures in a row.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use roadstead_config::ProbeMode;
use roadstead_storage_driver::claim::Wakeup;
use roadstead_storage_driver::{Driver, StoreHealth, StorePath};
use roadstead_util::FailureStreak;
use tokio::time::{Instant, sleep_until};

/// Returns the reason of a failure.
pub type HealthProbe = Box<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The check that operators switch at the debug address.
const MANUAL_CHECK: &str = "manual_http_status";

/// The name under which a storage that takes no push is listed.
pub(crate) const PUSHES: &str = "pushes";

/// A probe fails after this time, unless its options set another.
const PROBE_WITHIN: Duration = Duration::from_secs(30);

/// The same for `/readyz`: less than the timeout of usual probes.
const READY_WITHIN: Duration = Duration::from_millis(900);

/// A probe with its schedule.
#[derive(derive_more::Debug)]
#[debug("Check({name:?})")]
pub struct HealthCheck {
    /// The name in logs and in `/readyz`, which needs no login.
    pub name: String,
    /// The name at the debug address, if the CNCF registry has another one there.
    pub debug_name: Option<String>,
    pub interval: Duration,
    /// Failures in a row until the check fails; 0 counts as 1.
    pub threshold: u32,
    pub probe: HealthProbe,
    /// For the check of a bucket: each successful poll of the claim counts as a probe that passes.
    pub listings: Option<Wakeup>,
}

#[derive(Debug)]
struct CheckFailure {
    debug_name: String,
    reason: String,
}

/// The failing checks of this process. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Health {
    failures: Arc<Mutex<BTreeMap<String, CheckFailure>>>,
    /// The name of the check of a bucket. Its failure degrades the node, which has answers from before.
    bucket_check: Option<Arc<str>>,
    store: StoreHealth,
}

impl Health {
    pub fn new(store: &dyn Driver) -> Self {
        let health = store.health();
        Self {
            failures: Arc::default(),
            bucket_check: store.kind().is_bucket().then(|| check_name(store).into()),
            store: health,
        }
    }

    /// Whether the node's bucket fails.
    pub fn is_degraded(&self) -> bool {
        let check = self.bucket_check.as_deref();
        check.is_some_and(|check| {
            self.store.is_degraded() || self.failures.lock().contains_key(check)
        })
    }

    /// The names of the failing checks that take the node out of service; `ready` is `probes.ready`.
    pub fn obstacles(&self, ready: ProbeMode) -> Vec<String> {
        let tolerated = self
            .bucket_check
            .as_deref()
            .filter(|_| ready == ProbeMode::Always);
        let failures = self.failures.lock();
        let names = failures
            .keys()
            .filter(|name| Some(name.as_str()) != tolerated);
        names.cloned().collect()
    }

    /// The failing checks with their reasons, for the debug address.
    pub fn failures(&self) -> BTreeMap<String, String> {
        let failures = self.failures.lock();
        failures
            .values()
            .map(|it| (it.debug_name.clone(), it.reason.clone()))
            .collect()
    }

    pub fn is_healthy(&self) -> bool {
        self.failures.lock().is_empty()
    }

    /// Fails the manual check until [`up`](Self::up).
    pub fn down(&self) {
        self.fail(MANUAL_CHECK, None, "Manual Check".to_owned());
    }

    pub fn up(&self) {
        self.failures.lock().remove(MANUAL_CHECK);
    }

    fn fail(&self, name: &str, debug_name: Option<&str>, reason: String) {
        let debug_name = debug_name.unwrap_or(name).to_owned();
        let failure = CheckFailure { debug_name, reason };
        self.failures.lock().insert(name.to_owned(), failure);
    }

    /// Runs a check for ever. The first probe comes after one interval, as in the CNCF registry.
    pub async fn watch(self, check: HealthCheck) {
        let (name, listings) = (check.name, check.listings);
        let (mut failed, failures) = (0, FailureStreak::default());
        loop {
            let returned = async {
                self.store.until_failing().await;
                self.store.until_working().await;
            };
            tokio::select! {
                // After a failure, only probes count.
                () = wait_for_probe(check.interval, listings.as_ref().filter(|_| failed == 0)) => {}
                // Otherwise the node would stay degraded for an interval after the outage.
                () = returned, if self.bucket_check.as_deref() == Some(name.as_str()) => {}
            }
            let Err(failure) = (check.probe)().await else {
                if failures.end() {
                    tracing::info!(check = name, "a health check passes again");
                    self.failures.lock().remove(&name);
                }
                failed = 0;
                continue;
            };
            failed += 1;
            if failed < check.threshold.max(1) {
                tracing::debug!(check = name, failure, "a health check failed");
                continue;
            }
            if failures.begin() {
                tracing::error!(check = name, failure, "a health check fails");
            }
            self.fail(&name, check.debug_name.as_deref(), failure);
        }
    }
}

fn check_name(store: &dyn Driver) -> String {
    format!("storagedriver_{}", store.name())
}

/// Waits until an interval has passed without a poll of the claim. Polls that have the same interval may end a little late.
async fn wait_for_probe(interval: Duration, listings: Option<&Wakeup>) {
    let mut due = Instant::now() + interval;
    while due > Instant::now() {
        sleep_until(due).await;
        if let Some(listed) = listings.and_then(Wakeup::last_answer) {
            due = due.max(listed + interval + interval / 10);
        }
    }
}

/// Probes the storage (`health.storagedriver`).
pub fn storage(store: Arc<dyn Driver>) -> (String, HealthProbe) {
    let name = check_name(&*store);
    let probe: HealthProbe = Box::new(move || {
        let store = Arc::clone(&store);
        within(PROBE_WITHIN, async move {
            // An empty bucket has no root.
            let root = store.stat_optional(&StorePath::root()).await;
            root.map(drop).map_err(|error| error.to_string())
        })
    });
    (name, probe)
}

/// The name of the storage's health check, and whether the storage is still present as far as that costs nothing to
/// see. So an unmounted disk is noticed even without a configured check.
pub(crate) async fn storage_is_present(store: &dyn Driver) -> (String, bool) {
    let root = [StorePath::root()];
    let probe = tokio::time::timeout(READY_WITHIN, store.are_still_there(&root)).await;
    let is_there = matches!(probe, Ok(Ok(true)));
    (check_name(store), is_there)
}

/// Fails while the file exists (`health.file`): operators create it to take a node out of service.
pub fn file(path: PathBuf) -> HealthProbe {
    Box::new(move || {
        let path = path.clone();
        within(PROBE_WITHIN, async move {
            match tokio::fs::try_exists(&path).await {
                Ok(false) => Ok(()),
                Ok(true) => Err("file exists".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        })
    })
}

/// Fails if the address accepts no connection (`health.tcp`).
pub fn tcp(addr: String, timeout: Option<Duration>) -> HealthProbe {
    Box::new(move || {
        let addr = addr.clone();
        within(timeout.unwrap_or(PROBE_WITHIN), async move {
            let connected = tokio::net::TcpStream::connect(&addr).await;
            connected
                .map(drop)
                .map_err(|error| format!("connection to {addr} failed: {error}"))
        })
    })
}

/// Limits the time of a probe.
pub fn within(
    limit: Duration,
    probe: impl Future<Output = Result<(), String>> + Send + 'static,
) -> BoxFuture<'static, Result<(), String>> {
    async move {
        let result = tokio::time::timeout(limit, probe).await;
        result.unwrap_or_else(|_elapsed| Err(format!("no answer within {limit:?}")))
    }
    .boxed()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::time::sleep;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);

    struct Bench {
        health: Health,
        breaks: Arc<AtomicBool>,
        _watch: tokio_util::sync::DropGuard,
    }

    fn watched(threshold: u32) -> Bench {
        let (health, breaks) = (Health::default(), Arc::new(AtomicBool::new(true)));
        let breaks_now = Arc::clone(&breaks);
        let probe: HealthProbe = Box::new(move || {
            let broken = breaks_now.load(Ordering::Relaxed);
            async move {
                if broken {
                    Err("broken".to_owned())
                } else {
                    Ok(())
                }
            }
            .boxed()
        });
        let check = HealthCheck {
            name: "thing".to_owned(),
            debug_name: None,
            interval: INTERVAL,
            threshold,
            probe,
            listings: None,
        };
        let workers = roadstead_util::Supervisor::default();
        workers.spawn("check", health.clone().watch(check));
        Bench {
            health,
            breaks,
            _watch: workers.stop.drop_guard(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_check_fails_at_its_threshold_and_passes_at_once() {
        let bench = watched(3);
        sleep(INTERVAL * 2 + INTERVAL / 2).await;
        assert!(bench.health.is_healthy());
        sleep(INTERVAL).await;
        assert_eq!(bench.health.failures()["thing"], "broken");
        bench.breaks.store(false, Ordering::Relaxed);
        sleep(INTERVAL).await;
        assert!(bench.health.is_healthy());
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_threshold_the_first_failure_counts_and_none_comes_before_an_interval() {
        let bench = watched(0);
        sleep(INTERVAL / 2).await;
        assert!(bench.health.is_healthy());
        sleep(INTERVAL).await;
        assert!(!bench.health.is_healthy());
    }

    #[test]
    fn an_operator_can_take_a_node_out_of_service() {
        let health = Health::default();
        health.down();
        assert!(health.failures().contains_key("manual_http_status"));
        health.up();
        assert!(health.is_healthy());
    }

    #[tokio::test]
    async fn an_existing_file_and_a_closed_port_fail() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out");
        let probe = file(path.clone());
        assert_eq!(probe().await, Ok(()));
        std::fs::write(&path, "").unwrap();
        assert_eq!(probe().await, Err("file exists".to_owned()));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = tcp(listener.local_addr().unwrap().to_string(), None);
        assert_eq!(probe().await, Ok(()));
        drop(listener);
        assert!(probe().await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_that_hangs_fails() {
        let hung = within(INTERVAL, futures::future::pending()).await;
        assert!(hung.unwrap_err().contains("10s"));
    }
}
