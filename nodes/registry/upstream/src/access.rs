//! The authorization of requests: tokens and passwords by server and repository, shared by all requests.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_http_client::Client;
use roadstead_oci::Name;
use roadstead_util::Flight;
use tokio::time::Instant;

use crate::challenge::{AuthChallenge, BearerChallenge};
use crate::login::{Credentials, Login};
use crate::origin::Origin;
use crate::realm::RealmRule;
use crate::{PullError, PullIdentity, token};

/// Repositories whose tokens are kept. A token takes a few kilobytes, and is cheap to get again.
const MAX_GRANTS: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

/// After a refusal the login is not tried again for this time: registries lock accounts after several failures.
const REFUSAL_PAUSE: Duration = Duration::from_mins(1);

/// Authorizations older than this may have expired before their time.
const DOUBTFUL_AFTER: Duration = Duration::from_mins(1);

/// The requests that one authorization is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Audience {
    pub(crate) identity: PullIdentity,
    pub(crate) server: Origin,
    pub(crate) repository: Name,
}

/// The authorization of a request.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    pub(crate) header: HeaderValue,
    received_at: Instant,
    /// `None`: until it is refused.
    expires_at: Option<Instant>,
    /// The login did not work, and this token is an anonymous one. If it is not sufficient, this is the error.
    pub(crate) login_error: Option<PullError>,
}

impl Access {
    fn is_valid(&self) -> bool {
        self.expires_at.is_none_or(|end| Instant::now() < end)
    }

    /// Whether a refusal may mean that it has expired. Amazon's registries then say 403 or 400, without a challenge.
    pub(crate) fn is_doubtful(&self) -> bool {
        self.received_at.elapsed() >= DOUBTFUL_AFTER
    }

    fn is_password(&self) -> bool {
        self.header.as_bytes().starts_with(b"Basic ")
    }
}

type SharedAccess = Flight<Result<Access, PullError>>;

async fn wait(access: SharedAccess) -> Result<Access, PullError> {
    let stopped = || PullError::Unavailable("the request for a token was stopped".to_owned());
    access.wait().await.ok_or_else(stopped)?
}

/// How requests of an audience are authorized.
#[derive(Clone)]
struct Grant {
    challenge: AuthChallenge,
    access: SharedAccess,
}

impl Grant {
    /// Whether a request whose authorization was refused, or has expired, can use this one.
    fn replaces(&self, refused: Option<&Access>) -> bool {
        let is_other = |access: &Access| refused.is_none_or(|it| it.header != access.header);
        self.access.is_running()
            || matches!(self.access.peek(), Some(Ok(access)) if is_other(&access) && access.is_valid())
    }
}

/// Answers challenges, and remembers the answers.
pub(crate) struct Authorizer {
    source: Arc<AccessSource>,
    grants: Mutex<LruCache<Audience, Grant>>,
}

impl Authorizer {
    pub(crate) fn new(client: Client, login: Login, realms: RealmRule) -> Self {
        let source = AccessSource {
            client,
            login,
            realms,
            refusal: Mutex::new(None),
        };
        Self {
            source: Arc::new(source),
            grants: Mutex::new(LruCache::new(MAX_GRANTS)),
        }
    }

    /// Whether there is a login. Without one, both identities are the same.
    pub(crate) fn has_login(&self) -> bool {
        !matches!(self.source.login, Login::None)
    }

    /// The authorization that earlier requests needed, renewed if it has expired.
    pub(crate) async fn known(&self, audience: &Audience) -> Result<Option<Access>, PullError> {
        let Some(grant) = self.grants.lock().get(audience).cloned() else {
            return Ok(None);
        };
        if !grant.access.is_running() && !matches!(grant.access.peek(), Some(Ok(_))) {
            // The registry may name another token server by now.
            return Ok(None);
        }
        let access = wait(grant.access).await?;
        if access.is_valid() {
            return Ok(Some(access));
        }
        let renewed = self.grant(audience, grant.challenge, Some(&access));
        wait(renewed).await.map(Some)
    }

    /// The authorization that a response asks for. `None`: the server refused the only one.
    pub(crate) async fn respond(
        &self,
        audience: &Audience,
        challenge: Option<AuthChallenge>,
        refused: Option<&Access>,
    ) -> Result<Option<Access>, PullError> {
        let known = || Some(self.grants.lock().get(audience)?.challenge.clone());
        let Some(challenge) = challenge.or_else(known) else {
            return Ok(None);
        };
        if refused.is_some_and(Access::is_password) {
            self.source.login.forget_if_old();
        }
        let access = wait(self.grant(audience, challenge, refused)).await?;
        let is_new = refused.is_none_or(|refused| refused.header != access.header);
        Ok(Some(access).filter(|_| is_new))
    }

    /// Gets an authorization. Concurrent requests share it.
    fn grant(
        &self,
        audience: &Audience,
        challenge: AuthChallenge,
        refused: Option<&Access>,
    ) -> SharedAccess {
        let mut grants = self.grants.lock();
        if let Some(grant) = grants.get(audience).filter(|grant| grant.replaces(refused)) {
            return grant.access.clone();
        }
        let (source, requested) = (Arc::clone(&self.source), audience.clone());
        let answered = challenge.clone();
        // The request that began may be gone before the token is there; the next one uses it.
        let access = Flight::spawn(async move { source.access(&requested, &answered).await });
        let grant = Grant {
            challenge,
            access: access.clone(),
        };
        grants.put(audience.clone(), grant);
        access
    }
}

/// Gets authorizations from token servers, and from the login.
struct AccessSource {
    client: Client,
    login: Login,
    realms: RealmRule,
    /// The last refusal of the login.
    refusal: Mutex<Option<(Instant, PullError)>>,
}

impl AccessSource {
    async fn access(
        &self,
        audience: &Audience,
        challenge: &AuthChallenge,
    ) -> Result<Access, PullError> {
        let service = match challenge {
            AuthChallenge::Basic => return self.password(audience).await,
            AuthChallenge::Bearer(service) => service,
        };
        let scope = match &service.scope {
            Some(scope) => scope.clone(),
            None => format!("repository:{}:pull", audience.repository),
        };
        match audience.identity {
            PullIdentity::Anonymous => self.token(service, &scope, None).await,
            PullIdentity::Configured => self.token_with_login(service, &scope).await,
        }
    }

    async fn password(&self, audience: &Audience) -> Result<Access, PullError> {
        let credentials = match audience.identity {
            PullIdentity::Anonymous => None,
            PullIdentity::Configured => self.credentials(&audience.server.to_string()).await?,
        };
        match credentials {
            None => Err(PullError::Denied("it requires a login".to_owned())),
            Some(Credentials::IdentityToken(_)) => Err(PullError::LoginRefused(
                "the registry takes a user name and a password, not an identity token".to_owned(),
            )),
            Some(Credentials::Password { username, password }) => Ok(Access {
                header: token::basic(&username, password.expose()),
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
        let token = token::request(&self.client, service, scope, credentials).await?;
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
        let refused = match self.log_in(service, scope).await {
            Err(refused @ (PullError::LoginRefused(_) | PullError::Denied(_))) => refused,
            other => return other,
        };
        match self.token(service, scope, None).await {
            Ok(access) => Ok(Access {
                expires_at: access.expires_at.min(Some(Instant::now() + REFUSAL_PAUSE)),
                login_error: Some(refused),
                ..access
            }),
            Err(_) => Err(refused),
        }
    }

    async fn log_in(&self, service: &BearerChallenge, scope: &str) -> Result<Access, PullError> {
        if let Some((at, error)) = &*self.refusal.lock()
            && at.elapsed() < REFUSAL_PAUSE
        {
            return Err(error.clone());
        }
        let access = self.token_of_login(service, scope).await;
        if let Err(error @ PullError::LoginRefused(reason)) = &access {
            let registry = self.realms.registry();
            tracing::warn!(%registry, %reason, "login at the mirrored registry does not work; pulling only public images");
            *self.refusal.lock() = Some((Instant::now(), error.clone()));
        }
        access
    }

    async fn token_of_login(
        &self,
        service: &BearerChallenge,
        scope: &str,
    ) -> Result<Access, PullError> {
        let url = service.url()?;
        let server = Origin::of(url.uri()).map_or_else(String::new, |origin| origin.to_string());
        if !self.realms.allows(url.uri()) {
            return Err(PullError::LoginRefused(format!(
                "its token server {server} is on another domain; list it under realms if it may get the credentials"
            )));
        }
        let credentials = self.credentials(&server).await?;
        let access = self.token(service, scope, credentials.as_ref()).await;
        if !matches!(access, Err(PullError::LoginRefused(_))) {
            return access;
        }
        self.login.forget_if_old();
        // Another request may have renewed them, too.
        let renewed = self.credentials(&server).await?;
        if renewed == credentials {
            return access;
        }
        self.token(service, scope, renewed.as_ref()).await
    }

    async fn credentials(&self, server: &str) -> Result<Option<Credentials>, PullError> {
        let credentials = self.login.credentials(server).await;
        credentials.map_err(PullError::LoginRefused)
    }
}
