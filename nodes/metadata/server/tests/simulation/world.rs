//! The simulated members and nodes, and the faults that affect them.

mod faults;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::member::{BEGINNING, FAST_DISK, Member};
use super::net::{Block, Net, NetworkFaults};
use super::node::Node;
use super::operator::Operator;
use super::stability::Stability;
use super::work::{Sessions, origin};
use super::{chance, truth};

const NODES: u64 = 3;
/// Members outside of the first group.
const SPARE: u64 = 2;

/// An event that is scheduled for later.
#[derive(Debug, Clone, Copy)]
enum Scheduled {
    StartMember(usize),
    CrashMember(usize),
    JoinMember(usize),
    LeaveMember(usize),
    StartNode(usize),
    CrashNode(usize),
    BlockCalls(usize),
    Mend,
    Clear,
    Hasten(usize),
    SetRight(usize),
}

pub(super) struct World {
    pub(super) net: Net,
    pub(super) members: Vec<Member>,
    pub(super) nodes: Vec<Node>,
    pub(super) sessions: Sessions,
    pub(super) operator: Operator,
    stability: Stability,
    /// Members of the first group.
    peers: BTreeMap<u64, String>,
    later: Vec<(Instant, Scheduled)>,
}

/// Breaks reference cycles, since one process runs thousands of simulations.
impl Drop for World {
    fn drop(&mut self) {
        self.net.close();
    }
}

impl World {
    pub(super) async fn begin() -> Self {
        let count = chance::pick(&[1, 3, 3, 3, 3, 3, 3, 5]).unwrap_or(3);
        let mut world = Self::new(count);
        // A stand-alone registry becomes the first member of a cluster.
        if count == 1 {
            world.members[0].import = Some(truth::look(truth::Truth::alone));
            let known = origin(truth::IMPORTED_SESSION, BEGINNING);
            world.sessions.begins_with(known);
        }
        world.start_members().await;
        world.start_nodes(world.nodes.len());
        truth::look(|truth| truth.clocks_are_right = chance::one_in(2));
        world
    }

    /// Members without nodes and without faults.
    pub(super) async fn quiet(count: u64) -> Self {
        let mut world = Self::new(count);
        world.start_members().await;
        world
    }

    fn new(count: u64) -> Self {
        let members: Vec<Member> = (1..=count + SPARE).map(Member::new).collect();
        let address = |member: &Member| (member.id, member.address.clone());
        let begin = members.iter().filter(|member| member.id <= count);
        let peers: BTreeMap<u64, String> = begin.map(address).collect();
        let addresses: Vec<String> = peers.values().cloned().collect();
        let net = Net::new();
        Self {
            operator: Operator::new(&net, addresses.clone()),
            net,
            members,
            nodes: (1..=NODES)
                .map(|n| Node::new(n, addresses.clone()))
                .collect(),
            sessions: Sessions::default(),
            stability: Stability::default(),
            peers,
            later: Vec::new(),
        }
    }

    async fn start_members(&mut self) {
        for at in 0..self.peers.len() {
            self.start(at).await;
        }
    }

    pub(super) async fn start(&mut self, member: usize) {
        self.members[member].start(&self.net, &self.peers).await;
    }

    /// Gives a member another address, in the lists of all that start from now on.
    pub(super) fn relocate(&mut self, member: usize, address: String) {
        self.peers.insert(self.members[member].id, address.clone());
        self.members[member].address = address;
    }

    pub(super) fn start_nodes(&mut self, count: usize) {
        for node in &mut self.nodes[..count] {
            node.start(&self.net, &self.sessions);
        }
    }

    /// Lets a member skip the pre-vote until it restarts: openraft's timer starts its elections.
    pub(super) fn skip_pre_vote(&self, at: usize) {
        let member = &self.members[at];
        let running = member.running.as_ref().expect("a running member");
        running.member.raft.runtime_config().elect(true);
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.peers.values().cloned().collect()
    }

    /// The leader and its term.
    pub(super) fn leader(&self) -> Option<(usize, u64)> {
        let leads = |member: &Member| member.term().filter(|_| member.leads());
        let mut terms = self.members.iter().map(leads).enumerate();
        terms.find_map(|(at, term)| Some((at, term?)))
    }

    /// Checks the invariants.
    pub(super) fn check(&mut self) {
        self.members.iter().for_each(Member::check);
        self.nodes.iter().for_each(Node::check);
        let mut stability = std::mem::take(&mut self.stability);
        stability.check(self);
        self.stability = stability;
    }

    /// Runs the events that are due.
    pub(super) async fn catch_up(&mut self) {
        for id in self.operator.let_go().await {
            if let Some(at) = self.members.iter().position(|member| member.id == id) {
                self.put_off(chance::millis(0..3_000), Scheduled::LeaveMember(at));
            }
        }
        let now = Instant::now();
        let due = |(at, _): &(Instant, Scheduled)| *at <= now;
        let (due, later) = std::mem::take(&mut self.later).into_iter().partition(due);
        self.later = later;
        for (_, what) in due {
            self.happens(what).await;
        }
    }

    async fn happens(&mut self, what: Scheduled) {
        match what {
            Scheduled::StartMember(at) => {
                if self.members[at].running.is_none() {
                    self.members[at].start(&self.net, &self.peers).await;
                }
            }
            Scheduled::CrashMember(at) => self.members[at].crash(false),
            Scheduled::JoinMember(at) => {
                if self.members[at].running.is_none() {
                    self.members[at].start(&self.net, &self.peers).await;
                }
                let Member { id, address, .. } = &self.members[at];
                self.operator.add(*id, address);
            }
            Scheduled::LeaveMember(at) => {
                let id = self.members[at].id;
                let is_out = truth::look(|truth| !truth.group.disks.contains_key(&id));
                if is_out && !self.operator.is_busy_with(id) {
                    self.members[at].crash(true);
                }
            }
            Scheduled::StartNode(at) => {
                if !self.nodes[at].is_running() {
                    self.nodes[at].start(&self.net, &self.sessions);
                }
            }
            Scheduled::CrashNode(at) => self.nodes[at].crash(),
            Scheduled::BlockCalls(at) => self.block_calls(at),
            Scheduled::Mend => {
                truth::event(format_args!("the network is whole"));
                self.net.mend();
            }
            Scheduled::Clear => {
                truth::event(format_args!("the network is calm"));
                self.net.set_faults(NetworkFaults::calm());
            }
            Scheduled::Hasten(at) => self.members[at].pace.store(FAST_DISK, Ordering::Relaxed),
            Scheduled::SetRight(at) => self.members[at].skew.store(0, Ordering::Relaxed),
        }
    }

    fn put_off(&mut self, by: Duration, what: Scheduled) {
        self.later.push((Instant::now() + by, what));
    }

    /// Repairs all faults.
    pub(super) async fn heal(&mut self) {
        // A fault of this same instant would otherwise go unseen, and its election would count against a healthy majority.
        self.check();

        truth::event(format_args!("healed"));
        self.net.mend();
        self.net.set_faults(NetworkFaults::calm());
        self.later.clear();
        self.operator.end();
        for at in 0..self.members.len() {
            self.members[at].pace.store(FAST_DISK, Ordering::Relaxed);
            self.members[at].skew.store(0, Ordering::Relaxed);
            if self.members[at].is_draining() {
                self.members[at].crash(false);
            }
        }
        self.tend().await;
        for at in 0..self.nodes.len() {
            self.nodes[at].pause(Duration::ZERO);
            if self.nodes[at].is_ending() {
                self.nodes[at].crash();
            }
            self.happens(Scheduled::StartNode(at)).await;
        }
    }

    /// Starts all members of the group.
    pub(super) async fn tend(&mut self) {
        for at in self.of_group() {
            self.happens(Scheduled::StartMember(at)).await;
        }
    }

    fn of_group(&self) -> Vec<usize> {
        let is_of_group =
            |at: &usize| truth::look(|truth| truth.group.disks.contains_key(&self.members[*at].id));
        (0..self.members.len()).filter(is_of_group).collect()
    }

    /// Why the recovery is not complete yet.
    pub(super) fn trouble(&self) -> Option<String> {
        if let Some(node) = self.nodes.iter().find(|node| !node.holds()) {
            return Some(format!("{} has no lease", node.name()));
        }
        let mut group = self.of_group().into_iter().map(|at| &self.members[at]);
        if let Some(member) = group.find(|member| !member.is_voter()) {
            return Some(format!("{} does not vote", member.address));
        }
        None
    }

    /// Compares the states of all members, once there are no more proposals.
    pub(super) fn compare(&self) -> Option<String> {
        let group = self.of_group();
        let applied: Vec<_> = group.iter().map(|at| self.members[*at].applied()).collect();
        if applied.windows(2).any(|two| two[0] != two[1]) {
            return Some(format!("members differ in applied entries: {applied:?}"));
        }
        for member in group.into_iter().map(|at| &self.members[at]) {
            if let (Some(running), Some(index)) = (&member.running, member.applied()) {
                let store = &running.member.store;
                store.read(|machine| truth::look(|truth| truth.compare(index, machine)));
            }
        }
        None
    }

    /// Stops all nodes in order.
    pub(super) fn end(&self) {
        self.nodes.iter().for_each(Node::end);
    }

    pub(super) fn all_ended(&self) -> bool {
        self.nodes.iter().all(Node::has_ended)
    }
}
