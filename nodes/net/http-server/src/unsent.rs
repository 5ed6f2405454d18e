//! Limits the unsent bytes that the kernel holds for a TCP connection.
//!
//! It takes up to 4 MiB for a peer that reads nothing, and they count in the memory of a container. Bytes on their way
//! are not limited, so distant peers lose no speed.

use std::os::fd::AsFd;

use roadstead_util::SMALL_BUFFER;

/// The limit for a connection with large buffers: several of its writes.
pub const MANY_UNSENT: usize = 1 << 20;

/// The small limit under kernel TLS. During `sendfile`, the kernel holds back the records of an incomplete segment of up to
/// 64 KiB, and it wakes a writer only below half of the limit. With one small buffer, each waits for the other forever.
const FEW_UNSENT_RECORDS: usize = 2 * ((64 << 10) + SMALL_BUFFER);

/// Sets `TCP_NOTSENT_LOWAT` to [`MANY_UNSENT`], or to one small buffer. The kernel may add one segment of 64 KiB.
pub fn limit_unsent(socket: &impl AsFd, is_large: bool) {
    let bytes = if is_large { MANY_UNSENT } else { SMALL_BUFFER };
    set_limit(socket, bytes);
}

/// Like [`limit_unsent`], for a socket that the kernel encrypts.
pub(crate) fn limit_unsent_records(socket: &impl AsFd, is_large: bool) {
    let bytes = if is_large {
        MANY_UNSENT
    } else {
        FEW_UNSENT_RECORDS
    };
    set_limit(socket, bytes);
}

fn set_limit(socket: &impl AsFd, bytes: usize) {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    if let Err(error) = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes) {
        tracing::debug!(%error, "could not limit the unsent bytes of a connection");
    }
}
