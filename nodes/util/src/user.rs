//! The user of this process.

use nix::unistd::{Uid, User};
use rustix::process::{geteuid, getuid};

/// Whether root has started this process, and it now acts as another user.
pub fn root_acts_as_other_user() -> bool {
    getuid().is_root() && !geteuid().is_root()
}

/// A user as `chown` takes it: the name, or the number if this machine knows no name. Blocks.
pub fn user_name(id: u32) -> String {
    match User::from_uid(Uid::from_raw(id)) {
        Ok(Some(user)) => user.name,
        Ok(None) | Err(_) => id.to_string(),
    }
}
