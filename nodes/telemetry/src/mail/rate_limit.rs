//! Limits the rate of mails: a burst first, then one per minute.

use std::time::{Duration, Instant};

/// The burst, so that simultaneous failures are reported together.
pub(super) const AT_ONCE: u32 = 10;
/// The interval after a burst, since people read the mails.
pub(super) const EVERY: Duration = Duration::from_mins(1);

/// The generic cell rate algorithm: the time at which the mails so far would have been sent, one each interval.
#[derive(Debug)]
pub(super) struct MailRateLimit(Instant);

impl MailRateLimit {
    pub(super) fn new(now: Instant) -> Self {
        Self(now)
    }

    /// Counts a mail, if it may be sent now.
    pub(super) fn admits(&mut self, now: Instant) -> bool {
        let due = self.0.max(now) + EVERY;
        let is_admitted = due <= now + EVERY * AT_ONCE;
        if is_admitted {
            self.0 = due;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_one_mail_a_minute() {
        let begin = Instant::now();
        let mut rate = MailRateLimit::new(begin);
        let mut admitted = |now| (0..100).filter(|_| rate.admits(now)).count();
        assert_eq!(admitted(begin), AT_ONCE as usize);
        let just_before = EVERY.saturating_sub(Duration::from_nanos(1));
        assert_eq!(admitted(begin + just_before), 0);
        assert_eq!(admitted(begin + EVERY), 1);
        assert_eq!(admitted(begin + EVERY), 0);
        assert_eq!(admitted(begin + EVERY * 3), 2);
        assert_eq!(admitted(begin + EVERY * 1000), AT_ONCE as usize, "no more");
        assert_eq!(admitted(begin), 0, "a clock that goes back");
    }
}
