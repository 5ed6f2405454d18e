//! The section `cluster`: the credentials of a process, and its client of the metadata service.

use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_config::{ClusterCredentials, ClusterSettings, Config};
use roadstead_metadata_client::RemoteMetadata;
use roadstead_metadata_client::transport::{ClusterIdentity, IdentityFiles};

use crate::{Platform, ThisMachine};

/// Whether the configuration names a metadata service.
pub fn is_cluster(config: &Config) -> bool {
    let cluster = config.cluster.as_ref();
    cluster.is_some_and(|cluster| !cluster.metadata.is_empty())
}

/// A client of the metadata service, which retries a call for the time `budget`.
pub fn client(config: &Config, budget: Duration) -> Result<RemoteMetadata> {
    client_on(&ThisMachine, config, budget)
}

/// As [`client`], with the connections and the clock of a node's platform.
pub(crate) fn client_on(
    platform: &dyn Platform,
    config: &Config,
    budget: Duration,
) -> Result<RemoteMetadata> {
    let members = members(config)?;
    let connector = platform.member_connector(config)?;
    let client = RemoteMetadata::over(connector, members, budget, platform.boot_clock());
    Ok(client?)
}

/// The credentials of a process of the cluster. They are mandatory.
pub fn credentials(cluster: Option<&ClusterSettings>) -> Result<&ClusterCredentials> {
    cluster.and_then(|cluster| cluster.credentials.as_ref()).context(
        "cluster.secret is missing from the configuration; write the same for all processes (openssl rand -base64 32), or cluster.tls",
    )
}

/// The keys of these credentials. Reads their files.
pub fn identity(cluster: Option<&ClusterSettings>) -> Result<ClusterIdentity> {
    match credentials(cluster)? {
        ClusterCredentials::Secret(secret) => {
            let previous = cluster.and_then(|cluster| cluster.previous_secret.as_ref());
            let previous = previous.map(|previous| previous.expose().as_bytes());
            ClusterIdentity::from_secrets(secret.expose().as_bytes(), previous)
                .context("cluster.secret")
        }
        ClusterCredentials::Tls(tls) => ClusterIdentity::from_files(&IdentityFiles {
            certificate: tls.certificate.clone(),
            key: tls.key.clone(),
            ca: tls.ca.clone(),
        })
        .context("cluster.tls"),
    }
}

/// The members of the metadata service: `cluster.metadata`, else the peers of the configured member.
pub fn members(config: &Config) -> Result<Vec<String>> {
    let named = config
        .cluster
        .as_ref()
        .map(|cluster| cluster.metadata.clone());
    let named = named.filter(|members| !members.is_empty());
    let peers = || {
        let member = config.metadata.as_ref()?;
        Some(member.peers.values().cloned().collect::<Vec<_>>())
    };
    named.or_else(peers).context(
        "cluster.metadata is missing from the configuration; write the members, as in [meta-1:7000, meta-2:7000, meta-3:7000]",
    )
}
