//! The problems that `roadstead status` names for a queue: lost events, and late ones.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_util::{Alarm, Problem, counted};
use tokio::time::Instant;

use crate::outbox::is_set_aside;
use crate::stats::EndpointCounters;

/// The label in the metrics.
const KIND: &str = "notifications";

/// Longer than a burst of events or a restart of the receiver takes.
const LATE_AFTER: Duration = Duration::from_mins(1);

/// Nothing mends a loss, so its problem ends after a time: that of the alert `RoadsteadNotificationsDropped`.
const LOSS_SHOWN_FOR: Duration = Duration::from_hours(1);

pub(crate) struct QueueAlarms {
    tally: Arc<EndpointCounters>,
    /// False if the events wait on purpose.
    can_be_late: bool,
    late: Alarm,
    lost: Alarm,
    /// The lost events since the start: all, and those whose problem has ended.
    losses: u64,
    former_losses: u64,
    last_loss: Instant,
}

impl QueueAlarms {
    pub(crate) fn new(tally: Arc<EndpointCounters>, is_enabled: bool) -> Self {
        Self {
            can_be_late: is_enabled && !is_set_aside(&tally.name),
            tally,
            late: Alarm::default(),
            lost: Alarm::default(),
            losses: 0,
            former_losses: 0,
            last_loss: Instant::now(),
        }
    }

    pub(crate) fn update(&mut self, now: SystemTime) {
        self.update_late(now);
        self.update_lost();
    }

    fn update_late(&self, now: SystemTime) {
        let pending = self.tally.update(|metrics| metrics.pending);
        let oldest = *self.tally.oldest.lock();
        let waited = oldest.and_then(|oldest| now.duration_since(oldest).ok());
        if !self.can_be_late || pending == 0 || waited.is_none_or(|waited| waited < LATE_AFTER) {
            return self.late.clear();
        }

        let sentence = format!(
            "Notifications for the endpoint {} are late: it has a backlog of {}, and the oldest has waited for over a \
             minute. Repair the receiver, or let the endpoint ignore events that it does not need",
            self.tally.name,
            counted(pending, "event", "events")
        );
        self.late.raise(Problem::warning(KIND, sentence));
    }

    fn update_lost(&mut self) {
        let losses = self.tally.update(|metrics| metrics.dropped + metrics.lost);
        if losses > self.losses {
            self.losses = losses;
            self.last_loss = Instant::now();

            let sentence = format!(
                "Notifications for the endpoint {} were lost: {} dropped; the log says why. This problem ends an hour \
                 after the last loss",
                self.tally.name,
                counted(losses - self.former_losses, "event", "events")
            );
            self.lost.raise(Problem::warning(KIND, sentence));
        } else if self.last_loss.elapsed() >= LOSS_SHOWN_FOR {
            self.former_losses = losses;
            self.lost.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_util::Problems;

    use super::*;

    const NOW: SystemTime = SystemTime::UNIX_EPOCH;

    fn alarms(name: &str, is_enabled: bool) -> (QueueAlarms, Problems) {
        let problems = Problems::default();
        let tally = Arc::new(EndpointCounters::new(name.to_owned()));
        let alarms = problems
            .clone()
            .in_scope(|| QueueAlarms::new(tally, is_enabled));
        (alarms, problems)
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_is_a_problem_for_an_hour() {
        let (mut alarms, problems) = alarms("a", true);
        for _round in 0..2 {
            alarms.tally.update(|metrics| metrics.dropped += 2);
            alarms.tally.update(|metrics| metrics.lost += 1);
            alarms.update(NOW);
            tokio::time::advance(LOSS_SHOWN_FOR / 2).await;
            alarms.update(NOW);
            assert!(problems.all()[0].sentence.contains("lost: 3 events"));

            tokio::time::advance(LOSS_SHOWN_FOR / 2).await;
            alarms.update(NOW);
            assert_eq!(problems.all(), []);
        }
    }

    #[tokio::test]
    async fn events_are_late_after_a_minute_unless_they_wait_on_purpose() {
        for (name, is_enabled, late) in
            [("a", true, 1), ("a", false, 0), ("a (set aside)", true, 0)]
        {
            let (mut alarms, problems) = alarms(name, is_enabled);
            alarms.tally.update(|metrics| metrics.pending = 7);
            *alarms.tally.oldest.lock() = Some(NOW);

            alarms.update(NOW + LATE_AFTER / 2);
            assert_eq!(problems.all(), []);
            alarms.update(NOW + LATE_AFTER);
            assert_eq!(problems.all().len(), late, "{name}");

            alarms.tally.update(|metrics| metrics.pending = 0);
            alarms.update(NOW + LATE_AFTER);
            assert_eq!(problems.all(), []);
        }
    }
}
