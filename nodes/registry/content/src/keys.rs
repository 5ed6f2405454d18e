//! The secrets that all nodes share: the newest signs, and all valid ones verify.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use roadstead_config::{HttpSettings, PreviousHttpSecret, Secret};
use roadstead_metadata_client::{
    BootClock, Command, Metadata, Outcome, SessionOrigin, SigningSecrets, Timestamp, Unavailable,
    boot_clock,
};
use roadstead_oci::Name;

use crate::upload_token::{SessionTokens, UploadState};

/// Signs and verifies the ids and states of upload sessions, and derives keys for other purposes. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("SigningKeys")]
pub struct SigningKeys {
    elapsed: BootClock,
    ring: Arc<RwLock<Ring>>,
    /// While `http.secret` is being changed.
    second: Option<Arc<SecondKey>>,
}

/// A second configured secret, which is valid while `http.secret` is being changed.
struct SecondKey {
    tokens: SessionTokens,
    /// The secret is `http.previoussecret`, not `http.secret`.
    is_previous: bool,
    signs: AtomicBool,
}

#[derive(Clone)]
struct Ring {
    oldest: SigningKey,
    /// From old to new.
    newer: Vec<SigningKey>,
}

#[derive(Clone)]
struct SigningKey {
    tokens: SessionTokens,
    /// On the monotonic clock: every node knows the key from then on.
    signs_from: Duration,
    /// When the key expires, on the monotonic clock.
    good_until: Option<Duration>,
}

impl SigningKeys {
    /// The configured main secret; `None` if the generated secrets of the metadata service are the main ones.
    pub fn fixed_secret(http: &HttpSettings) -> Option<&Secret> {
        let was_generated = http.previous_secret == Some(PreviousHttpSecret::Generated);
        http.secret.as_ref().filter(|_| !was_generated)
    }

    /// Adds the other secret of a configuration with `http.previoussecret`. The new secret signs.
    pub(crate) fn with_previous(self, http: &HttpSettings) -> Self {
        let second = match &http.previous_secret {
            None => None,
            Some(PreviousHttpSecret::Configured(previous)) => Some((previous, true)),
            Some(PreviousHttpSecret::Generated) => http.secret.as_ref().map(|new| (new, false)),
        };
        let second = second.map(|(secret, is_previous)| SecondKey {
            tokens: SessionTokens::new(secret.expose().as_bytes()),
            is_previous,
            signs: AtomicBool::new(!is_previous),
        });
        let second = second.map(Arc::new);
        Self { second, ..self }
    }

    /// Chooses between `http.previoussecret` and the new secret. Both stay valid.
    pub fn sign_with_previous(&self, is_previous: bool) {
        if let Some(second) = &self.second {
            let signs = second.is_previous == is_previous;
            second.signs.store(signs, Ordering::Relaxed);
        }
    }

    /// Derives a key from a configured secret, for the purpose that the label names.
    pub fn key_of(secret: &Secret, label: &str) -> [u8; 32] {
        SessionTokens::new(secret.expose().as_bytes()).key_for(label)
    }

    /// Keys from the secret of the metadata service, which creates one if it has none, and from the secrets that it replaced.
    pub async fn adopt(metadata: &dyn Metadata) -> Result<Self, Unavailable> {
        // Reads first: proposing a secret would cost a sync of the metadata log at each start.
        let known = metadata.secrets().await?;
        if let Some(oldest) = known.all.first() {
            let keys = Self::new(&oldest.bytes);
            keys.update(&known);
            return Ok(keys);
        }
        let secret = crate::upload_token::random::<32>().to_vec();
        let adopt = Command::AdoptSecret {
            secret: secret.clone(),
        };
        let keys = match metadata.propose(adopt).await? {
            Outcome::Secret { secret } => Self::new(&secret),
            _other => Self::new(&secret),
        };
        keys.update(&metadata.secrets().await?);
        Ok(keys)
    }

    /// Keys of a single secret that never changes.
    pub(crate) fn new(secret: &[u8]) -> Self {
        Self::on(boot_clock(), secret)
    }

    pub(crate) fn on(elapsed: BootClock, secret: &[u8]) -> Self {
        let key = SigningKey {
            tokens: SessionTokens::new(secret),
            signs_from: Duration::ZERO,
            good_until: None,
        };
        Self {
            elapsed,
            ring: Arc::new(RwLock::new(Ring {
                oldest: key,
                newer: Vec::new(),
            })),
            second: None,
        }
    }

    /// Replaces the secrets, unless the list is empty.
    pub fn update(&self, secrets: &SigningSecrets) {
        let now = (self.elapsed)();
        let mut heard = secrets.all.iter().map(|secret| SigningKey {
            tokens: SessionTokens::new(&secret.bytes),
            signs_from: now.saturating_add(secret.settles_in()),
            good_until: secret.good_for.map(|time| now.saturating_add(time)),
        });
        if let Some(oldest) = heard.next() {
            let newer = heard.collect();
            *self.ring.write() = Ring { oldest, newer };
        }
    }

    /// The keys for the purpose that the label names, one for each secret. The first one signs.
    pub fn keys_for(&self, label: &str) -> Vec<[u8; 32]> {
        let signing = self.signing().key_for(label);
        let all = self.accepted(|tokens| Some(tokens.key_for(label)));
        let others = all.into_iter().filter(|key| *key != signing);
        std::iter::once(signing).chain(others).collect()
    }

    pub(crate) fn mint(&self, repository: &Name, now: Timestamp) -> SessionOrigin {
        self.signing().mint(repository, now)
    }

    pub(crate) fn is_minted(&self, origin: &SessionOrigin) -> bool {
        let minted = self.accepted(|tokens| tokens.is_minted(origin).then_some(()));
        !minted.is_empty()
    }

    pub fn sign(&self, origin: &SessionOrigin, state: &UploadState) -> String {
        self.signing().sign(origin, state)
    }

    pub fn verify(&self, origin: &SessionOrigin, state: &str) -> Option<UploadState> {
        let verified = self.accepted(|tokens| tokens.verify(origin, state));
        verified.into_iter().next()
    }

    /// The key that signs: the second secret if chosen, else the newest that all nodes know, else the oldest, which all had.
    fn signing(&self) -> SessionTokens {
        let second = self.second.as_ref();
        if let Some(second) = second.filter(|it| it.signs.load(Ordering::Relaxed)) {
            return second.tokens.clone();
        }
        let now = (self.elapsed)();
        let ring = self.ring.read();
        let mut newest_first = ring.newer.iter().rev();
        let settled = newest_first.find(|key| key.signs_from <= now);
        settled.unwrap_or(&ring.oldest).tokens.clone()
    }

    fn accepted<T>(&self, ask: impl Fn(&SessionTokens) -> Option<T>) -> Vec<T> {
        let now = (self.elapsed)();
        let ring = self.ring.read();
        let all = std::iter::once(&ring.oldest).chain(&ring.newer);
        let good = all.filter(|key| key.good_until.is_none_or(|until| now < until));
        let second = self.second.iter().map(|second| &second.tokens);
        good.map(|key| &key.tokens)
            .chain(second)
            .filter_map(ask)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use roadstead_metadata_client::SigningSecret;

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    /// The keys of one node, with a clock that the test moves.
    struct Fixture {
        seconds: Arc<AtomicU64>,
        keys: SigningKeys,
    }

    impl Fixture {
        fn new(secret: &[u8]) -> Self {
            let seconds = Arc::new(AtomicU64::new(1000));
            let clock = Arc::clone(&seconds);
            let elapsed: BootClock =
                Arc::new(move || Duration::from_secs(clock.load(Ordering::Relaxed)));
            let keys = SigningKeys::on(elapsed, secret);
            Self { seconds, keys }
        }

        fn pass(&self, seconds: u64) {
            self.seconds.fetch_add(seconds, Ordering::Relaxed);
        }

        fn mint(&self) -> SessionOrigin {
            self.keys.mint(&"a/b".parse().unwrap(), NOW)
        }
    }

    fn rotated(age: u64) -> SigningSecrets {
        let one = SigningSecret {
            bytes: b"one".to_vec(),
            age: Duration::from_hours(1),
            good_for: Some(Duration::from_secs(100)),
        };
        let two = SigningSecret {
            bytes: b"two".to_vec(),
            age: Duration::from_secs(age),
            good_for: None,
        };
        SigningSecrets {
            all: vec![one, two],
            since: NOW,
        }
    }

    #[test]
    fn a_new_secret_verifies_at_once_signs_later_and_replaces_the_old_one() {
        let (first, second) = (Fixture::new(b"one"), Fixture::new(b"one"));
        first.keys.update(&rotated(0));
        let before = first.mint();
        assert!(
            second.keys.is_minted(&before),
            "a node without the new secret accepts it"
        );
        first.pass(10);
        let after = first.mint();
        assert!(!second.keys.is_minted(&after), "signed with the new secret");
        second.keys.update(&rotated(10));
        assert!(second.keys.is_minted(&after) && second.keys.is_minted(&before));
        assert!(first.keys.is_minted(&second.mint()));
        second.pass(99);
        assert!(second.keys.is_minted(&before));
        second.pass(1);
        assert!(
            !second.keys.is_minted(&before),
            "the old secret has expired"
        );
        assert!(second.keys.is_minted(&after));
    }

    #[test]
    fn keys_for_other_purposes_follow_the_secrets() {
        let fixture = Fixture::new(b"one");
        let of_one = fixture.keys.keys_for("label");
        assert_eq!(of_one.len(), 1);
        fixture.keys.update(&rotated(0));
        let both = fixture.keys.keys_for("label");
        assert_eq!((both.len(), both[0]), (2, of_one[0]));
        fixture.pass(10);
        let turned = fixture.keys.keys_for("label");
        assert_eq!(turned, [both[1], both[0]]);
    }

    #[test]
    fn an_empty_list_of_secrets_changes_nothing() {
        let fixture = Fixture::new(b"one");
        let origin = fixture.mint();
        fixture.keys.update(&SigningSecrets::default());
        assert!(fixture.keys.is_minted(&origin));
    }
}
