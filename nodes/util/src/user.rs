//! The user of this process.

use rustix::process::{geteuid, getuid};

/// Whether root has started this process, and it now acts as another user.
pub fn root_acts_as_other_user() -> bool {
    getuid().is_root() && !geteuid().is_root()
}
