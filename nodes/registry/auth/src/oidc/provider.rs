//! Requests to the provider: its metadata, the tokens for a code, and the claims of a user.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_config::{OidcClientAuth, OidcSettings};
use roadstead_http_client::ServerUrl;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use super::error::known_code;
use super::user::UserClaims;
use super::{OidcCallback, OidcError, PendingLogin};
use crate::error::AuthBuildError;
use crate::token::{IssuerClient, discovery_url, other_issuer};

/// The time limit of one request. All requests of a login must end before a proxy gives up on it.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a response at most: enough for thousands of groups.
const MAX_BYTES: usize = 512 << 10;
/// Concurrent requests are limited, since visitors without a login cause them.
const AT_ONCE: usize = 32;
/// The metadata is fetched again as often as the keys are.
const METADATA_FOR: Duration = Duration::from_mins(5);
/// Logins that waited for a failed fetch share its result.
const FAILURE_FOR: Duration = Duration::from_secs(2);

/// Unreserved characters stay, since some providers do not decode the client's credentials.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

const METADATA: &str = "openid-configuration";
const TOKEN: &str = "token endpoint";
const USER_INFO: &str = "userinfo endpoint";

type Discovered = Result<Arc<Endpoints>, OidcError>;

#[derive(Debug)]
pub(super) struct Provider {
    pub(super) settings: OidcSettings,
    pub(super) client: IssuerClient,
    pub(super) discovery: ServerUrl,
    /// The last result of fetching the provider's metadata, and the time until which it is used.
    discovered: Mutex<Option<(Instant, Discovered)>>,
    requests: Semaphore,
}

/// OIDC Discovery 1.0, section 3, and RFC 9207.
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    authorization_response_iss_parameter_supported: Option<bool>,
}

#[derive(Debug)]
struct Endpoints {
    authorization: ServerUrl,
    token: ServerUrl,
    user_info: Option<ServerUrl>,
    takes_basic: bool,
    names_itself: bool,
}

#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) id_token: String,
    access_token: String,
}

impl Provider {
    /// Sends no request: the provider's image may come from this registry.
    pub(super) fn new(settings: OidcSettings) -> Result<Self, AuthBuildError> {
        Ok(Self {
            discovery: discovery_url(settings.issuer.as_str(), &settings.connection)
                .map_err(AuthBuildError::Issuer)?,
            client: IssuerClient::new(&settings.connection).map_err(AuthBuildError::Provider)?,
            settings,
            discovered: Mutex::default(),
            requests: Semaphore::new(AT_ONCE),
        })
    }

    pub(super) async fn authorization_url(
        &self,
        login: &PendingLogin,
    ) -> Result<String, OidcError> {
        let endpoints = self.endpoints().await?;
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", &login.redirect_uri),
            ("scope", &self.settings.scopes.join(" ")),
            ("state", &login.state),
            ("nonce", &login.nonce),
            ("code_challenge", &login.challenge()),
            ("code_challenge_method", "S256"),
        ]);
        let uri = endpoints.authorization.uri();
        let separator = if uri.query().is_some() { '&' } else { '?' };
        Ok(format!("{uri}{separator}{query}"))
    }

    /// Exchanges the code for tokens (RFC 6749, sections 2.3.1 and 4.1.3).
    pub(super) async fn redeem(
        &self,
        callback: OidcCallback<'_>,
        login: &PendingLogin,
    ) -> Result<Tokens, OidcError> {
        let endpoints = self.endpoints().await?;
        let is_named = endpoints.names_itself || !callback.issuer.is_empty();
        if is_named && callback.issuer != self.settings.issuer.as_str() {
            return Err(OidcError::OtherIssuer);
        }
        if callback.code.is_empty() {
            return Err(OidcError::Declined("no code"));
        }
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", callback.code),
            ("redirect_uri", &login.redirect_uri),
            ("code_verifier", &login.verifier),
        ];
        let (id, secret) = (
            self.settings.client_id.as_str(),
            self.settings.client_secret.expose(),
        );
        let authorization = if endpoints.takes_basic {
            let pair = format!("{}:{}", encode(id), encode(secret));
            Some(format!("Basic {}", STANDARD.encode(pair)))
        } else {
            fields.extend([("client_id", id), ("client_secret", secret)]);
            None
        };
        self.fetch(TOKEN, &endpoints.token, authorization, Some(form(&fields)))
            .await
    }

    /// `None` if the provider has no such endpoint.
    pub(super) async fn user_info(&self, tokens: &Tokens) -> Result<Option<UserClaims>, OidcError> {
        let endpoints = self.endpoints().await?;
        let Some(url) = &endpoints.user_info else {
            return Ok(None);
        };
        let bearer = format!("Bearer {}", tokens.access_token);
        self.fetch(USER_INFO, url, Some(bearer), None)
            .await
            .map(Some)
    }

    async fn endpoints(&self) -> Discovered {
        let mut known = self.discovered.lock().await;
        if let Some((until, discovered)) = &*known
            && Instant::now() < *until
        {
            return discovered.clone();
        }
        let fetched = self.fetch(METADATA, &self.discovery, None, None).await;
        let discovered = fetched.and_then(|metadata| self.check(metadata));
        let kept = if discovered.is_ok() {
            METADATA_FOR
        } else {
            FAILURE_FOR
        };
        *known = Some((Instant::now() + kept, discovered.clone()));
        discovered
    }

    fn check(&self, metadata: DiscoveryDocument) -> Discovered {
        if metadata.issuer != self.settings.issuer.as_str() {
            return Err(unusable(METADATA, other_issuer(&metadata.issuer)));
        }
        let url = |text: &str| {
            let is_safe = |url: &ServerUrl| url.is_https() || !self.discovery.is_https();
            let url = ServerUrl::parse(text).ok().filter(is_safe);
            url.ok_or_else(|| unusable(METADATA, "an endpoint is not an https URL"))
        };
        let methods = metadata.token_endpoint_auth_methods_supported;
        Ok(Arc::new(Endpoints {
            authorization: url(&metadata.authorization_endpoint)?,
            token: url(&metadata.token_endpoint)?,
            user_info: metadata.userinfo_endpoint.as_deref().map(url).transpose()?,
            takes_basic: match self.settings.client_auth {
                Some(method) => method == OidcClientAuth::Basic,
                None => {
                    methods.is_none_or(|all| all.iter().any(|one| one == "client_secret_basic"))
                }
            },
            names_itself: metadata.authorization_response_iss_parameter_supported == Some(true),
        }))
    }

    /// Posts a form, or gets a document without one.
    async fn fetch<T: DeserializeOwned>(
        &self,
        endpoint: &'static str,
        url: &ServerUrl,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<T, OidcError> {
        let _slot = self
            .requests
            .try_acquire()
            .map_err(|_full| OidcError::Busy)?;
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        if let Some(authorization) = authorization {
            let mut value = HeaderValue::try_from(authorization)
                .map_err(|_invalid| unusable(endpoint, "the access token is malformed"))?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        let request = match form {
            Some(form) => {
                let media_type = HeaderValue::from_static("application/x-www-form-urlencoded");
                headers.insert(header::CONTENT_TYPE, media_type);
                url.request(Method::POST, headers, form)
            }
            None => url.request(Method::GET, headers, ""),
        };
        let response = Box::pin(self.client.http.fetch(request, TIMEOUT, MAX_BYTES)).await;
        let response = response.map_err(|error| {
            let hint = error.authority_hint("ui.oidc.cacert");
            unusable(endpoint, format!("{url}: {error}{hint}"))
        })?;
        if response.status() != StatusCode::OK {
            return Err(refusal(endpoint, response.status(), response.body()));
        }
        // The message of serde may quote a token.
        serde_json::from_slice(response.body()).map_err(|_other| {
            unusable(endpoint, "its response is not the JSON that OIDC specifies")
        })
    }
}

fn refusal(endpoint: &'static str, status: StatusCode, body: &[u8]) -> OidcError {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = known_code(document["error"].as_str().unwrap_or_default());
    let is_outage = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    let remedy = match (endpoint, code) {
        (TOKEN, "invalid_grant") => return OidcError::Declined(code),
        _ if is_outage => "the provider has a failure or is overloaded",
        (TOKEN, _) => {
            "check clientid and clientsecret in ui.oidc; a client that is registered for client_secret_post needs that in ui.oidc.clientauth"
        }
        (USER_INFO, _) => {
            "if the ID token has all claims, as with AD FS, set ui.oidc.userinfo: false"
        }
        _ => {
            "check ui.oidc.issuer, or set ui.oidc.discovery if the document is not below the issuer's URL"
        }
    };
    unusable(endpoint, format!("it answered {status} ({code}); {remedy}"))
}

fn unusable(endpoint: &'static str, reason: impl Into<String>) -> OidcError {
    let reason = reason.into();
    OidcError::Provider { endpoint, reason }
}

fn encode(text: &str) -> impl Display {
    utf8_percent_encode(text, ENCODED)
}

fn form(fields: &[(&str, &str)]) -> String {
    let pairs = fields
        .iter()
        .map(|(name, value)| format!("{name}={}", encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::settings;
    use super::*;

    #[test]
    fn metadata_of_another_issuer_or_without_tls_is_refused() {
        let provider = Provider::new(settings("secret")).unwrap();
        let check = |key: &str, value: Value| {
            let url = provider.settings.issuer.as_str();
            let mut metadata =
                json!({"issuer": url, "authorization_endpoint": url, "token_endpoint": url});
            metadata[key] = value;
            provider.check(serde_json::from_value(metadata).unwrap())
        };
        for key in [
            "issuer",
            "authorization_endpoint",
            "token_endpoint",
            "userinfo_endpoint",
        ] {
            assert!(check(key, json!("http://id.example")).is_err(), "{key}");
        }
        let methods = "token_endpoint_auth_methods_supported";
        assert!(check(methods, Value::Null).unwrap().takes_basic);
        assert!(
            !check(methods, json!(["client_secret_post"]))
                .unwrap()
                .takes_basic
        );
    }
}
