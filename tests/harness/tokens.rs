//! A token server: each user's password is the reversed user name, and tokens grant what the user may do.

mod signer;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_mock_http::{MockServer, Request, Response};
use serde_json::{Value, json};

pub use signer::Signer;

/// The audience and the issuer of tokens.
pub const SERVICE: &str = "the registry";
pub const ISSUER: &str = "the token server";

/// Answers `/token`, under any path that ends so, and `/jwks.json`. Ann may do everything, bob may pull everything, and
/// clients without a password may pull `public/`.
#[derive(Debug)]
pub struct TokenServer {
    server: MockServer,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    signer: Signer,
    /// The response of `/jwks.json`.
    jwks: Value,
    /// Issues tokens that are already expired according to the response.
    already_over: bool,
    given: Vec<IssuedToken>,
}

/// An issued token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedToken {
    /// `None` without a password.
    pub user: Option<String>,
    /// The requested scope: `repository:a:pull,push`.
    pub scopes: Vec<String>,
}

impl TokenServer {
    /// Starts a server that signs with this key, and publishes it at `/jwks.json`.
    #[track_caller]
    pub fn start(signer: Signer) -> Self {
        let state = Arc::new(Mutex::new(State {
            jwks: signer.jwks(),
            signer,
            already_over: false,
            given: Vec::new(),
        }));
        let shared = Arc::clone(&state);
        let server = MockServer::start(move |request| lock(&shared).answer(request));
        Self { server, state }
    }

    pub fn addr(&self) -> SocketAddr {
        self.server.addr()
    }

    /// The URL of the token endpoint.
    pub fn realm(&self) -> String {
        format!("http://{}/token", self.addr())
    }

    /// The URL of the keys.
    pub fn jwks_url(&self) -> String {
        format!("http://{}/jwks.json", self.addr())
    }

    /// Signs with another key from now on, and publishes only that one.
    pub fn rotate(&self, signer: Signer) {
        let mut state = lock(&self.state);
        state.jwks = signer.jwks();
        state.signer = signer;
    }

    /// From now on responses say that the token is already expired.
    pub fn issue_expired_tokens(&self) {
        lock(&self.state).already_over = true;
    }

    /// The tokens issued so far.
    pub fn given(&self) -> Vec<IssuedToken> {
        lock(&self.state).given.clone()
    }

    /// `auth.token` of a registry that trusts this server by `key`, such as `jwks: /a/file`.
    pub fn yaml(&self, key: &str) -> String {
        format!(
            "auth:\n  token:\n    realm: {}\n    service: {SERVICE}\n    issuer: {ISSUER}\n    {key}\n",
            self.realm()
        )
    }
}

impl State {
    fn answer(&mut self, request: &Request) -> Response {
        match request.path() {
            "/jwks.json" => Response::json(200, &self.jwks),
            path if path.ends_with("/token") => self.token(request),
            _ => Response::json(404, json!({})),
        }
    }

    fn token(&mut self, request: &Request) -> Response {
        let Ok(user) = logged_in(request) else {
            return Response::json(401, json!({"details": "wrong user or password"}));
        };
        let scopes: Vec<String> = request
            .fields("scope")
            .iter()
            .flat_map(|scope| scope.split(' ').map(str::to_owned).collect::<Vec<_>>())
            .filter(|scope| !scope.is_empty())
            .collect();
        let access: Vec<Value> = scopes
            .iter()
            .filter_map(|scope| allowed(user.as_deref(), scope))
            .collect();
        let mut claims = claims(now());
        claims["access"] = access.into();
        claims["sub"] = user.as_deref().unwrap_or_default().into();
        let token = self.signer.token(&claims);
        self.given.push(IssuedToken { user, scopes });
        let mut document = json!({"token": token, "access_token": token, "expires_in": 300});
        if self.already_over {
            document["issued_at"] = "2020-01-01T00:00:00Z".into();
        }
        Response::json(200, &document)
    }
}

/// The claims of a token that is valid for five minutes and grants nothing yet.
pub fn claims(now: u64) -> Value {
    json!({"iss": ISSUER, "aud": SERVICE, "sub": "ann", "exp": now + 300, "nbf": now, "iat": now, "jti": "1",
        "access": []})
}

/// Seconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "the registry under test goes by this machine's clock"
)]
pub fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("a clock after 1970").as_secs()
}

struct WrongPassword;

/// The user of a request, if any: by a password in a header or a form.
fn logged_in(request: &Request) -> Result<Option<String>, WrongPassword> {
    let (user, password) = match (request.header("authorization"), request.field("username")) {
        (Some(header), _) => basic(header).ok_or(WrongPassword)?,
        (None, Some(user)) => {
            let password = request.field("password").unwrap_or_default();
            (user, password)
        }
        (None, None) => return Ok(None),
    };
    if user.is_empty() && password.is_empty() {
        return Ok(None);
    }
    let is_known = ["ann", "bob"].contains(&user.as_str());
    let right = is_known && password.chars().rev().eq(user.chars());
    right.then_some(Some(user)).ok_or(WrongPassword)
}

/// The user and the password of an `Authorization` header.
pub(crate) fn basic(header: &str) -> Option<(String, String)> {
    let bytes = STANDARD.decode(header.strip_prefix("Basic ")?).ok()?;
    let text = String::from_utf8(bytes).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

/// The part of the scope `repository:a:pull,push` that the user gets.
fn allowed(user: Option<&str>, scope: &str) -> Option<Value> {
    let (resource, actions) = scope.rsplit_once(':')?;
    let (kind, name) = resource.split_once(':')?;
    let may = |action: &&str| match user {
        Some("ann") => true,
        Some(_) => *action == "pull",
        None => *action == "pull" && name.starts_with("public/"),
    };
    let actions: Vec<&str> = actions.split(',').filter(may).collect();
    (!actions.is_empty()).then(|| json!({"type": kind, "name": name, "actions": actions}))
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The fields of a challenge: `Bearer realm="…",service="…"`.
#[track_caller]
pub fn challenge(header: &str) -> BTreeMap<String, String> {
    let fields = header
        .strip_prefix("Bearer ")
        .unwrap_or_else(|| panic!("not a challenge for tokens: {header}"));
    let fields = fields.split("\",").map(|field| {
        let (name, value) = field.split_once("=\"").expect("a quoted value");
        (name.to_owned(), value.trim_end_matches('"').to_owned())
    });
    fields.collect()
}
