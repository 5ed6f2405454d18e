//! Connections to one server, to the master that sentinels name, or to a cluster.

use std::time::Duration;

use redis::aio::{ConnectionLike as _, MultiplexedConnection};
use redis::cluster::{ClusterClient, ClusterClientBuilder};
use redis::cluster_async::ClusterConnection;
use redis::cluster_read_routing::RandomReplicaStrategy;
use redis::sentinel::{SentinelClientBuilder, SentinelServerType};
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, ErrorKind,
    IntoConnectionInfo as _, ProtocolVersion, RedisConnectionInfo, RedisResult, TlsCertificates,
    TlsMode, Value, cmd, pipe,
};
use roadstead_config::{HostPort, RedisCredentials, RedisIdentity, RedisServers};
use tokio::time::timeout;

use crate::options::{RedisOptions, TlsPem};

/// A connection, which all requests share.
#[derive(Clone)]
pub(super) enum RedisConnection {
    One(MultiplexedConnection),
    Cluster(ClusterConnection),
}

impl RedisConnection {
    pub(super) async fn run(&mut self, commands: &[Cmd]) -> RedisResult<Vec<Value>> {
        match self {
            Self::One(connection) => {
                let mut pipeline = pipe();
                for command in commands {
                    pipeline.add_command(command.clone());
                }
                pipeline.query_async(connection).await
            }
            // The keys may be on several nodes.
            Self::Cluster(connection) => {
                let mut values = Vec::with_capacity(commands.len());
                for command in commands {
                    values.push(connection.req_packed_command(command).await?);
                }
                Ok(values)
            }
        }
    }

    /// Fails unless the connection answers a `PING` in time.
    pub(super) async fn ping(&mut self, within: Duration) -> RedisResult<()> {
        match timeout(within, self.run(&[cmd("PING")])).await {
            Ok(answered) => answered.map(drop),
            Err(_late) => Err((ErrorKind::Io, "connected, but slow to answer").into()),
        }
    }
}

/// The servers, for log lines.
pub(super) fn description(servers: &RedisServers) -> String {
    let list = |addrs: &[HostPort]| {
        let addrs: Vec<String> = addrs.iter().map(ToString::to_string).collect();
        addrs.join(", ")
    };
    match servers {
        RedisServers::Single(addr) => addr.to_string(),
        RedisServers::Cluster(addrs) => format!("cluster {}", list(addrs)),
        RedisServers::Sentinel {
            master, sentinels, ..
        } => format!("master {master} of the sentinels {}", list(sentinels)),
    }
}

/// Connects within `redis.dialtimeout`.
pub(super) async fn connect(options: &RedisOptions) -> RedisResult<RedisConnection> {
    let dialing = async {
        match &options.settings.servers {
            RedisServers::Single(addr) => single(options, addr).await.map(RedisConnection::One),
            RedisServers::Cluster(addrs) => cluster(options, addrs).await,
            RedisServers::Sentinel {
                master,
                sentinels,
                credentials,
            } => sentinel(options, master, sentinels, credentials).await,
        }
    };
    match timeout(options.timeouts.dial, dialing).await {
        Ok(connected) => connected,
        Err(_late) => Err((ErrorKind::Io, "no connection within the time-out").into()),
    }
}

/// Connects to the server at this address, whatever its kind.
pub(super) async fn single(
    options: &RedisOptions,
    addr: &HostPort,
) -> RedisResult<MultiplexedConnection> {
    let info = address(options, addr).into_connection_info()?;
    let info = info.set_redis_settings(settings(options));
    let client = match &options.tls {
        Some(tls) => Client::build_with_tls(info, certificates(tls))?,
        None => Client::open(info)?,
    };
    let config = config(options);
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    Ok(set_name(connecting.await?, options).await)
}

async fn sentinel(
    options: &RedisOptions,
    master: &str,
    sentinels: &[HostPort],
    credentials: &RedisCredentials,
) -> RedisResult<RedisConnection> {
    let addrs = sentinels.iter().map(|addr| address(options, addr));
    let mut builder = SentinelClientBuilder::new(addrs, master, SentinelServerType::Master)?
        .set_client_to_redis_db(i64::from(options.settings.db))
        .set_client_to_redis_protocol(protocol(options));
    if let Some(username) = &options.settings.credentials.username {
        builder = builder.set_client_to_redis_username(username);
    }
    if let Some(password) = &options.settings.credentials.password {
        builder = builder.set_client_to_redis_password(password.expose());
    }
    if let Some(username) = &credentials.username {
        builder = builder.set_client_to_sentinel_username(username);
    }
    if let Some(password) = &credentials.password {
        builder = builder.set_client_to_sentinel_password(password.expose());
    }
    if let Some(tls) = &options.tls {
        builder = builder
            .set_client_to_redis_tls_mode(TlsMode::Secure)
            .set_client_to_redis_certificates(certificates(tls))
            .set_client_to_sentinel_tls_mode(TlsMode::Secure)
            .set_client_to_sentinel_certificates(certificates(tls));
    }
    // A new client each time: a client remembers the former master.
    let mut client = builder.build()?;
    let connection = client
        .get_async_connection_with_config(&config(options))
        .await?;
    Ok(RedisConnection::One(set_name(connection, options).await))
}

async fn cluster(options: &RedisOptions, addrs: &[HostPort]) -> RedisResult<RedisConnection> {
    let nodes = addrs.iter().map(|addr| address(options, addr));
    let timeouts = options.timeouts;
    let mut builder: ClusterClientBuilder = ClusterClient::builder(nodes)
        .connection_timeout(timeouts.dial)
        .response_timeout(timeouts.write)
        .retries(options.settings.timeouts.redirects)
        .use_protocol(protocol(options));
    if let Some(username) = &options.settings.credentials.username {
        builder = builder.username(username);
    }
    if let Some(password) = &options.settings.credentials.password {
        builder = builder.password(password.expose());
    }
    if let Some(tls) = &options.tls {
        builder = builder.tls(TlsMode::Secure).certs(certificates(tls));
    }
    if options.settings.reads_from_replicas {
        builder = builder.read_routing_strategy(RandomReplicaStrategy);
    }
    let connection = builder.build()?.get_async_connection().await?;
    Ok(RedisConnection::Cluster(connection))
}

/// Sets the configured name of the connection, if Redis permits it.
async fn set_name(
    mut connection: MultiplexedConnection,
    options: &RedisOptions,
) -> MultiplexedConnection {
    if let Some(name) = &options.settings.client_name
        && let Err(error) = Cmd::client_setname(name).exec_async(&mut connection).await
    {
        tracing::debug!(%error, "redis refused redis.clientname");
    }
    connection
}

fn address(options: &RedisOptions, addr: &HostPort) -> ConnectionAddr {
    let (host, port) = (addr.connect_host().to_owned(), addr.port);
    if options.tls.is_none() {
        return ConnectionAddr::Tcp(host, port);
    }
    ConnectionAddr::TcpTls {
        host,
        port,
        insecure: false,
        tls_params: None,
    }
}

fn settings(options: &RedisOptions) -> RedisConnectionInfo {
    let mut settings = RedisConnectionInfo::default()
        .set_db(i64::from(options.settings.db))
        .set_protocol(protocol(options));
    if let Some(username) = &options.settings.credentials.username {
        settings = settings.set_username(username);
    }
    if let Some(password) = &options.settings.credentials.password {
        settings = settings.set_password(password.expose());
    }
    match &options.settings.identity {
        RedisIdentity::Plain => settings,
        RedisIdentity::Hidden => settings.set_skip_set_lib_name(),
        RedisIdentity::Suffix(suffix) => {
            settings.set_lib_name(format!("roadstead({suffix})"), env!("CARGO_PKG_VERSION"))
        }
    }
}

fn protocol(options: &RedisOptions) -> ProtocolVersion {
    if options.settings.protocol == 2 {
        ProtocolVersion::RESP2
    } else {
        ProtocolVersion::RESP3
    }
}

fn certificates(tls: &TlsPem) -> TlsCertificates {
    TlsCertificates {
        client_tls: tls
            .identity
            .clone()
            .map(|(client_cert, client_key)| ClientTlsConfig {
                client_cert,
                client_key,
            }),
        root_cert: tls.authorities.clone(),
    }
}

/// The library's time-outs are longer than ours, so that ours take effect.
fn config(options: &RedisOptions) -> AsyncConnectionConfig {
    let timeouts = options.timeouts;
    let longest = timeouts.read.max(timeouts.write).saturating_mul(2);
    AsyncConnectionConfig::new()
        .set_connection_timeout(Some(timeouts.dial))
        .set_response_timeout(Some(longest.max(Duration::from_secs(1))))
}
