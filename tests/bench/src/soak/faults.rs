//! The faults of the soak. Each has healed when its function returns.

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;
use rustix::process::Signal;

use super::fleet::Fleet;
use crate::cluster::{MEMBERS, NODES};
use crate::content::{Blob, Image};
use crate::greedy::GreedyClient;
use crate::link::Blocked;
use crate::machine;
use crate::process::pause;
use crate::registry::Client;

/// More than the buffers of the sockets between a node and a client, so that its download stalls.
const GREEDY_BLOB: u64 = 16 << 20;

/// Clients pull this long from processes that have started without a quorum, and from no others.
const COLD_PULLS: Duration = Duration::from_secs(2);

/// Nodes learn with the next renewal of their lease that all have the new `http.secret`.
const RENEWAL: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    Node,
    Leader,
    Follower,
}

/// The numbers are seconds.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Killed(Role, u64),
    Paused(Role, u64),
    /// The member can call, but cannot be called.
    Unreachable(Role, u64),
    /// The member can be called, but cannot call.
    Mute(Role, u64),
    StartsWithoutQuorum,
    GreedyClient(u64),
    Rotation {
        cluster: bool,
        http: bool,
    },
}

/// Each run begins with these. A node is paused beyond its lease; a leader's faults and partitions last beyond an election.
pub(super) const FIRST: [Fault; 12] = [
    Fault::Killed(Role::Node, 3),
    Fault::Killed(Role::Leader, 3),
    Fault::Paused(Role::Node, 12),
    Fault::Paused(Role::Leader, 4),
    Fault::Killed(Role::Follower, 2),
    Fault::Paused(Role::Follower, 2),
    Fault::Unreachable(Role::Follower, 4),
    Fault::Unreachable(Role::Leader, 10),
    Fault::Mute(Role::Leader, 4),
    Fault::GreedyClient(4),
    Fault::StartsWithoutQuorum,
    Fault::Rotation {
        cluster: true,
        http: true,
    },
];

/// Variants that only a longer run has.
const LATER: [Fault; 5] = [
    Fault::Unreachable(Role::Follower, 20),
    Fault::Mute(Role::Follower, 10),
    Fault::GreedyClient(20),
    Fault::Rotation {
        cluster: true,
        http: false,
    },
    Fault::Rotation {
        cluster: false,
        http: true,
    },
];

impl Fault {
    pub(super) fn nth(count: usize, dice: &mut Rng) -> Self {
        let all = [FIRST.as_slice(), &LATER].concat();
        all.get(count)
            .copied()
            .unwrap_or_else(|| all[dice.usize(..all.len())])
    }

    pub(super) fn cause(self, fleet: &mut Fleet<'_>, dice: &mut Rng) -> Result<()> {
        let mut choose = |role| match role {
            Role::Node => Ok(dice.usize(..NODES)),
            Role::Leader => fleet.leader(),
            Role::Follower => fleet.leader().map(Fleet::next_member),
        };
        match self {
            Self::Killed(role, seconds) => {
                let process = choose(role)?;
                fleet.signal(process, Signal::KILL)?;
                pause(Duration::from_secs(seconds));
                fleet.start_again(process)?;
            }
            Self::Paused(role, seconds) => {
                let process = choose(role)?;
                fleet.signal(process, Signal::STOP)?;
                pause(Duration::from_secs(seconds));
                fleet.signal(process, Signal::CONT)?;
            }
            Self::Unreachable(role, seconds) => {
                let link = choose(role)? - NODES;
                fleet.links[link].set(Blocked::All);
                heal_after(fleet, seconds);
            }
            Self::Mute(role, seconds) => {
                let pid = fleet.cluster.processes[choose(role)?].pid();
                for link in &fleet.links {
                    link.set(Blocked::CallsOf(pid));
                }
                heal_after(fleet, seconds);
            }
            Self::StartsWithoutQuorum => start_without_quorum(fleet, dice)?,
            Self::GreedyClient(seconds) => greedy_client(fleet, seconds)?,
            Self::Rotation { cluster, http } => rotate(fleet, cluster, http)?,
        }
        fleet.recovers()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Killed(role, seconds) => write!(f, "{role:?} killed for {seconds} s"),
            Self::Paused(role, seconds) => write!(f, "{role:?} paused for {seconds} s"),
            Self::Unreachable(role, seconds) => {
                write!(f, "{role:?} cannot be called for {seconds} s")
            }
            Self::Mute(role, seconds) => write!(f, "{role:?} cannot call for {seconds} s"),
            Self::StartsWithoutQuorum => f.write_str("Nodes and a gateway start without a quorum"),
            Self::GreedyClient(seconds) => write!(f, "Greedy client for {seconds} s"),
            Self::Rotation { http: false, .. } => f.write_str("Rotation of cluster.secret"),
            Self::Rotation { cluster: false, .. } => f.write_str("Rotation of http.secret"),
            Self::Rotation { .. } => f.write_str("Rotation of cluster.secret and http.secret"),
        }
    }
}

fn heal_after(fleet: &Fleet<'_>, seconds: u64) {
    pause(Duration::from_secs(seconds));
    for link in &fleet.links {
        link.set(Blocked::Nothing);
    }
}

/// Two members are killed. Then all nodes are killed and started, in two steps, and the gateway is replaced.
fn start_without_quorum(fleet: &mut Fleet<'_>, dice: &mut Rng) -> Result<()> {
    let first = NODES + dice.usize(..MEMBERS);
    let lost = [first, Fleet::next_member(first)];
    fleet.entry.set_quorum(false);
    for member in lost {
        fleet.signal(member, Signal::KILL)?;
    }
    for nodes in [0..NODES - 1, NODES - 1..NODES] {
        for node in nodes {
            fleet.signal(node, Signal::KILL)?;
            fleet.start_again(node)?;
        }
        fleet.nodes_serve()?;
    }
    let replaced = fleet.replace_gateway()?;
    pause(COLD_PULLS);
    for member in lost {
        fleet.start_again(member)?;
    }
    fleet.recovers()?;
    fleet.entry.set_quorum(true);
    replaced.stop()
}

fn greedy_client(fleet: &Fleet<'_>, seconds: u64) -> Result<()> {
    let (target, is_quick) = (fleet.entry.gateway(), fleet.bench.is_quick);
    let mut layer = Blob::new(1, GREEDY_BLOB);
    let digest = layer.digest();
    let blob = format!("/v2/soak/greedy/blobs/{digest}");
    let mut client = Client::new(&target)?;
    if !client.has(&blob)? {
        let image = Image::of_layers(1, vec![(digest, layer.bytes())]);
        client.push_image_whole("soak/greedy", "large", &image)?;
    }
    let (downloads, connections) = if is_quick { (200, 8) } else { (4000, 64) };
    let greedy = GreedyClient {
        target: &target,
        blob: &blob,
        downloads: machine::most_connections().min(downloads),
        looped: "/v2/soak/greedy/manifests/large",
        connections,
    };
    greedy.during(|| {
        pause(Duration::from_secs(seconds));
        Ok(())
    })
}

/// The two passes of docs/cluster-operation.md.
fn rotate(fleet: &mut Fleet<'_>, cluster: bool, http: bool) -> Result<()> {
    if cluster {
        fleet.secrets.cluster.rotate();
    }
    if http {
        fleet.secrets.http.rotate();
    }
    restart_each(fleet, cluster)?;
    if http {
        // The URLs of open uploads need the previous secret.
        pause(RENEWAL);
        fleet.running_work_ends()?;
    }
    fleet.secrets.cluster.forget_previous();
    fleet.secrets.http.forget_previous();
    restart_each(fleet, cluster)
}

fn restart_each(fleet: &mut Fleet<'_>, with_members: bool) -> Result<()> {
    let members = (NODES..NODES + MEMBERS).filter(|_| with_members);
    for process in members.chain(0..NODES) {
        fleet.signal(process, Signal::TERM)?;
        fleet.start_again(process)?;
        fleet.recovers()?;
    }
    fleet.replace_gateway()?.stop()
}
