//! `redis`: the shared cache of descriptors.
//!
//! Releases 2 and 3 of the CNCF registry have different names for some settings; both are read, and those of release 3
//! take precedence. Zero means the default everywhere, since the CNCF registry's library cannot tell it from an absent
//! value.

mod address;

use std::path::PathBuf;
use std::time::Duration;

use crate::address::HostPort;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue, timeout};
use crate::secret::Secret;

use self::address::RedisLogin;

/// The version of RESP that the CNCF registry speaks.
const PROTOCOL: u8 = 3;

/// Defaults of the CNCF registry's library.
const ATTEMPTS: u32 = 3;
const READ_TIMEOUT: Option<Duration> = Some(Duration::from_secs(3));

/// Settings under `redis`. Defaults are those of the CNCF registry's library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisSettings {
    /// `addrs` (list of addresses): a server, one or more nodes of a Redis Cluster, or sentinels. A URL such as
    /// `redis://user:password@host:6379/0` works, with a warning. Default: port 6379.
    /// `addr` (address): name in the CNCF registry 2; `addrs` takes precedence.
    pub servers: RedisServers,
    /// `clientname` (text): client name that Redis shows.
    pub client_name: Option<String>,
    /// `db` (number): number of the database. Default: 0.
    pub db: u32,
    /// `protocol` (2, 3): RESP version. Default: 3.
    pub protocol: u8,
    /// `{username,password}` (texts): login. Default: none.
    pub credentials: RedisCredentials,
    /// `tls.enabled` (boolean): of the CNCF registry 2: TLS with the system's CAs. Default: false.
    pub tls: Option<RedisTls>,
    pub timeouts: RedisTimeouts,
    /// `{readonly,routebylatency,routerandomly}` (booleans): any of them: reads from random replicas of a Redis
    /// Cluster. Default: false.
    pub reads_from_replicas: bool,
    pub identity: RedisIdentity,
}

/// The servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedisServers {
    /// `addr`, or one address in `addrs`: one server.
    Single(HostPort),
    /// Two or more addresses: some nodes of a cluster.
    Cluster(Vec<HostPort>),
    /// `mastername`: sentinels that know the address of this master.
    Sentinel {
        /// `mastername` (text): name of the master. Required with sentinels.
        master: String,
        /// The addresses of the sentinels. Never empty.
        sentinels: Vec<HostPort>,
        /// `{sentinelusername,sentinelpassword}` (texts): login at the sentinels.
        credentials: RedisCredentials,
    },
}

/// A user of Redis, or of a sentinel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisCredentials {
    /// The name of the user; without one Redis takes its default user.
    pub username: Option<String>,
    /// The password of the user.
    pub password: Option<Secret>,
}

/// Settings under `redis.tls`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisTls {
    /// `{certificate,key}` (paths): client certificate.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// `{rootcas,clientcas}` (lists of paths): CAs that sign the servers' certificates. Default: the system's.
    pub authorities: Vec<PathBuf>,
}

/// Settings under `redis`: time limits and redirects. `None` means no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisTimeouts {
    /// `dialtimeout` (duration): time to connect, in the background. Default: `5s`.
    pub dial: Duration,
    /// `readtimeout` (duration): how long a pull waits for Redis. Values above `250ms`, and -1, count as `250ms`.
    /// Default: `3s`.
    pub read: Option<Duration>,
    /// `writetimeout` (duration): how long a deletion waits for each of its two Redis requests. Values above `500ms`,
    /// and -1, count as `500ms`. Default: as `readtimeout`.
    pub write: Option<Duration>,
    /// `maxredirects` (number): redirects that are followed in a Redis Cluster; -1: none. Default: 3.
    pub redirects: u32,
}

/// The name of the client library that is sent to Redis.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RedisIdentity {
    /// The library's name and version.
    #[default]
    Plain,
    /// `identitysuffix` (text): appended to the name of the client library that Redis shows.
    Suffix(String),
    /// `{disableidentity,disableindentity}` (booleans): sends no name of the library. Default: false.
    Hidden,
}

impl RedisSettings {
    /// These servers, with everything else at its default.
    pub fn new(servers: RedisServers) -> Self {
        SettingReader::defaults("redis", |redis| {
            Self::read_for(servers, RedisLogin::default(), redis)
        })
    }

    /// `None` without an address, as in the CNCF registry.
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let redis = &mut reader.below("redis");
        let (servers, login) = servers(redis).unzip();
        // Without a server, the other settings are still checked.
        let has_servers = servers.is_some();
        let servers = servers.unwrap_or(RedisServers::Cluster(Vec::new()));
        has_servers.then_some(Self::read_for(servers, login.unwrap_or_default(), redis))
    }

    fn read_for(servers: RedisServers, login: RedisLogin, redis: &mut SettingReader<'_>) -> Self {
        let timeouts = RedisTimeouts::read(redis);
        let tls = RedisTls::read(&mut redis.below("tls"));
        Self {
            client_name: redis.text("clientname"),
            db: redis.read_or("db", scalar::count, login.db.unwrap_or(0)),
            protocol: redis.read("protocol", protocol).unwrap_or(PROTOCOL),
            credentials: RedisCredentials {
                username: redis.text("username").or(login.credentials.username),
                password: redis.secret("password").or(login.credentials.password),
            },
            tls: tls.or_else(|| login.tls.then(RedisTls::default)),
            timeouts,
            reads_from_replicas: redis.flag("readonly")
                | redis.flag("routebylatency")
                | redis.flag("routerandomly"),
            identity: identity(redis),
            servers,
        }
    }
}

/// The servers, and the login that the first address holds.
fn servers(redis: &mut SettingReader<'_>) -> Option<(RedisServers, RedisLogin)> {
    let master = redis.text("mastername");
    let credentials = RedisCredentials {
        username: redis.text("sentinelusername"),
        password: redis.secret("sentinelpassword"),
    };
    let mut read = address::read(redis, "addrs");
    let old = address::read(redis, "addr");
    if read.is_empty() {
        read = old;
    } else if old
        .iter()
        .any(|old| read.len() > 1 || read[0].server != old.server)
    {
        redis.warning("addr", "not used: redis.addrs takes precedence");
    }
    // An invalid address is reported already.
    if read.is_empty() && redis.is_set("") && !has_address(redis) {
        redis.warning("", "has no effect without redis.addrs");
    }
    let mut addrs: Vec<_> = read.iter().map(|address| address.server.clone()).collect();
    let servers = match master {
        Some(master) => RedisServers::Sentinel {
            master,
            sentinels: addrs,
            credentials,
        },
        None if addrs.len() == 1 => RedisServers::Single(addrs.pop()?),
        None => RedisServers::Cluster(addrs),
    };
    Some((servers, read.into_iter().next()?.login))
}

/// Whether there is an address, valid or not.
pub(crate) fn has_address(redis: &SettingReader<'_>) -> bool {
    redis.is_set("addrs") || redis.is_set("addr")
}

impl RedisTls {
    fn read(tls: &mut SettingReader<'_>) -> Option<Self> {
        let enabled = tls.read("enabled", scalar::boolean);
        let path = |text: &str| Ok(PathBuf::from(text));
        let mut authorities = tls.list("rootcas", path);
        // The first name of `rootcas` in release 3.
        authorities.extend(tls.list("clientcas", path));
        let identity = crate::mirror::identity(tls);
        let named = identity.is_some() || !authorities.is_empty();
        if enabled == Some(false) && named {
            let reason = "is false, but certificates are configured; remove one or the other";
            tls.mistake("enabled", reason);
        }
        (enabled == Some(true) || named).then_some(Self {
            identity,
            authorities,
        })
    }
}

impl Default for RedisTimeouts {
    fn default() -> Self {
        SettingReader::defaults("redis", Self::read)
    }
}

impl RedisTimeouts {
    fn read(redis: &mut SettingReader<'_>) -> Self {
        let read = redis.read("readtimeout", |text| timeout(text, READ_TIMEOUT));
        let read = read.unwrap_or(READ_TIMEOUT);
        let dial = redis.nonzero_duration_or("dialtimeout", Duration::from_secs(5));
        let write = redis.read("writetimeout", |text| timeout(text, read));
        Self {
            dial,
            read,
            write: write.unwrap_or(read),
            redirects: redis
                .read("maxredirects", |text| scalar::attempts(text, ATTEMPTS))
                .unwrap_or(ATTEMPTS),
        }
    }
}

fn identity(redis: &mut SettingReader<'_>) -> RedisIdentity {
    // The second is an old misspelling in the library.
    let hidden = redis.flag("disableidentity") | redis.flag("disableindentity");
    match redis.text("identitysuffix") {
        _ if hidden => RedisIdentity::Hidden,
        Some(suffix) => RedisIdentity::Suffix(suffix),
        None => RedisIdentity::Plain,
    }
}

fn protocol(text: &str) -> Result<u8, InvalidValue> {
    match scalar::count(text)? {
        0 | 3 => Ok(PROTOCOL),
        2 => Ok(2),
        _ => Err(InvalidValue::new(
            "is not a version of Redis' protocol; write 2 or 3",
        )),
    }
}

#[cfg(test)]
mod tests;
