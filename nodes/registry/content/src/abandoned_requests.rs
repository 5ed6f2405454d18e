//! Requests that arrive so late that their clients may have changed the same tag at another node since.
//!
//! The kernel of a paused node still accepts connections and stores what clients send, and TCP delivers a request when
//! a broken network returns. The clients have timed out by then. A node cannot always see that, since a proxy may keep
//! its connection open. So it refuses to move or delete anything for a request that may have been held up for seconds.

use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_http_server::RequestHandle;
use roadstead_images::RegistryError;
use tokio::time::{Instant, sleep};

use crate::backend::Backend;
use crate::client;

/// A request that was held up for this long is refused even if its connection is open. An overloaded machine has shorter
/// pauses, which must not fail pushes.
const LONG_DELAY: Duration = Duration::from_secs(3);

/// No client times out sooner. One that closes its side before may still wait for the response.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(1);

/// After a pause, the connection needs a moment to read its end.
const CLOSE_IS_READ_WITHIN: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
enum Lateness {
    ClosedInPause,
    Closed,
    HeldUp,
}

/// Isolation counts only until `fenced_at`: the store itself detects the changes from then on.
fn lateness(backend: &Backend, request: &RequestHandle, fenced_at: Instant) -> Option<Lateness> {
    let arrival = request
        .arrival()
        .filter(|_| !backend.lease.is_single_registry())?;
    let interruptions = backend.interruptions();

    if request.closed().load(Ordering::Relaxed) || client::has_left() {
        if interruptions.has_recent_pause() {
            return Some(Lateness::ClosedInPause);
        }
        if fenced_at.saturating_duration_since(arrival.quiet_since) > SHORTEST_TIMEOUT {
            return Some(Lateness::Closed);
        }
    }

    let address = request.connection().address;
    let is_local = address.is_some_and(|address| address.ip().to_canonical().is_loopback());
    let was_isolated = !is_local && interruptions.isolated_for(arrival, fenced_at) >= LONG_DELAY;
    (was_isolated || interruptions.paused_for(arrival) >= LONG_DELAY).then_some(Lateness::HeldUp)
}

/// Whether the client of a request may have turned to another node. An isolation counts only `until` this time.
pub fn may_be_abandoned(backend: &Backend, request: &RequestHandle, until: Instant) -> bool {
    lateness(backend, request, until).is_some()
}

/// Refuses a change whose client may have turned to another node.
pub async fn refuse_abandoned(
    backend: &Backend,
    request: Option<&RequestHandle>,
) -> Result<(), RegistryError> {
    refuse_abandoned_before(backend, request, Instant::now()).await
}

/// The same for a change that the store has fenced since `fenced_at`.
pub(crate) async fn refuse_abandoned_before(
    backend: &Backend,
    request: Option<&RequestHandle>,
    fenced_at: Instant,
) -> Result<(), RegistryError> {
    let Some(request) = request.filter(|_| !backend.lease.is_single_registry()) else {
        return Ok(());
    };
    if backend.interruptions().has_recent_pause() {
        sleep(CLOSE_IS_READ_WITHIN).await;
    }

    let client = request.peer_text();
    let reason = match lateness(backend, request, fenced_at) {
        None => return Ok(()),
        Some(Lateness::ClosedInPause) => {
            tracing::info!(%client, "refused a request whose client closed its connection while this node was paused: it may have asked another node");
            "the client closed its connection while this node was paused"
        }
        Some(Lateness::Closed) => {
            tracing::info!(%client, "refused a delayed request whose client closed its connection: it may have asked another node");
            "the client closed its connection before the change began"
        }
        Some(Lateness::HeldUp) => {
            tracing::info!(%client, "refused a request that may have waited while this node was paused or cut off: it could undo a later change");
            "this node was paused or cut off, and the request may be outdated"
        }
    };
    Err(RegistryError::Busy(reason))
}
