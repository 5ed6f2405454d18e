//! Addresses as Go writes them: `:5000`, `0.0.0.0:5000`, `[::1]:5000`, `localhost:5000`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;
use std::str::FromStr;

/// The default port of the CNCF registry since its first release.
const DEFAULT_PORT: u16 = 5000;

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash, derive_more::Display)]
pub enum ListenAddr {
    /// `http.net: tcp`: addresses of this machine.
    Tcp(HostPort),
    /// `http.net: unix`: a socket in the file system.
    #[display("{}", _0.display())]
    Unix(PathBuf),
}

impl Default for ListenAddr {
    fn default() -> Self {
        Self::Tcp(HostPort::default())
    }
}

/// A host with a port, to listen on or to connect to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostPort {
    /// A name or an IP address, without brackets. `None` stands for every address, IPv6 and IPv4, when listening.
    pub host: Option<String>,
    /// With 0 the system chooses a port to listen on.
    pub port: u16,
}

/// The reason why a text is not `host:port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostPortError {
    /// There is no `:` before a port.
    #[error("has no port; write for example :5000 or 127.0.0.1:5000")]
    NoPort,
    /// The port is not a number from 0 to 65535.
    #[error("has a port that is not a number from 0 to 65535")]
    BadPort,
    /// The host is neither a name nor an IP address.
    #[error(
        "has a host that is neither a name nor an IP address; IPv6 needs brackets, as in [::1]:5000"
    )]
    BadHost,
}

impl Default for HostPort {
    /// `:5000`: every address, the port that clients and documentation assume.
    fn default() -> Self {
        Self {
            host: None,
            port: DEFAULT_PORT,
        }
    }
}

impl HostPort {
    /// The host to connect to: `localhost` if the text has none.
    pub fn connect_host(&self) -> &str {
        self.host.as_deref().unwrap_or("localhost")
    }

    /// Whether only processes on this machine can connect.
    pub fn is_loopback(&self) -> bool {
        let address = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        self.host
            .as_deref()
            .is_some_and(|host| host == "localhost" || address(host))
    }
}

impl FromStr for HostPort {
    type Err = HostPortError;

    /// An empty text means the default.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let (host, port) = text.rsplit_once(':').ok_or(HostPortError::NoPort)?;
        if host.starts_with('[') && !host.ends_with(']') {
            return Err(HostPortError::NoPort);
        }
        Ok(Self {
            port: parse_port(port)?,
            host: parse_host(host)?,
        })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.as_deref() {
            None => write!(f, ":{}", self.port),
            Some(host) if host.contains(':') => write!(f, "[{host}]:{}", self.port),
            Some(host) => write!(f, "{host}:{}", self.port),
        }
    }
}

fn parse_port(text: &str) -> Result<u16, HostPortError> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(HostPortError::BadPort);
    }
    text.parse().map_err(|_too_large| HostPortError::BadPort)
}

fn parse_host(text: &str) -> Result<Option<String>, HostPortError> {
    if text.is_empty() {
        return Ok(None);
    }
    let bracketed = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'));
    let valid = match bracketed {
        Some(inner) => {
            let (address, zone) = inner.split_once('%').unwrap_or((inner, ""));
            address.parse::<Ipv6Addr>().is_ok() && zone.chars().all(is_name_char)
        }
        None => text.chars().all(is_name_char),
    };
    if !valid {
        return Err(HostPortError::BadHost);
    }
    Ok(Some(bracketed.unwrap_or(text).to_owned()))
}

/// DNS has no underscores, but container names of Docker Compose do.
pub(super) fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_')
}

#[cfg(test)]
mod tests {
    use super::{HostPort, HostPortError};

    fn parse(text: &str) -> Result<(Option<String>, u16), HostPortError> {
        text.parse::<HostPort>().map(|addr| (addr.host, addr.port))
    }

    #[test]
    fn all_address_forms_of_go_are_accepted() {
        let host = |host: &str| Some(host.to_owned());
        assert_eq!(parse(""), Ok((None, 5000)));
        assert_eq!(parse(":5000"), Ok((None, 5000)));
        assert_eq!(parse(":0"), Ok((None, 0)));
        assert_eq!(parse("0.0.0.0:65535"), Ok((host("0.0.0.0"), 65535)));
        assert_eq!(parse("localhost:5000"), Ok((host("localhost"), 5000)));
        assert_eq!(parse("[::1]:5000"), Ok((host("::1"), 5000)));
        assert_eq!(
            parse("[fe80::1%eth0]:5000"),
            Ok((host("fe80::1%eth0"), 5000))
        );
    }

    #[test]
    fn an_invalid_address_names_its_error() {
        assert_eq!(parse("5000"), Err(HostPortError::NoPort));
        assert_eq!(parse("localhost"), Err(HostPortError::NoPort));
        assert_eq!(parse("[::1]"), Err(HostPortError::NoPort));
        assert_eq!(parse(":65536"), Err(HostPortError::BadPort));
        assert_eq!(parse(":-1"), Err(HostPortError::BadPort));
        assert_eq!(parse(":"), Err(HostPortError::BadPort));
        assert_eq!(parse(":http"), Err(HostPortError::BadPort));
        assert_eq!(parse("::1:5000"), Err(HostPortError::BadHost));
        assert_eq!(parse("a b:5000"), Err(HostPortError::BadHost));
        assert_eq!(parse("[x]:5000"), Err(HostPortError::BadHost));
        assert_eq!(parse("http://a:5000"), Err(HostPortError::BadHost));
    }

    #[test]
    fn an_address_prints_as_written() {
        for text in [":5000", "0.0.0.0:5000", "[::1]:5000", "localhost:0"] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
    }
}
