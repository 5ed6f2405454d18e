//! Verifies passwords: on a bounded number of threads, once for equal credentials, and with a memory for the outcome.
//!
//! ```text
//!   unknown ──request──> waiting ──free thread──> hashing ──┬── correct ──> remembered
//!      ^                                                    └── wrong ────> remembered as wrong
//!      └────────────── expired, displaced, or another stored hash ──────────────┘
//! ```

use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use hmac::{Hmac, KeyInit as _, Mac as _};
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use sha2::Sha256;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::limiter::CredentialFingerprint;
use super::password::Hash;
use super::users::LoginRefusal;
use crate::basic::BasicCredentials;
use crate::options::VerifyLimits;

/// Whether a password matches a hash. The time depends on the hash's cost.
pub(crate) type PasswordCheck = Arc<dyn Fn(&str, &Hash) -> bool + Send + Sync>;

/// The key of fingerprints, random for each start and never stored: a copy of the memory reveals no credentials.
#[derive(Clone)]
pub(crate) struct FingerprintKey([u8; 32]);

/// The verification failed to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VerificationFailed;

/// The outcome of a verification, known or pending.
pub(crate) enum VerificationOutcome {
    Right,
    Wrong,
    /// Pending. It continues if the waiting request is cancelled.
    Pending(PendingOutcome),
}

type PendingOutcome = Shared<BoxFuture<'static, Result<bool, VerificationFailed>>>;

pub(crate) struct Verifier {
    check: PasswordCheck,
    remembered_for: Duration,
    places: Arc<Semaphore>,
    seats: Arc<Semaphore>,
    memory: Arc<Mutex<RememberedCredentials>>,
}

struct RememberedCredentials {
    right: LruCache<CredentialFingerprint, Instant>,
    /// Separate, so that guesses do not displace correct credentials.
    wrong: LruCache<CredentialFingerprint, Instant>,
    coming: HashMap<CredentialFingerprint, PendingOutcome>,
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
            places: Arc::new(Semaphore::new(limits.at_once.max(1))),
            seats: Arc::new(Semaphore::new(limits.waiting.max(1))),
            memory: Arc::new(Mutex::new(RememberedCredentials {
                right: LruCache::new(size),
                wrong: LruCache::new(size),
                coming: HashMap::new(),
            })),
        }
    }

    /// The outcome for these credentials. New ones are verified, if `admit` agrees.
    pub(crate) fn ask(
        &self,
        task: Verification,
        admit: impl FnOnce() -> Result<(), LoginRefusal>,
    ) -> Result<VerificationOutcome, LoginRefusal> {
        let mut memory = lock(&self.memory);
        if let Some(answer) = memory.recall(&task.fingerprint, self.remembered_for) {
            return Ok(answer);
        }
        let permit = Arc::clone(&self.seats).try_acquire_owned();
        let permit = permit.map_err(|_all_taken| LoginRefusal::Busy)?;
        admit()?;
        let fingerprint = task.fingerprint;
        let seat = PendingVerification {
            _permit: permit,
            fingerprint,
            memory: Arc::clone(&self.memory),
        };
        let work = work(
            Arc::clone(&self.check),
            Arc::clone(&self.places),
            task,
            seat,
        );
        // A task of its own: other requests may wait for the same credentials when the first is cancelled.
        let work = tokio::spawn(work).map(|done| done.unwrap_or(Err(VerificationFailed)));
        let coming = work.boxed().shared();
        memory.coming.insert(fingerprint, coming.clone());
        Ok(VerificationOutcome::Pending(coming))
    }
}

#[cfg(test)]
impl Verifier {
    /// Verifications that have not finished.
    pub(super) fn under_way(&self) -> usize {
        lock(&self.memory).coming.len()
    }
}

async fn work(
    check: PasswordCheck,
    places: Arc<Semaphore>,
    task: Verification,
    seat: PendingVerification,
) -> Result<bool, VerificationFailed> {
    let place = places
        .acquire_owned()
        .await
        .map_err(|_closed| VerificationFailed)?;
    let Verification {
        credentials,
        hash,
        is_user,
        on_right,
        ..
    } = task;
    let checked = tokio::task::spawn_blocking(move || {
        let right = check(&credentials.password, &hash) & is_user;
        drop(place);
        right
    });
    let right = checked.await.map_err(|_panicked| VerificationFailed)?;
    if right {
        on_right();
    }
    seat.leave(right);
    Ok(right)
}

/// A pending verification. Removed in any case, or the same credentials could never be verified again.
struct PendingVerification {
    _permit: OwnedSemaphorePermit,
    fingerprint: CredentialFingerprint,
    memory: Arc<Mutex<RememberedCredentials>>,
}

impl PendingVerification {
    fn leave(self, right: bool) {
        let mut memory = lock(&self.memory);
        let which = if right {
            &mut memory.right
        } else {
            &mut memory.wrong
        };
        which.put(self.fingerprint, Instant::now());
    }
}

impl Drop for PendingVerification {
    fn drop(&mut self) {
        lock(&self.memory).coming.remove(&self.fingerprint);
    }
}

impl RememberedCredentials {
    fn recall(
        &mut self,
        fingerprint: &CredentialFingerprint,
        remembered_for: Duration,
    ) -> Option<VerificationOutcome> {
        let fresh = |since: &Instant| since.elapsed() < remembered_for;
        if self.right.get(fingerprint).is_some_and(fresh) {
            return Some(VerificationOutcome::Right);
        }
        if self.wrong.get(fingerprint).is_some_and(fresh) {
            return Some(VerificationOutcome::Wrong);
        }
        self.coming
            .get(fingerprint)
            .cloned()
            .map(VerificationOutcome::Pending)
    }
}

fn lock(memory: &Mutex<RememberedCredentials>) -> MutexGuard<'_, RememberedCredentials> {
    memory.lock()
}

impl FingerprintKey {
    pub(crate) fn new() -> Result<Self, getrandom::Error> {
        let mut key = [0; 32];
        getrandom::fill(&mut key)?;
        Ok(Self(key))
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

impl fmt::Debug for FingerprintKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FingerprintKey")
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}
