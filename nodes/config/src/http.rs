//! `http`: the addresses of the registry, its URL, and the headers of its answers.

use std::time::Duration;

use crate::address::{HostPort, ListenAddr};
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::secret::Secret;
use crate::tls::TlsSettings;
use crate::{headers, url};

/// Long enough for most layers, short enough for a rollout. The CNCF registry's default, 0, cuts off every transfer
/// when the registry stops.
const DRAIN_TIMEOUT: Duration = Duration::from_mins(1);

/// Longer than load balancers keep idle connections, or can be configured to: AWS's application balancers 4,000 s,
/// Envoy 3,600 s, Cloudflare 900 s, Google's 600 s.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_mins(75);

/// Settings under `http`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpSettings {
    /// `addr` (address): `:5000` for all addresses, `localhost:5000` for both loopback addresses; with `net: unix` a
    /// path. Default: `:5000`.
    /// `net` (`tcp`, `unix`): kind of socket. Default: `tcp`.
    pub addr: ListenAddr,
    pub tls: Option<TlsSettings>,
    /// `host` (URL): public URL of the registry; overrides the headers of proxies. Default: from the request. Scheme
    /// and authority, without a final slash.
    pub host: Option<String>,
    /// `aliases` (list of `host` or `host:port`): Roadstead only: other names by which containerd reaches this
    /// registry, so that [`mirrors`](mirroring.md#several-upstreams) does not take them for other registries. Default:
    /// none.
    pub aliases: Vec<String>,
    /// `prefix` (path): prefix of all routes. Default: `/`. With a slash at both ends.
    pub prefix: String,
    /// `secret` (text): signs upload URLs, bearer tokens and sessions of the web UI; the same for all processes behind
    /// one balancer. Default: created at first start.
    pub secret: Option<Secret>,
    /// `previoussecret` (text, or `generated`): the old secret, still accepted during [a change of
    /// `secret`](cluster-operation.md#httpsecret). `generated` names the secret that was used without `secret`.
    /// Default: none. Never the same as `secret`.
    pub previous_secret: Option<PreviousHttpSecret>,
    /// `relativeurls` (boolean): answers have URLs without scheme and host. Default: false.
    pub relative_urls: bool,
    /// `proxyprotocol` (boolean): connections must come from `proxies.trusted`, and begin with a
    /// [PROXY header](balancers.md#proxy-protocol). Default: false.
    pub proxy_protocol: bool,
    /// `draintimeout` (duration): time for running requests at [shutdown](running.md#shutdown); 0 cuts them off.
    /// Default: `60s`.
    pub drain_timeout: Duration,
    /// `lameduck` (duration): time between the stop signal and the closing of the port; [`/readyz` answers
    /// 503](balancers.md#health-checks). Default: `8s` if `/readyz` was asked within a minute, else 0.
    pub lame_duck: Option<Duration>,
    /// `keepalive` (duration): time that [idle connections](balancers.md#timeouts) stay open. Default: `75m`.
    pub keep_alive: Duration,
    /// `headers` (map of lists): headers added to every response, such as those for CORS. Default: none. In the order
    /// of the file.
    pub headers: Vec<(String, Vec<String>)>,
    /// `None` without `debug.addr`.
    pub debug: Option<DebugServer>,
    /// `http2.disabled` (boolean): HTTP/1.1 only, with and without TLS. Default: false.
    pub http2_disabled: bool,
}

/// The value of `http.previoussecret`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreviousHttpSecret {
    /// The word `generated`: the secret that the registry or its cluster uses without `http.secret`.
    Generated,
    Configured(Secret),
}

/// Settings under `http.debug`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DebugServer {
    /// `addr` (address): [health, metrics and maintenance](monitoring.md#debug-address), without authentication; other
    /// machines can only read.
    pub addr: HostPort,
    /// `prometheus.enabled` (boolean): metrics at that address. Default: false.
    /// `prometheus.path` (path): their path. Default: `/metrics`.
    pub metrics_path: Option<String>,
}

/// The CNCF registry's path, which scrapers assume.
const METRICS_PATH: &str = "/metrics";

impl Default for HttpSettings {
    fn default() -> Self {
        SettingReader::defaults("", Self::read)
    }
}

impl HttpSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let http = &mut reader.below("http");
        let secret = http.secret("secret");

        Self {
            addr: listen(http),
            tls: TlsSettings::read_for_registry(&mut http.below("tls")),
            host: host(http),
            aliases: http.list("aliases", crate::mirror::host_name),
            prefix: prefix(http).unwrap_or_else(|| "/".to_owned()),
            previous_secret: previous_secret(http, secret.as_ref()),
            secret,
            relative_urls: http.flag("relativeurls"),
            proxy_protocol: http.flag("proxyprotocol"),
            drain_timeout: http.read_or("draintimeout", scalar::duration, DRAIN_TIMEOUT),
            lame_duck: http.period("lameduck", scalar::duration),
            keep_alive: http.period_or("keepalive", KEEP_ALIVE),
            headers: headers::read(http, "headers"),
            debug: DebugServer::read(&mut http.below("debug")),
            http2_disabled: http.flag("http2.disabled"),
        }
    }
}

impl DebugServer {
    fn read(debug: &mut SettingReader<'_>) -> Option<Self> {
        let enabled = debug.flag("prometheus.enabled");
        let path = debug.read("prometheus.path", metrics_path);
        let addr = debug.read("addr", scalar::address);
        if addr.is_none() && enabled {
            debug.warning("prometheus", "there are no metrics without http.debug.addr");
        }
        Some(Self {
            addr: addr?,
            metrics_path: enabled.then(|| path.unwrap_or_else(|| METRICS_PATH.to_owned())),
        })
    }
}

fn previous_secret(
    http: &mut SettingReader<'_>,
    own: Option<&Secret>,
) -> Option<PreviousHttpSecret> {
    let previous = http.secret("previoussecret").filter(|it| Some(it) != own)?;
    if previous.expose().trim().eq_ignore_ascii_case("generated") {
        own.map(|_configured| PreviousHttpSecret::Generated)
    } else {
        Some(PreviousHttpSecret::Configured(previous))
    }
}

fn listen(http: &mut SettingReader<'_>) -> ListenAddr {
    if http.read("net", |text| scalar::word(text, &["tcp", "unix"])) != Some("unix") {
        return ListenAddr::Tcp(http.read("addr", scalar::address).unwrap_or_default());
    }
    http.required("addr", "write the path of the socket", socket)
        .unwrap_or_default()
}

/// The default `:5000` of the images is no path: it would create a socket file of that name.
fn socket(text: &str) -> Result<ListenAddr, InvalidValue> {
    if text.contains('/') {
        Ok(ListenAddr::Unix(text.into()))
    } else {
        Err(InvalidValue::new(
            "is not the path of a socket, which http.net: unix requires; write for example /run/registry.sock",
        ))
    }
}

/// As in the CNCF registry, only scheme and authority are used, and without one of them neither is.
fn host(http: &mut SettingReader<'_>) -> Option<String> {
    const UNUSED: &str = "it is not used, and links name the host that the client asked for";
    let parse = |text: &str| {
        if !text.contains("://") {
            let meant = format!("https://{}", text.trim_start_matches('/'));
            let meant = url::split(&meant).is_ok().then_some(meant);
            return Err(InvalidValue::new("does not begin with https:// or http://").suggest(meant));
        }
        url::parse(text)
    };
    let url = http.read_or_warn("host", UNUSED, parse)?;

    if url.login().is_some() {
        http.warning("host", "user and password are not used; remove them");
    }
    if !url.path().trim_matches('/').is_empty() {
        let text = "only scheme and host are used; put the path in http.prefix";
        http.warning("host", text);
    }
    Some(url.origin())
}

fn metrics_path(text: &str) -> Result<String, InvalidValue> {
    // The CNCF registry accepts `metrics`, and then serves it nowhere.
    let text = &format!("/{}", text.trim_start_matches('/'));
    if text == "/debug" || text.starts_with("/debug/") {
        return Err(InvalidValue::new(
            "is taken by other pages of the debug address; write for example /metrics",
        ));
    }
    if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(InvalidValue::new(
            "is not a path; write for example /metrics",
        ));
    }
    Ok(text.clone())
}

/// The prefix with a slash at both ends; the CNCF registry accepts it without.
fn prefix(http: &mut SettingReader<'_>) -> Option<String> {
    let parse = |text: &str| {
        let forbidden = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '?' | '#');
        if text.contains(forbidden) || text.contains("//") {
            return Err(InvalidValue::new(
                "is not a path; write for example /registry/",
            ));
        }
        let meant = match text.trim_matches('/') {
            "" => "/".to_owned(),
            path => format!("/{path}/"),
        };
        Ok((meant != text, meant))
    };
    let (completed, prefix) = http.read("prefix", parse)?;
    if completed {
        http.warning("prefix", format!("is read as {prefix}"));
    }
    Some(prefix)
}

#[cfg(test)]
mod tests;
