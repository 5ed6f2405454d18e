//! One server per store, where no file lock enforces it: a bucket, or a directory that several machines share.
//!
//! A server writes its name to `/roadstead/server`, and checks every [`BEAT`] that it is still there. Other servers
//! recognize a live owner in one of two ways ([`Liveness`]). In a directory the owner rewrites its name with each beat. A
//! bucket may keep every version of an object, so there the name stays as it is, and the owner answers
//! [liveness probes](liveness_probe).
//!
//! A server that finds another's name waits until the owner is certainly gone: no answer and no change for [`DEAD_AFTER`]. A
//! restarted server recognizes its own name by an id that it keeps in a locked directory: [`Claimant::owner`].
//!
//! Not every store has compare-and-set. So a claim is read, written and read again, and each beat reads the name: of two
//! servers that raced, the one that finds the other's name ends. [`ClaimGuard`] fences writes: it admits one only if a beat
//! that began within [`HELD_FOR`] succeeded. So a server that was paused for longer writes nothing before it has checked its
//! claim; one write that began before may end late.
//!
//! An idle server on a bucket beats half as often, unless it finds a [wake-up file](wakeup), and skips reading the name in
//! most beats: while it answers all probes in time, no server that sends probes can take over. In case another kind has, it
//! reads the name before a write, and in the next beat after a cache was used.

mod guard;
mod lease;
mod liveness_probe;
mod record;
mod removals;
mod wakeup;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_util::{FailureStreak, Worker, scaled};
use tokio::time::{Instant, sleep, timeout};

pub use guard::{ClaimGuard, ClaimedDriver};
pub use lease::ClaimLease;
use lease::UnreadName;
use liveness_probe::LivenessProbe;
use record::ClaimRecord;
use removals::UnclaimedRemovals;
pub use wakeup::{Addressee, IDLE_CHECK_INTERVAL, IDLE_LIST_INTERVAL, Wakeup};

use crate::layout::own;
use crate::{Driver, Optional as _, StoreError, StorePath};

/// From one beat to the next.
const BEAT: Duration = Duration::from_secs(10);
/// From one look for a wake-up file to the next, at the server that takes commands: an operator waits.
const LEADER_BEAT: Duration = Duration::from_secs(5);
/// From one beat to the next at an idle server in a bucket, where each beat is a listing. A beat that times out and its retry still begin
/// within [`HELD_FOR`].
const IDLE_BEAT: Duration = Duration::from_secs(20);
/// Retry interval after a failed beat.
const AGAIN: Duration = Duration::from_secs(2);
/// Retry interval while a request waits to write: the store may be back.
const SOON: Duration = Duration::from_millis(200);
/// A beat without an answer for so long has failed: several fit into [`HELD_FOR`].
const ANSWERED_WITHIN: Duration = Duration::from_secs(7);
/// How long a claim is valid for its owner, from the begin of its last beat.
const HELD_FOR: Duration = Duration::from_secs(30);
/// How long a claim is valid for other servers: longer, since clocks run at different rates and stores tell whole seconds.
const DEAD_AFTER: Duration = Duration::from_secs(40);
/// How often a waiting server checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Between writing a claim and reading it again.
const SETTLE: Duration = Duration::from_millis(500);

/// More than a claim or a probe needs: a host's name has at most 255 bytes.
const LIMIT: usize = 4096;

/// Follows the machine in the [`Claimant::host`] of a command that ends by itself, so that a server waits for it.
pub const RUNS_COMMAND: &str = ", which runs the command ";

/// How an owner shows that it is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// It rewrites its name. Machines that share a directory see a file's new content at once, and new files later.
    Renews,
    /// It answers liveness probes. A bucket lists new objects at once, and may keep every replaced version.
    Answers,
}

/// A server that claims a store for itself.
#[derive(Debug, Clone)]
pub struct Claimant {
    /// Survives a restart, and is unique among running servers. `None` without a local directory to lock.
    pub owner: Option<String>,
    /// Unique to this process.
    pub instance: String,
    /// Shown to servers that are refused.
    pub host: String,
    pub liveness: Liveness,
    /// A command, which a running owner carries out for it: so an owner is news only if it does not answer.
    pub is_command: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("is in use by another roadstead on {host}")]
    InUse { host: String },
    #[error(
        "{path} is not what a roadstead writes there; remove it if no other server uses the bucket"
    )]
    Unreadable { path: StorePath },
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The exclusive claim of this process on a store.
#[derive(Debug, Clone)]
pub struct Claim {
    store: Arc<dyn Driver>,
    record: ClaimRecord,
    lease: ClaimLease,
}

impl Claim {
    /// Whether the store has a claim, even if its server is dead.
    pub async fn is_made(store: &dyn Driver) -> Result<bool, ClaimError> {
        Ok(record::read(store).await?.is_some())
    }

    /// The host or the cluster that has claimed the store.
    pub async fn holder(store: &dyn Driver) -> Result<Option<String>, ClaimError> {
        Ok(record::read(store).await?.map(|it| it.host))
    }

    /// Whether the next claim of a bucket has to wait for a process that removes content without one.
    pub async fn awaits_removals(store: &dyn Driver) -> Result<bool, StoreError> {
        Ok(UnclaimedRemovals::read(store).await? == UnclaimedRemovals::Begun)
    }

    /// Whether the store's claim is that of `owner`; false if there is none. Fails for another's claim, and writes nothing.
    pub async fn is_made_by(store: &dyn Driver, owner: &str) -> Result<bool, ClaimError> {
        match record::read(store).await? {
            Some(other) if other.owner != owner => Err(ClaimError::InUse { host: other.host }),
            found => Ok(found.is_some()),
        }
    }

    /// Fails or waits as [`Self::take`] does, but leaves the claim as it is.
    pub async fn wait_until_free(
        store: &dyn Driver,
        claimant: &Claimant,
    ) -> Result<(), ClaimError> {
        match wait_out(store, claimant).await? {
            Some((_, Some(probe))) => Ok(probe.withdraw(store).await?),
            _ => Ok(()),
        }
    }

    /// Claims the store. Waits for an owner that may be dead, and a server also for a command.
    pub async fn take(store: Arc<dyn Driver>, claimant: Claimant) -> Result<Self, ClaimError> {
        let expired = wait_out_commands(&*store, &claimant).await?;
        if let Some((other, _)) = &expired {
            tracing::warn!(
                host = other.host,
                "taking over the storage from a server that did not give it up"
            );
        }
        let Claimant {
            owner,
            instance,
            host,
            liveness,
            is_command,
        } = claimant;
        let record = ClaimRecord {
            owner: owner.unwrap_or_else(|| instance.clone()),
            instance,
            host,
            beat: 0,
            answers: liveness == Liveness::Answers,
        };
        let begun = Instant::now();
        record::write(&*store, &record).await?;
        sleep(SETTLE).await;
        if let Some((other, Some(probe))) = expired
            && probe.is_answered(&*store).await?
        {
            // The owner was only paused, and answered in the last moment.
            record::write(&*store, &other).await?;
            return Err(ClaimError::InUse { host: other.host });
        }
        match record::read(&*store).await? {
            Some(found) if found.instance == record.instance => {}
            Some(other) => return Err(ClaimError::InUse { host: other.host }),
            // A server that released its claim removed this one with it.
            None => record::write(&*store, &record).await?,
        }
        let claim = Self {
            store,
            record,
            lease: ClaimLease::begun(begun),
        };
        if claim.record.answers {
            Box::pin(claim.outlast_removals(is_command)).await?;
        }
        Ok(claim)
    }

    /// A process without a claim may have signed removals just before it could see this one.
    async fn outlast_removals(&self, is_command: bool) -> Result<(), ClaimError> {
        match UnclaimedRemovals::read(&*self.store).await? {
            UnclaimedRemovals::None => return Ok(()),
            // A command leaves nothing in a bucket that no server has used.
            UnclaimedRemovals::Unknown if is_command => return Ok(()),
            UnclaimedRemovals::Unknown => {}
            UnclaimedRemovals::Begun => {
                let wait = scaled(DEAD_AFTER);
                tracing::info!(
                    "another process may still be freeing the storage, which was full; waiting {wait:?} before the first write"
                );
                if let Ok(lost) = timeout(wait, self.keep()).await {
                    return Err(lost);
                }
            }
        }
        UnclaimedRemovals::end(&*self.store).await.unless_full()?;
        Ok(())
    }

    /// As [`Self::take`]. In a bucket that refuses writes, it continues the claim of the same owner, which needs no write.
    pub async fn take_or_resume(
        store: Arc<dyn Driver>,
        claimant: Claimant,
    ) -> Result<Self, ClaimError> {
        let owner = claimant.owner.clone();
        let refusal = match Self::take(Arc::clone(&store), claimant).await {
            Err(ClaimError::Store(error)) if error.is_write_refused() => error,
            taken => return taken,
        };
        let is_own = |it: &ClaimRecord| it.answers && Some(&it.owner) == owner.as_ref();
        let record = record::read(&*store).await?.filter(is_own).ok_or(refusal)?;
        let lease = ClaimLease::begun(Instant::now());
        let claim = Self {
            store,
            record,
            lease,
        };
        // Another server may be waiting for an answer.
        claim.beat(0, &mut None).await?;
        Ok(claim)
    }

    /// The validity of this claim, which a guard checks before each write.
    pub fn lease(&self) -> ClaimLease {
        self.lease.clone()
    }

    /// From now on renews `lease`, which guards a driver that was needed before the claim was taken.
    #[must_use]
    pub fn with_lease(self, lease: ClaimLease) -> Self {
        lease.set(self.lease.renewed());
        *lease.0.unclaimed.lock() = None;
        *lease.0.refusal.lock() = None;
        Self { lease, ..self }
    }

    /// Keeps the claim while it is polled. Ends only when another server has taken the store.
    pub async fn keep(&self) -> ClaimError {
        let worker = Worker::new(
            "storage claim",
            "the claim on the storage cannot be renewed",
        );
        let mut beat = self.record.beat;
        let mut wait = scaled(BEAT);
        let (state, mut named) = (&*self.lease.0, None);
        state.answers.store(self.record.answers, Ordering::Relaxed);
        loop {
            tokio::select! {
                () = self.lease.rest(wait) => {}
                () = Box::pin(self.until_beat_needed()), if self.record.answers => {}
            }
            let begun = Instant::now();
            let beaten = timeout(ANSWERED_WITHIN, self.beat(beat + 1, &mut named)).await;
            match beaten.unwrap_or_else(|_elapsed| Err(no_answer())) {
                Ok(()) => {
                    if worker.succeeded() {
                        tracing::info!("the claim on the storage is renewed again");
                    }
                    self.lease.set(Some(begun));
                    // The lease counts from the begin of the beat, and so does the time until the next.
                    let period = if self.record.answers { IDLE_BEAT } else { BEAT };
                    wait = scaled(period).saturating_sub(begun.elapsed());
                    beat += 1;
                }
                Err(ClaimError::Store(error)) => {
                    worker.record(&Err::<(), _>(error));
                    wait = AGAIN;
                }
                Err(lost) => {
                    self.lease.set(None);
                    return lost;
                }
            }
        }
    }

    /// Ends when the server is in use, or has a wake-up file. A read of that file costs a twelfth of a listing.
    async fn until_beat_needed(&self) {
        for has_beat_passed in [false, true, false] {
            sleep(scaled(LEADER_BEAT)).await;
            if has_beat_passed && self.lease.0.is_used.load(Ordering::Relaxed) {
                return;
            }
            let leader = self.leads().then_some(Addressee::Leader);
            for addressee in leader
                .into_iter()
                .chain(has_beat_passed.then_some(Addressee::AnyServer))
            {
                let read = timeout(
                    scaled(LEADER_BEAT),
                    self.store.get(&addressee.path(), LIMIT),
                )
                .await;
                if !matches!(read, Ok(Err(StoreError::NotFound(_)))) {
                    return;
                }
                *self.lease.0.polled.lock() = Some(Instant::now());
            }
        }
        std::future::pending::<()>().await;
    }

    fn leads(&self) -> bool {
        self.record.answers && *self.lease.0.leads.lock() == Some(true)
    }

    /// `named` is the begin of the last beat that found the name; `None` if the next one has to read it.
    async fn beat(&self, beat: u64, named: &mut Option<Instant>) -> Result<(), ClaimError> {
        let (state, begun) = (&*self.lease.0, Instant::now());
        // Before the name is read: either the other server finds its answer, or this one finds the other's name.
        if self.record.answers {
            let last = named.take();
            if liveness_probe::answer(&*self.store, self.leads()).await? {
                state.wakeups.send_replace(());
            } else if let Some(since) = last.filter(|since| self.may_skip_name(*since)) {
                let instance = self.record.instance.clone();
                *state.unread_name.lock() = Some(UnreadName { since, instance });
                *named = last;
                return Ok(());
            }
        }
        if state.is_used.swap(false, Ordering::Relaxed) {
            *state.last_use.lock() = Some(begun);
        }
        self.keep_name(beat).await?;
        *state.unread_name.lock() = None;
        *named = Some(begun);
        Ok(())
    }

    /// To be asked after a listing without probes: a lease that has lapsed may have missed one.
    fn may_skip_name(&self, read: Instant) -> bool {
        let is_used = self.lease.0.is_used.load(Ordering::Relaxed);
        !is_used && self.lease.is_valid() && read.elapsed() < IDLE_CHECK_INTERVAL
    }

    async fn keep_name(&self, beat: u64) -> Result<(), ClaimError> {
        let record = ClaimRecord {
            beat,
            ..self.record.clone()
        };
        match record::read(&*self.store).await? {
            Some(other) if other.instance != record.instance => {
                return Err(ClaimError::InUse { host: other.host });
            }
            Some(found) if found.answers && record.answers => return Ok(()),
            // The name is due for its renewal, or an operator has removed it.
            Some(_) | None => {}
        }
        Ok(record::write(&*self.store, &record).await?)
    }

    /// Releases the claim, so that the next server need not wait. Nothing may be written afterwards.
    pub async fn release(self) -> Result<(), ClaimError> {
        self.lease.set(None);
        match record::read(&*self.store).await? {
            Some(found) if found.instance == self.record.instance => {
                Ok(self.store.remove_if_exists(&own::SERVER).await?)
            }
            _ => Ok(()),
        }
    }
}

fn no_answer() -> ClaimError {
    let source = std::io::ErrorKind::TimedOut.into();
    let what = "renewing the claim".to_owned();
    ClaimError::Store(StoreError::Io { what, source })
}

/// As [`wait_out`], but for a server a live command is no refusal.
async fn wait_out_commands(
    store: &dyn Driver,
    claimant: &Claimant,
) -> Result<Option<(ClaimRecord, Option<LivenessProbe>)>, ClaimError> {
    let waiting = FailureStreak::default();
    loop {
        match wait_out(store, claimant).await {
            Err(ClaimError::InUse { host })
                if !claimant.is_command && host.contains(RUNS_COMMAND) =>
            {
                if waiting.begin() {
                    tracing::warn!(
                        "the storage is in use on {host}; waiting until that command ends"
                    );
                }
            }
            decided => return decided,
        }
    }
}

/// Waits until another owner is certainly gone, or alive. Returns its claim if that has expired, with the probe that it
/// left unanswered; the next owner of the claim removes the probe.
async fn wait_out(
    store: &dyn Driver,
    claimant: &Claimant,
) -> Result<Option<(ClaimRecord, Option<LivenessProbe>)>, ClaimError> {
    let is_own = |found: &ClaimRecord| claimant.owner.as_ref() == Some(&found.owner);
    let Some(other) = record::read(store).await?.filter(|found| !is_own(found)) else {
        return Ok(None);
    };
    let (probe, left) = if other.answers {
        let probe = LivenessProbe::ask(store, &claimant.host).await?;
        (Some(probe), scaled(DEAD_AFTER))
    } else {
        (None, scaled(DEAD_AFTER).saturating_sub(age(store).await?))
    };
    let (began, mut was_own) = (Instant::now(), false);
    let mut silent_for = Some(if claimant.is_command {
        BEAT + AGAIN
    } else {
        Duration::ZERO
    });
    while began.elapsed() < left {
        if let Some(waited) = silent_for.take_if(|it| *it <= began.elapsed()) {
            let seconds = left.saturating_sub(waited).as_secs();
            tracing::info!(
                host = other.host,
                "another server may hold the storage; waiting up to {seconds} s for its claim to expire"
            );
        }
        sleep(POLL_INTERVAL).await;
        let is_answered = match &probe {
            Some(probe) => probe.is_answered(store).await?,
            None => false,
        };
        match record::read(store).await? {
            None => return Ok(None),
            // Another node of this cluster has taken over. Until the next poll it may still give the claim back.
            Some(found) if is_own(&found) && was_own => return Ok(None),
            Some(found) if is_own(&found) => was_own = true,
            Some(found) if found != other || is_answered || was_own => {
                return Err(ClaimError::InUse { host: found.host });
            }
            Some(_) => {}
        }
    }
    Ok(Some((other, probe)))
}

/// The age of the present claim by the store's clock, which the modification time of a new file tells.
async fn age(store: &dyn Driver) -> Result<Duration, StoreError> {
    store.put_one(&own::CLOCK, "now".into()).await?;
    let present = store.modified(&own::CLOCK).await?;
    // Another waiting server may check the clock at the same time.
    store.remove_if_exists(&own::CLOCK).await?;
    let written = store.modified(&own::SERVER).await?;
    let age = written.zip(present);
    let age = age.and_then(|(written, present)| present.duration_since(written).ok());
    Ok(age.unwrap_or_default())
}

#[cfg(test)]
mod tests;
