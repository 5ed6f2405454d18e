//! Verifies passwords: on a bounded number of threads, once for equal credentials, and with a memory for the outcome.
//!
//! ```text
//!   unknown ──request──> waiting ──free thread──> hashing ──┬── correct ──> remembered
//!      ^                                                    └── wrong ────> remembered as wrong
//!      └────────────── expired, displaced, or another stored hash ──────────────┘
//! ```

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use hmac::{Hmac, KeyInit as _, Mac as _};
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_util::{Flight, SingleFlight, random_bytes};
use sha2::Sha256;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::limiter::CredentialFingerprint;
use super::limits::VerifyLimits;
use super::password::Hash;
use super::users::{BUSY, LoginRefusal};
use crate::basic::BasicCredentials;

/// Whether a password matches a hash. The time depends on the hash's cost.
pub(crate) type PasswordCheck = Arc<dyn Fn(&str, &Hash) -> bool + Send + Sync>;

/// The key of fingerprints, random for each start and never stored: a copy of the memory reveals no credentials.
#[derive(Clone, derive_more::Debug)]
#[debug("FingerprintKey")]
pub(crate) struct FingerprintKey([u8; 32]);

/// The outcome of a verification, known or pending.
pub(crate) enum VerificationOutcome {
    Right,
    Wrong,
    /// Pending. It continues if the waiting request is cancelled. `None` if the verification failed to run.
    Pending(Flight<Option<bool>>),
}

#[derive(derive_more::Debug)]
#[debug("Verifier")]
pub(crate) struct Verifier {
    check: PasswordCheck,
    remembered_for: Duration,
    threads: Arc<Semaphore>,
    /// Bounds the verifications that wait or run.
    queue: Arc<Semaphore>,
    pub(super) pending: SingleFlight<CredentialFingerprint, Option<bool>>,
    memory: Arc<Mutex<RememberedCredentials>>,
}

struct RememberedCredentials {
    right: LruCache<CredentialFingerprint, Instant>,
    /// Separate, so that guesses do not displace correct credentials.
    wrong: LruCache<CredentialFingerprint, Instant>,
}

/// A verification of new credentials.
pub(crate) struct Verification {
    pub(crate) fingerprint: CredentialFingerprint,
    pub(crate) credentials: BasicCredentials,
    pub(crate) hash: Hash,
    /// An unknown user has no hash to match; the work is the same.
    pub(crate) is_user: bool,
    /// Called for a correct password.
    pub(crate) on_right: Box<dyn FnOnce() + Send>,
}

impl Verifier {
    pub(crate) fn new(limits: VerifyLimits, check: PasswordCheck) -> Self {
        let size = NonZeroUsize::new(limits.remembered).unwrap_or(NonZeroUsize::MIN);
        Self {
            check,
            remembered_for: limits.remembered_for,
            threads: Arc::new(Semaphore::new(limits.at_once.max(1))),
            queue: Arc::new(Semaphore::new(limits.waiting.max(1))),
            pending: SingleFlight::default(),
            memory: Arc::new(Mutex::new(RememberedCredentials {
                right: LruCache::new(size),
                wrong: LruCache::new(size),
            })),
        }
    }

    /// The outcome for these credentials. New ones are verified, if `admit` agrees.
    pub(crate) fn ask(
        &self,
        task: Verification,
        admit: impl FnOnce() -> Result<(), LoginRefusal>,
    ) -> Result<VerificationOutcome, LoginRefusal> {
        // The lock is held until the verification is registered, and its outcome is remembered before it is unregistered. So
        // equal credentials are verified once.
        let mut memory = self.memory.lock();
        let fingerprint = task.fingerprint;
        if let Some(outcome) = memory.recall(&fingerprint, self.remembered_for) {
            return Ok(outcome);
        }
        if let Some(pending) = self.pending.get(&fingerprint) {
            return Ok(VerificationOutcome::Pending(pending));
        }
        let permit = Arc::clone(&self.queue).try_acquire_owned();
        let permit = permit.map_err(|_all_taken| BUSY)?;
        admit()?;
        let (check, threads) = (Arc::clone(&self.check), Arc::clone(&self.threads));
        let remembered = Arc::clone(&self.memory);
        let work = || async move {
            let _permit = permit;
            let right = verify(check, threads, task).await?;
            remembered.lock().remember(fingerprint, right);
            Some(right)
        };
        let spawn = |task| drop(tokio::spawn(task));
        let pending = self.pending.join(fingerprint, spawn, work);
        Ok(VerificationOutcome::Pending(pending))
    }
}

async fn verify(check: PasswordCheck, threads: Arc<Semaphore>, task: Verification) -> Option<bool> {
    let thread = threads.acquire_owned().await.ok()?;
    let checked = tokio::task::spawn_blocking(move || {
        let right = check(&task.credentials.password, &task.hash) & task.is_user;
        drop(thread);
        right
    });
    let right = checked.await.ok()?;
    if right {
        (task.on_right)();
    }
    Some(right)
}

impl RememberedCredentials {
    fn remember(&mut self, fingerprint: CredentialFingerprint, right: bool) {
        let which = if right {
            &mut self.right
        } else {
            &mut self.wrong
        };
        which.put(fingerprint, Instant::now());
    }

    fn recall(
        &mut self,
        fingerprint: &CredentialFingerprint,
        remembered_for: Duration,
    ) -> Option<VerificationOutcome> {
        let fresh = |since: &Instant| since.elapsed() < remembered_for;
        if self.right.get(fingerprint).is_some_and(fresh) {
            return Some(VerificationOutcome::Right);
        }
        let is_wrong = self.wrong.get(fingerprint).is_some_and(fresh);
        is_wrong.then_some(VerificationOutcome::Wrong)
    }
}

impl FingerprintKey {
    pub(crate) fn new() -> Result<Self, getrandom::Error> {
        random_bytes().map(Self)
    }

    /// A keyed digest of texts. Without the key it can neither be inverted nor computed.
    pub(crate) fn fingerprint(&self, texts: &[&str]) -> CredentialFingerprint {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.0).expect("an HMAC takes a key of any length");
        for text in texts {
            // With their lengths, so that `a`, `bc` differs from `ab`, `c`.
            mac.update(&text.len().to_le_bytes());
            mac.update(text.as_bytes());
        }
        mac.finalize().into_bytes().into()
    }
}
