//! Token servers: the token specification of the CNCF registry, and `OAuth2` for identity tokens.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use percent_encoding::utf8_percent_encode;
use roadstead_http_client::{Client, Incoming, RequestError, ServerUrl, drain, redirect_target};
use serde::Deserialize;
use serde_json::Value;

use crate::challenge::BearerChallenge;
use crate::login::{Credentials, basic_login};
use crate::origin::Origin;
use crate::secrets::{RESERVED, SentSecrets};
use crate::{PullError, REQUEST_TIMEOUT, document, refusal, within};

/// Longer than the tokens of all known registries.
const LARGEST: usize = 256 << 10;

/// The lifetime of a token whose server says none, by the specification.
const LIFETIME: Duration = Duration::from_mins(1);

/// No token is used for longer, whatever its server says.
const LONGEST_LIFETIME: Duration = Duration::from_hours(24);

/// As many as the HTTP client follows.
const MAX_REDIRECTS: usize = 10;

/// A required parameter of `OAuth2` requests.
const CLIENT: &str = "roadstead";

/// A token for the registry.
#[derive(Debug)]
pub(crate) struct BearerToken {
    /// For `Authorization`.
    pub(crate) header: HeaderValue,
    /// How long it may be used: shorter than it is valid, since requests take time.
    pub(crate) lifetime: Duration,
}

impl BearerToken {
    /// The claim `sub` if this is a JWT, unverified. It is empty in an anonymous token.
    pub(crate) fn subject(&self) -> Option<String> {
        let parts: Vec<&str> = self.header.to_str().ok()?.split('.').collect();
        let [_, claims, _] = parts[..] else {
            return None;
        };
        let claims = BASE64_URL_SAFE_NO_PAD
            .decode(claims.trim_end_matches('='))
            .ok()?;
        let claims: Value = serde_json::from_slice(&claims).ok()?;
        match claims.as_object()?.get("sub") {
            None | Some(Value::Null) => Some(String::new()),
            Some(Value::String(subject)) => Some(subject.clone()),
            Some(other) => Some(other.to_string()),
        }
    }
}

#[derive(Deserialize)]
struct TokenDocument {
    token: Option<String>,
    access_token: Option<String>,
    expires_in: Option<Value>,
}

/// Asks the token server for a token. The scope may be empty.
pub(crate) async fn request(
    client: &Client,
    service: &BearerChallenge,
    scope: &str,
    credentials: Option<&Credentials>,
) -> Result<BearerToken, PullError> {
    let realm = service.url()?;
    let asking = async {
        let response = if let Some(Credentials::IdentityToken(token)) = credentials {
            // A redirect could lead the body, with the identity token, to another server.
            let request = exchange(&realm, service, scope, token.expose());
            client.send(request).await
        } else {
            let request = question(&realm, service, scope, credentials)?;
            client.send_following_redirects(request).await
        };
        Ok(response?)
    };
    receive(&realm, credentials, asking).await
}

/// Asks for a token without a scope. A redirect that would lose the password is [`PullError::OtherHost`], with its server.
pub(crate) async fn request_with_password(
    client: &Client,
    service: &BearerChallenge,
    credentials: &Credentials,
) -> Result<BearerToken, PullError> {
    let realm = service.url()?;
    let asking = async {
        let mut request = question(&realm, service, "", Some(credentials))?;
        for _ in 0..=MAX_REDIRECTS {
            let response = client.send(request.clone()).await?;
            let Some((_, next)) = redirect_target(&response, &Method::GET, request.uri())? else {
                return Ok(response);
            };
            let (scheme, host) = (next.scheme_str(), next.host());
            let is_downgraded =
                realm.uri().scheme_str() == Some("https") && scheme != Some("https");
            if host != realm.uri().host() || is_downgraded {
                let (scheme, host) = (scheme.unwrap_or_default(), host.unwrap_or_default());
                return Err(PullError::OtherHost(format!("{scheme}://{host}")));
            }
            drain(response).await;
            *request.uri_mut() = next;
        }
        Err(RequestError::TooManyRedirects.into())
    };
    receive(&realm, Some(credentials), asking).await
}

/// The token in the response of this server.
async fn receive(
    realm: &ServerUrl,
    credentials: Option<&Credentials>,
    asking: impl Future<Output = Result<Response<Incoming>, PullError>>,
) -> Result<BearerToken, PullError> {
    let asking = Box::pin(asking);
    let asking = async {
        let response = asking.await?;
        if !response.status().is_success() {
            return Err(refused(response, credentials).await);
        }
        let (_, body) = document::read(response, "token", LARGEST).await?;
        // The document has a token, which the parser's message could repeat.
        let document = serde_json::from_slice::<TokenDocument>(&body);
        let document = document.map_err(|_detail| invalid("not a JSON document"))?;
        document.into_token()
    };
    let token = within(REQUEST_TIMEOUT, asking).await;
    let server = Origin::of(realm.uri()).map_or_else(String::new, |origin| origin.to_string());
    let named = |reason: String| format!("token server {server}: {reason}");
    token.map_err(|error| match error {
        PullError::Unavailable(reason) => PullError::Unavailable(named(reason)),
        PullError::Failed(reason) => PullError::Failed(named(reason)),
        PullError::Invalid(reason) => PullError::Invalid(named(reason)),
        error => error,
    })
}

/// `GET`, with the login as Basic authorization.
fn question(
    realm: &ServerUrl,
    service: &BearerChallenge,
    scope: &str,
    credentials: Option<&Credentials>,
) -> Result<Request<Full<Bytes>>, PullError> {
    let mut query: Vec<(&str, &str)> = Vec::new();
    query.extend(service.service.as_deref().map(|name| ("service", name)));
    query.extend(scope.split_whitespace().map(|scope| ("scope", scope)));
    let mut request = Request::new(Full::default());
    if let Some(Credentials::Password { username, password }) = credentials {
        query.push(("account", username));
        let login = basic_login(username, password.expose());
        request.headers_mut().insert(AUTHORIZATION, login);
    }
    let url = with_query(realm.uri(), &form(&query));
    *request.uri_mut() = url.ok_or_else(|| invalid("unusable URL"))?;
    Ok(request)
}

/// `POST`, which exchanges an identity token.
fn exchange(
    realm: &ServerUrl,
    service: &BearerChallenge,
    scope: &str,
    token: &str,
) -> Request<Full<Bytes>> {
    let mut fields = vec![
        ("grant_type", "refresh_token"),
        ("service", service.service.as_deref().unwrap_or_default()),
        ("scope", scope),
        ("client_id", CLIENT),
        ("refresh_token", token),
    ];
    fields.retain(|field| *field != ("scope", ""));
    let body = form(&fields);
    let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, kind)]);
    realm.request(Method::POST, headers, body)
}

fn form(fields: &[(&str, &str)]) -> String {
    let encoded = fields
        .iter()
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, RESERVED)));
    encoded.collect::<Vec<_>>().join("&")
}

fn with_query(url: &Uri, added: &str) -> Option<Uri> {
    let query = match url.query() {
        Some(query) if !query.is_empty() => format!("{query}&{added}"),
        _ => added.to_owned(),
    };
    let mut parts = url.clone().into_parts();
    parts.path_and_query = Some(format!("{}?{query}", url.path()).parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// The meaning of a token server's refusal.
async fn refused(response: Response<Incoming>, credentials: Option<&Credentials>) -> PullError {
    let sent = match credentials {
        Some(Credentials::IdentityToken(token)) => SentSecrets::of_secret(token.expose()),
        Some(Credentials::Password { username, password }) => {
            SentSecrets::of_header(&basic_login(username, password.expose()))
        }
        None => SentSecrets::default(),
    };
    let kind = response.headers().get(CONTENT_TYPE);
    let is_page = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    let is_blocked = is_page && response.status() == StatusCode::FORBIDDEN;
    let refusal = refusal::of_response(response, &sent).await;
    match refusal.error {
        // The token server is missing, not the image.
        PullError::NotFound if !refusal.has_document => invalid("status 404 Not Found"),
        PullError::Denied(reason) if is_blocked => {
            PullError::Failed(format!("{reason} with an HTML page, as firewalls send it"))
        }
        error => error,
    }
}

fn invalid(reason: &str) -> PullError {
    PullError::Invalid(reason.to_owned())
}

impl TokenDocument {
    fn into_token(self) -> Result<BearerToken, PullError> {
        let texts = [self.token, self.access_token];
        let token = texts.into_iter().flatten().find(|token| !token.is_empty());
        let token = token.ok_or_else(|| invalid("no token"))?;
        let mut header = HeaderValue::try_from(format!("Bearer {token}"))
            .map_err(|_detail| invalid("a token with control characters"))?;
        header.set_sensitive(true);
        let seconds = self.expires_in.as_ref().and_then(Value::as_u64);
        let valid = seconds.filter(|seconds| *seconds > 0);
        let valid = valid.map_or(LIFETIME, Duration::from_secs);
        Ok(BearerToken {
            header,
            lifetime: valid.min(LONGEST_LIFETIME) * 9 / 10,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(document: &str) -> Result<BearerToken, PullError> {
        serde_json::from_str::<TokenDocument>(document)
            .unwrap()
            .into_token()
    }

    #[test]
    fn a_token_is_used_for_less_than_its_lifetime() {
        for (document, seconds) in [
            (r#"{"token":"a","expires_in":300}"#, 270),
            (r#"{"token":"","access_token":"a"}"#, 54),
            (r#"{"access_token":"a","token":null,"expires_in":0}"#, 54),
            (r#"{"token":"a","expires_in":"soon"}"#, 54),
            (r#"{"token":"a","expires_in":9223372036854775807}"#, 77_760),
        ] {
            let token = token(document).unwrap();
            assert_eq!(token.lifetime.as_secs(), seconds, "{document}");
            assert_eq!(token.header, "Bearer a");
            assert!(token.header.is_sensitive());
        }
        assert!(token("{}").is_err());
        assert!(token(r#"{"token":"a\nb"}"#).is_err());
    }

    #[test]
    fn the_query_of_a_realm_is_kept() {
        let url = "https://a.example/t?x=1".parse().unwrap();
        let query = form(&[("scope", "repository:a/b:pull"), ("account", "a&b")]);
        assert_eq!(
            with_query(&url, &query).unwrap(),
            "https://a.example/t?x=1&scope=repository%3Aa%2Fb%3Apull&account=a%26b"
        );
    }
}
