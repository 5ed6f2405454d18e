//! Detects the kind of server at an address: a single server, a node of a cluster, and a sentinel all accept
//! connections.

use redis::aio::MultiplexedConnection;
use redis::{ErrorKind, RedisError, RedisResult, ServerErrorKind, Value, cmd};
use roadstead_config::{HostPort, RedisServers};

use super::connect;
use crate::options::RedisOptions;

/// Keys to look up. In a cluster of two or more nodes, a single node almost never has all of them.
const PROBES: usize = 16;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ServerKind {
    /// A server that has all keys.
    Server,
    /// A node that has some of the keys.
    ClusterNode,
    /// A sentinel, with the names of its masters, if it permits to list them.
    Sentinel(Vec<String>),
}

#[derive(Debug, derive_more::Display, derive_more::From)]
pub(super) enum RedisUnusable {
    #[from]
    Failed(RedisError),
    /// The server is of another kind than the configuration says.
    #[display("{_0} {_1}")]
    WrongKind(HostPort, String),
}

/// Looks up keys that do not exist. A server may refuse that for other reasons, such as missing rights.
pub(super) async fn detect(connection: &mut MultiplexedConnection) -> RedisResult<ServerKind> {
    for number in 0..PROBES {
        let mut probe = cmd("HMGET");
        probe.arg(format!("blobs::{number}")).arg("digest");
        let response: RedisResult<Value> = probe.query_async(connection).await;
        let Err(error) = response else { continue };
        return match error.kind() {
            ErrorKind::Server(
                ServerErrorKind::Moved | ServerErrorKind::Ask | ServerErrorKind::ClusterDown,
            ) => Ok(ServerKind::ClusterNode),
            ErrorKind::Server(ServerErrorKind::ResponseError)
                if error
                    .detail()
                    .is_some_and(|said| said.contains("unknown command")) =>
            {
                Ok(ServerKind::Sentinel(masters(connection).await))
            }
            ErrorKind::Server(_) | ErrorKind::Extension => Ok(ServerKind::Server),
            _ => Err(error),
        };
    }
    Ok(ServerKind::Server)
}

async fn masters(connection: &mut MultiplexedConnection) -> Vec<String> {
    let reply: RedisResult<Vec<std::collections::HashMap<String, String>>> =
        cmd("SENTINEL").arg("MASTERS").query_async(connection).await;
    let mut masters = reply.unwrap_or_default();
    let names = masters
        .iter_mut()
        .filter_map(|master| master.remove("name"));
    names.collect()
}

/// The missing setting for a sentinel.
pub(super) fn needs_master(masters: &[String]) -> String {
    match masters {
        [] => "is a sentinel: set redis.mastername to the name of the master that it watches"
            .to_owned(),
        names => format!(
            "is a sentinel: set redis.mastername: {}",
            names.join(" or ")
        ),
    }
}

/// Explains why several addresses lead to no cluster and to no master: the first server that responds may be of another
/// kind.
pub(super) async fn explain(options: &RedisOptions, error: RedisError) -> RedisUnusable {
    let (addrs, master) = match &options.settings.servers {
        RedisServers::Single(_) => return error.into(),
        RedisServers::Cluster(addrs) => (addrs, None),
        RedisServers::Sentinel {
            master, sentinels, ..
        } => (sentinels, Some(master)),
    };
    for addr in addrs {
        let Ok(mut connection) = connect::single(options, addr).await else {
            continue;
        };
        let reason = match (detect(&mut connection).await, master) {
            (Ok(ServerKind::Server), None) => {
                "is a single server, not a node of a cluster: write its address alone into redis.addrs".to_owned()
            }
            (Ok(ServerKind::Sentinel(masters)), None) => needs_master(&masters),
            (Ok(ServerKind::Server | ServerKind::ClusterNode), Some(_)) => {
                "is a server, not a sentinel: remove redis.mastername, or write the sentinels into redis.addrs".to_owned()
            }
            (Ok(ServerKind::Sentinel(masters)), Some(master))
                if !masters.is_empty() && !masters.contains(master) =>
            {
                format!("watches no master {master:?}: set redis.mastername: {}", masters.join(" or "))
            }
            _ => return error.into(),
        };
        return RedisUnusable::WrongKind(addr.clone(), reason);
    }
    error.into()
}
