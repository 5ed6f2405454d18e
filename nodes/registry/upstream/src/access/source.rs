//! Gets authorizations from token servers and from the login, and tells a refused login from a refused name.

use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::Empty;
use roadstead_http_client::{Client, Incoming, drain};
use tokio::time::Instant;

use super::login_state::{LoginState, REFUSAL_PAUSE};
use super::{Access, Audience};
use crate::challenge::{AuthChallenge, BearerChallenge};
use crate::login::{Credentials, Login};
use crate::origin::Origin;
use crate::realm::RealmRule;
use crate::{PullError, PullIdentity, REQUEST_TIMEOUT, token, within};

/// Time for which an anonymous token stands in after the token server has failed a request with the login.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

pub(super) struct AccessSource {
    client: Client,
    /// The registry's `/v2/`.
    root: Uri,
    pub(super) login: Login,
    realms: RealmRule,
    pub(super) login_state: LoginState,
}

impl AccessSource {
    pub(super) fn new(client: Client, root: Uri, login: Login, realms: RealmRule) -> Self {
        Self {
            client,
            root,
            login,
            login_state: LoginState::new(realms.registry.clone()),
            realms,
        }
    }

    pub(super) async fn access(
        &self,
        audience: &Audience,
        challenge: &AuthChallenge,
    ) -> Result<Access, PullError> {
        let service = match challenge {
            AuthChallenge::Basic => return self.password(audience).await,
            AuthChallenge::Bearer(service) => service,
        };
        let scope = service.scope.as_ref().unwrap_or(&audience.scope);
        match audience.identity {
            PullIdentity::Anonymous => self.token(service, scope, None).await,
            PullIdentity::Configured => self.token_with_login(service, scope).await,
        }
    }

    /// Requests `/v2/`, which concerns no repository.
    pub(super) async fn ping(
        &self,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response<Incoming>, PullError> {
        let mut request = Request::new(Empty::<Bytes>::new());
        *request.uri_mut() = self.root.clone();
        let header = authorization.map(|value| (AUTHORIZATION, value.clone()));
        request.headers_mut().extend(header);
        let sending = async { Ok(self.client.send(request).await?) };
        within(REQUEST_TIMEOUT, sending).await
    }

    /// Fails if the registry, which has answered a request with the password by `status`, refuses that for `/v2/`, too.
    pub(super) async fn check_password(
        &self,
        password: &HeaderValue,
        status: StatusCode,
    ) -> Result<(), PullError> {
        let is_missing = status == StatusCode::NOT_FOUND;
        if is_missing && self.login_state.accepted_scope().is_some() {
            return Ok(());
        }
        self.login_state.check()?;
        let response = self.ping(Some(password)).await?;
        let found = response.status();
        drain(response).await;
        if found == StatusCode::UNAUTHORIZED || found == status && !is_missing {
            return Err(self.login_state.refuse(format!("status {found}")));
        }
        self.login_state.accept("");
        Ok(())
    }

    /// Fails if the token server refuses the login for each of these scopes. `docker login` asks for the empty one.
    pub(super) async fn check_login(
        &self,
        service: &BearerChallenge,
        scopes: &[&str],
    ) -> Result<(), PullError> {
        self.login_state.check()?;
        let Some(credentials) = self.credentials_for(service).await? else {
            return Ok(());
        };
        let mut refusal = None;
        for scope in scopes {
            match self.token(service, scope, Some(&credentials)).await {
                Ok(_) => return Ok(()),
                Err(PullError::Denied(reason) | PullError::Refused(reason)) => {
                    refusal = Some(reason);
                }
                Err(PullError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        refusal.map_or(Ok(()), |reason| Err(self.login_state.refuse(reason)))
    }

    async fn password(&self, audience: &Audience) -> Result<Access, PullError> {
        let credentials = match audience.identity {
            PullIdentity::Anonymous => None,
            PullIdentity::Configured => {
                self.login_state.check()?;
                self.credentials(&audience.server.to_string()).await?
            }
        };
        match credentials {
            None => Err(PullError::Denied("it requires a login".to_owned())),
            Some(Credentials::IdentityToken(_)) => Err(self.login_state.refuse(
                "the registry takes a user name and a password, not an identity token".to_owned(),
            )),
            Some(Credentials::Password { username, password }) => Ok(Access {
                header: crate::login::basic_login(&username, password.expose()),
                received_at: Instant::now(),
                expires_at: self.login.expires_at(),
                login_error: None,
            }),
        }
    }

    async fn token(
        &self,
        service: &BearerChallenge,
        scope: &str,
        credentials: Option<&Credentials>,
    ) -> Result<Access, PullError> {
        let token = Box::pin(token::request(&self.client, service, scope, credentials)).await?;
        let received_at = Instant::now();
        Ok(Access {
            header: token.header,
            received_at,
            expires_at: Some(received_at + token.lifetime),
            login_error: None,
        })
    }

    /// A token for the login, or else an anonymous one: public images can be pulled with a password that has expired.
    async fn token_with_login(
        &self,
        service: &BearerChallenge,
        scope: &str,
    ) -> Result<Access, PullError> {
        let mut failure = match self.log_in(service, scope).await {
            Err(failure) if !matches!(failure, PullError::Unavailable(_)) => failure,
            granted_or_unreachable => return granted_or_unreachable,
        };
        let anonymous = self.token(service, scope, None).await;
        let is_answered = anonymous.as_ref().err().is_none_or(PullError::is_answer);
        if is_answered && matches!(failure, PullError::RateLimited { .. }) {
            let reason = "its token server limits the requests with this login (status 429)";
            failure = self.login_state.refuse(reason.to_owned());
        }
        let pause = if failure.is_answer() || matches!(failure, PullError::LoginRefused(_)) {
            REFUSAL_PAUSE
        } else {
            FAILURE_PAUSE
        };
        match anonymous {
            Ok(access) => Ok(Access {
                expires_at: access.expires_at.min(Some(Instant::now() + pause)),
                login_error: Some(failure),
                ..access
            }),
            Err(_) => Err(failure),
        }
    }

    async fn log_in(&self, service: &BearerChallenge, scope: &str) -> Result<Access, PullError> {
        let _trial = self.login_state.trial().await;
        self.login_state.check()?;
        let access = self.token_of_login(service, scope).await;
        match &access {
            Ok(_) => self.login_state.accept(scope),
            // Token servers refuse an unknown repository as they refuse a wrong password.
            Err(PullError::Denied(_) | PullError::Refused(_)) => {
                let accepted = self.login_state.accepted_scope();
                let other = accepted.filter(|other| !other.is_empty() && other != scope);
                let scopes: Vec<&str> = other.as_deref().into_iter().chain([""]).collect();
                self.check_login(service, &scopes).await?;
            }
            Err(_) => {}
        }
        access
    }

    async fn token_of_login(
        &self,
        service: &BearerChallenge,
        scope: &str,
    ) -> Result<Access, PullError> {
        let credentials = self.credentials_for(service).await?;
        let access = self.token(service, scope, credentials.as_ref()).await;
        if !matches!(access, Err(PullError::Denied(_) | PullError::Refused(_))) {
            return access;
        }
        self.login.forget_if_old();
        // Another request may have renewed them, too.
        let renewed = self.credentials_for(service).await?;
        if renewed == credentials {
            return access;
        }
        self.token(service, scope, renewed.as_ref()).await
    }

    /// The credentials, if this token server may get them.
    async fn credentials_for(
        &self,
        service: &BearerChallenge,
    ) -> Result<Option<Credentials>, PullError> {
        let url = service.url()?;
        let server = Origin::of(url.uri()).map_or_else(String::new, |origin| origin.to_string());
        if !self.realms.allows(url.uri()) {
            return Err(self.login_state.refuse(format!(
                "its token server {server} is on another domain; list it under realms if it may get the credentials"
            )));
        }
        self.credentials(&server).await
    }

    async fn credentials(&self, server: &str) -> Result<Option<Credentials>, PullError> {
        let credentials = Box::pin(self.login.credentials(server)).await;
        credentials.map_err(|reason| self.login_state.refuse(reason))
    }
}
