//! systemd's file descriptor store: it keeps the listeners of a service open while the service restarts, so that clients
//! wait in the meantime instead of being refused.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;

use rustix::net::{
    AddressFamily, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix,
    SocketFlags, SocketType,
};

use crate::listener::Listener;

/// Precedes the address in the name of a stored socket.
const PREFIX: &str = "listener ";
/// systemd's limit on names.
const LONGEST_NAME: usize = 255;

/// Where systemd receives the messages of this service.
#[derive(Debug)]
pub(super) struct SocketStore(SocketAddrUnix);

impl SocketStore {
    /// `None` for an address that is not a unix socket.
    pub(super) fn at(notify_socket: &OsStr) -> Option<Self> {
        let address = match notify_socket.as_bytes() {
            [b'@', name @ ..] => SocketAddrUnix::new_abstract_name(name),
            path @ [b'/', ..] => SocketAddrUnix::new(path),
            _other => return None,
        };
        address.ok().map(Self)
    }

    /// Stores the listeners of an address. Without the store, a restart refuses clients for a moment, so a failure is only
    /// logged.
    pub(super) fn add(&self, address: &str, listeners: &[Listener]) {
        let Some(name) = name_of(address) else {
            return;
        };
        for listener in listeners {
            let message = format!("FDSTORE=1\nFDNAME={name}\n");
            report(self.send(&message, &[listener.as_fd()]));
        }
    }

    /// Closes the stored listeners of an address, some moments later.
    pub(super) fn remove(&self, address: &str) {
        if let Some(name) = name_of(address) {
            report(self.send(&format!("FDSTOREREMOVE=1\nFDNAME={name}\n"), &[]));
        }
    }

    fn send(&self, message: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let family = AddressFamily::UNIX;
        let socket =
            rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !descriptors.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(descriptors));
        }
        let message = [IoSlice::new(message.as_bytes())];
        rustix::net::sendmsg_addr(
            &socket,
            &self.0,
            &message,
            &mut control,
            SendFlags::NOSIGNAL,
        )?;
        Ok(())
    }
}

/// The address that the names of stored sockets tell; `None` if another program or unit named them.
pub(super) fn address_of(names: &[String]) -> Option<String> {
    let (first, others) = names.split_first()?;
    let address = first.strip_prefix(PREFIX)?;
    let same = others.iter().all(|name| name == first);
    same.then(|| address.replace('|', ":"))
}

/// The name of a socket in the store, which must be ASCII without colons.
fn name_of(address: &str) -> Option<String> {
    let name = format!("{PREFIX}{}", address.replace(':', "|"));
    let valid = name
        .bytes()
        .all(|byte| byte == b' ' || byte.is_ascii_graphic());
    (valid && name.len() <= LONGEST_NAME).then_some(name)
}

fn report(sent: io::Result<()>) {
    if let Err(error) = sent {
        tracing::warn!(%error, "systemd does not keep the port open during a restart");
    }
}
