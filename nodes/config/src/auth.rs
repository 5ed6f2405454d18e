//! `auth`: authentication of clients.

use std::path::PathBuf;

use crate::address::ListenAddr;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::{HttpSettings, url};

/// The CNCF registry's path for tokens when `autoredirect` is set without `autoredirectpath`.
const REDIRECT_PATH: &str = "/auth/token";

/// The signature algorithms of tokens, by their names in RFC 7518 and RFC 8037.
const ALGORITHMS: [&str; 13] = [
    "EdDSA", "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "ES256", "ES384", "ES512",
    "PS256", "PS384", "PS512",
];

/// Settings under `auth`: the one access controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AuthSettings {
    /// `none` (no value): no authentication.
    #[default]
    None,
    /// `silly.{realm,service}` (texts): accepts any `Authorization` header; for tests. Required.
    Silly { realm: String, service: String },
    /// Users with passwords, in a file.
    Htpasswd {
        /// `htpasswd.realm` (text): name that clients show to users. Required.
        realm: String,
        /// `htpasswd.path` (path): file of users with bcrypt hashes. Required.
        path: PathBuf,
    },
    /// Tokens of a token server.
    Token(Box<TokenSettings>),
}

/// Settings under `auth.token`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSettings {
    /// `realm` (URL): token server. Required.
    pub realm: String,
    /// `service` (text): audience of the tokens. Required.
    pub service: String,
    /// `issuer` (text): issuer of the tokens. Required.
    pub issuer: String,
    /// `rootcertbundle` (path): certificates of trusted signers. Required without `jwks`.
    pub root_cert_bundle: Option<PathBuf>,
    /// `jwks` (path or URL): keys of trusted signers. Required without `rootcertbundle`.
    pub jwks: Option<Jwks>,
    /// `signingalgorithms` (list of words): `EdDSA`; `HS`, `RS`, `ES`, `PS` with `256`, `384`, `512`. Default: all.
    pub signing_algorithms: Vec<String>,
    /// `autoredirect` (boolean): takes the host of the client's request as the realm. Default: false.
    /// `autoredirectpath` (path): path of that realm. Default: `/auth/token`. `None` without `autoredirect`.
    pub auto_redirect: Option<String>,
}

/// The source of a JSON web key set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Jwks {
    /// A file.
    File(PathBuf),
    /// A URL. Over `http`, an attacker on the network path can forge tokens.
    Url(url::HttpUrl),
}

impl AuthSettings {
    /// The key below `auth`. The nodes of a cluster compare it.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Silly { .. } => "silly",
            Self::Htpasswd { .. } => "htpasswd",
            Self::Token(_) => "token",
        }
    }

    /// The one access controller. Not used if there is a mistake about it.
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let named = reader.alternatives("auth");
        if let [.., (before, _), (last, origin)] = &named[..] {
            let names: Vec<&str> = named.iter().map(|(name, _)| *name).collect();
            let reason = format!(
                "multiple access controllers: {}; keep {before} or {last} \
                 (REGISTRY_AUTH={last} replaces what the file says)",
                names.join(", ")
            );
            reader.mistake_at("auth", (*origin).clone(), reason);
        }
        let mut read = None;
        for (name, _) in named {
            let controller = &mut reader.below(&format!("auth.{name}"));
            read = match name {
                "silly" => silly(controller),
                "htpasswd" => htpasswd(controller),
                "token" => {
                    TokenSettings::read(controller).map(|token| Self::Token(Box::new(token)))
                }
                _ => None,
            };
        }
        read.unwrap_or_default()
    }
}

const SHOWN_REALM: &str = "write the name that clients show to their users";

fn silly(silly: &mut SettingReader<'_>) -> Option<AuthSettings> {
    let realm = silly.required("realm", SHOWN_REALM, header_text);
    let service = silly.required("service", "write the name of this registry", header_text);
    Some(AuthSettings::Silly {
        realm: realm?,
        service: service?,
    })
}

fn htpasswd(htpasswd: &mut SettingReader<'_>) -> Option<AuthSettings> {
    let realm = htpasswd.required("realm", SHOWN_REALM, header_text);
    let path = htpasswd.required_path("path", "write the path of the file with users and hashes");
    Some(AuthSettings::Htpasswd {
        realm: realm?,
        path: path?,
    })
}

impl TokenSettings {
    fn read(token: &mut SettingReader<'_>) -> Option<Self> {
        let realm = token.required(
            "realm",
            "write the URL where clients get a token",
            header_text,
        );
        let service = token.required("service", "write the audience of the tokens", header_text);
        let issuer = token.required("issuer", "write the issuer of the tokens", scalar::text);
        let root_cert_bundle = token.path("rootcertbundle");
        let jwks = token.read("jwks", jwks);
        if root_cert_bundle.is_none() && !token.is_set("jwks") {
            let reason = "no token could be verified; name the keys in rootcertbundle or jwks";
            token.mistake("", reason);
        }
        if let Some(Jwks::Url(url)) = &jwks
            && url.is_plain()
        {
            let text = "an attacker on the network path to this URL can forge tokens; use https";
            token.warning("jwks", text);
        }
        Some(Self {
            root_cert_bundle,
            jwks,
            signing_algorithms: algorithms(token),
            auto_redirect: auto_redirect(token),
            realm: realm?,
            service: service?,
            issuer: issuer?,
        })
    }
}

pub(crate) fn jwks(text: &str) -> Result<Jwks, InvalidValue> {
    if text.contains("://") {
        url::parse(text).map(Jwks::Url)
    } else {
        Ok(Jwks::File(text.into()))
    }
}

fn algorithms(token: &mut SettingReader<'_>) -> Vec<String> {
    let listed = token.list("signingalgorithms", |text| scalar::word(text, &ALGORITHMS));
    let names = if listed.is_empty() {
        ALGORITHMS.to_vec()
    } else {
        listed
    };
    names.into_iter().map(str::to_owned).collect()
}

fn auto_redirect(token: &mut SettingReader<'_>) -> Option<String> {
    let path = token.read("autoredirectpath", |text| match text.strip_prefix('/') {
        Some(_) => header_text(text),
        None => Err(InvalidValue::new(
            "is not a path; write for example /auth/token",
        )),
    });
    let on = token.flag("autoredirect");
    on.then(|| path.unwrap_or_else(|| REDIRECT_PATH.to_owned()))
}

/// A text for the challenge: a control character could start another header.
fn header_text(text: &str) -> Result<String, InvalidValue> {
    if text.chars().any(char::is_control) {
        return Err(InvalidValue::new("holds a control character"));
    }
    Ok(text.to_owned())
}

/// Warns if passwords would cross the network unencrypted: `docker login` refuses such a registry without naming the
/// cause.
pub(crate) fn warn_of_plain_passwords(
    reader: &mut SettingReader<'_>,
    auth: &AuthSettings,
    http: &HttpSettings,
) {
    let by_proxy = http
        .host
        .as_ref()
        .is_some_and(|host| host.starts_with("https:"));
    let nearby = match &http.addr {
        ListenAddr::Unix(_) => true,
        ListenAddr::Tcp(addr) => addr.is_loopback(),
    };
    // Nodes of a cluster are behind a load balancer, under as many names as it has.
    let balanced = reader.is_set("cluster");
    let safe = by_proxy || nearby || balanced || reader.is_set("http.tls");
    if matches!(auth, AuthSettings::Htpasswd { .. }) && !safe {
        let text = "without http.tls passwords cross the network in the clear, and docker login refuses; \
                    behind a proxy that speaks TLS set http.host to its https URL";
        reader.warning("auth.htpasswd", text);
    }
}

#[cfg(test)]
mod tests;
