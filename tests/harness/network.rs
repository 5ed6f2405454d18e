//! An isolated network: hosts with an address each, and links between them that can be cut.
//!
//! Each host is a network namespace held by a process of the test; a bridge in another namespace connects them. All of
//! it ends with the test, even if the test is killed. It needs root.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::process::Process;
use crate::registry::search_path;
use crate::run::Run;
use crate::scratch;
use crate::wait::wait_for_work;

const RESOLV_CONF: &str = "resolv.conf";

const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// 198.18.0.0/15 is reserved for tests (RFC 2544). Each network uses 32 of its addresses.
const FIRST: u32 = 0xc612_0000;
const SIZE: u32 = 32;
const NETWORKS: u32 = (1 << 17) / SIZE;

/// A bridge, and this process's link to it.
#[derive(Debug)]
pub struct Network {
    switch: Process,
    first: u32,
    joined: Cell<u32>,
}

/// A host whose processes have their own network.
#[derive(Debug)]
pub struct NetworkHost {
    holder: Process,
    addr: Ipv4Addr,
    home: TempDir,
}

/// Runs the arguments after the first one, with that file as `/etc/resolv.conf`.
const WITH_RESOLV_CONF: &str = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;

impl Network {
    /// # Panics
    /// When the network cannot be created, which needs root and `ip`.
    #[track_caller]
    pub fn start() -> Self {
        let switch = hold();
        let pid = switch.pid();
        in_space(pid, "ip link add lan type bridge && ip link set lan up");
        let number = link_with_a_free_number(pid, pid % NETWORKS);
        in_space(pid, "ip link set own master lan up");

        let network = Self {
            switch,
            first: FIRST + number * SIZE,
            joined: Cell::new(1),
        };
        let own = link_name(number);
        let addr = network.addr();
        sh(&format!(
            "ip addr add {addr}/27 dev {own} && ip link set {own} up"
        ));
        network
    }

    /// This process's address in the network.
    pub fn addr(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.first + 1)
    }

    /// Adds a host.
    #[track_caller]
    pub fn join(&self) -> NetworkHost {
        let number = self.joined.get() + 1;
        assert!(number < SIZE - 1, "the network is full");
        self.joined.set(number);
        let (holder, addr) = (hold(), Ipv4Addr::from_bits(self.first + number));
        let pid = holder.pid();
        in_space(
            self.switch.pid(),
            &format!(
                "ip link add port{number} type veth peer name eth0 netns {pid} \
                 && ip link set port{number} master lan up"
            ),
        );
        in_space(
            pid,
            &format!("ip addr add {addr}/27 dev eth0 && ip link set eth0 up && ip link set lo up"),
        );
        let home = scratch();
        let resolv_conf = home.path().join(RESOLV_CONF);
        std::fs::write(resolv_conf, "nameserver 127.0.0.1\n").expect("a configuration file");
        NetworkHost { holder, addr, home }
    }
}

impl NetworkHost {
    pub fn addr(&self) -> Ipv4Addr {
        self.addr
    }

    /// A command that runs on this host, with an empty environment.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .env_clear()
            .env("PATH", search_path())
            .arg(format!("--net=/proc/{}/ns/net", self.holder.pid()))
            .arg("--")
            .arg(program);
        command
    }

    /// An engine that pulls images on this host. Names outside the network cannot be resolved: their lookup ends on this
    /// host, so that an engine whose mirror fails asks no other registry.
    pub fn engine(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = self.command("unshare");
        command.args(self.without_names()).arg(program);
        command
    }

    /// A client on this host that runs to its end, with names as for [`engine`](Self::engine).
    pub fn run(&self, program: impl AsRef<OsStr>) -> Run {
        Run::new("nsenter")
            .arg(format!("--net=/proc/{}/ns/net", self.holder.pid()))
            .args(["--", "unshare"])
            .args(self.without_names())
            .arg(program)
    }

    /// Arguments of `unshare`.
    fn without_names(&self) -> [OsString; 5] {
        let resolv_conf = self.home.path().join(RESOLV_CONF);
        let [mount, sh, line] = ["--mount", "sh", WITH_RESOLV_CONF].map(OsString::from);
        [mount, sh, "-c".into(), line, resolv_conf.into()]
    }

    /// Drops all packets between the two hosts, also on open connections.
    #[track_caller]
    pub fn cut(&self, other: &Self) {
        self.route("add", other);
        other.route("add", self);
    }

    /// Restores a link that was [cut](Self::cut).
    #[track_caller]
    pub fn heal(&self, other: &Self) {
        self.route("del", other);
        other.route("del", self);
    }

    /// Drops the packets from this host to a TCP port of the other, also on open connections. The other host can still
    /// call this one.
    #[track_caller]
    pub fn block_calls(&self, to: &Self, port: u16) {
        self.rule("add", to, port);
    }

    /// Ends [`block_calls`](Self::block_calls).
    #[track_caller]
    pub fn allow_calls(&self, to: &Self, port: u16) {
        self.rule("del", to, port);
    }

    #[track_caller]
    fn rule(&self, verb: &str, to: &Self, port: u16) {
        let addr = to.addr;
        let line = format!("ip rule {verb} to {addr} ipproto tcp dport {port} blackhole");
        in_space(self.holder.pid(), &line);
    }

    #[track_caller]
    fn route(&self, verb: &str, other: &Self) {
        let line = format!("ip route {verb} blackhole {}/32", other.addr);
        in_space(self.holder.pid(), &line);
    }
}

/// Links this machine to the namespace of the process `switch`, and returns the network's number: the first free one from
/// `from` on. The link's name reserves the number, and with it the addresses, against the networks of other cases.
#[track_caller]
fn link_with_a_free_number(switch: u32, from: u32) -> u32 {
    for number in (from..NETWORKS).chain(0..from) {
        let added = Run::new("ip")
            .args(["link", "add", &link_name(number), "type", "veth"])
            .args(["peer", "name", "own", "netns", &switch.to_string()])
            .output();
        if added.status.success() {
            return number;
        }

        let is_taken = added.stderr.contains("File exists");
        assert!(is_taken, "ip link add failed: {}", added.stderr);
    }
    panic!("all {NETWORKS} networks are in use");
}

fn link_name(number: u32) -> String {
    format!("rs{number}")
}

/// A process that does nothing, in its own network namespace.
#[track_caller]
fn hold() -> Process {
    let mut command = Command::new("setpriv");
    command
        .env_clear()
        .env("PATH", search_path())
        .args(["--pdeathsig", "KILL"])
        .args(["unshare", "--net", "sleep", "infinity"]);
    let log = scratch();
    let mut holder = Process::start(command, &log.path().join("log"));
    let of = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let own = of("self");
    wait_for_work("the network namespace exists", STARTS_WITHIN, || {
        let ended = holder.ended();
        assert!(
            ended.is_none(),
            "no network namespace (needs root): {ended:?}"
        );
        of(&holder.pid().to_string()).is_some_and(|space| Some(space) != own)
    });
    holder
}

#[track_caller]
fn in_space(pid: u32, line: &str) {
    Run::new("nsenter")
        .arg(format!("--net=/proc/{pid}/ns/net"))
        .args(["sh", "-c", line])
        .ok();
}

#[track_caller]
fn sh(line: &str) {
    Run::new("sh").args(["-c", line]).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a connection between two hosts can be opened.
    fn reaches(from: &NetworkHost, to: &NetworkHost) -> bool {
        let probe = format!("exec 3<>/dev/tcp/{}/7", to.addr());
        let mut command = from.command("timeout");
        command.args(["1", "bash", "-c", &probe]);
        let printed = command.output().expect("bash runs");
        // The port is closed, and only a reachable host can refuse the connection.
        String::from_utf8_lossy(&printed.stderr).contains("refused")
    }

    #[test]
    fn the_number_of_another_network_is_skipped() {
        let network = Network::start();
        let taken = (network.first - FIRST) / SIZE;
        let switch = hold();
        assert_ne!(link_with_a_free_number(switch.pid(), taken), taken);
    }

    #[test]
    fn clients_resolve_no_names() {
        let network = Network::start();
        let host = network.join();
        let resolv_conf = host.run("cat").arg("/etc/resolv.conf").ok().text();
        assert_eq!(resolv_conf, "nameserver 127.0.0.1");
    }

    #[test]
    fn hosts_reach_each_other_unless_they_are_cut_off() {
        let network = Network::start();
        let (one, two) = (network.join(), network.join());
        assert!(reaches(&one, &two) && reaches(&two, &one));
        one.cut(&two);
        assert!(!reaches(&one, &two) && !reaches(&two, &one));
        one.heal(&two);
        one.block_calls(&two, 7);
        assert!(!reaches(&one, &two) && reaches(&two, &one));
        one.allow_calls(&two, 7);
        assert!(reaches(&one, &two) && reaches(&two, &one));
    }
}
