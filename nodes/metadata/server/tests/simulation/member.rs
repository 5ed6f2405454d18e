//! Members with the production code, on a simulated disk, network and clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use roadstead_machine::Timestamp;
use roadstead_metadata_client::BootClock;
use roadstead_util::Clock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::disk::Disk;
use super::net::{Net, Process};
use super::{Mutant, chance, truth};
use crate::bootstrap::MemberList;
use crate::monitor::MemberMonitor;
use crate::raft_member::{MemberSettings, RaftMember};
use crate::store::MemberStore;
use crate::types::Vote;

/// The time at which simulations begin, in milliseconds since 1970.
pub(super) const BEGINNING: Timestamp = Timestamp(1_700_000_000_000);

/// Longest write of a healthy disk, in milliseconds.
pub(super) const FAST_DISK: u64 = 4;

/// A monotonic clock that runs a little fast or slow.
pub(super) fn elapsed() -> BootClock {
    let (begun, percent) = (Instant::now(), chance::within(99..102));
    let offset = chance::millis(0..1_000_000);
    let percent = u32::try_from(percent).unwrap_or(100);
    Arc::new(move || offset + begun.elapsed() * percent / 100)
}

pub(super) struct Member {
    pub(super) id: u64,
    pub(super) address: String,
    pub(super) disk: Disk,
    /// Error of the member's clock in milliseconds.
    pub(super) skew: Arc<AtomicI64>,
    /// Longest duration of a write in milliseconds.
    pub(super) pace: Arc<AtomicU64>,
    /// Initial state of the group.
    pub(super) import: Option<Vec<u8>>,
    pub(super) running: Option<Running>,
}

pub(super) struct Running {
    process: Process,
    drain: CancellationToken,
    pub(super) member: Arc<RaftMember>,
}

impl Member {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            address: format!("m{id}:1"),
            disk: Disk::new(super::is(Mutant::LyingDisks)),
            skew: Arc::default(),
            pace: Arc::new(AtomicU64::new(FAST_DISK)),
            import: None,
            running: None,
        }
    }

    fn clock(&self) -> Clock {
        let (begun, skew) = (super::begun(), Arc::clone(&self.skew));
        Arc::new(move || {
            let right = BEGINNING.plus(begun.elapsed());
            Timestamp(right.0.saturating_add_signed(skew.load(Ordering::Relaxed))).into()
        })
    }

    pub(super) async fn start(&mut self, net: &Net, peers: &BTreeMap<u64, String>) {
        let process = Process::new(&self.address);
        let pace = Arc::clone(&self.pace);
        let pace =
            move || Duration::from_micros(chance::within(0..pace.load(Ordering::Relaxed) * 1000));
        let store = match MemberStore::paced(self.disk.open(), Some(self.id), Arc::new(pace)) {
            Ok(store) => store,
            Err(error) => {
                truth::violated(format_args!("{} cannot be opened: {error}", self.address));
                return;
            }
        };
        truth::event(format_args!(
            "{} starts, blank: {}",
            self.address,
            store.is_blank()
        ));
        if store.is_blank() {
            truth::look(|truth| truth.has_disk(self.id, store.incarnation()));
        }
        let settings = MemberSettings {
            list: MemberList {
                own: self.address.clone(),
                // A spare member is configured with itself too.
                all: peers.values().chain([&self.address]).cloned().collect(),
                may_found: None,
            },
            clock: self.clock(),
            elapsed: elapsed(),
            import: self.import.clone(),
        };
        let member = RaftMember::start(settings, store, net.from(&process)).await;
        let member = Arc::new(member.expect("a member"));
        member.start_helpers(&process.crashed);
        net.listen(&process, member.routes());
        let drain = CancellationToken::new();
        let (drained, until, crashed) =
            (Arc::clone(&member), drain.clone(), process.crashed.clone());
        tokio::spawn(async move { crashed.run_until_cancelled(drained.drained(&until)).await });
        self.running = Some(Running {
            process,
            drain,
            member,
        });
    }

    /// Asks the member to stop, after it has handed over leadership.
    pub(super) fn drain(&self) {
        if let Some(running) = &self.running {
            truth::event(format_args!("{} drains", self.address));
            running.drain.cancel();
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| running.drain.is_cancelled())
    }

    /// Crashes the member. Data that was not synced is lost, and remaining tasks reach no other process.
    pub(super) fn crash(&mut self, loses_disk: bool) {
        let Some(Running {
            process, member, ..
        }) = self.running.take()
        else {
            return;
        };
        truth::event(format_args!(
            "{} crashes, loses its disk: {loses_disk}",
            self.address
        ));
        process.crashed.cancel();
        self.disk.crash();
        if loses_disk {
            self.disk = Disk::new(super::is(Mutant::LyingDisks));
        }
        tokio::spawn(async move { member.raft.shutdown().await });
    }

    /// Whether the member is a voter with its current disk.
    pub(super) fn is_voter(&self) -> bool {
        let Some(running) = &self.running else {
            return false;
        };
        let metrics = running.member.raft.metrics().borrow_watched().clone();
        let membership = &metrics.membership_config;
        let mine = membership.membership().get_node(&self.id);
        membership.voter_ids().any(|id| id == self.id)
            && mine.is_some_and(|mine| mine.incarnation == running.member.store.incarnation())
    }

    pub(super) fn leads(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| {
            let metrics = running.member.raft.metrics();
            let leader = metrics.borrow_watched().current_leader;
            leader == Some(self.id)
        })
    }

    pub(super) fn term(&self) -> Option<u64> {
        let running = self.running.as_ref()?;
        let term = running.member.raft.metrics().borrow_watched().current_term;
        Some(term)
    }

    pub(super) fn vote(&self) -> Option<Vote> {
        let running = self.running.as_ref()?;
        let vote = running.member.raft.metrics().borrow_watched().vote;
        Some(vote)
    }

    /// Whether the member runs and votes, with a fast disk.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_voter() && !self.is_draining() && self.pace.load(Ordering::Relaxed) <= FAST_DISK
    }

    /// The answer of `/readyz`.
    pub(super) fn is_ready(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| {
            MemberMonitor(Arc::clone(&running.member))
                .problem()
                .is_none()
        })
    }

    pub(super) fn check(&self) {
        let Some(Running { member, .. }) = &self.running else {
            return;
        };
        let is_ready = self.is_ready();
        let metrics = member.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().get_joint_config();
        if is_ready && !voters.iter().all(|ids| ids.contains(&self.id)) {
            truth::violated(format_args!("{} is ready, but {voters:?} vote", self.id));
        }
        if let Err(stopped) = &metrics.running_state {
            truth::violated(format_args!("raft of {} has stopped: {stopped}", self.id));
        }
        if metrics.current_leader == Some(self.id) {
            let incarnation = member.store.incarnation();
            truth::look(|truth| truth.leads(metrics.current_term, self.id, incarnation));
        }
    }

    pub(super) fn applied(&self) -> Option<u64> {
        let running = self.running.as_ref()?;
        let metrics = running.member.raft.metrics();
        let applied = metrics.borrow_watched().last_applied;
        applied.map(|id| id.index)
    }
}
