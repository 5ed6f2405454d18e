//! The token servers that may get the credentials.
//!
//! The registry's response names the token server, so it decides where the password goes (CVE-2026-33540). The rule is that
//! of the CNCF registry: the same host and port, or the same registrable domain. Further hosts are settings.

use std::net::IpAddr;

use http::Uri;

use crate::origin::Origin;

/// Decides whether a token server may get the credentials for a registry.
#[derive(Clone, Debug)]
pub(crate) struct RealmRule {
    /// The registry that the credentials are for.
    pub(crate) registry: Origin,
    /// `realms`: `host` or `host:port`.
    allowed: Vec<String>,
}

impl RealmRule {
    pub(crate) fn new(registry: Origin, allowed: &[String]) -> Self {
        Self {
            registry,
            allowed: allowed.to_vec(),
        }
    }

    /// Whether the token server with this URL may get the credentials.
    pub(crate) fn allows(&self, realm: &Uri) -> bool {
        let Some(realm) = Origin::of(realm) else {
            return false;
        };
        let is_listed = |listed: &String| {
            *listed == realm.host || *listed == format!("{}:{}", realm.host, realm.port)
        };
        if self.allowed.iter().any(is_listed) {
            return true;
        }
        // Credentials for a registry with TLS are not sent in clear text.
        let is_downgrade = self.registry.is_https && !realm.is_https;
        let is_same = self.registry.host == realm.host && self.registry.port == realm.port;
        !is_downgrade && (is_same || have_one_owner(&self.registry.host, &realm.host))
    }
}

/// Whether both hosts are in one registrable domain, such as `docker.io`, or have names of the local network.
fn have_one_owner(one: &str, other: &str) -> bool {
    if is_literal_or_local(one) || is_literal_or_local(other) {
        return false;
    }
    // Containers of one network find each other by names without a dot. The CNCF registry allows them, too.
    if !one.contains('.') && !other.contains('.') {
        return true;
    }
    let domain = psl::domain_str(one);
    domain.is_some() && domain == psl::domain_str(other)
}

fn is_literal_or_local(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || address.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(registry: &str, realm: &str, listed: &[&str]) -> bool {
        let registry = Origin::of(&registry.parse().unwrap()).unwrap();
        let listed: Vec<String> = listed.iter().map(|&host| host.to_owned()).collect();
        RealmRule::new(registry, &listed).allows(&realm.parse().unwrap())
    }

    #[test]
    fn credentials_stay_in_the_registrable_domain() {
        for (registry, realm, expected) in [
            (
                "https://registry-1.docker.io",
                "https://auth.docker.io/token",
                true,
            ),
            ("https://ghcr.io", "https://GHCR.io/token", true),
            ("https://ghcr.io", "https://ghcr.io:443/token", true),
            ("https://a.example.co.uk", "https://b.example.co.uk/t", true),
            ("https://a.example.co.uk", "https://other.co.uk/t", false),
            ("https://me.github.io", "https://you.github.io/t", false),
            (
                "https://registry.example",
                "https://evil.example.com/t",
                false,
            ),
            (
                "https://registry.gitlab.com",
                "http://gitlab.com/jwt/auth",
                false,
            ),
            ("http://registry:5000", "http://auth:5001/token", true),
            ("http://registry:5000", "http://auth.example/token", false),
            ("http://127.0.0.1:5000", "http://127.0.0.1:5000/token", true),
            (
                "http://127.0.0.1:5000",
                "http://127.0.0.1:5001/token",
                false,
            ),
            (
                "http://localhost:5000",
                "http://localhost:5001/token",
                false,
            ),
            ("http://[::1]:5000", "http://[::1]:5001/token", false),
            ("https://a.example", "/token", false),
        ] {
            assert_eq!(allows(registry, realm, &[]), expected, "{registry} {realm}");
        }
    }

    #[test]
    fn listed_hosts_may_get_the_credentials() {
        let realm = "https://login.example:8443/token";
        assert!(allows("https://a.test", realm, &["login.example"]));
        assert!(allows("https://a.test", realm, &["login.example:8443"]));
        assert!(!allows("https://a.test", realm, &["login.example:443"]));
        assert!(!allows("https://a.test", realm, &["example"]));
    }
}
