//! Ids of nodes. An id names the machine and container of the node's process, so that the next process there can see whether it has
//! ended.
//!
//! | bytes | content |
//! |---|---|
//! | 0 to 5 | hash of the machine's boot id and of the container |
//! | 6 to 9 | process id |
//! | 10 to 15 | random |
//!
//! Cloned machines have different boot ids, and containers of one service have different hashes: no node takes
//! another one for ended.

use std::fs::read_to_string;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use anyhow::Result;
use roadstead_metadata_client::NodeId;
use roadstead_util::random_bytes;
use rustix::io::Errno;
use rustix::process::{Pid, getpid, test_kill_process};

const HERE: usize = 6;
const PROCESS: usize = 10;

/// A new id.
pub(crate) fn new() -> Result<NodeId> {
    let mut id = random_bytes::<16>()?;
    if let Some(here) = machine_and_container() {
        id[..HERE].copy_from_slice(&here);
    }
    id[HERE..PROCESS].copy_from_slice(&getpid().as_raw_pid().to_be_bytes());
    Ok(NodeId(id))
}

/// Whether the node's process ran on this machine and has ended. Returns false for a node on another machine.
pub(crate) fn has_ended(node: NodeId) -> bool {
    let (location, rest) = node.0.split_at(HERE);
    if machine_and_container().is_none_or(|here| here != location) {
        return false;
    }
    let process = rest.first_chunk().copied().map(i32::from_be_bytes);
    let Some(process) = process.and_then(Pid::from_raw) else {
        return false;
    };
    // The only process of a restarted container has the same number as before.
    process == getpid() || test_kill_process(process) == Err(Errno::SRCH)
}

/// Identifies the boot of the machine and the container. `None` if they are unknown. An upgrade may change it, which
/// delays the first start by some seconds at most.
fn machine_and_container() -> Option<[u8; HERE]> {
    let boot = read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let mut hasher = DefaultHasher::new();
    (boot, container()?).hash(&mut hasher);
    hasher.finish().to_be_bytes().first_chunk().copied()
}

/// Identifies the container by the source of `/etc/hosts`, which a restart keeps; the process namespace changes with
/// each start.
fn container() -> Option<String> {
    let mounts = read_to_string("/proc/self/mountinfo").ok()?;
    let mounted = mounts.lines().find_map(|mount| {
        let mut fields = mount.split(' ').skip(3);
        let (source, target) = (fields.next()?, fields.next()?);
        (target == "/etc/hosts").then(|| source.to_owned())
    });
    mounted.or_else(|| {
        let numbers = std::fs::read_link("/proc/self/ns/pid").ok()?;
        Some(numbers.display().to_string())
    })
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    fn of_process(process: u32) -> NodeId {
        let mut id = new().unwrap().0;
        id[HERE..PROCESS].copy_from_slice(&process.to_be_bytes());
        NodeId(id)
    }

    #[test]
    fn a_node_has_ended_when_its_process_is_known_to_have() {
        let mut sleeper = Command::new("cat");
        let mut sleeper = sleeper.stdin(Stdio::piped()).spawn().unwrap();
        let node = of_process(sleeper.id());
        assert!(!has_ended(node));
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
        assert!(has_ended(node));
        assert!(has_ended(new().unwrap()), "this process is the next");
        let mut elsewhere = node.0;
        elsewhere[0] ^= 1;
        assert!(!has_ended(NodeId(elsewhere)));
    }

    #[test]
    fn ids_differ() {
        assert_ne!(new().unwrap(), new().unwrap());
    }
}
