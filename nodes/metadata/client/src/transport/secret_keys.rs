//! The keys that are derived from `cluster.secret` and `cluster.previoussecret`, and the choice of one for a connection.
//!
//! Each side names its keys: the client in the server name, the server as the authorities that it accepts. Each side then
//! presents the newest key that the other has named, or else its oldest.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::signature::Ed25519KeyPair;
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
use roadstead_util::hex;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DistinguishedName, SignatureScheme};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::identity::{IdentityError, SHORTEST_SECRET};

/// Versioned, so that another use of the secret derives another key.
const SALT: &[u8] = b"roadstead cluster";
const PURPOSE: &[u8] = b"transport key, version 1";

/// The name in certificates that are made from the secret. Only their key is checked.
const NAME: &str = "cluster.roadstead.invalid";

/// Enough to tell two keys apart. An id only selects a key, and proves nothing.
const ID_BYTES: usize = 8;

/// The key of one secret.
#[derive(Debug)]
pub(super) struct SecretKey {
    pub(super) id: String,
    /// As `SubjectPublicKeyInfo`.
    pub(super) public: Vec<u8>,
    pub(super) certified: Arc<CertifiedKey>,
}

/// The keys of a process.
#[derive(Debug)]
pub(super) struct SecretKeys {
    pub(super) current: SecretKey,
    pub(super) previous: Option<SecretKey>,
}

impl SecretKey {
    pub(super) fn derive(secret: &[u8], crypto: &CryptoProvider) -> Result<Self, IdentityError> {
        if secret.len() < SHORTEST_SECRET {
            return Err(IdentityError::ShortSecret);
        }
        let pair = key_pair(secret)?;
        let params = CertificateParams::new(vec![NAME.to_owned()])?;
        let chain = vec![params.self_signed(&pair)?.der().clone()];
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pair.serialize_der()));
        let public = pair.subject_public_key_info();
        Ok(Self {
            id: hex(&digest(&SHA256, &public).as_ref()[..ID_BYTES]),
            public,
            certified: Arc::new(CertifiedKey::from_der(chain, key, crypto)?),
        })
    }

    /// The key as an authority in a request for a client certificate.
    pub(super) fn authority(&self) -> DistinguishedName {
        DistinguishedName::in_sequence(self.id.as_bytes())
    }
}

impl SecretKeys {
    pub(super) fn all(&self) -> impl Iterator<Item = &SecretKey> {
        std::iter::once(&self.current).chain(&self.previous)
    }

    /// The name that a client with these keys asks for.
    pub(super) fn server_name(&self) -> String {
        let labels: Vec<&str> = self.all().map(|key| &*key.id).chain([NAME]).collect();
        labels.join(".")
    }

    fn choose(&self, is_named: impl Fn(&SecretKey) -> bool) -> Arc<CertifiedKey> {
        let previous = self.previous.as_ref().filter(|_| !is_named(&self.current));
        Arc::clone(&previous.unwrap_or(&self.current).certified)
    }
}

impl ResolvesServerCert for SecretKeys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        Some(self.choose(|key| name.split('.').any(|label| label == key.id)))
    }
}

impl ResolvesClientCert for SecretKeys {
    fn resolve(
        &self,
        authorities: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(self.choose(|key| authorities.contains(&key.authority().as_ref())))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// An Ed25519 key whose seed is derived from the secret with HKDF-SHA256.
fn key_pair(secret: &[u8]) -> Result<KeyPair, IdentityError> {
    let unspecified = |_unspecified| IdentityError::Derivation;
    let mut seed = [0; 32];
    Salt::new(HKDF_SHA256, SALT)
        .extract(secret)
        .expand(&[PURPOSE], HKDF_SHA256)
        .and_then(|derived| derived.fill(&mut seed))
        .map_err(unspecified)?;
    let pair = Ed25519KeyPair::from_seed_unchecked(&seed)
        .map_err(|_rejected| IdentityError::Derivation)?;
    let document = pair.to_pkcs8v1().map_err(unspecified)?;
    let der = PrivatePkcs8KeyDer::from(document.as_ref().to_vec());
    Ok(KeyPair::try_from(&der)?)
}
