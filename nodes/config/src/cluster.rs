//! `cluster` and `metadata`: how the processes of a cluster find and authenticate each other. Roadstead's own.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::checks::placeholders;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::secret::Secret;
use crate::{HostPort, ListenAddr};

/// Possible sizes of a new group: an even number tolerates no more failures than the odd one below it.
const SIZES: [usize; 3] = [1, 3, 5];

/// The machines that are members, too. More would slow each write, and five tolerate two failures.
const MOST_MEMBERS: usize = 5;

/// Settings under `cluster`, the same for all processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// `metadata` (list of `host:port`): members of the metadata service, for [separate
    /// roles](cluster.md#separate-roles). Required without `machines`. With `machines`, their first five.
    pub metadata: Vec<String>,
    /// `machines` (list of `host:port`): where `roadstead serve` runs all roles; the first five are members.
    pub machines: Option<ClusterMachines>,
    /// Without `secret` and `tls`, no process of a cluster starts.
    pub credentials: Option<ClusterCredentials>,
    /// `previoussecret` (text): the old `secret`, during [its change](cluster-operation.md#clustersecret).
    pub previous_secret: Option<Secret>,
    /// `advertise` (`host:port`): address of this node for gateways and other nodes; different for each node. Default:
    /// this machine's name and the port of `http.addr`.
    pub advertise: Option<String>,
}

/// The machines on which `roadstead serve` is member, node and gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMachines {
    /// The entries of `cluster.machines`, each with the port of its member.
    pub all: Vec<String>,
    /// `self` (entry of `machines`): this machine. Default: found by host name, else by address.
    pub named: Option<String>,
    /// The entry of this process, once `roadstead serve` has found it.
    pub own: Option<String>,
    /// `metadata.addr`; `None` goes by its entry.
    pub addr: Option<HostPort>,
    /// `metadata.debug.addr`.
    pub debug: Option<HostPort>,
}

/// Settings under `cluster`: the credentials with which the processes authenticate each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCredentials {
    /// `secret` (text): [shared secret](cluster.md#first-start) of at least 16 characters. Required without `tls`.
    Secret(Secret),
    /// `tls`: certificates of one authority. Takes precedence over `secret`.
    Tls(ClusterTls),
}

/// Settings under `cluster.tls`. The files are read later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterTls {
    /// `certificate` (file): instead of the secret: certificate of this process, for its host name.
    pub certificate: PathBuf,
    /// `key` (file): its key.
    pub key: PathBuf,
    /// `ca` (file): CA that signs all processes' certificates.
    pub ca: PathBuf,
}

/// Settings under `metadata`: a member of the metadata service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataMember {
    /// `id` (number from 1 on): this member's id in `peers`; permanent. Required.
    pub id: u64,
    /// `addr` (address): listening address. Default: the port in `peers`, on all addresses.
    pub addr: HostPort,
    /// `dir` (directory): holds a member's log (`raft.redb`); [local state with a bucket](storage.md#local-state);
    /// [the storage's id](storage.md#the-storages-id);
    /// queued notifications of a cluster's node; and, only if you set it, a gateway's last node list and certificate,
    /// for a start without a quorum. Different for each member and node. Required for a member; else
    /// `/var/lib/registry/roadstead` in the image, `/var/lib/roadstead-metadata` with the systemd unit, otherwise
    /// `data/roadstead`.
    pub dir: PathBuf,
    /// `peers` (map of `host:port` by id): the 1, 3 or 5 members with which the cluster first starts; the same in each
    /// member's file. Required.
    pub peers: BTreeMap<u64, String>,
    /// `debug.addr` (address): `/metrics`, `/livez` and `/readyz` of this member, without authentication. Separate from
    /// `http.debug`, which a node with the same file uses. Default: none.
    pub debug: Option<HostPort>,
}

impl ClusterSettings {
    /// If a secret that admits processes is a placeholder: its key, and why it counts as one.
    pub fn placeholder(&self) -> Option<String> {
        let Some(ClusterCredentials::Secret(secret)) = &self.credentials else {
            return None;
        };
        let describe = |key: &str, secret: &Secret| {
            let kind = placeholders::kind_of(secret.expose())?;
            Some(format!("{key} {kind}"))
        };

        describe("cluster.secret", secret)
            .or_else(|| describe("cluster.previoussecret", self.previous_secret.as_ref()?))
    }

    /// A single registry behind a proxy listens on the loopback, and its file often becomes that of the machines.
    pub(crate) fn warn_of_hidden_node(&self, reader: &mut SettingReader<'_>, addr: &ListenAddr) {
        let entries = self
            .machines
            .as_ref()
            .map_or(&[][..], |machines| &machines.all);
        let is_remote = |entry: &String| {
            entry
                .parse::<HostPort>()
                .is_ok_and(|entry| !entry.is_loopback())
        };
        let is_hidden = match addr {
            ListenAddr::Tcp(addr) => addr.is_loopback(),
            ListenAddr::Unix(_) => true,
        };

        if is_hidden
            && self.advertise.is_none()
            && entries.len() > 1
            && entries.iter().any(is_remote)
        {
            let text = "the other machines cannot reach this address, so they cannot pass requests on to this one, and status \
                        reports it; listen on an address that they reach, and keep clients out with a firewall";
            reader.warning("http.addr", text);
        }
    }

    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let machines = ClusterMachines::read(reader);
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
        let mut metadata = reader.list("metadata", host_and_port);
        if let Some(machines) = &machines {
            if !metadata.is_empty() {
                reader.mistake("metadata", "follows from cluster.machines; remove it");
            }
            metadata = machines.all.iter().take(MOST_MEMBERS).cloned().collect();
        }
        Some(Self {
            previous_secret,
            metadata,
            machines,
            credentials: tls
                .map(ClusterCredentials::Tls)
                .or_else(|| secret.map(ClusterCredentials::Secret)),
            advertise: reader.read("advertise", host_and_port),
        })
    }
}

impl ClusterMachines {
    fn read(reader: &mut SettingReader<'_>) -> Option<Self> {
        let all = reader.list("cluster.machines", host_and_port);
        let named = reader.text("cluster.self");
        if all.is_empty() {
            if named.is_some() || reader.is_set("cluster.machines") {
                let example = "write all machines, as in [reg-1:7000, reg-2:7000, reg-3:7000]";
                reader.missing("cluster.machines", example);
            }
            return None;
        }
        let distinct: BTreeSet<_> = all.iter().map(|it| it.to_ascii_lowercase()).collect();
        if distinct.len() < all.len() {
            reader.mistake("cluster.machines", "has one address twice");
        } else if all.len() == 2 {
            let text = "with two machines, pushes stop when either fails; add a third";
            reader.warning("cluster.machines", text);
        }
        if named.as_ref().is_some_and(|named| !all.contains(named)) {
            let reason = format!(
                "is not in cluster.machines; write one of {}",
                all.join(", ")
            );
            reader.mistake("cluster.self", reason);
        }
        for key in ["metadata.id", "metadata.peers"] {
            if reader.is_set(key) {
                reader.mistake(key, "follows from cluster.machines; remove it");
            }
        }
        Some(Self {
            all,
            named,
            own: None,
            addr: reader.read("metadata.addr", scalar::address),
            debug: reader.read("metadata.debug.addr", scalar::address),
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
            "write the PEM file of the CA that signs all certificates",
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
        if reader.is_set("cluster.machines") {
            return None;
        }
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
