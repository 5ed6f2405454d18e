//! Waits for a condition with a description and a deadline, never for a fixed time.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// The polling interval: short compared with every awaited event, long compared with most checks.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The interval grows up to this in a long wait, and for a check that reads megabytes of logs: polling must not take the
/// processors from the awaited work.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Polls until `condition` holds. `sentence` describes the event: "the upload is gone from the store".
///
/// # Panics
/// When the condition does not hold within `deadline`.
#[track_caller]
pub fn wait_until(sentence: &str, deadline: Duration, mut condition: impl FnMut() -> bool) {
    wait_for(sentence, deadline, || condition().then_some(()));
}

/// Polls until `look` returns a value.
///
/// # Panics
/// When there is no value within `deadline`.
#[track_caller]
pub fn wait_for<T>(sentence: &str, deadline: Duration, look: impl FnMut() -> Option<T>) -> T {
    let found = poll(deadline, look);
    assert!(
        found.is_some(),
        "waited {deadline:?} in vain until {sentence}"
    );
    found.expect("the value was just found")
}

/// Like [`wait_for`], but returns `None` at the deadline, so that the caller can report the failure.
pub fn poll<T>(deadline: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        let before = thread_time();
        let found = look();
        if found.is_some() || begun.elapsed() >= deadline {
            return found;
        }
        let pause = (thread_time().saturating_sub(before) * 10).max(begun.elapsed() / 50);
        #[expect(
            clippy::disallowed_methods,
            reason = "cases without a runtime have nothing to stall"
        )]
        std::thread::sleep(pause.clamp(LOOK_EVERY, LONGEST_PAUSE));
    }
}

/// Like [`wait_until`], in an async runtime; a paused clock applies to it.
///
/// # Panics
/// When the condition does not hold within `deadline`.
pub async fn wait_until_async(
    sentence: &str,
    deadline: Duration,
    mut condition: impl AsyncFnMut() -> bool,
) {
    let begun = Instant::now();
    while !condition().await {
        assert!(
            begun.elapsed() < deadline,
            "waited {deadline:?} in vain until {sentence}"
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_before_the_deadline_is_returned() {
        let mut looks = 0;
        let found = wait_for("the third look", Duration::from_secs(5), || {
            looks += 1;
            (looks == 3).then_some(looks)
        });
        assert_eq!(found, 3);
    }

    #[test]
    #[should_panic(expected = "in vain until pigs fly")]
    fn a_timeout_names_the_condition() {
        wait_until("pigs fly", Duration::from_millis(30), || false);
    }
}
