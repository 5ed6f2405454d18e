//! The address of a server: `host:port`, or a URL such as `redis://name:password@host:port/1`, as other programs take
//! it.

use percent_encoding::percent_decode_str;
use url::{Position, Url};

use super::RedisCredentials;
use crate::address::HostPort;
use crate::reader::SettingReader;
use crate::scalar::InvalidValue;
use crate::secret::Secret;

/// The default port of Redis.
const PORT: u16 = 6379;

const UNUSED: &str = "it is not used";

/// A server's address.
pub(super) struct RedisAddress {
    pub(super) server: HostPort,
    pub(super) login: RedisLogin,
    /// The form in which it should be written, if it is written in another.
    meant: Option<String>,
}

/// Login, database and TLS from a URL.
#[derive(Default)]
pub(super) struct RedisLogin {
    pub(super) credentials: RedisCredentials,
    pub(super) db: Option<u32>,
    pub(super) tls: bool,
}

/// The addresses of a key, `addrs` or the older `addr`. An invalid one is skipped with a warning, since the CNCF
/// registry starts with it.
pub(super) fn read(redis: &mut SettingReader<'_>, key: &str) -> Vec<RedisAddress> {
    let read = match key {
        "addrs" => redis.list_or_warn(key, UNUSED, parse),
        _ => redis.read_or_warn(key, UNUSED, parse).into_iter().collect(),
    };
    for address in &read {
        if let Some(meant) = &address.meant {
            redis.warning(key, format!("is read as {meant}"));
        }
    }
    read
}

fn parse(text: &str) -> Result<RedisAddress, InvalidValue> {
    // The text may be a URL with a password.
    let invalid =
        || InvalidValue::new("is not an address; write for example redis.example:6379").hide();
    if !text.contains("://") {
        let server = server(text).ok_or_else(invalid)?;
        return Ok(RedisAddress {
            meant: Some(server.to_string()).filter(|meant| meant != text),
            server,
            login: RedisLogin::default(),
        });
    }

    let url = Url::parse(text).map_err(|_malformed| invalid())?;
    let tls = match url.scheme() {
        "redis" | "tcp" => false,
        "rediss" | "tls" => true,
        _ => return Err(invalid()),
    };
    let server = server(&url[Position::BeforeHost..Position::AfterPort]).ok_or_else(invalid)?;
    let login = RedisLogin {
        credentials: credentials(&url),
        db: url.path().trim_matches('/').parse().ok(),
        tls,
    };
    Ok(RedisAddress {
        meant: Some(login.equivalent_settings(&server)),
        server,
        login,
    })
}

/// Host and port; without a port, the default.
fn server(text: &str) -> Option<HostPort> {
    let addr: HostPort = match text.parse() {
        Ok(addr) => addr,
        Err(_no_port) => format!("{text}:{PORT}").parse().ok()?,
    };
    (!text.is_empty()).then_some(addr)
}

/// Name and password, decoded.
fn credentials(url: &Url) -> RedisCredentials {
    let decoded = |part: &str| {
        let part = percent_decode_str(part).decode_utf8_lossy().into_owned();
        Some(part).filter(|part| !part.is_empty())
    };
    RedisCredentials {
        username: decoded(url.username()),
        password: url.password().and_then(decoded).map(Secret::from),
    }
}

impl RedisLogin {
    /// The equivalent settings, without the secret.
    fn equivalent_settings(&self, server: &HostPort) -> String {
        let names = [
            ("username", self.credentials.username.is_some()),
            ("password", self.credentials.password.is_some()),
            ("db", self.db.is_some()),
            ("tls.enabled", self.tls),
        ];
        let named = names.iter().filter_map(|(name, set)| set.then_some(*name));
        let named: Vec<_> = named.collect();
        if named.is_empty() {
            return server.to_string();
        }
        format!("{server}; write that, and {} beside it", named.join(", "))
    }
}
