//! `roadstead probe`: an HTTP health check for containers, whose images have no curl.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Error, Result};
use http::{HeaderMap, Method};
use roadstead_http_client::{Client, ClientOptions, Proxies, RequestError, ServerUrl, TlsTrust};
use serde_json::json;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::output::Output;

/// A health check that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Succeeds with a status of 2xx, and with the 401 of a registry that requires authentication.
pub(crate) fn run(url: &str, output: &Output) -> Result<ExitCode> {
    let parsed = ServerUrl::parse(url).map_err(Error::msg);
    let request =
        parsed
            .with_context(|| url.to_owned())?
            .request(Method::GET, HeaderMap::new(), "");
    let client = Client::new(&ClientOptions {
        // A proxy would hide whether this address answers.
        proxies: Proxies::default(),
        ..ClientOptions::new(TlsTrust::system())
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
