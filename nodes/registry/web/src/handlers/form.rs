//! Forms that change something. They are accepted only from this page: a form on another site would be sent with the
//! visitor's session, or from a network that other sites cannot reach.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::{HeaderName, header};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_api::{Api, ApiRequest, Query, read_form};
use roadstead_http_server::body::Body as Incoming;
use roadstead_util::unix_seconds;
use sha2::Sha256;
use uuid::Uuid;

use super::{PageError, Visit};
use crate::receipts::FORM_LIFETIME;

/// A hundred selected tags with their digests take 20 KiB.
const FORM_BYTES: usize = 64 << 10;

/// The label under which the key is derived.
const KEY: &str = "forms of the page, 1";

/// Sent by browsers over TLS and to this machine (Fetch Metadata Request Headers).
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

const DAY_SECONDS: u64 = 86_400;

const STALE: &str = "The page was open for too long, or you logged in or out since, so this attempt had no effect. Open \
                     the page again to see the present state.";

/// The fields of a form from this page.
pub(super) struct Form(Query);

/// The id of the page that had a form: its day, counted from 1970, and a random text. Only the browser keeps it.
#[derive(Debug, derive_more::Display)]
#[display("{day}-{random}")]
pub(super) struct FormId {
    pub(super) day: u64,
    random: String,
}

impl FormId {
    pub(super) fn new(api: &Api) -> Self {
        Self {
            day: today(api),
            random: Uuid::new_v4().simple().to_string(),
        }
    }
}

pub(super) fn today(api: &Api) -> u64 {
    now(api) / DAY_SECONDS
}

pub(super) fn stale() -> PageError {
    PageError::forbidden("Please try again", STALE)
}

impl Form {
    /// Check [`is_for`](Self::is_for) before acting on it.
    pub(super) async fn read(visit: &Visit, body: Incoming) -> Result<Self, PageError> {
        if !is_same_origin(visit) {
            let text = other_site(&visit.request);
            return Err(PageError::forbidden("Please try again", text));
        }
        Ok(Self(read_form(body, FORM_BYTES).await?))
    }

    /// Whether the registry has lately given the form to this user, or with `None` to an anonymous visitor.
    pub(super) fn is_for(&self, api: &Api, user: Option<&str>) -> bool {
        is_valid(api, user, self.field("token"))
    }

    /// `None` if the id is malformed, or so old that its receipts may be gone.
    pub(super) fn id(&self, api: &Api) -> Option<FormId> {
        let id = match self.field("form") {
            // The pages of earlier releases have no id. Their token is secret, too, and changes each second.
            "" => FormId {
                day: parse_token(self.field("token"))?.0 / DAY_SECONDS,
                random: self.field("token").to_owned(),
            },
            text => {
                let (day, random) = text.split_once('-')?;
                FormId {
                    day: day.parse().ok()?,
                    random: random.to_owned(),
                }
            }
        };
        (id.day.abs_diff(today(api)) <= 1).then_some(id)
    }

    /// The names and values that say what the visitor asks for.
    pub(super) fn request(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.0.pairs();
        pairs.filter(|(name, _)| !matches!(*name, "token" | "form"))
    }

    /// The first value of a field; empty without one.
    pub(super) fn field(&self, name: &str) -> &str {
        self.0.get(name).unwrap_or_default()
    }

    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.all(name)
    }
}

/// Over plain HTTP, a proxy that changes `Host` makes the page's own forms look foreign.
fn other_site(request: &ApiRequest) -> String {
    let refusal = "This form was sent by another site.";
    let (None, Some(origin)) = (request.header(FETCH_SITE), request.header(header::ORIGIN)) else {
        return refusal.to_owned();
    };
    let host = request.via.host.as_deref().unwrap_or_default();
    format!(
        "{refusal} It came from {origin}, and the registry was asked as {host}. If both are this registry, the proxy \
         must pass on the Host header with its port (nginx: proxy_set_header Host $http_host), or http.host must be \
         the public URL."
    )
}

/// Browsers name the page that sent a form; other clients name none, and need the token like them.
fn is_same_origin(visit: &Visit) -> bool {
    if let Some(site) = visit.request.header(FETCH_SITE) {
        return matches!(site, "same-origin" | "none");
    }
    let Some(origin) = visit.request.header(header::ORIGIN) else {
        return true;
    };
    // Without the scheme: a proxy that ends TLS may not tell it.
    let Some((_, origin)) = origin.split_once("://") else {
        return false;
    };
    let configured = visit.config().http.host.as_deref();
    let configured = configured.and_then(|url| Some(url.split_once("://")?.1));
    let host = visit.request.via.host.as_deref();
    let mut own = host.into_iter().chain(configured);
    own.any(|own| own.trim_end_matches('/').eq_ignore_ascii_case(origin))
}

/// Proves that the user of a form got it from this registry. All nodes accept it.
pub(super) fn form_token(api: &Api, user: Option<&str>) -> String {
    let expires = now(api).saturating_add(FORM_LIFETIME.as_secs());
    let keys = api.registry.content.backend.keys().keys_for(KEY);
    let key = keys.first().copied().unwrap_or_default();
    let mac = signature(&key, user, expires).finalize().into_bytes();
    URL_SAFE_NO_PAD.encode([&expires.to_be_bytes()[..], &mac].concat())
}

/// The time at which a token expires, and its signature.
fn parse_token(token: &str) -> Option<(u64, Vec<u8>)> {
    let decoded = URL_SAFE_NO_PAD.decode(token).ok()?;
    let (expires, mac) = decoded.split_first_chunk()?;
    Some((u64::from_be_bytes(*expires), mac.to_vec()))
}

fn is_valid(api: &Api, user: Option<&str>, token: &str) -> bool {
    let Some((expires, mac)) = parse_token(token) else {
        return false;
    };
    let keys = api.registry.content.backend.keys().keys_for(KEY);
    let mut keys = keys.iter();
    now(api) < expires && keys.any(|key| signature(key, user, expires).verify_slice(&mac).is_ok())
}

fn signature(key: &[u8], user: Option<&str>, expires: u64) -> Hmac<Sha256> {
    let keyed = Hmac::<Sha256>::new_from_slice(key).expect("an HMAC takes a key of any length");
    let (kind, user) = user.map_or((b"0", ""), |user| (b"1", user));
    keyed
        .chain_update(expires.to_be_bytes())
        .chain_update(kind)
        .chain_update(user)
}

fn now(api: &Api) -> u64 {
    unix_seconds(api.options.telemetry.now())
}

/// A value in a query.
pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
