//! `http.tls`: certificates, client certificates, versions and cipher suites.

use std::path::PathBuf;

use crate::letsencrypt::LetsEncryptSettings;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::suggest;

/// Settings under `http.tls` and elsewhere: the files of a certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// `certificate` (path): certificate with its chain. Required.
    pub certificate: PathBuf,
    /// `key` (path): private key. Required.
    pub key: PathBuf,
}

/// Settings under `http.tls` or `gateway.tls`. The files are read by `roadstead-listen`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    pub identity: CertificateSource,
    /// `None`: no client certificates are requested.
    pub clients: Option<ClientCertificates>,
    /// `minimumtls` (`tls1.2`, `tls1.3`): 1.0 and 1.1 are not supported. Default: `tls1.2`.
    pub minimum: TlsVersion,
    /// `ciphersuites` (list of words): TLS 1.2 suites, by Go's names. Those of 1.3 are always on; weak ones are ignored
    /// with a warning. Default: all. Preferred ones first.
    pub cipher_suites: Vec<CipherSuite>,
    /// `kernel` (boolean): [the kernel encrypts](tls.md#kernel-tls), if it can. Default: false. Under `http.tls` only.
    pub in_kernel: bool,
}

/// The source of a server's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateSource {
    /// `certificate`, `key`: files.
    Files(CertificateFiles),
    /// `letsencrypt`: the certificate is ordered and renewed by ACME.
    LetsEncrypt(Box<LetsEncryptSettings>),
}

/// Client certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificates {
    /// `clientcas` (list of paths): authorities of client certificates. Default: none. Never empty.
    pub authorities: Vec<PathBuf>,
    /// `clientauth` (word): or `request-client-cert`, `require-any-client-cert`, `verify-client-cert-if-given`.
    /// Default: `require-and-verify-client-cert`.
    pub auth: ClientAuth,
}

/// The use of client certificates. In every mode the client proves that it has the key of its certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// `request-client-cert`: requested, neither required nor verified.
    Request,
    /// `require-any-client-cert`: required, not verified.
    RequireAny,
    /// `verify-client-cert-if-given`: verified if the client presents one.
    VerifyIfGiven,
    /// `require-and-verify-client-cert`: required and verified. The default, since this is the purpose of
    /// `clientcas`.
    #[default]
    RequireAndVerify,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// All clients of the last ten years support it.
    #[default]
    Tls12,
    /// No older version.
    Tls13,
}

/// The supported cipher suites: the three of TLS 1.3, and the six of TLS 1.2 with forward secrecy and authenticated
/// encryption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum CipherSuite {
    EcdheEcdsaAes128GcmSha256,
    EcdheRsaAes128GcmSha256,
    EcdheEcdsaAes256GcmSha384,
    EcdheRsaAes256GcmSha384,
    EcdheEcdsaChacha20Poly1305,
    EcdheRsaChacha20Poly1305,
    Aes128GcmSha256,
    Aes256GcmSha384,
    Chacha20Poly1305,
}

use CipherSuite as Suite;

/// The suites with their names in Go. If a suite has two names, the first is printed.
const SUITES: &[(&str, Suite)] = &[
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        Suite::EcdheEcdsaAes128GcmSha256,
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        Suite::EcdheRsaAes128GcmSha256,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        Suite::EcdheEcdsaAes256GcmSha384,
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        Suite::EcdheRsaAes256GcmSha384,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        Suite::EcdheEcdsaChacha20Poly1305,
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
        Suite::EcdheEcdsaChacha20Poly1305,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        Suite::EcdheRsaChacha20Poly1305,
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        Suite::EcdheRsaChacha20Poly1305,
    ),
    ("TLS_AES_128_GCM_SHA256", Suite::Aes128GcmSha256),
    ("TLS_AES_256_GCM_SHA384", Suite::Aes256GcmSha384),
    ("TLS_CHACHA20_POLY1305_SHA256", Suite::Chacha20Poly1305),
];

/// Suites of Go that are not supported: without forward secrecy, or with CBC, RC4 or 3DES.
const WEAK: &[&str] = &[
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

const VERSIONS: &[(&str, TlsVersion)] =
    &[("tls1.2", TlsVersion::Tls12), ("tls1.3", TlsVersion::Tls13)];

const MODES: &[(&str, ClientAuth)] = &[
    ("request-client-cert", ClientAuth::Request),
    ("require-any-client-cert", ClientAuth::RequireAny),
    ("verify-client-cert-if-given", ClientAuth::VerifyIfGiven),
    (
        "require-and-verify-client-cert",
        ClientAuth::RequireAndVerify,
    ),
];

impl ClientAuth {
    /// Whether signature, validity and purpose of a certificate are verified.
    pub fn verifies(self) -> bool {
        matches!(self, Self::VerifyIfGiven | Self::RequireAndVerify)
    }

    /// Whether a connection without a certificate is refused.
    pub fn requires(self) -> bool {
        matches!(self, Self::RequireAny | Self::RequireAndVerify)
    }
}

impl CipherSuite {
    /// All suites, preferred ones first.
    pub const ALL: [Self; 9] = [
        Self::Aes128GcmSha256,
        Self::Aes256GcmSha384,
        Self::Chacha20Poly1305,
        Self::EcdheEcdsaAes128GcmSha256,
        Self::EcdheRsaAes128GcmSha256,
        Self::EcdheEcdsaAes256GcmSha384,
        Self::EcdheRsaAes256GcmSha384,
        Self::EcdheEcdsaChacha20Poly1305,
        Self::EcdheRsaChacha20Poly1305,
    ];

    /// The name in Go and in IANA's registry.
    pub fn name(self) -> &'static str {
        let row = SUITES.iter().find(|(_, suite)| *suite == self);
        row.map_or("", |(name, _)| name)
    }

    /// The version of the suite. No suite belongs to both.
    pub fn version(self) -> TlsVersion {
        match self {
            Self::Aes128GcmSha256 | Self::Aes256GcmSha384 | Self::Chacha20Poly1305 => {
                TlsVersion::Tls13
            }
            Self::EcdheEcdsaAes128GcmSha256
            | Self::EcdheRsaAes128GcmSha256
            | Self::EcdheEcdsaAes256GcmSha384
            | Self::EcdheRsaAes256GcmSha384
            | Self::EcdheEcdsaChacha20Poly1305
            | Self::EcdheRsaChacha20Poly1305 => TlsVersion::Tls12,
        }
    }
}

impl TlsSettings {
    /// Settings with a source of the certificate and defaults.
    pub fn new(identity: CertificateSource) -> Self {
        Self {
            identity,
            clients: None,
            minimum: TlsVersion::default(),
            cipher_suites: CipherSuite::ALL.to_vec(),
            // Whether it is faster depends on kernel, processor and network card.
            in_kernel: false,
        }
    }

    /// As [`read`](Self::read), with the keys that only a registry has.
    pub(crate) fn read_for_registry(tls: &mut SettingReader<'_>) -> Option<Self> {
        Some(Self {
            in_kernel: tls.flag("kernel"),
            ..Self::read(tls)?
        })
    }

    /// A section with a missing path is a mistake: it must not mean plain text.
    pub(crate) fn read(tls: &mut SettingReader<'_>) -> Option<Self> {
        let minimum = tls.read("minimumtls", version).unwrap_or_default();
        let clients = clients(tls);
        let cipher_suites = cipher_suites(tls, minimum);
        if !tls.is_set("") {
            return None;
        }
        Some(Self {
            clients,
            minimum,
            cipher_suites,
            ..Self::new(identity(tls)?)
        })
    }
}

fn identity(tls: &mut SettingReader<'_>) -> Option<CertificateSource> {
    if !tls.is_set("letsencrypt") {
        return CertificateFiles::read(tls).map(CertificateSource::Files);
    }
    for key in ["certificate", "key"] {
        if tls.is_set(key) {
            let reason = "cannot be used together with letsencrypt; remove one of them";
            tls.mistake(key, reason);
        }
    }
    let ordered = LetsEncryptSettings::read(&mut tls.below("letsencrypt"))?;
    Some(CertificateSource::LetsEncrypt(Box::new(ordered)))
}

fn version(text: &str) -> Result<TlsVersion, InvalidValue> {
    match text.to_ascii_lowercase().as_str() {
        "tls1.0" | "tls1.1" => Err(InvalidValue::new(
            "is insecure and not supported (RFC 8996); write tls1.2 or tls1.3",
        )),
        _ => scalar::one_of(text, VERSIONS),
    }
}

fn clients(tls: &mut SettingReader<'_>) -> Option<ClientCertificates> {
    let authorities = tls.list("clientcas", |text| Ok(PathBuf::from(text)));
    let auth = tls.choice("clientauth", MODES);
    if !authorities.is_empty() {
        let auth = auth.unwrap_or_default();
        return Some(ClientCertificates { authorities, auth });
    }
    match auth {
        None => {}
        Some(ClientAuth::Request) => tls.warning("clientauth", "has no effect without clientcas"),
        Some(_) => tls.mistake(
            "clientauth",
            "no client certificate would be requested; write clientcas, too",
        ),
    }
    None
}

/// As in the CNCF registry, the list concerns TLS 1.2; the suites of TLS 1.3 are always offered.
fn cipher_suites(tls: &mut SettingReader<'_>, minimum: TlsVersion) -> Vec<CipherSuite> {
    let listed = tls.list("ciphersuites", |text| {
        Ok((text.to_owned(), cipher_suite(text)?))
    });
    if !tls.is_set("ciphersuites") {
        return CipherSuite::ALL.to_vec();
    }
    if minimum == TlsVersion::Tls13 {
        tls.warning("ciphersuites", "has no effect on TLS 1.3");
    }
    let weak = listed.iter().filter(|(_, suite)| suite.is_none());
    let weak: Vec<&str> = weak.map(|(name, _)| name.as_str()).collect();
    if !weak.is_empty() {
        let text = format!("too weak and not supported: {}", weak.join(", "));
        tls.warning("ciphersuites", text);
    }
    let newest = |suite: &CipherSuite| suite.version() == TlsVersion::Tls13;
    let always = CipherSuite::ALL.into_iter().filter(newest);
    let chosen = listed.into_iter().filter_map(|(_, suite)| suite);
    always
        .chain(chosen.filter(|suite| !newest(suite)))
        .collect()
}

/// The suite; `None` for a known suite that is not supported.
fn cipher_suite(text: &str) -> Result<Option<CipherSuite>, InvalidValue> {
    if let Some((_, suite)) = SUITES.iter().find(|(name, _)| *name == text) {
        return Ok(Some(*suite));
    }
    if WEAK.contains(&text) {
        return Ok(None);
    }
    let known = SUITES.iter().map(|(name, _)| *name);
    let meant = suggest::nearest(text, known).map(str::to_owned);
    Err(InvalidValue::new("is not a cipher suite").suggest(meant))
}

#[cfg(test)]
mod tests;
