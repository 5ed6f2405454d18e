//! Connects the crates of the registry according to the configuration, with errors that name the setting.
//!
//! `roadstead check --connect` shares the public functions, so that it connects exactly as a server does.

pub mod acme;
pub(crate) mod acme_copies;
mod auth;
pub mod bucket;
pub(crate) mod cache;
pub(crate) mod disk_cache;
pub(crate) mod health_checks;
pub mod listeners;
pub mod metadata;
pub(crate) mod notifications;
pub mod redis;
pub(crate) mod side_server;

use std::sync::Arc;

use anyhow::{Context as _, Result};
use http::{HeaderName, HeaderValue};
use roadstead_api::{Health, HttpOptions, Registry, RequestTelemetry};
use roadstead_auth::Authenticator;
use roadstead_config::{ClusterCredentials, Config, PreviousHttpSecret};
use roadstead_http_server::{Readiness, ReceiptKey};
use roadstead_jobs::Dispatcher;

/// The options of the HTTP API. Reads the files that `auth` names.
pub(crate) async fn http_options(
    registry: &Registry,
    health: Health,
    readiness: Readiness,
    mut telemetry: RequestTelemetry,
    commands: Dispatcher,
) -> Result<HttpOptions> {
    let config = registry.config();
    let options = auth::options(config, registry);
    telemetry.clock = registry.content.backend.metadata.clock();
    let authenticator = Authenticator::build_at(options, Arc::clone(&telemetry.clock));
    Ok(HttpOptions {
        authenticator: authenticator.await.context("auth")?,
        headers: headers(config)?,
        health,
        readiness,
        receipts: receipts(config),
        telemetry,
        commands,
    })
}

/// Signatures with which gateways and nodes trust each other's timestamps: by the cluster's secret, else by
/// `http.secret`, if it is set.
pub(crate) fn receipts(config: &Config) -> Option<ReceiptKey> {
    let cluster = config.cluster.as_ref();
    let (secret, previous) = match cluster.map(|it| (&it.credentials, &it.previous_secret)) {
        Some((Some(ClusterCredentials::Secret(secret)), previous)) => (secret, previous.as_ref()),
        _ => match (config.http.secret.as_ref(), &config.http.previous_secret) {
            (Some(new), Some(PreviousHttpSecret::Configured(old))) => (new, Some(old)),
            (None, Some(PreviousHttpSecret::Configured(old))) => (old, None),
            (secret, _none_or_generated) => (secret?, None),
        },
    };
    let previous = previous.map(|previous| previous.expose().as_bytes());
    Some(ReceiptKey::changing(secret.expose().as_bytes(), previous))
}

fn headers(config: &Config) -> Result<Vec<(HeaderName, HeaderValue)>> {
    let pairs = config
        .http
        .headers
        .iter()
        .flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
    pairs
        .map(|(name, value)| Ok((name.parse()?, value.parse()?)))
        .collect::<Result<_>>()
        .context("http.headers")
}
