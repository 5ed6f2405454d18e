//! Bearer tokens of an external token server (the CNCF registry's token specification, RFC 7519).

mod algorithm;
mod certificates;
mod claim_values;
mod claims;
mod header;
mod id_token;
mod identity_rules;
mod issuer;
mod jwks;
mod key;
mod remote_key_set;
#[cfg(test)]
mod test_keys;

use std::path::PathBuf;
use std::time::SystemTime;

pub use remote_key_set::try_key_set;

pub(crate) use claim_values::{find_claim, quoted_list};
pub(crate) use id_token::IdTokenVerifier;
pub(crate) use identity_rules::{ExternalIdentity, IdentityRules};
pub(crate) use issuer::{IssuerClient, discovery_url, other_issuer};

use crate::basic::after_scheme;
use crate::challenge;
use crate::error::{AuthBuildError, TokenMistake};
use crate::granted::{Granted, Permissions, TokenAccess};
use crate::request::{AuthRequest, AuthUnavailable, ChallengeReason, Denied};
use crate::watched::{WatchedFile, WatchedFileError};
use algorithm::SignatureAlgorithm;
use certificates::Bundle;
use claims::Claims;
pub(crate) use claims::ClaimsMistake;
use header::{Compact, Header, KeySource, Malformed};
use key::{KeySet, VerificationKey};
use remote_key_set::RemoteKeySet;
use roadstead_config::{Jwks, TokenSettings};
use roadstead_util::Clock;
use serde_json::Value;

/// Verifies tokens.
#[derive(Debug)]
pub(crate) struct TokenVerifier {
    settings: TokenSettings,
    /// Empty: all are accepted.
    algorithms: Vec<SignatureAlgorithm>,
    bundle: Option<WatchedFile<Bundle>>,
    jwks: Option<KeySetSource>,
    clock: Clock,
}

#[derive(Debug)]
enum KeySetSource {
    File(WatchedFile<KeySet>),
    Url(RemoteKeySet),
}

impl KeySetSource {
    fn file(path: PathBuf) -> Result<Self, WatchedFileError> {
        WatchedFile::open(path, |content| Ok(jwks::parse(content)?)).map(Self::File)
    }

    async fn check(&self) {
        match self {
            Self::File(file) => drop(file.current().await),
            Self::Url(remote) => remote.check().await,
        }
    }
}

/// Why a token is refused. Only the log has it, except for an ID token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenRefusal {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("its algorithm is not accepted")]
    Algorithm,
    #[error("no trusted key: {0}")]
    Untrusted(&'static str),
    #[error("the signature is invalid, or the key is for another algorithm")]
    Signature,
    #[error(transparent)]
    Claims(#[from] ClaimsMistake),
    #[error("its nonce is not that of this login")]
    Nonce,
    #[error("the keys of the token server are not known yet")]
    NoKeys,
    #[error("wrong issuer: the token names {0}, which must be exactly the setting issuer")]
    Issuer(String),
    #[error("wrong audience: the token is for {0}")]
    Audience(String),
    #[error("no rule in access.identities applies to {user}: {nearest}")]
    NoRule { user: String, nearest: String },
}

impl TokenRefusal {
    /// Names the issuer or the audience of a token, if that is its mistake.
    fn naming_claim(mistake: ClaimsMistake, token: &Compact<'_>) -> Self {
        let sent = |claim: &str| {
            let json = header::object(token.claims).unwrap_or_default();
            let claims: Value = serde_json::from_slice(&json).unwrap_or_default();
            quoted_list(claim_values::claim_texts(claims.get(claim)).iter())
        };
        match mistake {
            ClaimsMistake::Issuer => Self::Issuer(sent("iss")),
            ClaimsMistake::Audience => Self::Audience(sent("aud")),
            other => other.into(),
        }
    }
}

impl TokenVerifier {
    pub(crate) fn build(settings: TokenSettings, clock: Clock) -> Result<Self, AuthBuildError> {
        check(&settings)?;
        let open = |path| WatchedFile::open(path, |content| Ok(Bundle::parse(content)?));
        let bundle = settings.root_cert_bundle.clone().map(open).transpose()?;
        let jwks = match settings.jwks.clone() {
            Some(Jwks::File(path)) => Some(KeySetSource::file(path)?),
            Some(Jwks::Url(url)) => Some(KeySetSource::Url(RemoteKeySet::new(url.as_str())?)),
            None => None,
        };
        Ok(Self {
            algorithms: algorithms(&settings.signing_algorithms)?,
            settings,
            bundle,
            jwks,
            clock,
        })
    }

    pub(crate) async fn check_keys(&self) {
        if let Some(bundle) = &self.bundle {
            bundle.current().await;
        }
        if let Some(jwks) = &self.jwks {
            jwks.check().await;
        }
    }

    pub(crate) async fn authorize(&self, request: AuthRequest<'_>) -> Result<Granted, Denied> {
        let Some(token) = after_scheme(request.authorization, "bearer") else {
            return Err(self.challenge(request, ChallengeReason::Missing));
        };
        let as_of = request.as_of((self.clock)());
        let claims = match self.verify(token, as_of).await {
            Ok(claims) => claims,
            Err(TokenRefusal::NoKeys) => return Err(Denied::Unavailable(AuthUnavailable::NoKeys)),
            Err(refusal) => {
                tracing::info!(reason = %refusal, "token refused");
                return Err(self.challenge(request, ChallengeReason::InvalidToken));
            }
        };
        let granted = Granted::new(claims.user, Permissions::Token(claims.access.into()));
        if granted.may(request.wanted) {
            Ok(granted)
        } else {
            // 401 and not 403, so that the client requests a token with more scope and retries.
            Err(self.challenge(request, ChallengeReason::InsufficientScope))
        }
    }

    /// Verifies the parts in their order of trust: header, key, signature, and only then the claims.
    async fn verify(
        &self,
        token: &[u8],
        as_of: SystemTime,
    ) -> Result<claims::Verified, TokenRefusal> {
        let compact = Compact::parse(token)?;
        let header = Header::parse(compact.header)?;
        let algorithm = header.algorithm.ok_or(TokenRefusal::Algorithm)?;
        if !self.algorithms.is_empty() && !self.algorithms.contains(&algorithm) {
            return Err(TokenRefusal::Algorithm);
        }
        let keys = self.keys(&header, as_of).await?;
        let fits = |key: &VerificationKey| key.verify(&compact, algorithm);
        if !keys.iter().any(fits) {
            let (KeySource::Id(id), Some(jwks)) = (&header.origin, &self.jwks) else {
                return Err(TokenRefusal::Signature);
            };
            if !jwks.replaced_keys(id).await.iter().any(fits) {
                return Err(TokenRefusal::Signature);
            }
        }
        let claims = Claims::<TokenAccess>::parse(compact.claims)?;
        let verified = claims.verify(&self.settings.issuer, &self.settings.service, as_of);
        verified.map_err(|mistake| TokenRefusal::naming_claim(mistake, &compact))
    }

    /// The keys that may have signed the token: from its certificate chain, or with its key id.
    async fn keys(
        &self,
        header: &Header,
        now: SystemTime,
    ) -> Result<Vec<VerificationKey>, TokenRefusal> {
        match &header.origin {
            KeySource::Chain(chain) => {
                let bundle = self.bundle.as_ref();
                let bundle = bundle.ok_or(TokenRefusal::Untrusted(
                    "there is no bundle of certificates",
                ))?;
                let key = bundle.current().await.key_of(chain, now);
                key.map(|key| vec![key]).map_err(TokenRefusal::Untrusted)
            }
            KeySource::Id(id) => self.keys_with_id(id).await,
            KeySource::Nothing => Err(TokenRefusal::Untrusted("the token names none")),
        }
    }

    async fn keys_with_id(&self, id: &str) -> Result<Vec<VerificationKey>, TokenRefusal> {
        let mut found = match &self.bundle {
            Some(bundle) => bundle.current().await.keys.get(id),
            None => Vec::new(),
        };
        match &self.jwks {
            Some(KeySetSource::File(file)) => found.extend(file.current().await.get(id)),
            // A key of the bundle needs no key set.
            Some(KeySetSource::Url(remote)) if found.is_empty() => {
                found = remote.keys_with_id(id).await.ok_or(TokenRefusal::NoKeys)?;
            }
            Some(KeySetSource::Url(_)) | None => {}
        }
        if found.is_empty() {
            return Err(TokenRefusal::Untrusted("no key has this name"));
        }
        Ok(found)
    }

    pub(crate) fn challenge(&self, request: AuthRequest<'_>, reason: ChallengeReason) -> Denied {
        let realm = match (&self.settings.auto_redirect, request.host) {
            (Some(path), Some(host))
                if is_host(host) && matches!(request.scheme, "http" | "https") =>
            {
                format!("{}://{host}{path}", request.scheme)
            }
            _ => self.settings.realm.clone(),
        };
        let scope = request.wanted.scope();
        let header = challenge::bearer(&realm, &self.settings.service, &scope, reason);
        request.challenge(header, reason)
    }
}

/// A name or address with an optional port, without characters that end the URL's host or the header's quotes.
fn is_host(host: &str) -> bool {
    let fits =
        |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':' | b'[' | b']');
    (1..=255).contains(&host.len()) && host.bytes().all(fits)
}

fn check(settings: &TokenSettings) -> Result<(), AuthBuildError> {
    let path = settings.auto_redirect.as_deref();
    let texts = [&settings.realm, &settings.service];
    let mut texts = texts.map(String::as_str).into_iter().chain(path);
    if !texts.all(challenge::is_printable) {
        return Err(AuthBuildError::NotPrintable);
    }
    let needed = [
        (&settings.realm, "a realm"),
        (&settings.service, "a service"),
        (&settings.issuer, "an issuer"),
    ];
    if let Some((_, what)) = needed.iter().find(|(text, _)| text.is_empty()) {
        return Err(TokenMistake::Empty(what).into());
    }
    if path.is_some_and(|path| !path.starts_with('/')) {
        return Err(TokenMistake::Empty("an autoredirectpath that begins with /").into());
    }
    if settings.root_cert_bundle.is_none() && settings.jwks.is_none() {
        return Err(TokenMistake::NoKeys.into());
    }
    Ok(())
}

/// The algorithms with these names.
fn algorithms(names: &[String]) -> Result<Vec<SignatureAlgorithm>, TokenMistake> {
    let parsed = names.iter().map(|name| {
        let algorithm = name.parse();
        algorithm.map_err(|_unknown| TokenMistake::Algorithm(name.clone()))
    });
    parsed.collect()
}

#[cfg(test)]
mod tests;
