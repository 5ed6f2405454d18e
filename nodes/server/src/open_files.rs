//! The limit of open files, and the number of connections that it permits.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files that are not for connections: logs, directories, listeners, reloaded files.
const SET_ASIDE: u64 = 64;

/// A connection and the file that it uploads or downloads.
const EACH: u64 = 2;

/// The minimum, even if the limit is lower: other operations then fail with a message.
const AT_LEAST: u64 = 8;

/// Raises the soft limit to the hard one. It is low for the sake of programs that use `select`, which this one does
/// not.
pub fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(%error, "could not raise the limit of open files (ulimit -n)");
    }
}

/// The number of connections that may be open.
pub(crate) fn connections() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = (limit.saturating_sub(SET_ASIDE) / EACH).max(AT_LEAST);
    usize::try_from(connections).unwrap_or(usize::MAX)
}
