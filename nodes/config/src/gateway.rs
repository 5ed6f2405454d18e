//! `gateway`: the proxy in front of the nodes. Roadstead's own.

use std::time::Duration;

use crate::address::HostPort;
use crate::reader::SettingReader;
use crate::scalar;
use crate::tls::CertificateFiles;
use crate::tls::TlsSettings;

mod upstream;

pub use upstream::{GatewayUpstream, UpstreamTls};

/// Settings under `gateway`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewaySettings {
    /// `addr`: the address for clients. Default: `:5000`.
    pub addr: HostPort,
    /// `tls`: the certificate, and the certificates that clients must present. Default: plain HTTP.
    pub tls: Option<TlsSettings>,
    /// `tls.more`: certificates for other names, chosen by the name that a client asks for.
    pub certificates: Vec<CertificateFiles>,
    /// `redirect.addr`: the address at which plain HTTP is redirected to HTTPS. Default: none.
    pub redirect: Option<HostPort>,
    /// `redirect.port`: the port of HTTPS in redirects, if clients reach it at another port than that of `addr`.
    pub redirect_port: Option<u16>,
    /// `debug.addr`: the address for metrics. Default: none.
    pub debug: Option<HostPort>,
    /// `upstreams`: nodes, in addition to those of a cluster.
    pub upstreams: Vec<GatewayUpstream>,
    /// `fallback`: nodes of a cluster, which are used while its metadata service has no quorum.
    pub fallback: Vec<GatewayUpstream>,
    /// `resolve`: the interval at which names are resolved again. Default: 10 s, since not every name server states
    /// the lifetime of an answer.
    pub resolve: Duration,
    /// `upstreamtls`: TLS to the nodes. Default: plain HTTP.
    pub upstream_tls: Option<UpstreamTls>,
    /// `upstreamhttp2`: HTTP/2 to the nodes. Default: false, since HTTP/1.1 costs less per byte.
    pub upstream_http2: bool,
    /// `proxyprotocol`: the PROXY protocol, from load balancers and to nodes.
    pub proxy_protocol: ProxyProtocol,
    /// `health`: health checks of the nodes.
    pub health: GatewayHealth,
    /// `timeouts`.
    pub timeouts: GatewayTimeouts,
    /// `retries`.
    pub retries: GatewayRetries,
    /// `limits`.
    pub limits: GatewayLimits,
    /// `refuseancient`: refuse Docker before 1.6 and bare Go programs, as many nginx configurations do. Default:
    /// false.
    pub refuse_ancient: bool,
}

/// Settings under `gateway.proxyprotocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProxyProtocol {
    /// `accept`: connections from `proxies.trusted` begin with a PROXY header. Default: false.
    pub accept: bool,
    /// `send`: connections to nodes begin with a PROXY header of this version. Default: none.
    pub send: Option<ProxyProtocolVersion>,
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyProtocolVersion {
    /// Text.
    V1,
    /// Binary.
    V2,
}

/// The status that a node must answer to a request without credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedStatus {
    /// 401: a node that serves without authentication is removed.
    Unauthorized,
    /// 200.
    Ok,
}

/// Settings under `gateway.health`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayHealth {
    /// `expect`: the status of a healthy node. Default (`auto`): 200 or 401, by the `auth` of a cluster's node; 401
    /// for other nodes.
    pub expect: Option<ExpectedStatus>,
    /// `interval`: the time between two checks of a node. Default: 2 s.
    pub interval: Duration,
    /// `timeout`: the time limit for a check. Default: 2 s.
    pub timeout: Duration,
    /// `rise`: successful checks in a row after which a node returns. Default: 1, since its share of requests grows
    /// slowly anyway.
    pub rise: u32,
    /// `fall`: failed checks in a row after which a node is removed. Default: 2.
    pub fall: u32,
    /// `slowstart`: the time in which the share of a returned node grows to its full size. Default: 10 s.
    pub slow_start: Duration,
}

/// Settings under `gateway.timeouts`. None limits the duration of a transfer that makes progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayTimeouts {
    /// `connect`: time limit for a connection to a node. Default: 2 s.
    pub connect: Duration,
    /// `answer`: time limit for the head of the answer to a request that reads. Default: 30 s.
    pub answer: Duration,
    /// `commit`: the same for a request that writes, which may include moving a blob. Default: 15 min.
    pub commit: Duration,
    /// `idle`: time limit for a body without progress. Default: 1 min.
    pub idle: Duration,
    /// `patience`: how long a request waits for a node while all are down. Default: 10 s.
    pub wait_for_node: Duration,
    /// `keepalive`: how long a client or load balancer may leave a connection idle. Default: 75 min.
    pub keep_alive: Duration,
    /// `lameduck`: how long new connections are accepted after the signal to stop, while `/readyz` answers 503.
    /// Default: 8 s if `/readyz` was requested within the last minute, else none.
    pub lame_duck: Option<Duration>,
    /// `drain`: time limit for open requests after that. Default: 60 s.
    pub drain: Duration,
}

/// Settings under `gateway.retries`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayRetries {
    /// `tries`: attempts for one request in a row without progress. Default: 8.
    pub tries: u32,
    /// `percent`: retries of all requests together, in percent of the requests. Default: 20.
    pub percent: u32,
    /// `reserve`: retries per second that are always allowed. Default: 20.
    pub reserve: u32,
}

/// Settings under `gateway.limits`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayLimits {
    /// `connections`: open connections of clients. Default: a fifth more than `requests`, and at least 6500.
    pub connections: Option<usize>,
    /// `requests`: concurrent requests; further ones wait. Default: 5400, whose memory fits into 768 MiB.
    pub requests: usize,
    /// `pernode`: concurrent requests at each node. Default: 2000.
    pub per_node: usize,
    /// `chunk`: bytes of one upload that are buffered until a node has stored them. Default: 32 MiB, more than most
    /// layers have.
    pub chunk: usize,
    /// `memory`: bytes for the buffers of all transfers. Default: 128 MiB, or `chunk` if that is more.
    pub memory: usize,
}

const EXPECTATIONS: &[(&str, Option<ExpectedStatus>)] = &[
    ("auto", None),
    ("401", Some(ExpectedStatus::Unauthorized)),
    ("200", Some(ExpectedStatus::Ok)),
];

const VERSIONS: &[(&str, Option<ProxyProtocolVersion>)] = &[
    ("none", None),
    ("v1", Some(ProxyProtocolVersion::V1)),
    ("v2", Some(ProxyProtocolVersion::V2)),
];

/// The size of one write at a node; smaller chunks would cost a sync each.
const SMALLEST_CHUNK: usize = 1 << 20;

impl Default for GatewaySettings {
    fn default() -> Self {
        SettingReader::defaults("gateway", Self::read_section)
    }
}

impl GatewaySettings {
    /// `None` without the section.
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let gateway = &mut reader.below("gateway");
        gateway.is_set("").then(|| Self::read_section(gateway))
    }

    fn read_section(gateway: &mut SettingReader<'_>) -> Self {
        let read = Self {
            addr: gateway.read("addr", scalar::address).unwrap_or_default(),
            tls: TlsSettings::read(&mut gateway.below("tls")),
            certificates: gateway.each("tls.more", CertificateFiles::read),
            redirect: gateway.read("redirect.addr", scalar::address),
            redirect_port: gateway.read("redirect.port", |text| scalar::within(text, 1, u16::MAX)),
            debug: gateway.read("debug.addr", scalar::address),
            upstreams: gateway.list("upstreams", GatewayUpstream::parse),
            fallback: gateway.list("fallback", GatewayUpstream::parse),
            resolve: gateway.positive_period_or("resolve", Duration::from_secs(10)),
            upstream_tls: UpstreamTls::read(&mut gateway.below("upstreamtls")),
            upstream_http2: gateway.flag("upstreamhttp2"),
            proxy_protocol: ProxyProtocol::read(&mut gateway.below("proxyprotocol")),
            health: GatewayHealth::read(&mut gateway.below("health")),
            timeouts: GatewayTimeouts::read(&mut gateway.below("timeouts")),
            retries: GatewayRetries::read(&mut gateway.below("retries")),
            limits: GatewayLimits::read(&mut gateway.below("limits")),
            refuse_ancient: gateway.flag("refuseancient"),
        };
        if read.redirect_port.is_some() && read.redirect.is_none() {
            let reason = "there is no redirect without gateway.redirect.addr";
            gateway.mistake("redirect.port", reason);
        }
        if read.redirect.is_some() && read.tls.is_none() {
            let reason = "there is nothing to redirect to without gateway.tls";
            gateway.mistake("redirect.addr", reason);
        }
        read
    }
}

impl CertificateFiles {
    pub(crate) fn read(item: &mut SettingReader<'_>) -> Option<Self> {
        let certificate = item.required_path("certificate", "write the path of the chain in PEM");
        let key = item.required_path("key", "write the path of the certificate's key in PEM");
        Some(Self {
            certificate: certificate?,
            key: key?,
        })
    }
}

impl ProxyProtocol {
    fn read(reader: &mut SettingReader<'_>) -> Self {
        Self {
            send: reader.choice("send", VERSIONS).flatten(),
            accept: reader.flag("accept"),
        }
    }
}

impl GatewayHealth {
    fn read(reader: &mut SettingReader<'_>) -> Self {
        Self {
            expect: reader.choice("expect", EXPECTATIONS).flatten(),
            interval: reader.positive_period_or("interval", Duration::from_secs(2)),
            timeout: reader.positive_period_or("timeout", Duration::from_secs(2)),
            rise: reader.read_or("rise", scalar::positive, 1),
            fall: reader.read_or("fall", scalar::positive, 2),
            slow_start: reader.period_or("slowstart", Duration::from_secs(10)),
        }
    }
}

impl GatewayTimeouts {
    fn read(reader: &mut SettingReader<'_>) -> Self {
        Self {
            connect: reader.positive_period_or("connect", Duration::from_secs(2)),
            answer: reader.positive_period_or("answer", Duration::from_secs(30)),
            commit: reader.positive_period_or("commit", Duration::from_mins(15)),
            idle: reader.positive_period_or("idle", Duration::from_mins(1)),
            wait_for_node: reader.period_or("patience", Duration::from_secs(10)),
            keep_alive: reader.positive_period_or("keepalive", crate::http::KEEP_ALIVE),
            lame_duck: reader.period("lameduck", scalar::duration),
            drain: reader.period_or("drain", Duration::from_mins(1)),
        }
    }
}

impl GatewayRetries {
    fn read(reader: &mut SettingReader<'_>) -> Self {
        Self {
            tries: reader.read_or("tries", scalar::positive, 8),
            percent: reader.read_or("percent", scalar::count, 20),
            reserve: reader.read_or("reserve", scalar::count, 20),
        }
    }
}

impl GatewayLimits {
    fn read(reader: &mut SettingReader<'_>) -> Self {
        let chunk = |text: &str| scalar::size_within(text, SMALLEST_CHUNK, 1 << 30);
        let chunk = reader.read_or("chunk", chunk, 32 << 20);
        let memory = |text: &str| scalar::size_within(text, SMALLEST_CHUNK, 1 << 40);
        let memory = reader.read_or("memory", memory, chunk.max(128 << 20));
        if chunk > memory {
            reader.mistake("chunk", "is more than limits.memory has room for");
        }
        Self {
            connections: reader.read("connections", scalar::positive),
            requests: reader.read_or("requests", scalar::positive, 5400),
            per_node: reader.read_or("pernode", scalar::positive, 2000),
            chunk,
            memory,
        }
    }
}

#[cfg(test)]
mod tests;
