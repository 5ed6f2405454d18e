//! A machine of `cluster.machines`: its entry in the list, and its directory.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use anyhow::{Result, bail, ensure};
use roadstead_config::{ClusterMachines, Config, HostPort};
use roadstead_metadata_client::transport::OwnMember;

use crate::host_name;
use crate::storage::local_directory;

/// Makes this process the machine that it runs on, if the configuration has machines. Blocks.
pub fn settle(config: &mut Config) -> Result<()> {
    if let Some(cluster) = &mut config.cluster
        && let Some(machines) = &mut cluster.machines
    {
        machines.own = Some(own_entry(machines)?);
    }
    Ok(())
}

/// The entry that `cluster.self` names, else the one with this machine's name, else the one with one of its addresses.
/// Blocks.
pub fn own_entry(machines: &ClusterMachines) -> Result<String> {
    if let Some(named) = &machines.named {
        return Ok(named.clone());
    }

    let name = host_name();
    let entries = machines.all.iter().map(String::as_str);
    let mut found: Vec<_> = entries
        .clone()
        .filter(|entry| has_name(entry, &name))
        .collect();

    if found.len() != 1 {
        let addresses = |entry: &str| entry.to_socket_addrs().into_iter().flatten();
        let by_address: Vec<_> = entries
            .filter(|entry| addresses(entry).any(is_local))
            .collect();
        // If no address matches, the error names the entries that match by name.
        if !by_address.is_empty() {
            found = by_address;
        }
    }

    match found[..] {
        [own] => Ok(own.to_owned()),
        [] => bail!(
            "cluster.machines: no entry has the name of this machine ({name}) or one of its addresses; add the machine, or name \
             its entry in cluster.self (REGISTRY_CLUSTER_SELF)"
        ),
        _ => bail!(
            "cluster.machines: several entries lead to this machine ({}); name that of this process in cluster.self \
             (REGISTRY_CLUSTER_SELF)",
            found.join(", ")
        ),
    }
}

/// The host of an entry, as it is written.
pub(crate) fn host(entry: &str) -> &str {
    entry.rsplit_once(':').map_or(entry, |(host, _port)| host)
}

/// One of the two names may lack the domain.
fn has_name(entry: &str, name: &str) -> bool {
    let is_short_for = |short: &str, long: &str| {
        let first = long.split('.').next().unwrap_or_default();
        short.eq_ignore_ascii_case(first) || short.eq_ignore_ascii_case(long)
    };
    is_short_for(name, host(entry)) || is_short_for(host(entry), name)
}

/// Asks the routing table, and sends nothing. A bind would also succeed for a floating address of another machine.
fn is_local(address: SocketAddr) -> bool {
    let source = source_address(address);
    address.ip().is_loopback() || source.is_ok_and(|source| source.ip() == address.ip())
}

/// The address from which this machine would send to `destination`.
fn source_address(destination: SocketAddr) -> io::Result<SocketAddr> {
    let any = if destination.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };

    let socket = UdpSocket::bind(any)?;
    socket.connect(destination)?;
    socket.local_addr()
}

/// The address at which the member listens: `metadata.addr`, else the port of the entry. That port is bound at the entry's
/// IP address if this machine has it, and otherwise at all addresses.
pub fn member_addr(machines: &ClusterMachines, entry: &str) -> HostPort {
    let mut listed: HostPort = entry.parse().unwrap_or_default();
    let ip = listed.connect_host().parse::<IpAddr>();
    let is_local_ip = ip.is_ok_and(|ip| is_local(SocketAddr::new(ip, listed.port)));
    if !is_local_ip {
        listed.host = None;
    }

    machines.addr.clone().unwrap_or(listed)
}

/// How a server or a command reaches the member on its own machine. It asks no resolver, which may be the part that has failed.
pub(crate) fn own_member(machines: &ClusterMachines) -> Option<OwnMember> {
    let name = host_name();
    let by_name: Vec<_> = machines
        .all
        .iter()
        .filter(|entry| has_name(entry, &name))
        .collect();
    let known = machines.own.as_ref().or(machines.named.as_ref());
    let listed = match (known, &by_name[..]) {
        (Some(entry), _) | (None, &[entry]) => entry.clone(),
        (None, _) => return None,
    };

    let bound = member_addr(machines, &listed);
    let ip = match &bound.host {
        Some(_) => bound.connect_host().parse().ok()?,
        None => IpAddr::from(Ipv4Addr::LOCALHOST),
    };
    let local = SocketAddr::new(ip, bound.port);
    Some(OwnMember { listed, local })
}

/// Fails if the machines would share their member's log.
pub fn validate_directory(config: &Config) -> Result<()> {
    let directory = local_directory::of(config);
    ensure!(
        !local_directory::is_shared(config, &directory),
        "metadata.dir: {} is inside the storage, which all machines share; name a directory on a local disk",
        directory.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_with_and_without_its_domain() {
        for (entry, name, matches) in [
            ("reg1.example.com:7000", "reg1", true),
            ("REG1:7000", "reg1.example.com", true),
            ("reg1.example.com:7000", "reg1.example.com", true),
            ("reg1.example.com:7000", "reg1.example.org", false),
            ("reg10:7000", "reg1", false),
        ] {
            assert_eq!(has_name(entry, name), matches, "{entry} {name}");
        }
    }
}
