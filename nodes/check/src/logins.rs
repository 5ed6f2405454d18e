//! The sections `auth`, `access.identities` and `ui.oidc`: their files, and their providers.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use http::{HeaderMap, Method, StatusCode};
use roadstead_auth::{AuthOptions, Authenticator, OidcCallback, OidcError, OidcLogin, try_key_set};
use roadstead_config::{
    AuthSettings, Config, HttpUrl, IssuerConnection, Jwks, OidcSettings, TokenSettings,
    without_password,
};
use roadstead_http_client::{Client, ClientOptions, ServerUrl, TlsTrust};

use crate::directories::{MOUNT, allow_writing, dangling_link, writable};
use crate::finding::{Checked, Finding, Outcome, failed, warning};
use crate::servers::{origin, remedy_for_connection};
use crate::{no_answer, within};

const AUTH: &str = "auth";

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    let mut options = AuthOptions {
        access: config.access.clone(),
        oidc: config.ui.oidc.clone(),
        ..AuthOptions::from(config.auth.clone())
    };
    let mut stand_in = None;
    let mut findings = vec![match &mut options.auth {
        AuthSettings::None | AuthSettings::Silly { .. } => return Vec::new(),
        AuthSettings::Token(_) => {
            Finding::passed(AUTH, "the settings and key files of auth.token are valid")
        }
        // A start creates the missing file, and this check must not.
        AuthSettings::Htpasswd { path, .. } if !path.try_exists().unwrap_or(true) => {
            let missing = Finding::of(AUTH, missing_users(path));
            let Ok(directory) = tempfile::tempdir() else {
                return vec![missing];
            };
            *path = stand_in.insert(directory).path().join("htpasswd");
            missing
        }
        AuthSettings::Htpasswd { path, .. } => {
            let path = path.display();
            let detail = format!("the users in {path} and the access rules are valid");
            Finding::passed(AUTH, detail)
        }
    }];
    let remedy = "correct that file or setting, and let the server's user read the file";
    let authenticator = match within(limit, Authenticator::build(options)).await {
        Ok(authenticator) => authenticator,
        Err(error) => return vec![Finding::failed(AUTH, error, remedy)],
    };
    if let AuthSettings::Token(token) = &config.auth
        && token.auto_redirect.is_none()
    {
        let checked = Box::pin(realm(token, limit)).await;
        findings.push(Finding::of("auth.token: realm", checked));
    }
    if let Some((login, settings)) = authenticator.oidc().zip(config.ui.oidc.as_ref()) {
        findings.extend(Box::pin(single_sign_on(config, settings, login, limit)).await);
    }
    drop(stand_in);
    findings
}

/// The finding for an htpasswd file that does not exist.
fn missing_users(path: &Path) -> Checked {
    if let Some(link) = path.ancestors().find_map(dangling_link) {
        return failed(link, MOUNT);
    }
    let shown = path.display();
    let directory = Finding::of(AUTH, writable(path.parent().unwrap_or(path)));
    if directory.outcome == Outcome::Failed {
        return failed(
            format!(
                "{shown} does not exist, and the start fails to create it: {}",
                directory.detail
            ),
            format!(
                "correct auth.htpasswd.path, or create the file with `roadstead htpasswd`; as for its directory: {}",
                allow_writing(path.parent().unwrap_or(path))
            ),
        );
    }
    warning(
        format!(
            "{shown} does not exist: the start creates it, with the user docker and a random password"
        ),
        "correct auth.htpasswd.path, or add users with `roadstead htpasswd`",
    )
}

/// Only clients call the token server, and they may reach it where this machine does not.
async fn realm(token: &TokenSettings, limit: Duration) -> Checked {
    let remedy = "write the URL at which clients get tokens in auth.token.realm";
    let url = ServerUrl::parse(&token.realm).or_else(|reason| failed(reason, remedy))?;
    let client = Client::new(&ClientOptions::new(TlsTrust::system()));
    let (server, request) = (origin(&url), url.request(Method::GET, HeaderMap::new(), ""));
    let response = within(limit, client.send(request)).await;
    match response.map(|it| it.status()) {
        Ok(status) if status == StatusCode::NOT_FOUND || status.is_server_error() => warning(
            format!("{server} answers {status}"),
            "check the path in auth.token.realm, and the token server's log",
        ),
        Ok(_) => Ok(format!("the token server answers at {server}")),
        Err(error) => warning(
            format!("this machine cannot reach {server}: {error}"),
            "clients get their tokens there: make sure that they reach it, or correct auth.token.realm",
        ),
    }
}

/// Begins a login, and redeems a code that the provider never issued: its refusal tells whether it knows this client.
async fn single_sign_on(
    config: &Config,
    settings: &OidcSettings,
    login: OidcLogin<'_>,
    limit: Duration,
) -> Vec<Finding> {
    const DISCOVERY: &str = "ui.oidc: discovery";
    let host = config.http.host.as_deref().unwrap_or("https://localhost");
    let begun = within(limit, login.begin(format!("{host}/"), String::new())).await;
    let redirect = match begun {
        Ok(redirect) => redirect,
        Err(error) => {
            let remedy = remedy_for_connection(&error, "ui.oidc.issuer");
            return vec![Finding::failed(DISCOVERY, error, remedy)];
        }
    };
    let callback = OidcCallback {
        pending: &[redirect.pending.token.as_str()],
        state: &redirect.state,
        code: "roadstead-check",
        issuer: settings.issuer.as_str(),
        error: "",
    };
    let finished = tokio::time::timeout(limit, Box::pin(login.finish(callback))).await;
    let refuses_client =
        |text: &str| text.contains("invalid_client") || text.contains("unauthorized_client");
    let client = match finished.map(Result::err) {
        Ok(None | Some(OidcError::Declined(_))) => {
            Ok("the token endpoint answers, and does not refuse clientid or clientsecret".into())
        }
        Ok(Some(error)) if refuses_client(&error.to_string()) => failed(
            error,
            "copy ui.oidc.clientid and clientsecret from the provider again; the secret may have expired",
        ),
        Ok(Some(error)) => warning(
            error,
            "this answer does not show whether the client is known: try a login at /ui/",
        ),
        Err(_elapsed) => failed(
            no_answer(limit),
            "let this machine reach the provider's token endpoint",
        ),
    };
    let described = format!("{} describes its endpoints", settings.issuer);
    let client = Finding::of("ui.oidc: client", client);
    vec![Finding::passed(DISCOVERY, described), client]
}

/// A key set that a server fetches when it first needs it.
#[derive(PartialEq)]
struct KeySet<'a> {
    name: String,
    setting: &'static str,
    issuer: &'a str,
    connection: IssuerConnection,
    /// `None` if the issuer names it.
    url: Option<&'a HttpUrl>,
}

pub(crate) async fn key_sets(config: &Config, limit: Duration) -> Vec<Finding> {
    let mut sets = Vec::new();
    if let AuthSettings::Token(token) = &config.auth
        && let Some(Jwks::Url(url)) = &token.jwks
    {
        sets.push(KeySet {
            name: "auth.token: keys".to_owned(),
            setting: "auth.token.jwks",
            issuer: &token.issuer,
            connection: IssuerConnection::default(),
            url: Some(url),
        });
    }
    sets.extend(config.ui.oidc.iter().map(|oidc| KeySet {
        name: "ui.oidc: keys".to_owned(),
        setting: "ui.oidc.issuer",
        issuer: oidc.issuer.as_str(),
        connection: oidc.connection.clone(),
        url: None,
    }));
    for rule in config.access.iter().flat_map(|access| &access.identities) {
        let (setting, url) = match &rule.jwks {
            Some(Jwks::File(_)) => continue,
            Some(Jwks::Url(url)) => ("access.identities[].jwks", Some(url)),
            None => ("access.identities[].issuer", None),
        };
        let set = KeySet {
            name: format!("identity {}", without_password(&rule.issuer)),
            setting,
            issuer: &rule.issuer,
            connection: rule.connection.clone(),
            url,
        };
        if !sets.contains(&set) {
            sets.push(set);
        }
    }
    join_all(sets.into_iter().map(|set| Box::pin(fetch(set, limit)))).await
}

async fn fetch(set: KeySet<'_>, limit: Duration) -> Finding {
    match within(limit, try_key_set(set.issuer, &set.connection, set.url)).await {
        Ok(()) => Finding::passed(&set.name, "the signing keys can be fetched"),
        Err(error) => Finding::failed(
            &set.name,
            format!("the signing keys cannot be fetched: {error}"),
            remedy_for_connection(&error, set.setting),
        ),
    }
}
