//! A store that answers for a moment and fails again is still in the same outage. Times are seconds since 1970.
//!
//! Otherwise one answer in a long outage would make all entries too old, before any is confirmed again.

use parking_lot::Mutex;

/// An outage is over when the store has worked for so many seconds in all: enough for a pass of rechecks.
const RECOVERY: u64 = 60;

#[derive(Debug, Default)]
pub(crate) struct Flapping(Mutex<Option<Outage>>);

#[derive(Debug, Clone, Copy)]
struct Outage {
    /// The last answer before it.
    began: u64,
    /// Seconds in which the store has worked since, up to its last failure.
    worked: u64,
    /// Since when it answers again.
    returned: Option<u64>,
}

impl Flapping {
    /// The outage that is not over, or else one that begins with the answer at this time.
    fn outage(&self, answered: u64) -> Outage {
        let last = self.0.lock().map(|it| {
            let lately = it.returned.map_or(0, |at| answered.saturating_sub(at));
            (it.began, it.worked + lately)
        });
        let open = last.filter(|(_, worked)| *worked <= RECOVERY);
        let (began, worked) = open.unwrap_or((answered, 0));
        Outage {
            began,
            worked,
            returned: None,
        }
    }

    /// The time until which the store counts as working, if its last answer came at this one.
    pub(crate) fn worked_until(&self, answered: u64) -> u64 {
        self.outage(answered).began
    }

    pub(crate) fn failed(&self, answered: u64) {
        let outage = self.outage(answered);
        *self.0.lock() = Some(outage);
    }

    /// The outage in which this process has started began at this time. Some of its requests may have been answered.
    pub(crate) fn backdate(&self, began: u64, now: u64) {
        let (worked, returned) = (0, Some(now));
        self.0
            .lock()
            .get_or_insert(Outage {
                began,
                worked,
                returned,
            })
            .began = began;
    }

    pub(crate) fn returned(&self, now: u64) {
        if let Some(outage) = &mut *self.0.lock() {
            outage.returned = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_until_the_store_has_worked_for_a_minute_in_all() {
        let flapping = Flapping::default();
        assert_eq!(flapping.worked_until(1000), 1000);
        flapping.failed(1000);
        flapping.returned(2000);
        flapping.failed(2040);
        assert_eq!(flapping.worked_until(2040), 1000);
        flapping.returned(3000);
        assert_eq!(flapping.worked_until(3020), 1000);
        assert_eq!(flapping.worked_until(3021), 3021);
        flapping.failed(3030);
        assert_eq!(flapping.worked_until(3030), 3030);
    }
}
