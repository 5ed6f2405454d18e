//! Waits for a condition with a description and a deadline, never for a fixed time.

use std::sync::LazyLock;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// The polling interval: short compared with every awaited event, long compared with most checks.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The interval grows up to this in a long wait, and for a check that reads megabytes of logs: polling must not take the
/// processors from the awaited work.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// Bounds [`poll_work`], so that a hang is reported with its logs before the test runner ends the test.
const MOST_SLOWDOWN: u32 = 4;

/// Each count reads several files of the control group.
static PROCESSORS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));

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

/// Like [`wait_until`], with the deadline of [`poll_work`].
///
/// # Panics
/// When the condition does not hold within `deadline`.
#[track_caller]
pub fn wait_for_work(sentence: &str, deadline: Duration, mut condition: impl FnMut() -> bool) {
    let held = poll_work(deadline, || condition().then_some(()));
    assert!(
        held.is_some(),
        "waited {deadline:?} in vain until {sentence}"
    );
}

/// Polls until `check` returns a value.
///
/// # Panics
/// When there is no value within `deadline`.
#[track_caller]
pub fn wait_for<T>(sentence: &str, deadline: Duration, check: impl FnMut() -> Option<T>) -> T {
    let found = poll(deadline, check);
    assert!(
        found.is_some(),
        "waited {deadline:?} in vain until {sentence}"
    );
    found.expect("the value was just found")
}

/// Like [`wait_for`], but returns `None` at the deadline, so that the caller can report the failure.
pub fn poll<T>(deadline: Duration, check: impl FnMut() -> Option<T>) -> Option<T> {
    poll_slowed(deadline, || 1, check)
}

/// Like [`poll`], for work that takes as long as its share of the processors dictates: the start of a process, a key
/// generation, an image build. The deadline is that of an idle machine, and runs slower while threads wait for a
/// processor. Not for checks of the product's own timeouts.
pub fn poll_work<T>(deadline: Duration, check: impl FnMut() -> Option<T>) -> Option<T> {
    poll_slowed(deadline, threads_per_processor, check)
}

/// The runnable threads of each processor at this moment, apart from the caller; 1 on an idle machine.
fn threads_per_processor() -> u32 {
    // `0.10 0.20 0.30 RUNNABLE/ALL LAST_PID`
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let runnable = load.split([' ', '/']).nth(3);
    let runnable = runnable.and_then(|count| count.parse::<usize>().ok());
    let each = runnable.unwrap_or(0).saturating_sub(1) / *PROCESSORS;
    u32::try_from(each)
        .unwrap_or(u32::MAX)
        .clamp(1, MOST_SLOWDOWN)
}

fn poll_slowed<T>(
    deadline: Duration,
    slowdown: fn() -> u32,
    mut check: impl FnMut() -> Option<T>,
) -> Option<T> {
    let begun = Instant::now();
    let (mut counted, mut counted_until) = (Duration::ZERO, begun);
    loop {
        let (computed, checked_at) = (thread_time(), Instant::now());
        let found = check();
        if found.is_some() {
            return found;
        }
        let now = Instant::now();
        counted += (now - counted_until) / slowdown();
        counted_until = now;
        if counted >= deadline {
            return None;
        }
        // A check that runs a program or sends a request computes in other processes.
        let cost = (thread_time().saturating_sub(computed) * 10).max((now - checked_at) * 4);
        let pause = cost.max(begun.elapsed() / 50);
        #[expect(
            clippy::disallowed_methods,
            reason = "cases without a runtime have nothing to stall"
        )]
        std::thread::sleep(pause.clamp(POLL_INTERVAL, LONGEST_PAUSE));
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
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_before_the_deadline_is_returned() {
        let mut checks = 0;
        let found = wait_for("the third look", Duration::from_secs(5), || {
            checks += 1;
            (checks == 3).then_some(checks)
        });
        assert_eq!(found, 3);
    }

    #[test]
    fn a_deadline_runs_slower_on_a_busy_machine() {
        let (begun, deadline) = (Instant::now(), Duration::from_millis(20));
        assert_eq!(poll_slowed(deadline, || 4, || None::<()>), None);
        assert!(begun.elapsed() >= deadline * 4);
    }

    #[test]
    #[should_panic(expected = "in vain until pigs fly")]
    fn a_timeout_names_the_condition() {
        wait_until("pigs fly", Duration::from_millis(30), || false);
    }
}
