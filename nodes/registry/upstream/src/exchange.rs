//! Requests to the registry: their authorization, redirects and refusals.

mod trial;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::Empty;
use parking_lot::Mutex;
use roadstead_config::MirrorSettings;
use roadstead_http_client::{
    Client, ClientOptions, Incoming, RequestError, ServerUrl, TlsTrust, drain, redirect_target,
};
use roadstead_oci::Name;

use crate::access::{Access, Audience, Authorizer};
use crate::allowance::remaining_pulls;
use crate::bandwidth::Bandwidth;
use crate::challenge::AuthChallenge;
use crate::login::Login;
use crate::origin::{Origin, OtherHost};
use crate::realm::RealmRule;
use crate::secrets::SentSecrets;
use crate::{InvalidUpstream, PullError, PullIdentity, REQUEST_TIMEOUT, refusal, within};

pub use trial::LoginTrial;

/// As many as Go's client follows.
const MAX_REDIRECTS: usize = 10;

/// Connections that wait for the next request: as many as the layers that a client pulls at a time.
const IDLE_CONNECTIONS: usize = 16;

/// Long enough for the pause between a manifest and its layers. Load balancers close idle connections after a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Firewalls drop packets in silence. This allows three repetitions of the first one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Registries send this header; stores, CDNs and firewalls do not.
const API_VERSION: &str = "docker-distribution-api-version";

/// Sends requests to one registry.
#[derive(derive_more::Debug)]
#[debug("{base}")]
pub(crate) struct Exchange {
    client: Client,
    /// The URL of the registry, up to `/v2/`.
    base: String,
    /// The beginning of all names at the registry, with its slash. Usually empty.
    pub(crate) prefix: String,
    origin: Origin,
    pub(crate) authorizer: Authorizer,
    /// The pulls that the registry last allowed to the configured identity.
    pub(crate) allowance: Mutex<Option<u64>>,
    /// A request for a manifest has succeeded with the configured identity. Its response would have shown a limit.
    pub(crate) knows_allowance: AtomicBool,
    /// `None`: the client's own.
    agent: Option<HeaderValue>,
    pub(crate) bandwidth: Option<Arc<Bandwidth>>,
}

/// A request below `/v2/`.
#[derive(Clone, Debug)]
pub(crate) struct PullRequest {
    method: Method,
    /// `None` for the catalog, and for other documents of the whole registry.
    repository: Option<Name>,
    /// After the repository's name, with the query.
    pub(crate) path: String,
    /// The URL of a later page of a list, in place of that path.
    pub(crate) link: Option<Uri>,
    pub(crate) headers: HeaderMap,
}

impl PullRequest {
    pub(crate) fn new(method: Method, repository: &Name, path: String) -> Self {
        Self {
            repository: Some(repository.clone()),
            ..Self::of_registry(method, path)
        }
    }

    pub(crate) fn of_registry(method: Method, path: String) -> Self {
        // Digests are those of the plain bytes.
        let identity = HeaderValue::from_static("identity");
        Self {
            method,
            repository: None,
            path,
            link: None,
            headers: HeaderMap::from_iter([(ACCEPT_ENCODING, identity)]),
        }
    }

    fn is_for_blob(&self) -> bool {
        self.path.starts_with("blobs/")
    }

    pub(crate) fn accept(mut self, types: impl IntoIterator<Item = &'static str>) -> Self {
        for kind in types {
            self.headers.append(ACCEPT, HeaderValue::from_static(kind));
        }
        self
    }
}

impl Exchange {
    pub(crate) fn new(
        settings: &MirrorSettings,
        agent: Option<&'static str>,
    ) -> Result<Self, InvalidUpstream> {
        let mut trust = match &settings.ca_cert {
            Some(file) => TlsTrust::system_and(file)
                .map_err(|error| InvalidUpstream::Authorities(error.to_string()))?,
            None => TlsTrust::system(),
        };
        if let Some((certificate, key)) = &settings.identity {
            trust = trust.with_identity(certificate, key)?;
        }
        let url = ServerUrl::parse(settings.remote_url.as_str()).map_err(InvalidUpstream::Url)?;
        let origin = Origin::of(url.uri()).ok_or(InvalidUpstream::Url("has no host"))?;
        let client = Client::new(&ClientOptions {
            parallel: IDLE_CONNECTIONS,
            connect_timeout: Some(CONNECT_TIMEOUT),
            idle_timeout: IDLE_TIMEOUT,
            response_limit: u64::MAX,
            ..ClientOptions::new(trust)
        });
        let login = Login::new(&settings.credentials);
        let realms = RealmRule::new(origin.clone(), &settings.realms);
        let (base, prefix) = base_and_prefix(&url)?;
        let root = format!("{base}/v2/").parse();
        let root = root.map_err(|_detail| InvalidUpstream::Url("not a URL"))?;
        Ok(Self {
            authorizer: Authorizer::new(client.clone(), root, login, realms),
            client,
            base,
            prefix,
            origin,
            allowance: Mutex::default(),
            knows_allowance: AtomicBool::new(false),
            agent: agent.map(HeaderValue::from_static),
            bandwidth: settings.bandwidth.map(Bandwidth::new).map(Arc::new),
        })
    }

    /// The identity that counts: without a login there is only one.
    fn identity(&self, requested: PullIdentity) -> PullIdentity {
        if self.authorizer.has_login() {
            requested
        } else {
            PullIdentity::Anonymous
        }
    }

    pub(crate) fn url(&self, request: &PullRequest) -> Result<Uri, PullError> {
        if let Some(link) = &request.link {
            return Ok(link.clone());
        }
        let (base, prefix, path) = (&self.base, &self.prefix, &request.path);
        let url = match &request.repository {
            Some(repository) => format!("{base}/v2/{prefix}{repository}/{path}"),
            None => format!("{base}/v2/{path}"),
        };
        url.parse()
            .map_err(|_detail| PullError::Invalid("unusable URL".to_owned()))
    }

    fn scope(&self, request: &PullRequest) -> String {
        match &request.repository {
            Some(repository) => format!("repository:{}{repository}:pull", self.prefix),
            None if request.path.starts_with("_catalog") => "registry:catalog:*".to_owned(),
            None => String::new(),
        }
    }

    /// Sends a request, and follows redirects. A status other than success is an error. The response has its [`OtherHost`]
    /// as an extension.
    pub(crate) async fn send(
        &self,
        identity: PullIdentity,
        request: &PullRequest,
    ) -> Result<Response<Incoming>, PullError> {
        let (mut url, mut login_error) = (self.url(request)?, None);
        for _ in 0..=MAX_REDIRECTS {
            let server = Origin::of(&url).ok_or(RequestError::RedirectTarget)?;
            let other = OtherHost((server != self.origin).then(|| server.clone()));
            let audience = Audience {
                // Other servers get neither the registry's tokens nor the login.
                identity: match other.0 {
                    None => self.identity(identity),
                    Some(_) => PullIdentity::Anonymous,
                },
                server,
                scope: self.scope(request),
            };
            let sent = match (&request.repository, audience.identity) {
                (None, PullIdentity::Configured) => {
                    Box::pin(self.logged_in(&audience, &url, request)).await
                }
                _ => Box::pin(self.authorized(&audience, &url, request)).await,
            };
            let (mut response, access) = sent.map_err(|error| match &other.0 {
                // The registry has granted the blob. The refusal is that of the other host's token server.
                Some(host) if request.is_for_blob() && error.is_answer() => PullError::OtherHost(
                    format!("{host}: it asks for a token, and its token server gives none"),
                ),
                _ => other.blame(error),
            })?;
            let header = access.as_ref().map(|access| access.header.clone());
            login_error = login_error.or_else(|| access?.login_error);
            if let Some((_, next)) = redirect_target(&response, &request.method, &url)? {
                drain(response).await;
                url = next;
            } else if response.status().is_success() {
                response.extensions_mut().insert(other);
                return Ok(response);
            } else {
                let error = error_of(response, request, &other, header).await;
                return Err(match (error, login_error) {
                    (PullError::Denied(_) | PullError::NotFound, Some(login)) => login,
                    (error, _) => error,
                });
            }
        }
        Err(RequestError::TooManyRedirects.into())
    }

    /// As [`Self::authorized`], but never without the login: a registry with public repositories answers anonymous
    /// requests for its catalog, too, with a part of it.
    async fn logged_in(
        &self,
        audience: &Audience,
        url: &Uri,
        request: &PullRequest,
    ) -> Result<(Response<Incoming>, Option<Access>), PullError> {
        // Harbor takes only a password for its catalog, so the challenge of the request itself comes first.
        let mut sent = self.authorized(audience, url, request).await?;
        if sent.1.is_none()
            && sent.0.status().is_success()
            && let Some(challenge) = self.authorizer.ask_root().await?
        {
            drop(sent);
            let authorizer = &self.authorizer;
            authorizer.respond(audience, Some(challenge), None).await?;
            sent = self.authorized(audience, url, request).await?;
            if sent.1.is_none() {
                return Err(PullError::Failed("the login was not sent".to_owned()));
            }
        }
        match sent.1.as_ref().and_then(|it| it.login_error.clone()) {
            Some(error) => Err(error),
            None => Ok(sent),
        }
    }

    /// Sends a request with the authorization that this server asks for. A refused authorization is renewed once.
    async fn authorized(
        &self,
        audience: &Audience,
        url: &Uri,
        request: &PullRequest,
    ) -> Result<(Response<Incoming>, Option<Access>), PullError> {
        let mut access = self.authorizer.known(audience).await?;
        let mut response = self
            .attempt(audience, url, request, access.as_ref())
            .await?;
        // A new token is final. A helper's password may be old although this repository has just got it.
        for _ in 0..2 {
            let challenge = AuthChallenge::of(response.headers());
            let renewing = self.renew(audience, response.status(), challenge, access.as_ref());
            let Some(renewed) = renewing.await? else {
                break;
            };
            drain(response).await;
            response = self.attempt(audience, url, request, Some(&renewed)).await?;
            if !access.insert(renewed).is_password() {
                break;
            }
        }
        if let Some(access) = &access {
            let (status, challenge) = (response.status(), AuthChallenge::of(response.headers()));
            let authorizer = &self.authorizer;
            let checking = authorizer.check_refusal(audience, access, status, challenge.as_ref());
            Box::pin(checking).await?;
        }
        Ok((response, access))
    }

    /// Another authorization that could change the response.
    async fn renew(
        &self,
        audience: &Audience,
        status: StatusCode,
        challenge: Option<AuthChallenge>,
        access: Option<&Access>,
    ) -> Result<Option<Access>, PullError> {
        let (authorizer, is_registry) = (&self.authorizer, audience.server == self.origin);
        let challenge = challenge.filter(|it| is_registry || *it != AuthChallenge::Basic);
        if asks_for_access(status, access) && (challenge.is_some() || access.is_some()) {
            return authorizer.respond(audience, challenge, access).await;
        }
        if !is_registry || access.is_some() || !matches!(status.as_u16(), 401 | 403 | 404) {
            return Ok(None);
        }
        let Ok(Some(challenge)) = authorizer.ask_root().await else {
            return Ok(None);
        };
        match authorizer.respond(audience, Some(challenge), None).await {
            Err(error) if error.is_answer() => Ok(None),
            access => access,
        }
    }

    async fn attempt(
        &self,
        audience: &Audience,
        url: &Uri,
        request: &PullRequest,
        access: Option<&Access>,
    ) -> Result<Response<Incoming>, PullError> {
        let prepared = || {
            let mut prepared = Request::new(Empty::<Bytes>::new());
            *prepared.method_mut() = request.method.clone();
            *prepared.uri_mut() = url.clone();
            prepared.headers_mut().clone_from(&request.headers);
            let agent = self.agent.clone().map(|agent| (USER_AGENT, agent));
            prepared.headers_mut().extend(agent);
            if let Some(access) = access {
                let header = access.header.clone();
                prepared.headers_mut().insert(AUTHORIZATION, header);
            }
            prepared
        };
        let sending = async {
            match self.client.send(prepared()).await {
                // The server may have closed an idle connection at this moment.
                Err(RequestError::Exchange(_)) => Ok(self.client.send(prepared()).await?),
                response => Ok(response?),
            }
        };
        let response = within(REQUEST_TIMEOUT, sending).await?;
        if audience.server == self.origin
            && audience.identity == self.identity(PullIdentity::Configured)
            && let Some(pulls) = remaining_pulls(response.headers())
        {
            *self.allowance.lock() = Some(pulls);
        }
        Ok(response)
    }
}

/// Whether another authorization could change the response.
fn asks_for_access(status: StatusCode, access: Option<&Access>) -> bool {
    match status {
        StatusCode::UNAUTHORIZED => true,
        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN => access.is_some_and(Access::may_be_stale),
        _ => false,
    }
}

/// The error for a response without success. Only a registry can say that content is missing or denied.
async fn error_of(
    response: Response<Incoming>,
    request: &PullRequest,
    other: &OtherHost,
    authorization: Option<HeaderValue>,
) -> PullError {
    let status = response.status();
    let has_token = authorization.is_some() && !request.is_for_blob();
    let is_registry = has_token || response.headers().contains_key(API_VERSION);
    let sent = authorization
        .as_ref()
        .map_or_default(SentSecrets::of_header);
    let refusal = refusal::of_response(response, &sent).await;
    // Registries on static hosting redirect all requests for manifests.
    let is_missing =
        refusal.error == PullError::NotFound && (refusal.has_document || !request.is_for_blob());
    match &other.0 {
        Some(host) if !is_registry && !is_missing => {
            PullError::OtherHost(format!("{host}: status {status}"))
        }
        _ => other.blame(refusal.error),
    }
}

/// The URL before `/v2/`, and the beginning of all names. As with the CNCF registry, the setting may have a path, and may
/// end in `/v2`. As with containerd, a path after `/v2/` is a part of the names.
fn base_and_prefix(url: &ServerUrl) -> Result<(String, String), InvalidUpstream> {
    let whole = url.uri().path();
    let url = url.to_string();
    let server = url.strip_suffix(whole).unwrap_or(&url);
    let path = whole.trim_end_matches('/');
    let (path, prefix) = match (path.strip_suffix("/v2"), path.split_once("/v2/")) {
        (None, Some((path, prefix))) => {
            let prefix: Name = prefix.parse().map_err(|_detail| {
                InvalidUpstream::Url(
                    "the path after /v2/ is not the beginning of a repository's name",
                )
            })?;
            (path, format!("{prefix}/"))
        }
        (before, _) => (before.unwrap_or(path), String::new()),
    };
    Ok((format!("{server}{}", path.trim_end_matches('/')), prefix))
}
