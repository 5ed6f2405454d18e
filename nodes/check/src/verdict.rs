//! Decides whether a server of some role can start with a configuration, beyond what loading it has checked. Each start,
//! the reload and `roadstead check` ask here. Reads no file, and connects to nothing.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use roadstead_config::{
    AuthSettings, ClusterMachines, Config, DriverKind, HostPort, HttpUrl, Jwks, ListenAddr,
};
use roadstead_http_client::ServerUrl;
use roadstead_server::wiring::metadata::{credentials, is_cluster, members};
use roadstead_server::wiring::{acme, bucket};
use roadstead_server::{ServerRole, machine};

/// The kind of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Registry,
    Node,
    Member,
    Gateway,
}

impl From<ServerRole> for Role {
    fn from(role: ServerRole) -> Self {
        match role {
            ServerRole::Alone => Self::Registry,
            ServerRole::Node => Self::Node,
        }
    }
}

impl Role {
    /// The servers that a configuration is written for.
    pub fn all_of(config: &Config) -> Vec<Self> {
        let (is_member, is_gateway) = (config.metadata.is_some(), config.gateway.is_some());
        let stores = match config.storage.driver {
            DriverKind::Unnamed => false,
            DriverKind::InMemory => !is_member && !is_gateway,
            _ => true,
        };
        let is_node = is_cluster(config) || is_member;
        let roles = [
            (stores && !is_node).then_some(Self::Registry),
            (stores && is_node).then_some(Self::Node),
            is_member.then_some(Self::Member),
            is_gateway.then_some(Self::Gateway),
        ];
        roles.into_iter().flatten().collect()
    }

    /// Fails if one of the servers of [`Self::all_of`] cannot start. Without any, the file is checked for `roadstead cluster`.
    pub fn all_accept(config: &Config) -> Result<()> {
        match &Self::all_of(config)[..] {
            [] => cluster(config),
            roles => roles.iter().try_for_each(|role| role.accepts(config)),
        }
    }

    /// Fails if this server cannot start with these settings.
    pub fn accepts(self, config: &Config) -> Result<()> {
        for hook in &config.log.hooks {
            roadstead_telemetry::mail::validate(hook).context("log.hooks")?;
        }
        match self {
            Self::Registry => registry(config, false),
            Self::Node => registry(config, true),
            Self::Gateway => gateway(config),
            Self::Member => {
                credentials(config.cluster.as_ref())?;
                let member = config.metadata.as_ref();
                distinct(&[
                    ("metadata.addr", member.map(|it| &it.addr)),
                    (
                        "metadata.debug.addr",
                        member.and_then(|it| it.debug.as_ref()),
                    ),
                ])
            }
        }
    }
}

/// The needs of each client of the metadata service.
fn cluster(config: &Config) -> Result<()> {
    members(config)?;
    credentials(config.cluster.as_ref()).map(drop)
}

fn registry(config: &Config, is_node: bool) -> Result<()> {
    bucket::validate(&config.storage.driver)?;
    if is_node {
        cluster(config)?;
        ensure!(
            config.storage.driver != DriverKind::InMemory,
            bucket::NOT_SHARED
        );
    }
    urls(config)?;
    let (http, cluster) = (&config.http, config.cluster.as_ref().filter(|_| is_node));
    let challenges = acme::validate("http.tls.letsencrypt", http.tls.as_ref(), cluster)?;
    let addr = match &http.addr {
        ListenAddr::Tcp(addr) => Some(addr),
        ListenAddr::Unix(_) => None,
    };
    let machines = config.machines();
    if machines.is_some() {
        machine::validate_directory(config)?;
    }
    distinct(&[
        ("http.addr", addr),
        ("cluster.machines", machines.and_then(member_addr).as_ref()),
        (
            "metadata.debug.addr",
            machines.and_then(|it| it.debug.as_ref()),
        ),
        ("letsencrypt.challengeaddr", challenges),
        ("http.debug.addr", http.debug.as_ref().map(|it| &it.addr)),
    ])
}

/// The address of a machine's member, if the settings alone tell it.
fn member_addr(machines: &ClusterMachines) -> Option<HostPort> {
    let port = |entry: &String| entry.parse::<HostPort>().ok().map(|it| it.port);
    let first = machines.all.first();
    let common = first.filter(|first| machines.all.iter().all(|it| port(it) == port(first)));
    Some(machine::member_addr(
        machines,
        machines.named.as_ref().or(common)?,
    ))
}

fn gateway(config: &Config) -> Result<()> {
    let settings = config.gateway.clone().unwrap_or_default();
    if is_cluster(config) {
        cluster(config)?;
    } else if settings.upstreams.is_empty() {
        bail!(
            "gateway.upstreams is missing from the configuration; write for example [node-a:5000, node-b:5000], or cluster.metadata"
        );
    } else if !settings.fallback.is_empty() {
        bail!(
            "gateway.fallback has no effect without cluster.metadata; write these nodes in gateway.upstreams"
        );
    }
    let cluster = config.cluster.as_ref().filter(|_| is_cluster(config));
    let challenges = acme::validate("gateway.tls.letsencrypt", settings.tls.as_ref(), cluster)?;
    distinct(&[
        ("gateway.addr", Some(&settings.addr)),
        ("letsencrypt.challengeaddr", challenges),
        ("gateway.debug.addr", settings.debug.as_ref()),
        ("gateway.redirect.addr", settings.redirect.as_ref()),
    ])
}

/// Parses the URLs for which a registry builds a client at its start.
fn urls(config: &Config) -> Result<()> {
    let parse = |setting: &str, url: &str| {
        ServerUrl::parse(url).map_err(|reason| anyhow!("{setting}: {reason}"))
    };
    for (index, it) in config.notifications.endpoints.iter().enumerate() {
        let setting = format!("notifications.endpoints[{index}].url");
        parse(&setting, it.url.as_str())?;
    }
    for it in config.proxy.iter().chain(&config.mirrors) {
        parse("proxy or mirrors: remoteurl", it.remote_url.as_str())?;
    }
    for it in config.replication.iter().flat_map(|it| &it.peers) {
        let setting = format!("replication.peers.{}.remoteurl", it.name);
        parse(&setting, it.remote.remote_url.as_str())?;
    }
    if let AuthSettings::Token(token) = &config.auth
        && let Some(Jwks::Url(url)) = &token.jwks
    {
        parse("auth.token.jwks", url.as_str())?;
    }
    if let Some(oidc) = &config.ui.oidc {
        let url = oidc.connection.discovery.as_ref().unwrap_or(&oidc.issuer);
        parse("ui.oidc: issuer or discovery", url.as_str())?;
    }
    let identities = config.access.iter().flat_map(|it| &it.identities);
    for (index, it) in identities.enumerate() {
        let url = match (&it.jwks, it.connection.discovery.as_ref()) {
            (Some(Jwks::File(_)), _) => continue,
            (Some(Jwks::Url(url)), _) => url.as_str(),
            (None, discovery) => discovery.map_or(&*it.issuer, HttpUrl::as_str),
        };
        let setting = format!("access.identities[{index}]: the address of the keys");
        parse(&setting, url)?;
    }
    Ok(())
}

/// One process cannot listen twice at an address.
fn distinct(addresses: &[(&str, Option<&HostPort>)]) -> Result<()> {
    let covers = |one: &HostPort, other: &HostPort| match (one.host.as_deref(), &other.host) {
        (Some("0.0.0.0"), Some(host)) => host.parse::<std::net::Ipv4Addr>().is_ok(),
        (host, _) => host.is_none() || one.host == other.host,
    };
    let mut earlier: Vec<(&str, &HostPort)> = Vec::new();
    for &(setting, addr) in addresses {
        let Some(addr) = addr.filter(|it| it.port != 0) else {
            continue;
        };
        for (other, it) in earlier.iter().filter(|(_, it)| it.port == addr.port) {
            let overlaps = covers(it, addr) || covers(addr, it);
            ensure!(
                !overlaps,
                "{setting}: {addr} is in use by {other}; choose another port"
            );
        }
        earlier.push((setting, addr));
    }
    Ok(())
}
