//! The authorization of requests: tokens and passwords by server and repository, shared by all requests.

mod login_state;
mod source;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, StatusCode, Uri};
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_config::MirrorCredentials;
use roadstead_http_client::{Client, drain};
use roadstead_util::Flight;
use tokio::time::Instant;

use crate::challenge::AuthChallenge;
use crate::login::Login;
use crate::origin::Origin;
use crate::realm::RealmRule;
use crate::{PullError, PullIdentity};
use source::AccessSource;

/// Repositories whose tokens are kept. A token takes a few kilobytes, and is cheap to get again.
const MAX_GRANTS: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

/// Time for which the response to `/v2/` is remembered.
const ROOT_KNOWN_FOR: Duration = Duration::from_mins(1);

/// Authorizations older than this may have expired before their time.
const MAYBE_STALE_AFTER: Duration = Duration::from_mins(1);

/// The requests that one authorization is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Audience {
    pub(crate) identity: PullIdentity,
    pub(crate) server: Origin,
    /// For a token, unless the challenge names one.
    pub(crate) scope: String,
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
    pub(crate) fn may_be_stale(&self) -> bool {
        self.is_password() || self.received_at.elapsed() >= MAYBE_STALE_AFTER
    }

    pub(crate) fn is_password(&self) -> bool {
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
    /// The challenge of `/v2/`, with the time of that response.
    root: Mutex<Option<(Instant, Option<AuthChallenge>)>>,
}

impl Authorizer {
    pub(crate) fn new(client: Client, root: Uri, login: Login, realms: RealmRule) -> Self {
        Self {
            source: Arc::new(AccessSource::new(client, root, login, realms)),
            root: Mutex::new(None),
            grants: Mutex::new(LruCache::new(MAX_GRANTS)),
        }
    }

    pub(crate) fn is_login_refused(&self) -> bool {
        self.source.login_state.is_refused()
    }

    pub(crate) fn replace_login(&self, login: &MirrorCredentials) {
        self.source.login.replace(login);
        self.source.login_state.forget();
        self.grants.lock().clear();
    }

    /// Whether there is a login. Without one, both identities are the same.
    pub(crate) fn has_login(&self) -> bool {
        !self.source.login.is_anonymous()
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
        // During the pause after a refusal, public images are requested without the password.
        if grant.challenge == AuthChallenge::Basic && self.source.login_state.check().is_err() {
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
        // Harbor answers any refused authorization with `Basic`, also a token.
        let has_token = refused.is_some_and(|refused| !refused.is_password());
        let challenge = challenge.filter(|it| !has_token || *it != AuthChallenge::Basic);
        let Some(challenge) = challenge.or_else(|| self.known_challenge(audience)) else {
            return Ok(None);
        };
        if refused.is_some_and(Access::is_password) {
            self.source.login.forget_if_old();
        }
        let access = wait(self.grant(audience, challenge, refused)).await?;
        if access.is_password() {
            self.source.login_state.check()?;
        }
        let is_new = refused.is_none_or(|refused| refused.header != access.header);
        Ok(is_new.then_some(access))
    }

    /// Fails if the registry's last word on an authorized request is due to the login, and not to the name.
    pub(crate) async fn check_refusal(
        &self,
        audience: &Audience,
        access: &Access,
        status: StatusCode,
        challenge: Option<&AuthChallenge>,
    ) -> Result<(), PullError> {
        if access.is_password() {
            if !matches!(status.as_u16(), 400 | 401 | 403 | 404) {
                return Ok(());
            }
            return self.source.check_password(&access.header, status).await;
        }
        if status != StatusCode::UNAUTHORIZED || challenge != Some(&AuthChallenge::Basic) {
            return Ok(());
        }
        // The registry may have changed to passwords: the next request finds out.
        let grant = self.grants.lock().pop(audience);
        let has_login = audience.identity == PullIdentity::Configured;
        match grant.map(|grant| grant.challenge) {
            // Harbor's token server answers a wrong password with an anonymous token, unless the scope is empty.
            Some(AuthChallenge::Bearer(service)) if has_login && access.login_error.is_none() => {
                self.source.check_login(&service, &[""]).await
            }
            _ => Ok(()),
        }
    }

    /// The challenge of `/v2/`. Some registries send no other, and answer 404 to requests without authorization.
    /// Fails if it is unknown whether `/v2/` has a challenge.
    pub(crate) async fn ask_root(&self) -> Result<Option<AuthChallenge>, PullError> {
        let known = self.root.lock().clone();
        if let Some((_, challenge)) = known.filter(|(at, _)| at.elapsed() < ROOT_KNOWN_FOR) {
            return Ok(challenge);
        }
        let response = self.source.ping(None).await?;
        let (status, mut challenge) = (response.status(), AuthChallenge::of(response.headers()));
        drain(response).await;
        if let Some(AuthChallenge::Bearer(service)) = &mut challenge {
            service.scope = None;
        }
        if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
            *self.root.lock() = Some((Instant::now(), challenge.clone()));
        } else if challenge.is_none() {
            return Err(PullError::Failed(format!("status {status} for /v2/")));
        }
        Ok(challenge)
    }

    fn known_challenge(&self, audience: &Audience) -> Option<AuthChallenge> {
        Some(self.grants.lock().get(audience)?.challenge.clone())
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
