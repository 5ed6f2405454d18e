//! Chooses among several certificates by the name that the client requests (SNI; RFC 6066, section 3).

use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::server_certificate::ServerCertificate;

/// The first certificate is also the default for clients without a matching name.
#[derive(Debug)]
pub(super) struct SniResolver {
    first: Option<Arc<CertifiedKey>>,
    others: Vec<(Vec<String>, Arc<CertifiedKey>)>,
}

impl SniResolver {
    pub(super) fn of(first: Option<ServerCertificate>, others: Vec<ServerCertificate>) -> Self {
        let first = first.map(|first| (first.names, Arc::new(first.certified)));
        let others = others
            .into_iter()
            .map(|other| (other.names, Arc::new(other.certified)));
        Self {
            // If two certificates have the same name, the first one is used.
            others: first.clone().into_iter().chain(others).collect(),
            first: first.map(|(_, certified)| certified),
        }
    }

    fn find(&self, requested: &str) -> Option<&Arc<CertifiedKey>> {
        let requested = requested.to_ascii_lowercase();
        let has = |fits: fn(&str, &str) -> bool| {
            self.others
                .iter()
                .find(|(names, _)| names.iter().any(|name| fits(name, &requested)))
        };
        // An exact match wins over a wildcard.
        let found = has(|name, requested| name == requested).or_else(|| has(covers));
        found.map_or(self.first.as_ref(), |(_, certified)| Some(certified))
    }
}

/// `*` stands for exactly one label, the first (RFC 9525, section 6.3).
fn covers(name: &str, requested: &str) -> bool {
    let domain = name.strip_prefix("*.");
    let rest = requested.split_once('.').map(|(_, rest)| rest);
    domain.is_some() && domain == rest
}

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let chosen = hello
            .server_name()
            .map_or(self.first.as_ref(), |requested| self.find(requested));
        chosen.map(Arc::clone)
    }
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn a_wildcard_matches_one_label() {
        assert!(covers("*.example.com", "a.example.com"));
        for other in ["example.com", "a.b.example.com", "com", "a.example.org"] {
            assert!(!covers("*.example.com", other), "{other}");
        }
        assert!(!covers("a.example.com", "a.example.com"));
    }
}
