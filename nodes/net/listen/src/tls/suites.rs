//! Protocol versions and cipher suites.

use roadstead_config::{CipherSuite, TlsSettings, TlsVersion};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{CipherSuite as SuiteId, SupportedProtocolVersion, version};

const TLS12_AND_13: &[&SupportedProtocolVersion] = &[&version::TLS13, &version::TLS12];
const TLS13_ONLY: &[&SupportedProtocolVersion] = &[&version::TLS13];

/// The provider with the suites of the settings, and the versions that they allow.
pub(super) fn provider(
    settings: &TlsSettings,
) -> (CryptoProvider, &'static [&'static SupportedProtocolVersion]) {
    let ids: Vec<SuiteId> = settings.cipher_suites.iter().copied().map(id).collect();
    let mut provider = aws_lc_rs::default_provider();
    provider
        .cipher_suites
        .retain(|suite| ids.contains(&suite.suite()));
    // Without a suite of TLS 1.2, the server does not offer this version.
    let has_tls12 = settings
        .cipher_suites
        .iter()
        .any(|suite| suite.version() == TlsVersion::Tls12);
    let versions = match settings.minimum {
        TlsVersion::Tls12 if has_tls12 => TLS12_AND_13,
        TlsVersion::Tls12 | TlsVersion::Tls13 => TLS13_ONLY,
    };
    (provider, versions)
}

/// The identifier of a suite in the protocol.
fn id(suite: CipherSuite) -> SuiteId {
    match suite {
        CipherSuite::EcdheEcdsaAes128GcmSha256 => SuiteId::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::EcdheRsaAes128GcmSha256 => SuiteId::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::EcdheEcdsaAes256GcmSha384 => SuiteId::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        CipherSuite::EcdheRsaAes256GcmSha384 => SuiteId::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        CipherSuite::EcdheEcdsaChacha20Poly1305 => {
            SuiteId::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
        }
        CipherSuite::EcdheRsaChacha20Poly1305 => {
            SuiteId::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
        }
        CipherSuite::Aes128GcmSha256 => SuiteId::TLS13_AES_128_GCM_SHA256,
        CipherSuite::Aes256GcmSha384 => SuiteId::TLS13_AES_256_GCM_SHA384,
        CipherSuite::Chacha20Poly1305 => SuiteId::TLS13_CHACHA20_POLY1305_SHA256,
    }
}

#[cfg(test)]
mod tests {
    use roadstead_config::{CertificateFiles, CertificateSource};

    use super::*;

    fn settings(suites: &[CipherSuite]) -> TlsSettings {
        let files = CertificateFiles {
            certificate: "tls.crt".into(),
            key: "tls.key".into(),
        };
        TlsSettings {
            cipher_suites: suites.to_vec(),
            ..TlsSettings::new(CertificateSource::Files(files))
        }
    }

    fn suites(settings: &TlsSettings) -> (Vec<String>, usize) {
        let (provider, versions) = provider(settings);
        let names = provider.cipher_suites.iter();
        let names = names.map(|suite| format!("{:?}", suite.suite()));
        (names.collect(), versions.len())
    }

    #[test]
    fn every_suite_of_the_configuration_is_supported() {
        let (names, versions) = suites(&settings(&CipherSuite::ALL));
        assert_eq!((names.len(), versions), (9, 2));
        for suite in CipherSuite::ALL {
            let (names, _) = suites(&settings(&[suite]));
            assert_eq!(
                names,
                [suite
                    .name()
                    .replace("TLS_AES", "TLS13_AES")
                    .replace("TLS_CHACHA", "TLS13_CHACHA")]
            );
        }
    }

    #[test]
    fn without_suites_of_tls_1_2_this_version_is_not_offered() {
        assert_eq!(suites(&settings(&CipherSuite::ALL[..3])).1, 1);
        let minimum = TlsSettings {
            minimum: TlsVersion::Tls13,
            ..settings(&CipherSuite::ALL)
        };
        assert_eq!(suites(&minimum).1, 1);
    }
}
