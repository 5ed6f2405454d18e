//! Listeners and their TLS: `http.addr`, `http.net`, `http.tls` and the like.

use anyhow::{Context as _, Result};
use roadstead_config::{Config, GatewaySettings, HostPort, HttpSettings, ListenAddr};
use roadstead_listen::{BindOptions, Listener, ServerTls, SystemdSockets, TlsOptions, bind};

/// Binds `http.addr`, unless systemd has opened a socket.
pub(crate) async fn bind_http(
    http: &HttpSettings,
    inherited: SystemdSockets,
) -> Result<Vec<Listener>> {
    let options = BindOptions {
        setting: "http.addr",
        address: http.addr.clone(),
        inherited: Some(inherited),
    };
    Ok(bind(options).await?)
}

/// Binds the address of another setting.
pub(crate) async fn bind_setting(setting: &'static str, addr: &HostPort) -> Result<Vec<Listener>> {
    let options = BindOptions {
        setting,
        address: ListenAddr::Tcp(addr.clone()),
        inherited: None,
    };
    Ok(bind(options).await?)
}

/// The port of the first listener that has one.
pub(crate) fn port(listeners: &[Listener]) -> Option<u16> {
    Some(listeners.iter().find_map(Listener::local_addr)?.port())
}

/// The name of this machine, with that port.
pub(crate) fn address(listeners: &[Listener]) -> String {
    let host = crate::host_name();
    port(listeners).map_or_else(|| host.clone(), |port| format!("{host}:{port}"))
}

/// The address of a node for gateways and other nodes.
pub(crate) fn advertised(config: &Config, listeners: &[Listener]) -> String {
    let named = config.cluster.as_ref().and_then(|it| it.advertise.clone());
    named.unwrap_or_else(|| match config.machine().zip(port(listeners)) {
        Some((entry, port)) => format!("{}:{port}", crate::machine::host(entry)),
        None => address(listeners),
    })
}

/// Reads the certificate and its key. Blocks.
pub fn tls(http: &HttpSettings) -> Result<Option<ServerTls>> {
    let Some(tls) = &http.tls else {
        return Ok(None);
    };
    let options = TlsOptions {
        http2: !http.http2_disabled,
        ..TlsOptions::new(tls.clone())
    };
    ServerTls::load(options).context("http.tls").map(Some)
}

/// Reads the certificates of a gateway and their keys. Blocks.
pub fn gateway_tls(gateway: &GatewaySettings) -> Result<Option<ServerTls>> {
    let Some(tls) = &gateway.tls else {
        return Ok(None);
    };
    let options = TlsOptions {
        more: gateway.certificates.clone(),
        ..TlsOptions::new(tls.clone())
    };
    ServerTls::load(options).context("gateway.tls").map(Some)
}
