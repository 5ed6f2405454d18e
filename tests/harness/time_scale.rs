//! Shorter protocol times for the processes of one case.

use std::cell::Cell;
use std::process::Command;

use roadstead_config::SHORT_TIMES_VARIABLE;

thread_local! {
    static IS_SHORT: Cell<bool> = const { Cell::new(false) };
}

/// Divides the times of the storage's claim and of a bucket's fence by four, in all processes that this thread starts
/// from now on. The leader of a bucket then takes commands sooner, too.
///
/// Call it first in a case. Released programs ignore it, so deadlines stay as they are, and a case that mixes releases
/// must not call it.
pub fn shorten_protocol_times() {
    IS_SHORT.set(true);
}

pub(crate) fn pass_to(command: &mut Command) {
    if IS_SHORT.get() {
        command.env(SHORT_TIMES_VARIABLE, "1");
    }
}
