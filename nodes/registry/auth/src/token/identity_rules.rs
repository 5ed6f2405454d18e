//! Identity tokens of other services, such as CI systems, with rights by configured rules. Nothing is stored: the token
//! is verified with the keys that its issuer publishes.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use roadstead_config::{IdentityRule, IssuerConnection, Jwks};
use roadstead_oci::{GlobKind, Globs};
use roadstead_util::since_epoch;
use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::algorithm::SignatureAlgorithm;
use super::claim_values::{claim_texts, find_claim, quoted, quoted_list};
use super::claims::{ClaimsMistake, IssuerClaims, all_claims};
use super::header::{Compact, Header, KeySource, object};
use super::key::VerificationKey;
use super::remote_key_set::RemoteKeySet;
use super::{KeySetSource, TokenRefusal};
use crate::error::AuthBuildError;
use crate::rules::{RuleBook, RuleMistake};

/// The compiled section `access.identities`.
#[derive(Debug, Default)]
pub(crate) struct IdentityRules {
    rules: Vec<IdentityMatcher>,
    /// The rights of all rules. Those of one rule are granted to a made-up user, whose name is the rule's index.
    rights: Option<Arc<RuleBook>>,
}

#[derive(Debug)]
struct IdentityMatcher {
    audience: String,
    claims: Vec<ClaimPattern>,
    keys: Arc<IssuerKeys>,
}

#[derive(Debug)]
struct ClaimPattern {
    name: String,
    /// For the log.
    written: String,
    compiled: Globs,
}

/// The keys of all rules with the same `issuer` and the same way to its keys. Kubernetes clusters share their default issuer, and differ
/// only in their keys.
#[derive(Debug)]
struct IssuerKeys {
    issuer: String,
    jwks: Option<Jwks>,
    connection: IssuerConnection,
    source: KeySetSource,
}

/// The location of the keys, without credentials.
impl fmt::Display for IssuerKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.jwks, &self.connection.discovery) {
            (Some(Jwks::File(path)), _) => write!(f, "{}", path.display()),
            (Some(Jwks::Url(url)), _) | (None, Some(url)) => write!(f, "{url}"),
            (None, None) => f.write_str("discovery"),
        }
    }
}

/// A client with a valid token, to which some rules apply.
#[derive(Clone, derive_more::Debug)]
#[debug("ExternalIdentity({user:?})")]
pub(crate) struct ExternalIdentity {
    /// The issuer's host and the claim `sub`, and the location of the keys if the issuer has several. No htpasswd
    /// user has a colon in the name.
    pub(crate) user: String,
    /// The rules that apply, as users of `rights`.
    pub(crate) rules: Vec<String>,
    pub(crate) rights: Option<Arc<RuleBook>>,
    pub(crate) expires_in: Duration,
    pub(crate) token: Zeroizing<String>,
}

/// Chooses among the configured issuers, before anything is verified.
#[derive(Deserialize)]
struct IssuerClaim {
    iss: String,
}

#[derive(Deserialize)]
struct TimeAndSubject {
    exp: f64,
    sub: String,
}

impl IdentityRules {
    /// Checks the keys of each issuer once, however many rules share them.
    pub(crate) async fn check_keys(&self) {
        let mut issuers: Vec<&Arc<IssuerKeys>> = self.rules.iter().map(|rule| &rule.keys).collect();
        issuers.sort_by_key(|keys| Arc::as_ptr(keys));
        issuers.dedup_by_key(|keys| Arc::as_ptr(keys));

        let checks: Vec<_> = issuers
            .into_iter()
            .map(|keys| keys.source.check())
            .collect();
        join_all(checks).await;
    }

    /// Takes over the keys of earlier rules, since their issuers may be unreachable now.
    pub(crate) fn build(
        settings: &[IdentityRule],
        earlier: &Self,
    ) -> Result<Self, Vec<RuleMistake>> {
        let (mut rules, mut mistakes) = (Vec::<IdentityMatcher>::new(), Vec::new());
        for (number, rule) in (1..).zip(settings) {
            let known = rules.iter().chain(&earlier.rules).map(|it| &it.keys);
            match IdentityMatcher::build(rule, &known.collect::<Vec<_>>()) {
                Ok(rule) => rules.push(rule),
                Err(reason) => mistakes.push(RuleMistake::Identity {
                    rule: number,
                    reason,
                }),
            }
        }
        let scopes = settings.iter().enumerate();
        let scopes =
            scopes.map(|(index, rule)| (index.to_string(), &*rule.repositories, &*rule.actions));
        match RuleBook::of_scopes(scopes).map(Some) {
            Ok(rights) if mistakes.is_empty() => Ok(Self { rules, rights }),
            Ok(_) => Err(mistakes),
            Err(more) => Err([mistakes, more].concat()),
        }
    }

    /// Whether a password is to be verified as an identity token.
    pub(crate) fn accept(&self, password: &str) -> bool {
        let parts = Compact::parse(password.as_bytes());
        !self.rules.is_empty() && parts.is_ok_and(|parts| Header::of_issuer(parts.header).is_ok())
    }

    /// Verifies a token, and finds the rules that apply to it. The error says why there are none, for the log.
    pub(crate) async fn verify(
        &self,
        token: &str,
        as_of: SystemTime,
    ) -> Result<ExternalIdentity, TokenRefusal> {
        let compact = Compact::parse(token.as_bytes())?;
        let claims = object(compact.claims)?;
        let named: IssuerClaim = parsed(&claims)?;
        let candidates = self.keys_of(&named.iss);
        if candidates.is_empty() {
            return Err(TokenRefusal::Issuer(quoted(&named.iss)));
        }
        let signers = verifying(&candidates, &compact).await?;
        let all = all_claims(&claims)?;
        let audiences = claim_texts(all.get("aud"));
        let mut rules: Vec<_> = self.rules.iter().enumerate().collect();
        rules.retain(|(_, rule)| {
            signers.iter().any(|keys| Arc::ptr_eq(keys, &rule.keys))
                && audiences.contains(&rule.audience)
        });
        let Some(&(nearest, rule)) = rules
            .iter()
            .min_by_key(|(_, rule)| rule.differing(&all).count())
        else {
            return Err(TokenRefusal::Audience(quoted_list(audiences.iter())));
        };
        IssuerClaims::parse(compact.claims)?.verify(&rule.keys.issuer, &rule.audience, as_of)?;
        let about: TimeAndSubject = parsed(&claims)?;
        let host = named.iss.split("//").last().unwrap_or_default();
        let host = host.split('/').next().unwrap_or_default();
        let user = match signers.first().filter(|_| candidates.len() > 1) {
            Some(keys) => format!("{host}:{}@{keys}", about.sub),
            None => format!("{host}:{}", about.sub),
        };
        if let Some(claim) = rule.differing(&all).next() {
            let sent = quoted_list(claim_texts(find_claim(&all, &claim.name)).iter());
            let (item, name, wanted) = (nearest + 1, &claim.name, &claim.written);
            let nearest = format!(
                "item {item} needs {wanted:?} in the claim {name}, and the token has {sent}"
            );
            return Err(TokenRefusal::NoRule { user, nearest });
        }
        rules.retain(|(_, rule)| rule.differing(&all).next().is_none());
        let left = about.exp - since_epoch(as_of).as_secs_f64();
        Ok(ExternalIdentity {
            user,
            rules: rules.iter().map(|(index, _)| index.to_string()).collect(),
            rights: self.rights.clone(),
            expires_in: Duration::try_from_secs_f64(left.floor()).unwrap_or_default(),
            token: Zeroizing::new(token.to_owned()),
        })
    }

    /// The key sets of the rules for an issuer, each once.
    fn keys_of(&self, issuer: &str) -> Vec<&Arc<IssuerKeys>> {
        let mut found: Vec<&Arc<IssuerKeys>> = Vec::new();
        for IdentityMatcher { keys, .. } in &self.rules {
            if keys.issuer == issuer && !found.iter().any(|it| Arc::ptr_eq(it, keys)) {
                found.push(keys);
            }
        }
        found
    }
}

/// The key sets that verify the signature of a token: at least one.
async fn verifying<'a>(
    candidates: &[&'a Arc<IssuerKeys>],
    token: &Compact<'_>,
) -> Result<Vec<&'a Arc<IssuerKeys>>, TokenRefusal> {
    let mut checks = Vec::new();
    for keys in candidates {
        checks.push(keys.source.check_signature(token));
    }
    let mut refusal = TokenRefusal::from(ClaimsMistake::Issuer);
    let mut signers = Vec::new();
    for (checked, keys) in join_all(checks).await.into_iter().zip(candidates) {
        match checked {
            Ok(()) => signers.push(*keys),
            // A key set that could not be fetched may have signed the token, so that refusal (503) wins.
            Err(_other) if matches!(refusal, TokenRefusal::NoKeys) => {}
            Err(reason) => refusal = reason,
        }
    }
    if signers.is_empty() {
        return Err(refusal);
    }
    Ok(signers)
}

impl IdentityMatcher {
    fn build(rule: &IdentityRule, known: &[&Arc<IssuerKeys>]) -> Result<Self, String> {
        let issuer = rule.issuer.as_str();
        let keys = match known.iter().find(|it| {
            it.issuer == issuer && it.jwks == rule.jwks && it.connection == rule.connection
        }) {
            Some(keys) => Arc::clone(keys),
            None => Arc::new(IssuerKeys {
                issuer: issuer.to_owned(),
                jwks: rule.jwks.clone(),
                connection: rule.connection.clone(),
                source: key_source(rule).map_err(|error| error.to_string())?,
            }),
        };
        let claims = rule.claims.iter().map(|(name, pattern)| {
            let compiled = Globs::compile(GlobKind::Claim, std::slice::from_ref(pattern));
            Ok(ClaimPattern {
                name: name.clone(),
                written: pattern.clone(),
                compiled: compiled.map_err(|error| error.to_string())?,
            })
        });
        Ok(Self {
            audience: rule.audience.clone(),
            claims: claims.collect::<Result<_, String>>()?,
            keys,
        })
    }

    /// The patterns that their claims do not match. One item of a list is enough.
    fn differing(&self, claims: &Map<String, Value>) -> impl Iterator<Item = &ClaimPattern> {
        self.claims.iter().filter(move |pattern| {
            let sent = claim_texts(find_claim(claims, &pattern.name));
            !sent.iter().any(|text| pattern.compiled.matches(text))
        })
    }
}

impl KeySetSource {
    /// Verifies a signature with the published key that the token names.
    pub(super) async fn check_signature(&self, token: &Compact<'_>) -> Result<(), TokenRefusal> {
        let header = Header::of_issuer(token.header)?;
        let algorithm = header.algorithm.ok_or(TokenRefusal::Algorithm)?;
        // A published key set has no secret keys.
        if matches!(
            algorithm,
            SignatureAlgorithm::HS256 | SignatureAlgorithm::HS384 | SignatureAlgorithm::HS512
        ) {
            return Err(TokenRefusal::Algorithm);
        }
        let KeySource::Id(id) = &header.origin else {
            return Err(TokenRefusal::Untrusted("the token names none"));
        };
        let keys = match self {
            Self::File(file) => file.current().await.get(id),
            Self::Url(remote) => remote.keys_with_id(id).await.ok_or(TokenRefusal::NoKeys)?,
        };
        if keys.is_empty() {
            return Err(TokenRefusal::Untrusted(
                "the issuer's key set lacks the key that the token names",
            ));
        }
        let fits = |key: &VerificationKey| key.verify(token, algorithm);
        let is_signed = keys.iter().any(fits) || self.replaced_keys(id).await.iter().any(fits);
        is_signed.then_some(()).ok_or(TokenRefusal::Signature)
    }

    /// The keys to try after a bad signature: an issuer may replace a key and keep its id.
    pub(super) async fn replaced_keys(&self, id: &str) -> Vec<VerificationKey> {
        match self {
            Self::File(_) => Vec::new(),
            Self::Url(remote) => remote.fetched_again(id).await.unwrap_or_default(),
        }
    }
}

fn parsed<'a, T: Deserialize<'a>>(claims: &'a [u8]) -> Result<T, TokenRefusal> {
    let parsed = serde_json::from_slice(claims);
    parsed.map_err(|_other| ClaimsMistake::Malformed.into())
}

fn key_source(rule: &IdentityRule) -> Result<KeySetSource, AuthBuildError> {
    let jwks = match &rule.jwks {
        Some(Jwks::File(path)) => return Ok(KeySetSource::file(path.clone())?),
        Some(Jwks::Url(url)) => Some(url),
        None => None,
    };
    let remote = RemoteKeySet::configured(&rule.issuer, &rule.connection, jwks)?;
    Ok(KeySetSource::Url(remote))
}

#[cfg(test)]
pub(super) mod tests;
