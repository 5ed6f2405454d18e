//! The true time, and the time of day that each host sees.
//!
//! Timers and `tokio::time::Instant` follow the paused clock of the host's runtime. The time of day replaces that of the C
//! library, so that no code and no library can read the real one by mistake.

use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use super::Address;

/// The true time since the beginning of the history.
pub(crate) type Time = roadstead_model::Time;

/// The date of that beginning, in November 2049. The kernel dates the directories of a history, which so always seem old.
const BEGINNING: Duration = Duration::from_hours(700_000);

/// Relates the clock of a host's runtime to the true time.
#[derive(Debug, Clone, Copy)]
pub(super) struct HostClock {
    pub(super) host: Address,
    pub(super) started: Time,
    pub(super) started_by_runtime: Instant,
    /// The error of the time of day.
    pub(super) seconds_ahead: i64,
}

thread_local! {
    static START_OF_TICK: Cell<Time> = const { Cell::new(Time::ZERO) };

    /// The clock of the host whose code this thread runs.
    pub(super) static RUNNING: Cell<Option<HostClock>> = const { Cell::new(None) };
}

pub(crate) fn now() -> Time {
    match RUNNING.get() {
        Some(clock) => clock.started + clock.started_by_runtime.elapsed(),
        None => START_OF_TICK.get(),
    }
}

/// The true time of day.
pub(crate) fn date() -> SystemTime {
    UNIX_EPOCH + BEGINNING + now()
}

pub(super) fn start_of_tick() -> Time {
    START_OF_TICK.get()
}

pub(super) fn advance(time: Duration) {
    START_OF_TICK.set(START_OF_TICK.get() + time);
}

/// Replaces the C library's function: the program's own symbol is linked first.
///
/// # Safety
/// `time` points to a writable `timespec`, as `clock_gettime(2)` requires.
#[expect(unsafe_code, reason = "a symbol of the C library")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(id: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let (tv_sec, tv_nsec) = match (id, RUNNING.get()) {
        (libc::CLOCK_REALTIME, Some(clock)) => {
            let since_1970 = BEGINNING + now();
            (
                since_1970.as_secs().cast_signed() + clock.seconds_ahead,
                since_1970.subsec_nanos().into(),
            )
        }
        // Tokio reads it for its statistics, so often that a system call would take a seventh of a history's time.
        (libc::CLOCK_MONOTONIC, _) => {
            let real = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
            (real.tv_sec, real.tv_nsec)
        }
        _ => {
            // SAFETY: the system call has the same contract as this function.
            let result = unsafe { libc::syscall(libc::SYS_clock_gettime, id, time) };
            return if result == 0 { 0 } else { -1 };
        }
    };

    // SAFETY: the caller guarantees that it is writable.
    unsafe { time.write(libc::timespec { tv_sec, tv_nsec }) };
    0
}
