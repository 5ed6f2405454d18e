//! The writes that the storage refuses. Status, `/readyz` and the metrics read them here.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_oci::Digest;
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::{
    CallStats, Driver, DriverCall, Intercepted, Interceptor, Operation, StoreError, StorePath,
};
use roadstead_util::{PendingWrite, PendingWrites};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

const DENIED: &str = "permission denied";
const READ_ONLY: &str = "read-only";
const FULL: &str = "full";

/// The directories of records that no push writes to. Only a permission can differ for them: space and mounts are shared.
const NOT_OF_PUSHES: [&str; 6] = [
    "collect",
    "journal",
    "logouts",
    "retention",
    "tokens",
    "verify",
];

/// Records that are written regularly are tried again within this time.
const RETRIED_WITHIN: Duration = Duration::from_mins(10);

/// A storage that takes small writes but had no room for a layer gets a larger test after this time, or as soon as its free
/// space has grown. Until then it counts as full.
const TEST_ROOM_AFTER: Duration = Duration::from_mins(1);
const ROOM_FOR_A_LAYER: usize = 1 << 20;

/// A bucket's driver gives up on a request after this time. A directory has no timeouts, so a write that takes as long counts as one.
const SLOW_WRITE: Duration = Duration::from_secs(10);

/// Why the storage takes no push. Pulls work, so the node stays in service.
#[derive(Debug, Clone)]
pub struct PushRefusal {
    /// One of a few words, which anonymous clients may see.
    pub cause: &'static str,
    /// May name repositories and the bucket.
    pub detail: String,
}

impl PushRefusal {
    /// The kind of its problem, and the beginning of its [sentence](Self::sentence).
    pub const KIND: &str = "storage writes";
    pub const SENTENCE: &str = "The storage refuses writes";

    /// Classifies an error. `None` for a failure that may end by itself, such as a timeout.
    pub fn of(error: &StoreError) -> Option<Self> {
        let cause = match error {
            StoreError::Full(_) => FULL,
            StoreError::ReadOnly(source) | StoreError::Io { source, .. }
                if source.kind() == ErrorKind::PermissionDenied =>
            {
                DENIED
            }
            StoreError::ReadOnly(_) => READ_ONLY,
            StoreError::Io { source, .. } if source.raw_os_error().is_some() => "disk error",
            _ => return None,
        };
        let detail = error.to_string();
        Some(Self { cause, detail })
    }

    /// A lack of space holds for all nodes. Other refusals may come from one machine's mount, user or credentials.
    pub fn is_for_space(&self) -> bool {
        self.cause == FULL
    }

    pub fn sentence(&self) -> String {
        format!("{}: {}", Self::SENTENCE, self.detail)
    }
}

#[derive(Debug, Default)]
pub struct WriteRefusals {
    /// Set until the test of the storage at the start passes. A push does not clear it: a small one skips some operations.
    pub trial: Mutex<Option<PushRefusal>>,
    /// The last refused write. Only a new blob or manifest clears it: records, links and removals succeed on a full disk.
    last_write: Mutex<Option<(PushRefusal, Instant)>>,
    /// The last refusal of each [kind](record_kind) of Roadstead's own records, until one of that kind is written.
    records: Mutex<BTreeMap<String, (PushRefusal, Instant)>>,
    /// The last [test](Self::test) has failed, so the refusals are not about certain paths or sizes.
    refuses_all: AtomicBool,
    /// The disk was nearly full at the last test.
    was_low: AtomicBool,
    /// A test that got no answer in time. It stays overdue until a test does, also if its caller has stopped waiting.
    unanswered: Mutex<Option<PendingWrite>>,
    refused: Notify,
}

impl WriteRefusals {
    pub fn push_refusal(&self) -> Option<PushRefusal> {
        let last_write = self.last_write.lock().clone().map(|(refusal, _at)| refusal);
        let of_push = last_write.or_else(|| self.trial.lock().clone());
        of_push.or_else(|| self.of_records(true))
    }

    /// A denied write of a record that no push needs.
    pub fn record_refusal(&self) -> Option<PushRefusal> {
        self.of_records(false)
    }

    fn of_records(&self, stops_pushes: bool) -> Option<PushRefusal> {
        let records = self.records.lock();
        let (_kind, (refusal, _at)) = records.iter().find(|(kind, (refusal, _at))| {
            let is_aside = NOT_OF_PUSHES.iter().any(|aside| kind.starts_with(aside));
            stops_pushes != (is_aside && refusal.cause == DENIED)
        })?;
        Some(refusal.clone())
    }

    /// Wraps the store, so that each write that it refuses is recorded here.
    pub(crate) fn watch(self: &Arc<Self>, store: Arc<dyn Driver>) -> Arc<dyn Driver> {
        Arc::new(Intercepted::with(store, RefusalWatch(Arc::clone(self))))
    }

    pub fn write_refused(&self, refusal: PushRefusal) {
        *self.last_write.lock() = Some((refusal, Instant::now()));
        self.refused.notify_one();
    }

    /// The time since the storage last refused a write for lack of space, unless one has succeeded since.
    fn full_for(&self) -> Option<Duration> {
        let last_write = self.last_write.lock().clone();
        let records = self.records.lock();

        let all = last_write.iter().chain(records.values());
        let full = all.filter(|(refusal, _at)| refusal.cause == FULL);
        full.map(|(_refusal, at)| at.elapsed()).min()
    }

    /// Has the storage tested soon.
    pub fn request_test(&self) {
        self.refused.notify_one();
    }

    /// Tries a write to the [watched](Self::watch) store, and forgets the refusals that its success disproves.
    pub(crate) async fn test(&self, store: &dyn Driver, pending: &PendingWrites) {
        let works = !store.health().is_degraded() && self.takes_a_write(store, pending).await;
        let has_refused_all = self.refuses_all.swap(!works, Ordering::Relaxed);
        if !works {
            return;
        }

        if self.may_have_room_again(store).await && store.check_room(ROOM_FOR_A_LAYER).await.is_ok()
        {
            self.write_succeeded();
        }

        // A permission, a mount or the free space may differ by path or size. A bucket's other reasons concern the account.
        let is_bucket = store.kind().is_bucket();
        let is_over =
            |refusal: &PushRefusal| has_refused_all || (is_bucket && refusal.cause == READ_ONLY);
        self.last_write
            .lock()
            .take_if(|(refusal, _at)| is_over(refusal));
        self.records
            .lock()
            .retain(|_, (refusal, _at)| !is_over(refusal));
    }

    async fn takes_a_write(&self, store: &dyn Driver, pending: &PendingWrites) -> bool {
        let mut writing = pin!(store.check_writes());
        if let Ok(written) = timeout(PendingWrites::TEST_PATIENCE, &mut writing).await {
            *self.unanswered.lock() = None;
            return written.is_ok();
        }

        *self.unanswered.lock() = Some(pending.begin(Duration::ZERO));
        self.request_test();

        // A late error is the timeout of a bucket, which still hangs.
        let is_written = writing.await.is_ok();
        if is_written {
            *self.unanswered.lock() = None;
        }
        is_written
    }

    async fn may_have_room_again(&self, store: &dyn Driver) -> bool {
        let is_low = store.disk_space().await.is_some_and(|space| space.is_low());
        let was_low = self.was_low.swap(is_low, Ordering::Relaxed);
        !is_low
            && self
                .full_for()
                .is_some_and(|time| was_low || time >= TEST_ROOM_AFTER)
    }

    /// Ends after a refusal, or at once while a refusal or a hang stands that a test can disprove.
    pub async fn until_test_is_due(&self) {
        let refuses_all = self.refuses_all.load(Ordering::Relaxed) && self.push_refusal().is_some();
        let hangs = self.unanswered.lock().is_some();
        if !refuses_all && !hangs && self.full_for().is_none() {
            self.refused.notified().await;
        }
    }

    /// Clears refused writes after a new blob or a manifest was stored. A denied permission for other paths may remain.
    pub fn write_succeeded(&self) {
        let had_refused_all = self.last_write.lock().take().is_some();
        self.records.lock().retain(|_, (refusal, at)| {
            !had_refused_all && refusal.cause == DENIED && at.elapsed() < RETRIED_WITHIN
        });
    }
}

#[derive(derive_more::Debug)]
#[debug("RefusalWatch")]
struct RefusalWatch(Arc<WriteRefusals>);

impl Interceptor for RefusalWatch {
    fn link_at_hand(&self, driver: &dyn Driver, link: &StorePath) -> Option<Digest> {
        driver.link_at_hand(link)
    }

    async fn after(&self, call: &DriverCall<'_>, stats: &CallStats) {
        // The time of `Publish` grows with the layer.
        if stats.took >= SLOW_WRITE
            && stores_content(call.operation)
            && call.operation != Operation::Publish
            && let Some(budget) = RequestBudget::current()
            && budget.timed_out_at().is_none()
        {
            budget.timed_out();
        }
    }

    fn ended(&self, call: &DriverCall<'_>, result: Result<(), &StoreError>) {
        if !stores_content(call.operation) {
            return;
        }

        let kind = call.paths.first().and_then(record_kind);
        match (kind, result.map_err(PushRefusal::of)) {
            (Some(kind), Ok(())) => drop(self.0.records.lock().remove(&kind)),
            (Some(kind), Err(Some(refusal))) => {
                let refused = (refusal, Instant::now());
                self.0.records.lock().insert(kind, refused);
                self.0.refused.notify_one();
            }
            (None, Err(Some(refusal))) => self.0.write_refused(refusal),
            (None, Ok(())) | (_, Err(None)) => {}
        }
    }
}

/// Whether the operation writes a blob, a link or a record, so that its result shows whether the storage takes pushes.
fn stores_content(operation: Operation) -> bool {
    match operation {
        Operation::Put
        | Operation::PutNew
        | Operation::PutFenced
        | Operation::Ensure
        | Operation::Stage
        | Operation::StageWhole
        | Operation::Publish => true,
        Operation::Stat
        | Operation::Get
        | Operation::Open
        | Operation::List
        | Operation::Settle
        | Operation::Remove
        | Operation::Prune
        | Operation::GetSettled
        | Operation::Redirect
        | Operation::CreatesOnce
        | Operation::RemoveIf
        | Operation::RemoveEachIf
        | Operation::Versions
        | Operation::BeginEpoch
        | Operation::Epochs
        | Operation::EndEpochs
        | Operation::RemoveFenced
        | Operation::ProveFences
        | Operation::OpenStaged
        | Operation::Discard
        | Operation::Staged
        | Operation::Sweep
        | Operation::GetEach
        | Operation::WhichExist
        | Operation::AreStillThere
        | Operation::ListEach
        | Operation::Scan => false,
    }
}

/// The directory of one of Roadstead's own records, without ids and at most two deep: so there are few kinds.
fn record_kind(path: &StorePath) -> Option<String> {
    let own = path.as_str().strip_prefix("/roadstead/")?;
    let directory = own
        .rsplit_once('/')
        .map_or(own, |(directory, _file)| directory);

    let is_letter_or_hyphen = |byte: u8| byte.is_ascii_lowercase() || byte == b'-';
    let is_word = |component: &&str| component.bytes().all(is_letter_or_hyphen);
    Some(directory.split('/').take(2).take_while(is_word).collect())
}
