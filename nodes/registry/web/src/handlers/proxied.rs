//! Closes the web UI of a registry without `auth` to visitors that came through another program's proxy.
//!
//! That proxy may be the registry's only protection. If it was set up for the CNCF registry, it may ask for a password only
//! below `/v2/`, while each visitor of the web UI would be an administrator.

use axum::body::Body;
use axum::response::IntoResponse as _;
use http::{Response, StatusCode, header};
use roadstead_api::ApiRequest;
use roadstead_config::{AuthSettings, Config, ListenAddr};
use roadstead_http_server::has_passed_proxy;

const REFUSAL: &str = "The web UI is closed, because this request came through a proxy and the registry has no login of its own.

To open it, let the proxy ask for a password for /ui/ too. Then write ui.enabled: true in the registry's configuration,
or set REGISTRY_UI_ENABLED=true.
";

pub(super) fn refusal(config: &Config, request: &ApiRequest) -> Option<Response<Body>> {
    let needs_consent = matches!(config.auth, AuthSettings::None) && config.omitted.ui_enabled;
    let uncached = [(header::CACHE_CONTROL, "no-store")];
    (needs_consent && is_proxied(config, request))
        .then(|| (StatusCode::FORBIDDEN, uncached, REFUSAL).into_response())
}

fn is_proxied(config: &Config, request: &ApiRequest) -> bool {
    // A proxy that adds no header still shows if it has ended TLS for the registry's public address.
    let public_host = config
        .http
        .host
        .as_deref()
        .and_then(|url| url.strip_prefix("https://")?.split('/').next());
    let has_lost_tls = request.via.scheme == "http"
        && public_host.is_some()
        && public_host == request.via.host.as_deref();

    // No browser connects to a unix socket.
    let is_unix_socket = matches!(config.http.addr, ListenAddr::Unix(_));

    has_passed_proxy(&request.headers, request.version) || has_lost_tls || is_unix_socket
}
