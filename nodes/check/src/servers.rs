//! Redis, mirrored registries, webhook endpoints, mail servers and ACME authorities.

use std::time::Duration;

use futures::future::join_all;
use http::uri::Authority;
use http::{HeaderMap, Method};
use roadstead_cache::{RedisTimeLimits, RedisTrial};
use roadstead_config::{
    CacheKind, CertificateSource, Config, Endpoint, LetsEncryptSettings, MirrorSettings,
    RedisSettings,
};
use roadstead_http_client::{Client, ClientOptions, ServerUrl, TlsTrust, reach, read_secret};
use roadstead_upstream::{LoginTrial, PullError, UpstreamRegistry};
use serde_json::Value;

use crate::finding::{Checked, Finding, failed, is_untrusted, skipped, warning};
use crate::within;

/// More than an ACME directory has.
const DIRECTORY_BYTES: usize = 64 << 10;

/// The server of a URL. The path may be a secret, as in the webhooks of chat services.
pub(crate) fn origin(url: &ServerUrl) -> String {
    let (scheme, server) = (url.uri().scheme_str(), url.uri().authority());
    format!(
        "{}://{}",
        scheme.unwrap_or_default(),
        server.map_or("", Authority::as_str)
    )
}

/// The remedy for a failed request to the URL in this setting.
pub(crate) fn remedy_for_connection(error: &str, setting: &str) -> String {
    let has = |words: &[&str]| words.iter().any(|word| error.contains(word));
    if has(&["does not speak TLS"]) {
        format!("write http:// or the port with TLS in {setting}")
    } else if is_untrusted(error) || has(&["no CA certificates"]) {
        "let this machine trust the server's authority: install its certificate, or name it in SSL_CERT_FILE".to_owned()
    } else if has(&["invalid peer certificate"]) {
        format!("renew the server's certificate, or write a name that it has in {setting}")
    } else if has(&["no connection", "no answer", "no response"]) {
        format!(
            "check {setting}, that the server runs, and DNS, firewall and HTTPS_PROXY of this machine"
        )
    } else {
        format!("check {setting}, and the log of that server")
    }
}

pub(crate) async fn redis(config: &Config, limit: Duration) -> Vec<Finding> {
    let Some(settings) = &config.redis else {
        return Vec::new();
    };
    let checked = try_redis(config, settings, limit).await;
    vec![Finding::of("redis", checked)]
}

async fn try_redis(config: &Config, settings: &RedisSettings, limit: Duration) -> Checked {
    if config.storage.cache != Some(CacheKind::Redis) {
        return skipped("not used: storage.cache.blobdescriptor is not redis");
    }
    let mut options = roadstead_server::wiring::redis::options(settings)
        .or_else(|error| failed(error, "name readable PEM files in redis.tls"))?;
    options.timeouts = RedisTimeLimits {
        dial: limit,
        read: limit,
        write: limit,
    };
    let servers = RedisTrial::describe(&settings.servers);
    let connected = within(limit, RedisTrial::connect(options)).await;
    let connection = connected.or_else(|error| {
            let lower = error.to_lowercase();
            let remedy = if lower.contains("auth") || lower.contains("wrongpass") {
                "correct redis.password and redis.username"
            } else {
                "start Redis, or correct its address, redis.db and redis.tls; until then the registry works without it"
            };
            failed(format!("{servers}: {error}"), remedy) })?;
    let may_write = !config.storage.read_only;
    match within(limit, connection.run(&crate::random_name(), may_write)).await {
        Ok(()) if may_write => Ok(format!("{servers} allows reads and writes")),
        Ok(()) => Ok(format!("{servers} allows reads")),
        Err(error) => failed(
            format!("{servers} refuses {error}"),
            "use a master with free memory, and allow its user this command for the keys blobs::*, repository::* and roadstead::*",
        ),
    }
}

pub(crate) async fn mirrors(config: &Config, limit: Duration) -> Vec<Finding> {
    let all = config.proxy.iter().chain(&config.mirrors);
    join_all(all.map(|settings| Box::pin(mirror(settings, limit)))).await
}

async fn mirror(settings: &MirrorSettings, limit: Duration) -> Finding {
    let name = settings.prefix.as_ref().map(|it| format!("mirror {it}"));
    let checked = try_upstream("mirror", settings, limit).await;
    Finding::of(name.as_deref().unwrap_or("proxy"), checked)
}

/// Tries the connection and the login of a mirror or a peer; `kind` is that word.
pub(crate) async fn try_upstream(
    kind: &str,
    settings: &MirrorSettings,
    limit: Duration,
) -> Checked {
    let url = &settings.remote_url;
    let registry =
        UpstreamRegistry::new(settings).or_else(|error| failed(error, "correct that setting"))?;
    let login = Box::pin(registry.try_login(settings));
    let error = match roadstead_upstream::within(limit, login).await {
        Ok(trial) => return of_login(kind, settings, trial),
        Err(PullError::NotFound) => {
            let detail = format!("{url} has no registry: /v2/ answers 404");
            return failed(detail, "correct remoteurl");
        }
        Err(error) => error,
    };
    let detail = format!("{url}: {error}");
    let remedy = match error {
        PullError::LoginRefused(_) => {
            format!("correct the credentials of this {kind}; a token may have expired")
        }
        PullError::Denied(_) => {
            format!("give this {kind} a username and a password that the registry accepts")
        }
        PullError::RateLimited { .. } => {
            return warning(detail, "try again later; a login may have a higher limit");
        }
        _ if is_untrusted(&detail) => {
            let cause = detail.split_once("; ").map_or(&*detail, |it| it.0);
            return failed(cause, "name the certificate of its authority in cacert");
        }
        _ if detail.contains("CertificateRequired") || detail.contains("UnknownCA") => {
            "name a client certificate that the registry accepts in certificate and key".to_owned()
        }
        _ => remedy_for_connection(&detail, "remoteurl"),
    };
    failed(detail, remedy)
}

fn of_login(kind: &str, settings: &MirrorSettings, trial: LoginTrial) -> Checked {
    let pull = format!("pull a private image through this {kind} to try the login");
    let url = &settings.remote_url;
    match trial {
        LoginTrial::Accepted => Ok(format!("{url} accepts the login")),
        LoginTrial::NoLogin => Ok(format!("{url} answers; no login is configured")),
        LoginTrial::NotAsked => warning(
            format!("{url} answers without asking for the login, which was not tried"),
            pull,
        ),
        LoginTrial::NeedsScope(reason) => warning(
            format!(
                "the login could not be tried: the token server of {url} refuses a request that names no repository ({reason})"
            ),
            pull,
        ),
        LoginTrial::Undecided => warning(
            format!(
                "{url} gives a token with the login, but also without: this check cannot tell whether the login counts"
            ),
            pull,
        ),
        LoginTrial::Ignored => failed(
            format!(
                "{url} answers the login with an anonymous token: only public images can be pulled"
            ),
            format!("correct the credentials of this {kind}; a token may have expired"),
        ),
        LoginTrial::Redirected(server) => failed(
            format!(
                "the token server of {url} redirects to {server}, which gets no login: only public images can be pulled"
            ),
            "let the registry name the final URL of its token server as its realm, or correct remoteurl",
        ),
        LoginTrial::Website => failed(
            format!("{url} has no registry: /v2/ answers with an HTML page"),
            "correct remoteurl: write the host of the images' names, not that of a website or a login page",
        ),
    }
}

/// Only connects: a receiver may act on any request.
pub(crate) async fn webhooks(config: &Config, limit: Duration) -> Vec<Finding> {
    let options = &ClientOptions::new(TlsTrust::system());
    let endpoints = config.notifications.endpoints.iter();
    let checks = endpoints.map(|endpoint| async move {
        let name = format!("webhook {}", Endpoint::shown_name(&endpoint.name));
        Finding::of(name, webhook(endpoint, options, limit).await)
    });
    join_all(checks).await
}

async fn webhook(endpoint: &Endpoint, options: &ClientOptions, limit: Duration) -> Checked {
    const SETTING: &str = "the endpoint's url";
    for (name, path) in &endpoint.header_files {
        let remedy = format!("write the value of the header {name} into that file, on one line");
        read_secret(path)
            .await
            .or_else(|error| failed(error, remedy))?;
    }

    let url = parse_url(endpoint.url.as_str(), SETTING)?;
    let (server, reached) = (origin(&url), within(limit, reach(options, url.uri())).await);
    reached.or_else(|error| not_reached(&server, &error, SETTING))?;
    Ok(format!("{server} accepts connections; no request was sent"))
}

fn parse_url(url: &str, setting: &str) -> Checked<ServerUrl> {
    ServerUrl::parse(url).or_else(|reason| failed(reason, format!("correct {setting}")))
}

fn not_reached<T>(server: &impl std::fmt::Display, error: &str, setting: &str) -> Checked<T> {
    let remedy = remedy_for_connection(error, setting);
    failed(format!("{server}: {error}"), remedy)
}

pub(crate) async fn mail(config: &Config, limit: Duration) -> Vec<Finding> {
    let remedy = "check smtp.addr in log.hooks, and that the server runs; a login needs the right password, and STARTTLS";
    let checks = config.log.hooks.iter().cloned().map(|hook| async move {
        let name = format!("mail {}:{}", hook.host, hook.port);
        let accepts = if hook.username.is_some() {
            "the login"
        } else {
            "connections"
        };
        let trying =
            tokio::task::spawn_blocking(move || roadstead_telemetry::mail::try_server(&hook));
        match within(limit, trying).await.flatten() {
            Ok(()) => Finding::passed(&name, format!("accepts {accepts}; no mail was sent")),
            Err(error) => Finding::failed(&name, error, remedy),
        }
    });
    join_all(checks).await
}

/// Reads the directories. No account is created, and no certificate is ordered.
pub(crate) async fn acme(config: &Config, limit: Duration) -> Vec<Finding> {
    let checks = acme_sections(config).map(|(setting, acme)| async move {
        Finding::of(format!("{setting}: ACME"), authority(acme, limit).await)
    });
    join_all(checks).await
}

/// The sections for TLS whose certificates come by ACME.
pub(crate) fn acme_sections(config: &Config) -> impl Iterator<Item = (&str, &LetsEncryptSettings)> {
    let http = config.http.tls.as_ref();
    let gateway = config.gateway.as_ref().and_then(|it| it.tls.as_ref());
    let sections = [("http.tls", http), ("gateway.tls", gateway)].into_iter();
    sections.filter_map(|(setting, tls)| match &tls?.identity {
        CertificateSource::LetsEncrypt(acme) => Some((setting, &**acme)),
        CertificateSource::Files(_) => None,
    })
}

async fn authority(settings: &LetsEncryptSettings, limit: Duration) -> Checked {
    const SETTING: &str = "letsencrypt.directoryurl";
    let remedy = "name a readable PEM file in letsencrypt.directoryca";
    let trust = match &settings.directory_ca {
        Some(file) => TlsTrust::bundle(file).or_else(|error| failed(error, remedy))?,
        None => TlsTrust::system(),
    };
    let url = parse_url(&settings.directory_url, SETTING)?;
    let client = Client::new(&ClientOptions {
        https_only: true,
        ..ClientOptions::new(trust)
    });
    let request = url.request(Method::GET, HeaderMap::new(), "");
    let response = Box::pin(client.fetch(request, limit, DIRECTORY_BYTES)).await;
    let response = response.or_else(|error| not_reached(&url, &error.to_string(), SETTING))?;
    // RFC 8555, section 7.1.1.
    let directory: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    if !directory["newOrder"].is_string() {
        let status = response.status();
        let detail = format!("{url} answers {status} without an ACME directory");
        return failed(detail, format!("correct {SETTING}"));
    }
    if directory["meta"]["externalAccountRequired"] == true && settings.external_account.is_none() {
        return failed(
            format!("{url} requires an external account binding"),
            "write the key id and the key from the authority in letsencrypt.eab",
        );
    }
    Ok(format!("{url} answers; no certificate was ordered"))
}
