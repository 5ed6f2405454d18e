//! Small servers beside the main one: metrics, redirects, ACME challenges.

use std::time::Duration;

use anyhow::{Result, ensure};
use roadstead_config::HostPort;
use roadstead_http_server::{self as http_server, Readiness, Router};
use roadstead_listen::{Listener, ServerTls};
use roadstead_util::spawn_worker;
use tokio_util::sync::CancellationToken;

use super::listeners;

/// Their answers are short: a client that takes longer is cut off.
const STALLED_AFTER: Duration = Duration::from_secs(10);
const CONNECTIONS: usize = 64;

/// Longer than the interval of scrapers.
const KEEP_ALIVE: Duration = Duration::from_mins(10);

/// Serves at the address of a setting, in the background until the drain.
pub(crate) async fn serve(
    setting: &'static str,
    address: &HostPort,
    router: Router,
    drain: &CancellationToken,
) -> Result<()> {
    let listeners = listeners::bind_setting(setting, address).await?;
    ensure!(!listeners.is_empty(), "{setting}: no address to listen on");
    for listener in &listeners {
        tracing::info!("{setting}: serving {listener}");
    }
    spawn(listeners, router, drain.clone());
    Ok(())
}

/// Serves in the background until the drain.
pub(crate) fn spawn(listeners: Vec<Listener>, router: Router, drain: CancellationToken) {
    let options = http_server::ServerOptions {
        stalled_after: STALLED_AFTER,
        keep_alive: KEEP_ALIVE,
        readiness: Readiness::new(drain.clone(), Some(Duration::ZERO)),
        drain_within: STALLED_AFTER,
        http2: true,
        connections: CONNECTIONS,
        requests: CONNECTIONS,
        proxy_protocol: None,
        metrics: None,
        node: None,
        workers: None,
    };
    let router = http_server::routed(router);
    let serving = http_server::serve(listeners, None::<ServerTls>, router, options, drain);
    spawn_worker("side server", serving);
}
