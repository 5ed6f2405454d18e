//! Faults of members, nodes, the network, disks and clocks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Block, Member, NODES, NetworkFaults, Scheduled, World, chance, truth};

impl World {
    /// Injects a random fault.
    pub(crate) fn fault(&mut self) {
        let member = usize::try_from(chance::within(0..self.members.len() as u64)).unwrap_or(0);
        let node = usize::try_from(chance::within(0..NODES)).unwrap_or(0);
        match chance::within(0..130) {
            125.. => self.flap(member),
            115..125 => {
                self.block_calls(member);
                self.put_off(chance::millis(300..18_000), Scheduled::Mend);
            }
            100..115 => self.regroup(member),
            0..18 => self.crash(member),
            18..22 => self.lose_power(),
            22..27 => {
                self.members[member].drain();
                self.put_off(chance::millis(700..3_000), Scheduled::CrashMember(member));
                self.put_off(chance::millis(3_000..6_000), Scheduled::StartMember(member));
            }
            27..50 => self.cut(member),
            50..62 => self.storm(),
            62..70 => self.slow_disk(member),
            70..80 => self.wrong_clock(member),
            80..92 => self.nodes[node].pause(chance::millis(100..20_000)),
            92..96 => {
                self.nodes[node].crash();
                self.put_off(chance::millis(100..4_000), Scheduled::StartNode(node));
            }
            _ => {
                self.nodes[node].end();
                self.put_off(chance::millis(1_000..3_000), Scheduled::CrashNode(node));
                self.put_off(chance::millis(3_000..6_000), Scheduled::StartNode(node));
            }
        }
    }

    fn crash(&mut self, member: usize) {
        let loses_disk = self.can_lose_disk(member) && chance::one_in(3);
        self.members[member].crash(loses_disk);
        self.put_off(chance::millis(50..6_000), Scheduled::StartMember(member));
        // The operator mistakes the failed member for another one.
        if loses_disk && chance::one_in(2) {
            self.regroup((member + 1) % self.peers.len());
        }
    }

    /// A member may lose its disk only if all data has its full number of copies, and the other members can readmit it.
    /// A member that is configured alone would form a new group.
    fn can_lose_disk(&self, member: usize) -> bool {
        let (voters, is_whole) = truth::look(|truth| {
            let group = &truth.group;
            let is_whole = !group.is_joint && group.disks.len() == group.voters.len();
            (group.voters.clone(), is_whole)
        });
        let votes = |member: &Member| !voters.contains(&member.id) || member.is_voter();
        let is_first_alone = self.peers.len() == 1 && member == 0;
        is_whole
            && voters.len() > 2
            && voters.contains(&self.members[member].id)
            && self.operator.is_idle()
            && self.members.iter().all(votes)
            && !is_first_alone
    }

    /// The operator adds or removes a member.
    fn regroup(&mut self, member: usize) {
        let id = self.members[member].id;
        if !self.operator.has_time() || self.operator.is_busy_with(id) {
            return;
        }
        let is_of_group = |id: &u64| truth::look(|truth| truth.group.disks.contains_key(id));
        if !is_of_group(&id) {
            self.put_off(Duration::ZERO, Scheduled::JoinMember(member));
            return;
        }
        // If all members of the first group were removed, they would form another group after a restart.
        let others = self.peers.keys().filter(|other| **other != id);
        let is_kept = |other: &u64| is_of_group(other) && !self.operator.is_busy_with(*other);
        if !self.peers.contains_key(&id)
            || (self.peers.len() > 1 && others.copied().all(|id| is_kept(&id)))
        {
            self.operator.remove(id);
        }
    }

    pub(crate) fn lose_power(&mut self) {
        truth::event(format_args!("power is lost"));
        for at in 0..self.members.len() {
            self.members[at].crash(false);
            self.put_off(chance::millis(50..3_000), Scheduled::StartMember(at));
        }
    }

    /// Cuts members off from others, in one or both directions. A node may then reach only a deposed leader.
    fn cut(&mut self, member: usize) {
        let mut one = vec![self.members[member].address.clone()];
        let others = self.members.iter().filter(|other| other.address != one[0]);
        let mut others: Vec<String> = others.map(|other| other.address.clone()).collect();
        let nodes = self.nodes.iter().map(|node| node.name().to_owned());
        let (near, far): (Vec<String>, Vec<String>) = nodes.partition(|_| chance::one_in(2));
        if chance::one_in(2) {
            one.extend(near);
            others.extend(far);
        }
        let both = chance::percent(80);
        truth::event(format_args!(
            "cut {one:?} from {others:?}, both ways: {both}"
        ));
        self.net.cut(&one, &others);
        if both {
            self.net.cut(&others, &one);
        }
        self.put_off(chance::millis(300..18_000), Scheduled::Mend);
    }

    /// Fails the calls to a member, from most members, most nodes, or both. Its own calls work.
    pub(super) fn block_calls(&self, member: usize) {
        let members = self.members.iter().map(|other| other.address.clone());
        let nodes = self.nodes.iter().map(|node| node.name().to_owned());
        let mut from: Vec<String> = match chance::within(0..4) {
            0 => members.collect(),
            1 => nodes.collect(),
            _ => members.chain(nodes).collect(),
        };
        from.retain(|_| chance::percent(90));
        let to = [self.members[member].address.clone()];
        let block = chance::pick(&[Block::Refuse, Block::Drop]).unwrap_or(Block::Drop);
        truth::event(format_args!("{block:?} calls from {from:?} to {to:?}"));
        self.net.block(&from, &to, block);
    }

    fn flap(&mut self, member: usize) {
        let mut after = Duration::ZERO;
        for _ in 0..3 {
            self.put_off(after, Scheduled::BlockCalls(member));
            after += chance::millis(300..3_000);
            self.put_off(after, Scheduled::Mend);
            after += chance::millis(100..1_500);
        }
    }

    pub(crate) fn storm(&mut self) {
        let faults = NetworkFaults {
            delay: 1..chance::within(5..400),
            lost: chance::within(0..25),
            held: chance::within(0..15),
            twice: chance::within(0..15),
        };
        truth::event(format_args!("{faults:?}"));
        self.net.set_faults(faults);
        self.put_off(chance::millis(500..8_000), Scheduled::Clear);
    }

    /// Delays every call, response and sync from now on.
    pub(crate) fn slow_down(&mut self) {
        self.net.set_faults(NetworkFaults {
            delay: 50..80,
            ..NetworkFaults::calm()
        });
        for member in &self.members {
            member.pace.store(60, Ordering::Relaxed);
        }
    }

    /// Crashes and restarts the leader.
    pub(crate) async fn lose_leader(&mut self) {
        let leads = |member: &Member| member.leads();
        if let Some(at) = self.members.iter().position(leads) {
            self.members[at].crash(false);
            self.happens(Scheduled::StartMember(at)).await;
        }
    }

    fn slow_disk(&mut self, member: usize) {
        let most = chance::pick(&[50, 300, 2_000]).unwrap_or(50);
        truth::event(format_args!("a write at {member} takes up to {most} ms"));
        self.members[member].pace.store(most, Ordering::Relaxed);
        self.put_off(chance::millis(500..5_000), Scheduled::Hasten(member));
    }

    fn wrong_clock(&mut self, member: usize) {
        if truth::look(|truth| truth.clocks_are_right) {
            return;
        }
        let most = chance::pick(&[2_000, 60_000, 7_500_000]).unwrap_or(0);
        let ahead = i64::try_from(chance::within(0..most)).unwrap_or(0);
        let skew = if chance::one_in(2) { ahead } else { -ahead };
        truth::event(format_args!("the clock of {member} is wrong by {skew} ms"));
        self.members[member].skew.store(skew, Ordering::Relaxed);
        self.put_off(chance::millis(500..10_000), Scheduled::SetRight(member));
    }
}
