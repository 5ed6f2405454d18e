//! Limits wrong passwords.
//!
//! Each client has an allowance for all users and one for each user. Both refill with time. A robot that exhausts the one for
//! its user does not lock out other people behind the same address.

use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::limits::GuessLimits;

/// A digest of a user name or of credentials.
pub(crate) type CredentialFingerprint = [u8; 32];

/// The client behind an address. An IPv6 client has 2^64 addresses, so its /64 network counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ClientNetwork(IpAddr);

impl From<IpAddr> for ClientNetwork {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() & (u128::MAX << 64)).into()),
            address @ IpAddr::V4(_) => address,
        })
    }
}

/// Counters of wrong credentials. When they are full, the oldest is removed.
#[derive(Debug)]
pub(crate) struct Limiter {
    limits: GuessLimits,
    tables: Mutex<Tables>,
}

#[derive(Debug)]
struct Tables {
    clients: LruCache<ClientNetwork, Allowance>,
    users: LruCache<(ClientNetwork, CredentialFingerprint), Allowance>,
}

impl Limiter {
    pub(crate) fn new(limits: GuessLimits) -> Self {
        let size = NonZeroUsize::new(limits.table).unwrap_or(NonZeroUsize::MIN);
        Self {
            // An allowance of zero would refuse correct passwords, too.
            limits: GuessLimits {
                per_user: limits.per_user.max(1),
                per_client: limits.per_client.max(1),
                ..limits
            },
            tables: Mutex::new(Tables {
                clients: LruCache::new(size),
                users: LruCache::new(size),
            }),
        }
    }

    /// Takes from the client's allowance and from the one for this user. If either is exhausted, returns the time to wait.
    /// Correct credentials give it back.
    pub(crate) fn take(
        &self,
        client: ClientNetwork,
        user: CredentialFingerprint,
    ) -> Result<(), Duration> {
        let now = Instant::now();
        let mut tables = self.tables.lock();
        let all = tables.clients.get(&client).copied().unwrap_or_default();
        let one = tables.users.get(&(client, user)).copied();
        let one = one.unwrap_or_default();
        let all = all.taken(now, self.limits.per_client, self.limits.per_client_every)?;
        let one = one.taken(now, self.limits.per_user, self.limits.per_user_every)?;
        tables.clients.put(client, all);
        tables.users.put((client, user), one);
        Ok(())
    }

    /// Restores the allowances after correct credentials.
    pub(crate) fn give_back(&self, client: ClientNetwork, user: CredentialFingerprint) {
        let mut tables = self.tables.lock();
        if let Some(all) = tables.clients.get_mut(&client) {
            all.give_back(self.limits.per_client_every);
        }
        if let Some(one) = tables.users.get_mut(&(client, user)) {
            one.give_back(self.limits.per_user_every);
        }
    }

    /// Counts known wrong credentials again. They need no verification and have a separate allowance, so that a robot with an old
    /// password does not lock out its owner.
    pub(crate) fn repeat(
        &self,
        client: ClientNetwork,
        wrong: CredentialFingerprint,
    ) -> Result<(), Duration> {
        let now = Instant::now();
        let mut tables = self.tables.lock();
        let key = (client, wrong);
        let one = tables.users.get(&key).copied().unwrap_or_default();
        let one = one.taken(now, self.limits.per_user, self.limits.per_user_every)?;
        tables.users.put(key, one);
        Ok(())
    }
}

/// A token bucket of wrong attempts, stored as the time at which it is full again.
#[derive(Debug, Clone, Copy, Default)]
struct Allowance {
    whole: Option<Instant>,
}

impl Allowance {
    /// Uses one of `most` attempts; one is refilled after each `every`. If there is none, returns the time to wait.
    fn taken(self, now: Instant, most: u32, every: Duration) -> Result<Self, Duration> {
        let missing = self
            .whole
            .map_or(Duration::ZERO, |whole| whole.saturating_duration_since(now));
        let missing = missing.saturating_add(every);
        let allowed = every.saturating_mul(most);
        if missing > allowed {
            return Err(missing.saturating_sub(allowed));
        }
        Ok(Self {
            whole: now.checked_add(missing),
        })
    }

    fn give_back(&mut self, every: Duration) {
        self.whole = self.whole.and_then(|whole| whole.checked_sub(every));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: GuessLimits = GuessLimits {
        delay: Duration::ZERO,
        per_user: 2,
        per_user_every: Duration::from_secs(30),
        per_client: 3,
        per_client_every: Duration::from_secs(10),
        table: 100,
    };

    fn client(text: &str) -> ClientNetwork {
        text.parse::<IpAddr>().unwrap().into()
    }

    #[tokio::test(start_paused = true)]
    async fn the_allowance_for_a_user_refills_with_time() {
        let limiter = Limiter::new(LIMITS);
        let office = client("192.0.2.1");
        assert!(limiter.take(office, [1; 32]).is_ok());
        assert!(limiter.take(office, [1; 32]).is_ok());
        assert_eq!(limiter.take(office, [1; 32]), Err(LIMITS.per_user_every));
        assert!(limiter.take(office, [2; 32]).is_ok());
        assert!(limiter.take(office, [3; 32]).is_err());
        assert!(limiter.take(client("192.0.2.2"), [1; 32]).is_ok());
        tokio::time::advance(Duration::from_secs(29)).await;
        assert_eq!(limiter.take(office, [1; 32]), Err(Duration::from_secs(1)));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(limiter.take(office, [1; 32]).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn refused_attempts_do_not_count() {
        let limiter = Limiter::new(LIMITS);
        let office = client("192.0.2.1");
        for _ in 0..50 {
            let _taken_or_not = limiter.take(office, [1; 32]);
        }
        assert!(limiter.take(office, [2; 32]).is_ok());
        tokio::time::advance(LIMITS.per_user_every).await;
        assert!(limiter.take(office, [1; 32]).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn correct_passwords_restore_the_allowance_and_repeats_have_their_own() {
        let limiter = Limiter::new(LIMITS);
        let office = client("192.0.2.1");
        for _ in 0..50 {
            limiter.take(office, [1; 32]).unwrap();
            limiter.give_back(office, [1; 32]);
        }
        assert!(limiter.repeat(office, [9; 32]).is_ok());
        assert!(limiter.repeat(office, [9; 32]).is_ok());
        assert!(limiter.repeat(office, [9; 32]).is_err());
        for user in 1..=3 {
            assert!(limiter.take(office, [user; 32]).is_ok());
        }
        assert!(limiter.take(office, [4; 32]).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_tables_are_bounded() {
        let limiter = Limiter::new(LIMITS);
        for at in 0..=255 {
            limiter
                .take(client(&format!("192.0.2.{at}")), [1; 32])
                .unwrap();
        }
        let tables = limiter.tables.lock();
        assert_eq!((tables.clients.len(), tables.users.len()), (100, 100));
    }

    #[test]
    fn ipv6_clients_are_distinguished_by_their_network() {
        assert_eq!(client("2001:db8::1"), client("2001:db8::ffff:1"));
        assert_ne!(client("2001:db8::1"), client("2001:db8:0:1::1"));
        assert_ne!(client("192.0.2.1"), client("192.0.2.2"));
        assert_eq!(client("::ffff:192.0.2.1"), client("192.0.2.1"));
        assert_ne!(client("::ffff:192.0.2.1"), client("::ffff:192.0.2.2"));
    }
}
