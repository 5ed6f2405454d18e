//! Tries a registry and its login at `/v2/`, as `docker login` does. No repository is named, so a refusal is about the
//! registry or the login, and no pull is counted.

use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use roadstead_config::{MirrorCredentials, MirrorSettings};
use roadstead_http_client::{Incoming, ServerUrl};

use super::{API_VERSION, Exchange};
use crate::challenge::{AuthChallenge, BearerChallenge};
use crate::login::{Credentials, Login};
use crate::origin::Origin;
use crate::realm::RealmRule;
use crate::secrets::SentSecrets;
use crate::token::BearerToken;
use crate::{PullError, UpstreamRegistry, refusal, token};

/// For a token server that answers only with a scope. The repository need not exist.
const SOME_SCOPE: &str = "repository:roadstead/check:pull";

/// What a registry that refuses nothing has shown about the login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginTrial {
    /// The login counts.
    Accepted,
    /// The settings have none.
    NoLogin,
    /// `/v2/` is open to all.
    NotAsked,
    /// The token server refuses a request without a scope, for this reason.
    NeedsScope(String),
    /// The token cannot be told from an anonymous one.
    Undecided,
    /// The token is an anonymous one.
    Ignored,
    /// The token server redirects to this server, which gets no login.
    Redirected(String),
    /// `/v2/` is an HTML page.
    Website,
}

impl UpstreamRegistry {
    /// Whether the registry fails or limits even a request that names no content, or answers it with a web page. The caller
    /// limits the time.
    pub async fn is_down(&self) -> bool {
        match ping(&self.exchange, None).await {
            Ok(response) => {
                let status = response.status();
                status.is_server_error()
                    || status == StatusCode::TOO_MANY_REQUESTS
                    || (status.is_success() && is_page(response.headers()))
            }
            Err(error) => matches!(error, PullError::Unavailable(_)),
        }
    }

    /// Whether a registry answers, and not a firewall or an ingress in its place. The caller limits the time.
    pub async fn is_up(&self) -> bool {
        let Ok(response) = ping(&self.exchange, None).await else {
            return false;
        };
        match response.status() {
            StatusCode::UNAUTHORIZED => AuthChallenge::of(response.headers()).is_some(),
            status => status.is_success() && !is_page(response.headers()),
        }
    }

    /// Tries the login of these settings. A refusal is an error.
    pub async fn try_login(&self, settings: &MirrorSettings) -> Result<LoginTrial, PullError> {
        let exchange = &*self.exchange;
        let response = ping(exchange, None).await?;
        let is_anonymous = settings.credentials == MirrorCredentials::Anonymous;
        if response.status().is_success() {
            return Ok(match (is_page(response.headers()), is_anonymous) {
                (true, _) => LoginTrial::Website,
                (false, true) => LoginTrial::NoLogin,
                (false, false) => LoginTrial::NotAsked,
            });
        }
        let challenge = AuthChallenge::of(response.headers());
        let Some(challenge) = challenge.filter(|_| response.status() == StatusCode::UNAUTHORIZED)
        else {
            return Err(refusal::of_response(response, &SentSecrets::default())
                .await
                .error);
        };
        let header = match challenge {
            AuthChallenge::Bearer(_) if is_anonymous => return Ok(LoginTrial::NoLogin),
            AuthChallenge::Bearer(service) => {
                return Box::pin(bearer(exchange, settings, service)).await;
            }
            AuthChallenge::Basic if is_anonymous => {
                return Err(PullError::Denied("it requires a login".to_owned()));
            }
            AuthChallenge::Basic => match credentials(settings, &exchange.origin).await? {
                Credentials::Password { username, password } => {
                    crate::login::basic_login(&username, password.expose())
                }
                Credentials::IdentityToken(_) => {
                    return Err(PullError::LoginRefused(
                        "the registry takes no identity token".to_owned(),
                    ));
                }
            },
        };
        log_in(exchange, header).await
    }
}

async fn log_in(exchange: &Exchange, header: HeaderValue) -> Result<LoginTrial, PullError> {
    let sent = SentSecrets::of_header(&header);
    let response = ping(exchange, Some(header)).await?;
    if !response.status().is_success() {
        return Err(of_login(refusal::of_response(response, &sent).await.error));
    }
    if is_page(response.headers()) {
        return Ok(LoginTrial::Website);
    }
    Ok(LoginTrial::Accepted)
}

/// An empty `index.html` is no page: a registry on static hosting may answer with it.
fn is_page(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    kind.is_some_and(|it| it.to_ascii_lowercase().contains("html"))
        && headers.get(CONTENT_LENGTH).is_none_or(|it| it != "0")
        && !headers.contains_key(API_VERSION)
}

async fn ping(
    exchange: &Exchange,
    authorization: Option<HeaderValue>,
) -> Result<Response<Incoming>, PullError> {
    let url = ServerUrl::parse(&format!("{}/v2/", exchange.base));
    let url = url.map_err(|reason| PullError::Invalid(reason.to_owned()))?;
    let headers = HeaderMap::from_iter(authorization.map(|it| (AUTHORIZATION, it)));
    let request = url.request(Method::GET, headers, "");
    Ok(exchange.client.send_following_redirects(request).await?)
}

async fn bearer(
    exchange: &Exchange,
    settings: &MirrorSettings,
    service: BearerChallenge,
) -> Result<LoginTrial, PullError> {
    let url = service.url()?;
    let server = Origin::of(url.uri()).unwrap_or_else(|| exchange.origin.clone());
    if !RealmRule::new(exchange.origin.clone(), &settings.realms).allows(url.uri()) {
        return Err(PullError::LoginRefused(format!(
            "its token server {server} is on another domain; list it under realms if it may get the credentials"
        )));
    }
    let credentials = credentials(settings, &server).await?;
    let client = &exchange.client;
    let is_password = matches!(credentials, Credentials::Password { .. });
    let token = if is_password {
        token::request_with_password(client, &service, &credentials).await
    } else {
        token::request(client, &service, "", Some(&credentials)).await
    };
    let token = match token {
        Ok(token) => token,
        Err(PullError::OtherHost(server)) => return Ok(LoginTrial::Redirected(server)),
        Err(PullError::Refused(reason)) => {
            if !is_password {
                let scoped = token::request(client, &service, SOME_SCOPE, Some(&credentials)).await;
                scoped.map_err(of_token)?;
            }
            return Ok(LoginTrial::NeedsScope(reason));
        }
        Err(error) => return Err(of_login(error)),
    };
    match log_in(exchange, token.header.clone()).await? {
        LoginTrial::Accepted => Ok(judged(exchange, &service, &token).await),
        other => Ok(other),
    }
}

/// Some token servers answer a wrong password with an anonymous token. So this compares the token with an anonymous one.
async fn judged(exchange: &Exchange, service: &BearerChallenge, token: &BearerToken) -> LoginTrial {
    let subject = token.subject();
    if subject.as_deref() == Some("") {
        return LoginTrial::Ignored;
    }
    let counts = match token::request(&exchange.client, service, "", None).await {
        Ok(anonymous) => subject.is_some() && subject != anonymous.subject(),
        Err(error) => subject.is_some() || error.is_answer(),
    };
    if counts {
        LoginTrial::Accepted
    } else {
        LoginTrial::Undecided
    }
}

async fn credentials(settings: &MirrorSettings, server: &Origin) -> Result<Credentials, PullError> {
    let found = Login::new(&settings.credentials)
        .credentials(&server.to_string())
        .await;
    let found = found.map_err(PullError::LoginRefused)?;
    found.ok_or_else(|| {
        PullError::LoginRefused(format!("the credential helper has no login for {server}"))
    })
}

fn of_login(error: PullError) -> PullError {
    match error {
        PullError::Denied(reason) => PullError::LoginRefused(reason),
        other => other,
    }
}

/// `OAuth2` says 400 for an identity token that has expired or was revoked.
fn of_token(error: PullError) -> PullError {
    match error {
        PullError::Refused(reason) => PullError::LoginRefused(reason),
        other => of_login(other),
    }
}
