//! Compares a cluster with what it should be: each listed machine serves, and each member votes.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_metadata_client::{Member, StatusResponse, wrong_clocks};
use roadstead_util::{Problem, Severity, format_seconds};

use super::node_problems::{self, Difference};
use super::{ClusterReport, GroupState};
use crate::cluster_state::{LOST_GROUP, NodeStatus};

/// A member that lacks more entries would hold up all pushes if another one stopped now. A busy one lacks a few.
const BEHIND_AT_MOST: u64 = 5_000;

/// Twice the interval at which a running node renews its lease.
const RENEWS_WITHIN: Duration = Duration::from_secs(3);

const START_IT: &str = "Start it, or check that its port is reachable. If it ends at its start, its last log line has the remedy";

impl ClusterReport {
    /// Whether a further machine may be restarted: the exit code of `roadstead cluster status`.
    pub fn is_complete(&self) -> bool {
        self.problems()
            .iter()
            .all(|problem| problem.severity != Severity::Outage)
    }

    /// The problems of the group, the machines and the nodes, without those that nodes report of their own parts.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if !self.is_blind() {
            problems.extend(
                self.addresses()
                    .into_iter()
                    .filter_map(|address| self.problem_at(address)),
            );
        }

        // After its causes, since its remedy is the last resort.
        problems.extend(self.group_problem());

        let is_led = self.has_quorum && !self.state.is_group_lost;
        problems.extend(node_problems::of_service(&self.state, is_led));
        problems.extend(self.missing_nodes());
        problems.extend(self.read_only_machines());
        problems.extend(
            node_problems::differences(&self.state.nodes)
                .iter()
                .map(Difference::problem),
        );
        for difference in &self.retention {
            problems.push(Problem::warning(
                "retention",
                format!("Retention removes nothing: the {difference}"),
            ));
        }
        for (id, sentence) in &self.state.member_settings {
            let sentence = format!("{sentence} (at member {id})");
            problems.push(Problem::warning("restart", sentence));
        }
        problems.extend(self.clock_problems());
        problems
    }

    fn group_problem(&self) -> Option<Problem> {
        let sentence = match self.group_state() {
            _ if self.state.is_group_lost => LOST_GROUP.to_owned(),
            GroupState::Led(_) => return None,
            GroupState::OutOfReach => "The metadata service has a leader, but this machine cannot call it: check its firewall and DNS, or ask on another machine".to_owned(),
            GroupState::NoQuorum(answering, all) => format!(
                "The metadata service has no quorum: {answering} of {all} voting members answer, and it needs {}. \
                 If the disks of the others are lost for good, run `roadstead cluster recover`",
                all / 2 + 1
            ),
            GroupState::NoLeader(..) if self.has_slow_disk() => "The metadata service has no leader, since the disks of its members are too slow".to_owned(),
            GroupState::NoLeader(..) => "The metadata service has no leader. An election takes seconds; if this lasts, check that the members reach each other".to_owned(),
            GroupState::Blank => "The metadata service has not formed yet: start all listed members".to_owned(),
            GroupState::Silent => {
                let example = self.answers.first().and_then(|(address, answer)| {
                    Some(format!(" ({address}: {})", answer.as_ref().err()?))
                });
                format!(
                    "The metadata service does not answer{}. Start its members, or check their addresses and `cluster.secret`",
                    example.unwrap_or_default()
                )
            }
        };
        Some(Problem::outage("quorum", sentence))
    }

    /// Each machine, each member of the group, and each further member that has answered.
    fn addresses(&self) -> BTreeSet<&str> {
        let is_further =
            |status: &StatusResponse| self.members().iter().all(|member| member.id != status.id);
        let further = self
            .answers
            .iter()
            .filter(|(_, answer)| answer.as_ref().is_ok_and(is_further));

        let members = self.members().iter().map(|member| &member.addr);
        let all = self
            .machines()
            .chain(members)
            .chain(further.map(|(address, _)| address));
        all.map(String::as_str).collect()
    }

    /// The gravest problem of the machine or member at this address.
    pub(super) fn problem_at(&self, address: &str) -> Option<Problem> {
        let of_member = self.member_problem(address);
        if !self.is_machine(address) || self.node_of(address).is_some() {
            return of_member;
        }

        let sentence = if let Some(reason) = self.state.failed_starts.get(address) {
            format!("Machine {address} cannot start: {reason}")
        } else if of_member
            .as_ref()
            .is_some_and(|problem| problem.severity == Severity::Outage)
        {
            return of_member;
        } else if self.answer_at(address).is_some() {
            format!(
                "Machine {address} runs, but serves no clients. Unless it is just starting, its log says what it waits for"
            )
        } else {
            format!("Machine {address} is down, or reaches no member. Start it, or see its log")
        };
        Some(Problem::outage("machine", sentence))
    }

    /// `roadstead cluster status` has lines of its own for the kind `member`.
    fn member_problem(&self, address: &str) -> Option<Problem> {
        let member = self.member_at(address);
        let is_machine = self.is_machine(address);
        let status = member.and_then(|member| self.status_of(member.id));
        let status = status.or_else(|| self.answer_at(address));
        let name = match member
            .map(|member| member.id)
            .or_else(|| status.map(|status| status.id))
        {
            Some(id) if !is_machine => format!("Member {id} at {address}"),
            _ => format!("Machine {address}"),
        };
        let outage = |kind, state: &str| Some(Problem::outage(kind, format!("{name} {state}")));

        if let Some(failure) = member.and_then(|member| self.one_way(member)) {
            return outage(
                "member",
                &format!(
                    "does not vote, since the leader cannot call it ({failure}). Check its `metadata.addr`, DNS and firewalls"
                ),
            );
        }
        let Some(status) = status else {
            // Machines beyond the first five have no member, and are not asked.
            let silence = format!("cannot be reached ({})", self.error_at(address)?);
            return match (is_machine, self.machines.is_empty()) {
                (true, _) => outage("machine", &format!("{silence}. {START_IT}")),
                (false, true) => outage("member", &format!("{silence}. {START_IT}")),
                (false, false) => outage(
                    "membership",
                    "is down, and no longer in `cluster.machines`: run `roadstead cluster apply`",
                ),
            };
        };

        let Some(member) = member.filter(|member| member.id == status.id) else {
            // A separate member also runs before it is added, and after it was removed.
            let severity = if is_machine {
                Severity::Outage
            } else {
                Severity::Warning
            };
            let (kind, reason) = match status.waiting.as_str() {
                "" => (
                    "membership",
                    "it is not in the group; see `roadstead cluster apply`",
                ),
                reason => ("member", reason),
            };
            return Some(Problem::new(
                severity,
                kind,
                format!("{name} does not vote: {reason}"),
            ));
        };

        if !status.failure.is_empty() {
            outage("member", &format!("has failed: {}", status.failure))
        } else if !status.waiting.is_empty() {
            outage("member", &format!("does not vote: {}", status.waiting))
        } else if status.blank || !member.voter {
            outage(
                "membership",
                "does not vote yet. If this lasts, run `roadstead cluster apply`",
            )
        } else if self.has_quorum
            && (status.leader.is_none() || self.behind(member) > Some(BEHIND_AT_MOST))
        {
            outage(
                "membership",
                "has not caught up with the leader. If this lasts, see its log",
            )
        } else if !status.slow_disk.is_empty() {
            Some(Problem::warning(
                "member",
                format!("{name}: {}", status.slow_disk),
            ))
        } else {
            None
        }
    }

    /// Separate nodes are in no list, and scripts wait for the group before they start its first node. So a missing one counts
    /// as no outage.
    fn missing_nodes(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (name, reason) in &self.state.failed_starts {
            if !self.is_machine(name) {
                problems.push(Problem::warning(
                    "start",
                    format!("Node {name} cannot start: {reason}"),
                ));
            }
        }

        for address in self.lost_nodes() {
            let sentence = format!(
                "Node {address} has crashed, hangs, or is cut off: start it again, or start another one"
            );
            problems.push(Problem::warning("node", sentence));
        }

        let nodes = &self.state.nodes;
        if nodes.is_empty() && self.machines.is_empty() && self.best().is_some() {
            problems.push(Problem::warning("node", "No node is running: start one"));
        } else if !nodes.is_empty() && nodes.iter().all(NodeStatus::is_draining) {
            let sentence = "All nodes are draining: see `roadstead cluster drain --undo`";
            problems.push(if self.machines.is_empty() {
                Problem::warning("node", sentence)
            } else {
                Problem::outage("machine", sentence)
            });
        }
        problems
    }

    /// A machine does not relay the pushes that it refuses. Beside separate nodes, a gateway sends them elsewhere.
    fn read_only_machines(&self) -> impl Iterator<Item = Problem> {
        let nodes = self.state.nodes.iter().map(|node| &node.announced);
        let has_writers = nodes.clone().any(|node| !node.details.is_read_only);

        let read_only = nodes.filter(move |node| has_writers && node.details.is_read_only);
        read_only.filter_map(|node| node.machine.as_ref()).map(|machine| {
            let sentence = format!("Machine {machine} is read-only, unlike the others, so pushes that reach it fail: end its read-only mode");
            Problem::warning("settings", sentence)
        })
    }

    /// The separate nodes whose lease has expired, and that give no sign of life. Machines are compared with their list instead.
    fn lost_nodes(&self) -> BTreeSet<&str> {
        if !self.machines.is_empty() {
            return BTreeSet::new();
        }

        let is_known = |address: &String| {
            self.state.failed_starts.contains_key(address)
                || self.state.nodes.iter().any(|node| node.address == *address)
        };
        let lost = self.statuses().flat_map(|status| &status.lost_nodes);
        lost.filter(|address| !is_known(address))
            .map(String::as_str)
            .collect()
    }

    fn clock_problems(&self) -> Vec<Problem> {
        let of_nodes = wrong_clocks(&self.answers).into_iter();
        let mut sentences: Vec<_> = of_nodes.map(|wrong| format!("The {wrong}")).collect();

        // A machine's node and member have the same clock.
        if let Some((ahead, behind, seconds)) = self.clocks_apart()
            && sentences.is_empty()
        {
            let apart = format_seconds(seconds);
            sentences.push(format!("The clock of member {ahead} is {apart} ahead of that of member {behind}: set all clocks by NTP"));
        }
        sentences
            .into_iter()
            .map(|sentence| Problem::warning("clock", sentence))
            .collect()
    }

    /// The voters that could fail before the quorum is lost. `None` if all voters are well.
    pub(super) fn spare_voters(&self) -> Option<usize> {
        let voters = self.members().iter().filter(|member| member.voter);
        let is_well = |member: &&Member| {
            let problem = self.member_problem(&member.addr);
            problem.is_none_or(|problem| problem.severity != Severity::Outage)
        };

        let all = voters.clone().count();
        let well = voters.filter(is_well).count();
        (well < all).then(|| well.saturating_sub(all / 2 + 1))
    }

    /// Whether no part of this machine or member gives a sign of life. Its lease outlasts it by some seconds.
    pub(super) fn is_down(&self, address: &str) -> bool {
        let member = self.member_at(address);
        let runs =
            |member: &Member| self.status_of(member.id).is_some() || self.one_way(member).is_some();
        if self.answer_at(address).is_some() || member.is_some_and(runs) {
            return false;
        }

        let Some(node) = self.node_of(address) else {
            return true;
        };
        let renewed = node
            .lease
            .as_ref()
            .and_then(|(id, _)| self.last_renewed.get(id));
        self.is_silent(address)
            && !node.is_observer
            && renewed.is_none_or(|ago| *ago > RENEWS_WITHIN)
    }

    /// The machines, members and separate nodes that are down.
    pub(super) fn down(&self) -> Vec<&str> {
        self.addresses()
            .into_iter()
            .filter(|address| self.is_down(address))
            .chain(self.lost_nodes())
            .collect()
    }
}
