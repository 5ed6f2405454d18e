//! Users with passwords: the htpasswd file, password verification, and limits on guessing.

mod accounts;
mod create;
mod edit;
mod file;
mod limiter;
mod limits;
mod lines;
mod password;
mod rewrite;
mod users;
mod verifier;

pub use accounts::{AccountSource, UserAccounts};
pub use edit::{EditError, HtpasswdFile};
pub use limits::{GuessLimits, VerifyLimits};
pub use password::{PASSWORD_BYTES, PasswordError};

pub(crate) use file::shown as shown_user;
pub(crate) use password::Hash as StoredHash;
pub(crate) use users::{HtpasswdUsers, LoginRefusal, User};
