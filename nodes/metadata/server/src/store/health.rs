//! Whether the disk keeps up. Raft's own state shows nothing while a write hangs.

use std::time::Duration;

use tokio::time::Instant;

/// A leader gives up its leadership then.
pub(super) const HANGS_AFTER: Duration = Duration::from_secs(3);

/// Two heartbeats: calls to this member time out.
const SLOW: Duration = Duration::from_millis(500);

/// A single slow write may come from a busy machine.
const SLOW_IN_A_ROW: u32 = 3;

/// Without further writes, nothing is known about the disk.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub(crate) enum DiskTrouble {
    #[display(
        "its disk hangs: a write to metadata.dir has not returned for 3 s; repair or replace the disk"
    )]
    Hangs,
    #[display(
        "its disk is slow: writes to metadata.dir take more than 0.5 s; give it a faster or less busy disk"
    )]
    Slow,
}

/// The times of the latest writes.
#[derive(Debug, Default)]
pub(super) struct WriteTimes {
    pending_since: Option<Instant>,
    slow_in_a_row: u32,
    last_ended: Option<Instant>,
}

impl WriteTimes {
    pub(super) fn begin(&mut self) {
        self.pending_since = Some(Instant::now());
    }

    /// Returns the duration of the write.
    pub(super) fn end(&mut self) -> Duration {
        let took = self.pending_since.take().map_or_default(|it| it.elapsed());
        self.slow_in_a_row = if took < SLOW {
            0
        } else {
            self.slow_in_a_row.saturating_add(1)
        };
        self.last_ended = Some(Instant::now());
        took
    }

    pub(super) fn trouble(&self) -> Option<DiskTrouble> {
        if self
            .pending_since
            .is_some_and(|it| it.elapsed() >= HANGS_AFTER)
        {
            return Some(DiskTrouble::Hangs);
        }
        let is_recent = self
            .last_ended
            .is_some_and(|it| it.elapsed() < FORGOTTEN_AFTER);
        (is_recent && self.slow_in_a_row >= SLOW_IN_A_ROW).then_some(DiskTrouble::Slow)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_after_three_slow_writes_and_hangs_during_a_long_one() {
        let mut times = WriteTimes::default();
        for expected in [None, None, Some(DiskTrouble::Slow)] {
            times.begin();
            advance(Duration::from_millis(600)).await;
            times.end();
            assert_eq!(times.trouble(), expected);
        }
        times.begin();
        advance(HANGS_AFTER).await;
        assert_eq!(times.trouble(), Some(DiskTrouble::Hangs));
        times.end();
        advance(FORGOTTEN_AFTER).await;
        assert_eq!(times.trouble(), None);
    }
}
