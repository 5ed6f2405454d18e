//! The reasons to prefer other nodes to a healthy one. None of them takes the last node away.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_util::Backoff;
use tokio::time::Instant;

use super::FORGIVE_AFTER;

/// How long a node is avoided after it failed a request that another one served. Only a client's request shows whether it
/// has recovered.
const AVOIDANCE: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(30));

/// A node's answer to `/readyz`. Lower is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeReadiness {
    #[default]
    Ready,
    /// Its storage fails: it serves what it last knew, and refuses the rest at once.
    Degraded,
    Unready,
}

#[derive(Debug, Default)]
pub(crate) struct NodePenalties {
    readiness: AtomicU8,
    /// Spares requests the lock of a node that was never avoided.
    was_avoided: AtomicBool,
    /// The end of the last avoidance, and the number of those before it.
    avoided: Mutex<Option<(Instant, u32)>>,
}

impl NodePenalties {
    pub(crate) fn readiness(&self) -> NodeReadiness {
        match self.readiness.load(Ordering::Relaxed) {
            0 => NodeReadiness::Ready,
            1 => NodeReadiness::Degraded,
            _ => NodeReadiness::Unready,
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.readiness() == NodeReadiness::Ready
    }

    pub(crate) fn is_degraded(&self) -> bool {
        self.readiness() == NodeReadiness::Degraded
    }

    /// Returns whether that is new. Earlier failures are explained or over then.
    pub(crate) fn set_readiness(&self, readiness: NodeReadiness) -> bool {
        let is_new = self.readiness.swap(readiness as u8, Ordering::Relaxed) != readiness as u8;
        if is_new && readiness != NodeReadiness::Unready {
            *self.avoided.lock() = None;
        }
        is_new
    }

    pub(crate) fn is_avoided(&self) -> bool {
        self.was_avoided.load(Ordering::Relaxed)
            && (*self.avoided.lock()).is_some_and(|(until, _)| Instant::now() < until)
    }

    /// Avoids the node, and returns for how long. Simultaneous failures count once.
    pub(crate) fn avoid(&self) -> Option<Duration> {
        let (mut avoided, now) = (self.avoided.lock(), Instant::now());
        let earlier = match *avoided {
            Some((until, _)) if now < until => return None,
            Some((until, earlier)) if now < until + FORGIVE_AFTER => earlier.saturating_add(1),
            _ => 0,
        };
        let time = AVOIDANCE.delay(earlier);
        self.was_avoided.store(true, Ordering::Relaxed);
        *avoided = Some((now + time, earlier));
        Some(time)
    }

    /// Lower is better.
    pub(crate) fn rank(&self) -> (NodeReadiness, bool) {
        (self.readiness(), self.is_avoided())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failing_node_is_avoided_for_longer_each_time_until_it_becomes_ready() {
        let penalties = NodePenalties::default();
        for seconds in [2, 4, 8, 16, 30] {
            let time = penalties.avoid().unwrap();
            assert_eq!(time.as_secs(), seconds);
            assert!(penalties.is_avoided() && penalties.avoid().is_none());
            tokio::time::sleep(time).await;
            assert!(!penalties.is_avoided());
        }
        penalties.avoid();
        assert!(!penalties.set_readiness(NodeReadiness::Ready) && penalties.is_avoided());
        assert!(penalties.set_readiness(NodeReadiness::Unready));
        assert!(penalties.set_readiness(NodeReadiness::Ready));
        assert!(!penalties.is_avoided());
    }
}
