//! `roadstead probe`: an HTTP health check for containers, whose images have no curl.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Error, Result};
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue, Method};
use roadstead_http_client::{Client, ClientOptions, Proxies, RequestError, ServerUrl, TlsTrust};
use roadstead_server::PROBE_AGENT;
use serde_json::json;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::output::Output;

/// A health check that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Succeeds with a status of 2xx, and with the 401 of a registry that requires authentication.
pub(crate) fn run(url: &str, is_insecure: bool, output: &Output) -> Result<ExitCode> {
    let server = ServerUrl::parse(url)
        .map_err(Error::msg)
        .with_context(|| url.to_owned())?;
    let headers = HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static(PROBE_AGENT))]);
    let request = server.request(Method::GET, headers, "");

    let trust = if is_insecure {
        TlsTrust::unverified()
    } else {
        TlsTrust::system()
    };
    let client = Client::new(&ClientOptions {
        // A proxy would hide whether this address answers.
        proxies: Proxies::default(),
        ..ClientOptions::new(trust)
    });

    let runtime = Builder::new_current_thread().enable_all().build()?;
    let response = runtime.block_on(async { timeout(TIMEOUT, client.send(request)).await });
    let status = response
        .unwrap_or(Err(RequestError::Timeout(TIMEOUT)))
        .with_context(|| format!("{url} does not answer"))?
        .status();

    let is_ok = status.is_success() || status.as_u16() == 401;
    output.report(status, &json!({"ok": is_ok, "status": status.as_u16()}))?;
    Ok(ExitCode::from(u8::from(!is_ok)))
}
