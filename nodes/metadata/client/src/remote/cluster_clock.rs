//! The cluster's time: the time of day on which most members and nodes agree. Tokens are issued and checked by it.
//!
//! Each clock is represented by its *origin*: the milliseconds since 1970 that it showed when this machine's boot clock
//! was zero. So readings from different moments can be compared, and a step of this machine's clock changes none.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use roadstead_machine::Timestamp;
use roadstead_proto::metadata::v1::cluster_client::ClusterClient;
use roadstead_proto::metadata::v1::{NodeClock, StatusRequest};
use roadstead_util::{Clock, FailureStreak, millis, system_clock};
use tokio::time::{sleep, timeout};

use super::RemoteMetadata;
use super::last_known::{ANSWER_WITHIN, prompt_answers};
use crate::MemberAnswer;
use crate::boot_clock::BootClock;

/// Clocks agree if they differ by fewer seconds: members answer some seconds apart.
pub const CLOCKS_APART: u64 = 10;

/// Within these milliseconds of the cluster's time, this machine's clock counts: a comparison is no more exact.
const PRECISION: u64 = 2000;

/// Members remember a node's clock for ten seconds.
const COMPARE_EVERY: Duration = Duration::from_secs(2);

/// Members that hang delay the start of a node by this time at most.
const FIRST_WITHIN: Duration = Duration::from_secs(1);

pub(super) struct ClusterClock {
    system: Clock,
    elapsed: BootClock,
    /// Zero until a member has answered.
    origin: AtomicU64,
}

impl ClusterClock {
    pub(super) fn new(elapsed: BootClock) -> Self {
        Self {
            system: system_clock(),
            elapsed,
            origin: AtomicU64::new(0),
        }
    }

    pub(super) fn now(&self) -> SystemTime {
        let (own, origin) = ((self.system)(), self.origin.load(Ordering::Relaxed));
        let agreed = Timestamp(origin).plus((self.elapsed)());
        if origin == 0 || agreed.0.abs_diff(Timestamp::from(own).0) < PRECISION {
            return own;
        }
        agreed.into()
    }

    /// The log's time, or the cluster's if that is clearly earlier.
    pub(super) fn unless_ahead(&self, log: Timestamp) -> Timestamp {
        let agreed = Timestamp::from(self.now());
        let is_ahead = log > agreed.plus(Duration::from_secs(CLOCKS_APART));
        if is_ahead { agreed } else { log }
    }

    fn own(&self) -> Timestamp {
        (self.system)().into()
    }
}

impl RemoteMetadata {
    /// Seconds by which this machine's clock is ahead of the cluster's time.
    pub fn clock_offset(&self) -> i64 {
        let clock = &self.cluster_clock;
        let ahead = clock.own().0.wrapping_sub(Timestamp::from(clock.now()).0);
        ahead.cast_signed().saturating_add(500).div_euclid(1000)
    }

    /// Finds the cluster's time, with or without a quorum. A node gives its address, so that its clock counts, too.
    pub async fn compare_clocks(&self, address: Option<&str>) {
        let clock = &*self.cluster_clock;
        let ask = |connection| async move {
            let node = address.map(|address| NodeClock {
                address: address.to_owned(),
                clock: clock.own().0,
                offset: self.clock_offset(),
            });
            let (mut member, asked) = (ClusterClient::new(connection), (clock.elapsed)());
            let with_reports = false;
            let status = member
                .status(StatusRequest { node, with_reports })
                .await?
                .into_inner();
            Ok((status, asked, (clock.elapsed)().saturating_sub(asked)))
        };
        let asked = self.group.each_connection().into_iter().map(ask).collect();
        let (mut members, mut nodes, mut group_size) = (BTreeMap::new(), BTreeMap::new(), 1);
        let answers = prompt_answers(asked).await;
        for (status, asked, took) in answers {
            // A longer call means that this process was paused, so the answer's age is unknown.
            if took <= ANSWER_WITHIN {
                let origin = |time: u64| time.saturating_sub(millis(asked + took / 2));
                members.extend(status.clock.map(|time| (status.id, origin(time))));
                let reported = status.node_clocks.into_iter();
                nodes.extend(reported.map(|node| (node.address, origin(node.clock))));
                group_size = status.members.len().max(group_size);
            }
        }
        let own = clock.own().minus((clock.elapsed)()).0;
        nodes.extend(address.map(|address| (address.to_owned(), own)));
        let members: Vec<u64> = members.into_values().collect();
        let nodes: Vec<u64> = nodes.into_values().collect();
        let previous = clock.origin.load(Ordering::Relaxed);
        let origin = agreed(&members, &nodes, group_size, previous);
        clock.origin.store(origin, Ordering::Relaxed);
    }

    /// Compares the clocks once. Returns a task that goes on comparing them, and logs if this node's is wrong.
    pub async fn follow_clocks(self: Arc<Self>, address: String) -> impl Future<Output = ()> {
        let _repeated = timeout(FIRST_WITHIN, self.compare_clocks(Some(&address))).await;
        async move {
            let failures = FailureStreak::default();
            loop {
                self.compare_clocks(Some(&address)).await;
                match clock_problem(&address, self.clock_offset()) {
                    Some(problem) if failures.begin() => tracing::warn!("the {problem}"),
                    None if failures.end() => tracing::info!("this node's clock is right again"),
                    _ => {}
                }
                sleep(COMPARE_EVERY).await;
            }
        }
    }
}

/// The origin on which most machines agree. A member and a node may share a machine, so at first they count as one.
/// Ties go to the most processes, then to the `previous` origin, then to the members.
fn agreed(members: &[u64], nodes: &[u64], group_size: usize, previous: u64) -> u64 {
    let agree = |one: u64, other: u64| one.abs_diff(other) < CLOCKS_APART * 1000;
    let all = || members.iter().chain(nodes).copied();
    let ranked = all().map(|origin| {
        let count = |clocks: &[u64]| clocks.iter().filter(|it| agree(**it, origin)).count();
        let (members, nodes) = (count(members), count(nodes));
        // The median has the least distance from all others.
        let distance: u128 = all().map(|it| u128::from(it.abs_diff(origin))).sum();
        let ties = (members + nodes, agree(origin, previous), members);
        (members.max(nodes), ties, Reverse(distance), origin)
    });
    // A machine that is cut off from the others must not fall back on its own clock.
    let trusts_one = members.len() >= group_size || (previous == 0 && !members.is_empty());
    match ranked.max() {
        Some((machines, .., origin)) if machines > 1 || trusts_one => origin,
        _ => previous,
    }
}

/// A sentence, without its article, about each node that has told one of these members that its clock is wrong.
pub fn wrong_clocks(members: &[MemberAnswer]) -> Vec<String> {
    let statuses = members.iter().flat_map(|(_, answer)| answer);
    let nodes = statuses.flat_map(|status| &status.node_clocks);
    let wrong = nodes.filter_map(|it| Some((&it.address, clock_problem(&it.address, it.offset)?)));
    wrong.collect::<BTreeMap<_, _>>().into_values().collect()
}

fn clock_problem(address: &str, offset: i64) -> Option<String> {
    let side = if offset > 0 { "ahead of" } else { "behind" };
    let seconds = offset.unsigned_abs();
    (seconds >= CLOCKS_APART).then(|| {
        format!(
            "clock of node {address} is {seconds} s {side} the cluster's time, by which it checks tokens: set all clocks by NTP"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::agreed;

    #[test]
    fn one_wrong_machine_does_not_decide() {
        let right = 1_000_000;
        for wrong in [600_000, 1_400_000] {
            assert_eq!(agreed(&[wrong, right, right], &[wrong], 3, 0), right);
            assert_eq!(agreed(&[wrong], &[wrong, right, right], 1, wrong), right);
            assert_eq!(agreed(&[right], &[wrong], 1, 0), right);
            assert_eq!(agreed(&[wrong], &[right], 1, right), right);
            assert_eq!(agreed(&[wrong], &[wrong], 3, right), right);
            assert_eq!(agreed(&[], &[wrong], 1, right), right);
            assert_eq!(agreed(&[], &[wrong], 1, 0), 0);
            assert_eq!(agreed(&[right], &[right], 1, wrong), right);
        }
    }
}
