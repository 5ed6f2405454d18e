//! One cluster under one load, with fault after fault: each begins, lasts and heals, and the clients' failures are
//! compared with the fault's allowed cost.

use std::time::Duration;

use tokio::time::Instant;

use roadstead_tests::wait_until;

use super::clients::Load;
use super::fleet::{DEADLINE, EntryPoint, Fleet, NODES, Store};
use super::record::{Failure, Kind};

/// Complete pulls and pushes that prove that the cluster works.
const SOME: usize = 5;

/// The allowed effect of a fault on clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cost {
    /// Requests take longer.
    Latency,
    /// Connections to a node break.
    Connections,
    /// Pushes get a retryable error.
    Pushes,
    /// All requests get a retryable error.
    Refusals,
    /// All requests get a retryable error, and connections break.
    All,
}

/// A past fault, and the end of its effects.
#[derive(Debug)]
struct Window {
    name: &'static str,
    cost: Cost,
    began: Instant,
    healed: Instant,
}

pub(super) struct Drill {
    pub(super) fleet: Fleet,
    pub(super) load: Load,
    windows: Vec<Window>,
}

impl Drill {
    pub(super) fn start(store: Store, front: EntryPoint, seed: u64) -> Self {
        Self::of(Fleet::start(store, front), seed)
    }

    /// The same, on a running cluster.
    pub(super) fn of(fleet: Fleet, seed: u64) -> Self {
        let load = Load::start(&fleet.client(), seed);
        let drill = Self {
            fleet,
            load,
            windows: Vec::new(),
        };
        drill.assert_progress("the start");
        drill
    }

    /// Waits until some more pulls and pushes are complete.
    #[track_caller]
    pub(super) fn assert_progress(&self, after: &str) {
        for kind in [Kind::Push, Kind::Pull] {
            self.wait_for_more(kind, after);
        }
    }

    #[track_caller]
    pub(super) fn wait_for_more(&self, kind: Kind, after: &str) {
        let goal = self.load.record.count(kind) + SOME;
        let sentence = format!("{kind:?} after {kind:?} is done after {after}");
        wait_until(&sentence, DEADLINE, || self.load.record.count(kind) >= goal);
    }

    /// Waits until a push gets a retryable error.
    #[track_caller]
    pub(super) fn refuses_pushes(&self, since: Instant) {
        wait_until("pushes get a retryable error", DEADLINE, || {
            let seen = self.load.record.seen();
            seen.iter().any(|seen| {
                seen.failure == Failure::Unavailable && seen.pushes && seen.began > since
            })
        });
    }

    /// Causes a fault for the duration of `during`; it has healed when this returns.
    #[track_caller]
    pub(super) fn fault(&mut self, name: &'static str, cost: Cost, during: impl FnOnce(&mut Self)) {
        let _before = self.load.record.slowest();
        let before = self.rate(Duration::from_secs(3));
        let began = Instant::now();
        during(self);
        let ended = Instant::now();
        self.fleet.serves(name);
        self.windows.push(Window {
            name,
            cost,
            began,
            healed: Instant::now(),
        });
        self.assert_progress(name);
        let back = self.back_at(before, ended);
        let slowest = self.load.record.slowest();
        super::report(&format!(
            "{name}: lasted {:.1?}, {back}; the slowest answer took {slowest:.1?}",
            ended - began
        ));
    }

    /// The recent rate of pulls and pushes per second.
    fn rate(&self, lately: Duration) -> f64 {
        let now = Instant::now();
        let done = self.load.record.ended_within(now - lately, now);
        f64::from(u32::try_from(done).unwrap_or(u32::MAX)) / lately.as_secs_f64()
    }

    /// Prints when the throughput has recovered.
    fn back_at(&self, before: f64, ended: Instant) -> String {
        let window = Duration::from_secs(1);
        let step = Duration::from_millis(100);
        let mut from = ended;
        let mut best = 0;
        while from + window <= Instant::now() {
            let done = self.load.record.ended_within(from, from + window);
            best = best.max(done);
            if f64::from(u32::try_from(done).unwrap_or(u32::MAX)) >= before * 0.8 {
                return format!(
                    "{before:.0}/s before, back {:.1?} after it had ended",
                    from - ended
                );
            }
            from += step;
        }
        format!(
            "{before:.0}/s before, {best}/s at most in the {:.1?} looked at since",
            ended.elapsed()
        )
    }

    /// Stops the load, and compares all failures with the allowed ones.
    #[track_caller]
    pub(super) fn check(mut self) {
        self.load.stop();
        let nodes: Vec<_> = (0..NODES).map(|n| self.fleet.node(n)).collect();
        self.load.check_at(&nodes);
        let mut bad = self.load.record.refuted();
        for seen in self.load.record.seen() {
            let allowed = self.windows.iter().any(|window| {
                let overlaps = seen.began <= window.healed && window.began <= seen.ended;
                overlaps && window.cost.allows(seen.failure, seen.pushes)
            });
            if !allowed {
                let during = self
                    .windows
                    .iter()
                    .find(|window| seen.began <= window.healed && window.began <= seen.ended)
                    .map_or("no fault", |window| window.name);
                bad.push(format!(
                    "during {during}, {:?} after {:.2?}: {}",
                    seen.failure,
                    seen.ended - seen.began,
                    seen.words
                ));
            }
        }
        super::report(&format!(
            "{} pushes, {} pulls, {} reads of tags",
            self.load.record.count(Kind::Push),
            self.load.record.count(Kind::Pull),
            self.load.record.reads()
        ));
        let shown: Vec<_> = bad.iter().take(20).cloned().collect();
        assert!(
            bad.is_empty(),
            "{} that must not be:\n{}",
            bad.len(),
            shown.join("\n")
        );
    }
}

impl Cost {
    fn allows(self, failure: Failure, pushes: bool) -> bool {
        match failure {
            Failure::Wrong => false,
            Failure::Broken => matches!(self, Self::Connections | Self::All),
            Failure::Unavailable => match self {
                Self::Latency | Self::Connections => false,
                Self::Pushes => pushes,
                Self::Refusals | Self::All => true,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_costs_no_more_than_allowed() {
        let costs = [
            Cost::Latency,
            Cost::Connections,
            Cost::Pushes,
            Cost::Refusals,
            Cost::All,
        ];
        let allowed = |failure, pushes| costs.map(|cost| cost.allows(failure, pushes));
        assert_eq!(allowed(Failure::Wrong, true), [false; 5]);
        assert_eq!(
            allowed(Failure::Broken, true),
            [false, true, false, false, true]
        );
        assert_eq!(
            allowed(Failure::Unavailable, true),
            [false, false, true, true, true]
        );
        assert_eq!(
            allowed(Failure::Unavailable, false),
            [false, false, false, true, true]
        );
    }
}
