//! The clients to which nodes have assigned credentials.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _, RandomState};
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::client::Client;

/// Credentials of each kind. A forgotten one is learned again with its next request.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(8192).expect("above zero");

/// The usual lifetime of a bearer token.
const REMEMBERED_FOR: Duration = Duration::from_mins(5);

/// The hash of a credential, with a key that only this process has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Credential(u64);

/// A bounded table. It decides about shares only: a node verifies each request.
#[derive(Debug)]
pub struct KnownCredentials {
    hasher: RandomState,
    users: Mutex<LruCache<Credential, (Instant, Client)>>,
    /// Apart from the users': every stranger can get any number of anonymous tokens.
    anonymous: Mutex<LruCache<Credential, Instant>>,
}

impl Default for KnownCredentials {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            users: Mutex::new(LruCache::sparse(REMEMBERED)),
            anonymous: Mutex::new(LruCache::sparse(REMEMBERED)),
        }
    }
}

impl KnownCredentials {
    /// The credential in these values of a header; `None` without any.
    pub fn credential(&self, values: impl IntoIterator<Item: AsRef<[u8]>>) -> Option<Credential> {
        let mut values = values.into_iter().peekable();
        values.peek()?;
        let mut hasher = self.hasher.build_hasher();
        values.for_each(|value| value.as_ref().hash(&mut hasher));
        Some(Credential(hasher.finish()))
    }

    /// The client of a request with this credential from this address, if it is known.
    pub fn client(&self, credential: Credential, address: Option<IpAddr>) -> Option<Client> {
        let is_recent = |learned: Instant| learned.elapsed() < REMEMBERED_FOR;
        if let Some((learned, user)) = self.users.lock().get(&credential) {
            return is_recent(*learned).then(|| user.clone());
        }
        let learned = *self.anonymous.lock().get(&credential)?;
        is_recent(learned).then(|| Client::anonymous(address))
    }

    /// Records the answer of a node.
    pub fn learn(&self, credential: Credential, client: &Client) {
        self.forget(credential);
        let now = Instant::now();
        if matches!(client, Client::User { .. }) {
            self.users.lock().put(credential, (now, client.clone()));
        } else {
            self.anonymous.lock().put(credential, now);
        }
    }

    /// For a credential that a node has refused.
    pub fn forget(&self, credential: Credential) {
        self.users.lock().pop(&credential);
        self.anonymous.lock().pop(&credential);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn anonymous_tokens_displace_no_user_and_all_expire() {
        let known = KnownCredentials::default();
        let of = |number: usize| known.credential([number.to_string()]).unwrap();
        let ada = Client::verified(Some("ada"), None, None);
        known.learn(of(0), &ada);
        let last = REMEMBERED.get() + 1;
        for number in 1..=last {
            known.learn(of(number), &Client::anonymous(None));
        }
        let address = Some([192, 0, 2, 1].into());
        assert_eq!(known.client(of(0), address), Some(ada));
        assert_eq!(known.client(of(1), address), None, "the table is bounded");
        let anonymous = Client::anonymous(address);
        assert_eq!(known.client(of(last), address), Some(anonymous));
        tokio::time::advance(REMEMBERED_FOR).await;
        assert_eq!(known.client(of(0), address), None);
        assert_eq!(known.client(of(last), address), None);
    }
}
