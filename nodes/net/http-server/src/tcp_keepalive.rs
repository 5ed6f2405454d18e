//! TCP keep-alive.

use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;

/// The idle time before the first probe, and the interval of unanswered probes. Load balancers and firewalls drop idle
/// connections silently after four minutes or more.
const PROBED_AFTER: Duration = Duration::from_mins(1);
const PROBED_AGAIN_AFTER: Duration = Duration::from_secs(15);
/// Unanswered probes after which the connection is closed.
const PROBES: u32 = 8;

/// Makes the kernel probe an idle TCP connection: this keeps it alive in firewalls, and detects a lost peer.
pub fn enable_tcp_keepalive(socket: impl AsFd) {
    let set = || {
        sockopt::set_tcp_keepidle(&socket, PROBED_AFTER)?;
        sockopt::set_tcp_keepintvl(&socket, PROBED_AGAIN_AFTER)?;
        sockopt::set_tcp_keepcnt(&socket, PROBES)?;
        sockopt::set_socket_keepalive(&socket, true)
    };
    if let Err(error) = set() {
        tracing::debug!(%error, "could not enable TCP keep-alive");
    }
}
