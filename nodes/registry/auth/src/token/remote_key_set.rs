//! A key set (JWKS) that is fetched from a URL: when a token first needs it and again every few minutes, so that keys
//! rotate without a restart. While it cannot be fetched, the last valid one is used.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use roadstead_config::{HttpUrl, IssuerConnection};
use roadstead_http_client::{RequestError, ServerUrl};
use roadstead_util::{Alarm, Flight, Problem};
use serde::Deserialize;
use tokio::time::Instant;

use super::issuer::{IssuerClient, discovery_url, other_issuer};
use super::jwks::{self, JwksMistake};
use super::key::{KeySet, VerificationKey};
use crate::error::TokenMistake;

/// After this time the set is fetched again, while requests use the present one.
const REFRESH_AFTER: Duration = Duration::from_mins(5);
/// After this time requests wait for a new set: after a quiet night, the old one may hold keys that were withdrawn.
const WAIT_AFTER: Duration = Duration::from_mins(15);
/// The shortest time between two fetches, even for tokens with unknown key ids or bad signatures.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The time limit of one request, including its body.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of a set at most.
const MAX_BYTES: usize = 1 << 20;

type FetchKeySet = Arc<dyn Fn() -> BoxFuture<'static, Result<Vec<u8>, FetchError>> + Send + Sync>;

/// Why a set could not be fetched. Names no part of the URL: it may hold credentials.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("{0}{hint}", hint = .0.authority_hint("cacert of the issuer's settings, or in SSL_CERT_FILE"))]
    Request(#[from] RequestError),
    #[error("the status is {0}, not 200")]
    Status(u16),
    #[error(
        "the status is {0}: the server wants a bearer token that may read the keys; in access.identities, tokenfile names it"
    )]
    Unauthorized(u16),
    #[error("{0}")]
    TokenFile(String),
    #[error(
        "the keys are at {0}, which wants a bearer token; tokenfile is sent only to a configured host, so write that URL in jwks"
    )]
    Elsewhere(String),
    #[error("the issuer's openid-configuration cannot be used: {0}")]
    Discovery(String),
    #[error(transparent)]
    Invalid(#[from] JwksMistake),
    #[error("the key set could not be parsed")]
    Panicked,
}

#[derive(derive_more::Debug)]
#[debug("RemoteKeySet")]
pub(crate) struct RemoteKeySet {
    /// For the log.
    name: Arc<str>,
    fetch: FetchKeySet,
    state: Arc<Mutex<KeySetState>>,
}

#[derive(Default)]
struct KeySetState {
    keys: Option<Arc<KeySet>>,
    fetched: Option<Instant>,
    attempted: Option<Instant>,
    fetching: Option<Flight<()>>,
    /// The last fetch has failed.
    alarm: Alarm,
}

impl RemoteKeySet {
    pub(crate) fn new(url: &str) -> Result<Self, TokenMistake> {
        let parsed = ServerUrl::parse(url).map_err(TokenMistake::Url)?;
        if !parsed.is_https() {
            tracing::warn!(
                "auth.token.jwks is fetched over plain http: an attacker on the network can replace the keys and sign tokens"
            );
        }
        let client = IssuerClient::new(&IssuerConnection::default())?;
        Ok(Self::at(parsed, "auth.token.jwks", client))
    }

    /// The key set at the URL `jwks`, or else the one that the issuer names in its metadata. Blocks.
    pub(crate) fn configured(
        issuer: &str,
        connection: &IssuerConnection,
        jwks: Option<&HttpUrl>,
    ) -> Result<Self, TokenMistake> {
        let client = IssuerClient::new(connection)?;
        let Some(jwks) = jwks else {
            let url = discovery_url(issuer, connection).map_err(TokenMistake::Url)?;
            return Ok(Self::of_issuer(issuer, url, client));
        };
        let url = ServerUrl::parse(jwks.as_str()).map_err(TokenMistake::Url)?;
        let name = format!("access.identities[].jwks ({jwks})");
        Ok(Self::at(url, &name, client))
    }

    fn at(url: ServerUrl, name: &str, client: IssuerClient) -> Self {
        let fetch = move || fetch(client.clone(), url.clone()).boxed();
        Self::with(name, Arc::new(fetch))
    }

    /// The keys that an issuer names in its metadata at `url` (OIDC Discovery 1.0, section 4).
    pub(crate) fn of_issuer(issuer: &str, url: ServerUrl, client: IssuerClient) -> Self {
        let own = issuer.to_owned();
        let fetch = move || discover(client.clone(), url.clone(), own.clone()).boxed();
        Self::with(&format!("the key set of {issuer}"), Arc::new(fetch))
    }

    fn with(name: &str, fetch: FetchKeySet) -> Self {
        Self {
            name: name.into(),
            fetch,
            state: Arc::default(),
        }
    }

    /// The keys with this id. An unknown id makes it fetch the set again. `None` while there is no set.
    pub(crate) async fn keys_with_id(&self, id: &str) -> Option<Vec<VerificationKey>> {
        self.refresh_if_old().await;
        let found = self.state.lock().keys.as_ref().map(|keys| keys.get(id));
        match found {
            Some(found) if !found.is_empty() => Some(found),
            _ => self.fetched_again(id).await,
        }
    }

    /// The keys with this id after another fetch, unless the last one was a moment ago.
    pub(crate) async fn fetched_again(&self, id: &str) -> Option<Vec<VerificationKey>> {
        if let Some(fetching) = self.refresh() {
            fetching.wait().await;
        }
        self.state.lock().keys.as_ref().map(|keys| keys.get(id))
    }

    /// Fetches a set that no client has needed yet, or whose last fetch has failed. Clients do not wait for this attempt, and
    /// it delays none of theirs.
    pub(crate) async fn check(&self) {
        let began = Instant::now();
        if self.state.lock().is_proven() {
            return;
        }

        let fetched = fetch_and_parse((self.fetch)()).await;
        let mut state = self.state.lock();
        // A client's fetch has brought a newer set meanwhile, which may lack a withdrawn key.
        if state.fetched < Some(began) {
            state.settle(&self.name, fetched);
        }
    }

    async fn refresh_if_old(&self) {
        let age = self.state.lock().fetched.map(|fetched| fetched.elapsed());
        if age.is_none_or(|age| age < REFRESH_AFTER) {
            return;
        }
        if let Some(fetching) = self.refresh()
            && age.is_some_and(|age| age >= WAIT_AFTER)
        {
            fetching.wait().await;
        }
    }

    /// Starts to fetch the set, unless the last attempt was a moment ago. Returns the fetch under way.
    fn refresh(&self) -> Option<Flight<()>> {
        let mut state = self.state.lock();
        if state.fetching.as_ref().is_some_and(Flight::is_running) {
            return state.fetching.clone();
        }
        if state
            .attempted
            .is_some_and(|attempted| attempted.elapsed() < MIN_INTERVAL)
        {
            return None;
        }
        state.attempted = Some(Instant::now());
        let (fetch, shared) = ((self.fetch)(), Arc::clone(&self.state));
        let name = Arc::clone(&self.name);
        let fetching = Flight::spawn(async move {
            let fetched = fetch_and_parse(fetch).await;
            let mut state = shared.lock();
            state.fetching = None;
            state.settle(&name, fetched);
        });
        state.fetching = Some(fetching.clone());
        Some(fetching)
    }
}

impl KeySetState {
    fn is_proven(&self) -> bool {
        self.keys.is_some() && !self.alarm.is_raised()
    }

    fn settle(&mut self, name: &str, fetched: Result<KeySet, FetchError>) {
        let error = match fetched {
            Ok(keys) => {
                self.keys = Some(Arc::new(keys));
                self.fetched = Some(Instant::now());
                return self.alarm.clear();
            }
            Err(error) => error,
        };

        let effect = if self.keys.is_some() {
            "Logins may fail"
        } else {
            "Logins fail"
        };
        let sentence = format!("{effect}, since {name} cannot be fetched: {error}");
        if !self.alarm.raise(Problem::warning("logins", sentence)) {
            return;
        }

        if self.keys.is_some() {
            tracing::warn!(%error, "{name} cannot be fetched; using the last key set");
        } else {
            tracing::error!(%error, "{name} cannot be fetched; tokens signed with its keys are refused");
        }
    }
}

/// Fetches and parses a key set once, for `roadstead check --connect`: the one at `jwks`, or else the issuer's.
pub async fn try_key_set(
    issuer: &str,
    connection: &IssuerConnection,
    jwks: Option<&HttpUrl>,
) -> Result<(), String> {
    let set = RemoteKeySet::configured(issuer, connection, jwks).map_err(|it| it.to_string())?;
    let fetched = fetch_and_parse((set.fetch)()).await;
    fetched.map(drop).map_err(|error| error.to_string())
}

async fn fetch_and_parse(
    fetch: BoxFuture<'static, Result<Vec<u8>, FetchError>>,
) -> Result<KeySet, FetchError> {
    let content = fetch.await?;
    let parsed = tokio::task::spawn_blocking(move || jwks::parse(&content)).await;
    Ok(parsed.map_err(|_panicked| FetchError::Panicked)??)
}

async fn fetch(client: IssuerClient, url: ServerUrl) -> Result<Vec<u8>, FetchError> {
    let headers = client.headers().await.map_err(FetchError::TokenFile)?;
    let request = url.request(Method::GET, headers, "");
    let response = client.http.fetch(request, TIMEOUT, MAX_BYTES).await?;
    match response.status().as_u16() {
        200 => Ok(response.into_body().into()),
        status @ (401 | 403) => Err(FetchError::Unauthorized(status)),
        status => Err(FetchError::Status(status)),
    }
}

#[derive(Deserialize)]
struct ProviderMetadata {
    issuer: String,
    jwks_uri: String,
}

/// Fetches the key set that an issuer names.
async fn discover(
    mut client: IssuerClient,
    url: ServerUrl,
    issuer: String,
) -> Result<Vec<u8>, FetchError> {
    let unusable = |reason: &str| FetchError::Discovery(reason.to_owned());
    let metadata = fetch(client.clone(), url.clone()).await?;
    let metadata: ProviderMetadata = serde_json::from_slice(&metadata)
        .map_err(|_other| unusable("it is not JSON with issuer and jwks_uri"))?;
    if metadata.issuer != issuer {
        return Err(FetchError::Discovery(other_issuer(&metadata.issuer)));
    }
    let keys = ServerUrl::parse(&metadata.jwks_uri).ok();
    let keys = keys.filter(|keys| keys.is_https() || !url.is_https());
    let keys = keys.ok_or_else(|| unusable("its jwks_uri is not an https URL"))?;
    let is_elsewhere = keys.uri().authority() != url.uri().authority();
    let withholds_token = is_elsewhere && client.token_file.take().is_some();
    match fetch(client, keys.clone()).await {
        Err(FetchError::Unauthorized(_)) if withholds_token => {
            Err(FetchError::Elsewhere(keys.to_string()))
        }
        fetched => fetched,
    }
}

#[cfg(test)]
mod tests;
