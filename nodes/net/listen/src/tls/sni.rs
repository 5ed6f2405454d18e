//! The server's certificates, and the choice among them by the name that the client requests (SNI; RFC 6066, section 3).

use std::sync::Arc;
use std::time::SystemTime;

use roadstead_pem::{Contents, Pair};
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::TlsError;
use super::parsed_certificate::ParsedCertificate;

/// The first certificate is also the default for clients without a matching name.
#[derive(Debug)]
pub(super) struct SniResolver {
    pub(super) first: Option<ServerCertificate>,
    pub(super) others: Vec<ServerCertificate>,
}

impl SniResolver {
    pub(super) fn all(&self) -> impl Iterator<Item = &ServerCertificate> {
        self.first.iter().chain(&self.others)
    }

    /// If two certificates have the same name, the first one is used.
    fn find(&self, requested: &str) -> Option<&ServerCertificate> {
        let requested = requested.to_ascii_lowercase();
        let has = |fits: fn(&str, &str) -> bool| {
            self.all()
                .find(|it| it.names.iter().any(|name| fits(name, &requested)))
        };
        // An exact match wins over a wildcard.
        has(|name, requested| name == requested).or_else(|| has(covers))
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
        let named = hello.server_name().and_then(|name| self.find(name));
        Some(Arc::clone(&named.or(self.first.as_ref())?.certified))
    }
}

/// A certificate that the server presents.
#[derive(Debug)]
pub(super) struct ServerCertificate {
    certified: Arc<CertifiedKey>,
    pub(super) not_after: SystemTime,
    pub(super) names_a_host: bool,
    /// The certificate's names in lower case; `*` may be the first label.
    names: Vec<String>,
}

impl ServerCertificate {
    pub(super) fn of(
        settings: &str,
        (certificate, key): &(Contents, Contents),
        provider: &CryptoProvider,
    ) -> Result<Self, TlsError> {
        let Pair { chain, key } = Pair::of(certificate, key).map_err(|mistake| {
            TlsError::file(&format!("{settings}{}", mistake.setting), mistake.error)
        })?;
        let key = provider.key_provider.load_private_key(key);
        let key = key.map_err(TlsError::Refused)?;
        let leaf = chain.first().and_then(ParsedCertificate::parse);
        let leaf = leaf.ok_or(TlsError::Refused(rustls::Error::NoCertificatesPresented))?;
        Ok(Self {
            not_after: leaf.not_after(),
            names_a_host: leaf.names_a_host(),
            names: leaf.dns_names(),
            certified: Arc::new(CertifiedKey::new(chain, key)),
        })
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
