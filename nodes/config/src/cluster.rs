//! `cluster` and `metadata`: how the processes of a cluster find and authenticate each other. Roadstead's own.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::HostPort;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::secret::Secret;

/// Possible sizes of a new group: an even number tolerates no more failures than the odd one below it.
const SIZES: [usize; 3] = [1, 3, 5];

/// Settings under `cluster`, the same for all processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// `metadata`: `host:port` of the members of the metadata service.
    pub metadata: Vec<String>,
    /// `secret` or `tls`: the credentials of the processes. Default: none, and then no process of a cluster starts.
    pub credentials: Option<ClusterCredentials>,
    /// `previoussecret`: the former `secret`, which is accepted while the processes change to the new one.
    pub previous_secret: Option<Secret>,
    /// `advertise`: `host:port` at which the gateway reaches this node. Default: the name of this machine and the
    /// port.
    pub advertise: Option<String>,
}

/// The credentials with which the processes of a cluster authenticate each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCredentials {
    /// `secret`: a secret that all processes share.
    Secret(Secret),
    /// `tls`: certificates of one authority. Takes precedence over `secret`.
    Tls(ClusterTls),
}

/// Settings under `cluster.tls`. The files are read later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterTls {
    /// `certificate`: the certificate chain, in PEM, for the name of this process.
    pub certificate: PathBuf,
    /// `key`: the private key, in PEM.
    pub key: PathBuf,
    /// `ca`: the certificate, in PEM, of the authority that signs all certificates.
    pub ca: PathBuf,
}

/// Settings under `metadata`: a member of the metadata service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataMember {
    /// `id`: the number of this member in `peers`.
    pub id: u64,
    /// `addr`: the address to listen on. Default: every address, with the port that `peers` has for this member.
    pub addr: HostPort,
    /// `dir`: the directory of the log.
    pub dir: PathBuf,
    /// `peers`: the first members of the group, `host:port` by id.
    pub peers: BTreeMap<u64, String>,
    /// `debug.addr`: the address for health checks and metrics, without authentication. Default: none. Not
    /// `http.debug`, since a node may run on the same machine with the same file.
    pub debug: Option<HostPort>,
}

impl ClusterSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let mut reader = reader.below("cluster");
        if !reader.is_set("") {
            return None;
        }
        let secret = reader.long_secret("secret");
        let tls = ClusterTls::read(&mut reader);
        let previous_secret = reader.long_secret("previoussecret");
        let mistake = match (&previous_secret, &secret) {
            (None, _) => None,
            _ if tls.is_some() => Some("has no effect with cluster.tls; remove it"),
            (_, None) => Some("needs cluster.secret; write the new secret there"),
            (previous, current) => (previous == current).then_some(
                "is the same as cluster.secret; write the new secret there, and the old one here",
            ),
        };
        if let Some(mistake) = mistake {
            reader.mistake("previoussecret", mistake);
        }
        Some(Self {
            previous_secret,
            metadata: reader.list("metadata", host_and_port),
            credentials: tls
                .map(ClusterCredentials::Tls)
                .or_else(|| secret.map(ClusterCredentials::Secret)),
            advertise: reader.read("advertise", host_and_port),
        })
    }
}

impl ClusterTls {
    fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let mut reader = reader.below("tls");
        if !reader.is_set("") {
            return None;
        }
        let certificate = reader.required_path("certificate", "write a PEM file");
        let key = reader.required_path("key", "write a PEM file");
        let ca = reader.required_path(
            "ca",
            "write the PEM file of the authority that signs all certificates",
        );
        Some(Self {
            certificate: certificate?,
            key: key?,
            ca: ca?,
        })
    }
}

impl MetadataMember {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let mut reader = reader.below("metadata");
        // `metadata.dir` alone belongs to a server that stores in a bucket, not to a member.
        if !["id", "addr", "peers"].iter().any(|key| reader.is_set(key)) {
            return None;
        }
        let id = reader.required(
            "id",
            "write this member's number among metadata.peers",
            |text| scalar::within(text, 1, u64::MAX),
        );
        let dir = reader.required_path("dir", "write a directory that only this member uses");
        let peers = read_peers(&mut reader);
        let addr = reader.read("addr", scalar::address);
        let debug = reader.read("debug.addr", scalar::address);
        let own = id.and_then(|id| peers.get(&id));
        if let (Some(id), None, false) = (id, own, peers.is_empty()) {
            reader.mistake(
                "peers",
                format!("has no entry for metadata.id, which is {id}"),
            );
        }
        let advertised = own.and_then(|own| own.parse::<HostPort>().ok());
        let addr = addr.or_else(|| advertised.map(|own| HostPort { host: None, ..own }));
        Some(Self {
            id: id?,
            addr: addr.unwrap_or_default(),
            dir: dir?,
            peers,
            debug,
        })
    }
}

fn read_peers(reader: &mut SettingReader<'_>) -> BTreeMap<u64, String> {
    let entries = reader.each_entry("peers", |name, reader| {
        let id = scalar::within(name, 1, u64::MAX);
        if id.is_err() {
            reader.mistake(
                "",
                "must have a number from 1 on as its key, as in 1: meta-1:7000",
            );
        }
        let addr = reader.read("", host_and_port);
        Some((id.ok()?, addr?))
    });
    let read = entries.len();
    let peers: BTreeMap<u64, String> = entries.into_iter().flatten().collect();
    if read == 0 {
        reader.missing(
            "peers",
            "write the members, as in {1: meta-1:7000, 2: meta-2:7000, 3: meta-3:7000}",
        );
    } else if !SIZES.contains(&read) {
        reader.mistake("peers", format!("has {read} members; write 1, 3 or 5"));
    } else if peers.values().collect::<BTreeSet<_>>().len() < peers.len() {
        reader.mistake("peers", "has one address twice");
    }
    peers
}

/// An address to connect to.
fn host_and_port(text: &str) -> Result<String, InvalidValue> {
    let parsed = text.parse::<HostPort>();
    let complete = parsed.is_ok_and(|addr| addr.host.is_some() && addr.port != 0);
    if !complete || text.is_empty() {
        return Err(InvalidValue::new(
            "is not an address to connect to; write for example meta-1:7000",
        ));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests;
