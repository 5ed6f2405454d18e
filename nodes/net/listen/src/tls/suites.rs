//! Protocol versions and cipher suites.

use roadstead_config::{TlsSettings, TlsVersion};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{SupportedProtocolVersion, version};

const TLS12_AND_13: &[&SupportedProtocolVersion] = &[&version::TLS13, &version::TLS12];
const TLS13_ONLY: &[&SupportedProtocolVersion] = &[&version::TLS13];

/// The provider with the suites of the settings, and the versions that they allow.
pub(super) fn provider(
    settings: &TlsSettings,
) -> (CryptoProvider, &'static [&'static SupportedProtocolVersion]) {
    let (listed, mut provider) = (&settings.cipher_suites, aws_lc_rs::default_provider());
    provider.cipher_suites.retain(|it| {
        it.tls13().is_some() || listed.contains(&it.suite().as_str().unwrap_or_default())
    });
    // Without a suite of TLS 1.2, the server does not offer this version.
    let versions = match settings.minimum {
        TlsVersion::Tls12 if !listed.is_empty() => TLS12_AND_13,
        TlsVersion::Tls12 | TlsVersion::Tls13 => TLS13_ONLY,
    };
    (provider, versions)
}

#[cfg(test)]
mod tests {
    use roadstead_config::{CertificateFiles, CertificateSource};

    use super::*;

    fn settings() -> TlsSettings {
        let files = CertificateFiles {
            certificate: "tls.crt".into(),
            key: "tls.key".into(),
        };
        TlsSettings::new(CertificateSource::Files(files))
    }

    fn suites(settings: &TlsSettings) -> (Vec<String>, usize) {
        let (provider, versions) = provider(settings);
        let names = provider.cipher_suites.iter();
        let names = names.map(|suite| format!("{:?}", suite.suite()));
        (names.collect(), versions.len())
    }

    #[test]
    fn every_suite_of_the_configuration_is_supported() {
        let (names, versions) = suites(&settings());
        assert_eq!((names.len(), versions), (9, 2));
        for suite in settings().cipher_suites {
            let (names, _) = suites(&TlsSettings {
                cipher_suites: vec![suite],
                ..settings()
            });
            assert!(names[..3].iter().all(|name| name.starts_with("TLS13_")));
            assert_eq!(names[3..], [suite]);
        }
    }

    #[test]
    fn without_suites_of_tls_1_2_this_version_is_not_offered() {
        let none = TlsSettings {
            cipher_suites: Vec::new(),
            ..settings()
        };
        assert_eq!(suites(&none).1, 1);
        let minimum = TlsSettings {
            minimum: TlsVersion::Tls13,
            ..settings()
        };
        assert_eq!(suites(&minimum).1, 1);
    }
}
