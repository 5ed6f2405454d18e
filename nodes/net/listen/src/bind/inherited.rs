//! Sockets that systemd opens, or keeps while the service restarts, and passes to the process.

mod store;

use std::io;
use std::net::TcpListener;
use std::os::unix::net::UnixListener;

use listenfd::ListenFd;
use roadstead_config::{ListenAddr, SystemdVariables};
use rustix::net::sockopt;
use store::SocketStore;

use super::BindError;
use crate::listener::Listener;

/// The role of systemd for the listener of this process.
#[derive(Debug)]
pub struct SystemdSockets {
    opened: Opened,
    store: Option<SocketStore>,
}

/// Sockets that were opened before this process started.
#[derive(Debug)]
enum Opened {
    None,
    /// By a systemd socket unit, which has its own setting for the address.
    BySocketUnit(StdListener),
    /// By the previous process of this service, for this address.
    ByPredecessor(String, Vec<StdListener>),
}

/// The listeners of an address, before it is bound.
pub(super) enum OpenListeners {
    /// There are none.
    None,
    /// They can be used; systemd keeps them already.
    Usable(Vec<Listener>),
    /// systemd closes those of another address, which may have the same port.
    Closing,
}

#[derive(Debug)]
enum StdListener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl SystemdSockets {
    /// Takes the sockets that the variables announce, unless they are meant for another process. Child processes do not
    /// inherit them.
    ///
    /// Call it at the start of `main`, before there are threads: it removes `LISTEN_PID` and `LISTEN_FDS` from the
    /// environment, so that child processes do not use them. The caller reads the variables and passes them in. (The
    /// library that converts a file descriptor to a socket reads the two again and removes them, after they were checked
    /// here.)
    pub fn take(variables: &SystemdVariables) -> Result<Self, BindError> {
        let store = variables.notify_socket.as_deref().and_then(SocketStore::at);
        let count = match (variables.listen_pid, variables.listen_fds) {
            (Some(pid), Some(count)) if pid == std::process::id() => count,
            _other => 0,
        };
        let opened = match (count, store::address_of(&variables.listen_names)) {
            (0, _) => Opened::None,
            (count, Some(address)) => Opened::ByPredecessor(address, take(count)?),
            (1, None) => take(1)?.pop().map_or(Opened::None, Opened::BySocketUnit),
            (many, None) => return Err(BindError::ManyInherited(many)),
        };
        Ok(Self { opened, store })
    }

    /// Listeners that are open before the address is bound.
    pub(super) fn listeners(&mut self, address: &ListenAddr) -> io::Result<OpenListeners> {
        match std::mem::replace(&mut self.opened, Opened::None) {
            Opened::None => Ok(OpenListeners::None),
            Opened::BySocketUnit(socket) => Ok(OpenListeners::Usable(vec![socket.listen()?])),
            Opened::ByPredecessor(former, sockets) if former == address.to_string() => {
                let listeners = sockets.into_iter().map(StdListener::listen);
                let listeners = listeners.collect::<io::Result<_>>()?;
                Ok(OpenListeners::Usable(listeners))
            }
            Opened::ByPredecessor(former, _closed) => {
                if let Some(store) = &self.store {
                    store.remove(&former);
                }
                Ok(OpenListeners::Closing)
            }
        }
    }

    /// Makes systemd keep new listeners while the service restarts, if its unit allows that.
    pub(super) fn keep(&self, address: &ListenAddr, listeners: &[Listener]) {
        if let Some(store) = &self.store {
            store.add(&address.to_string(), listeners);
        }
    }
}

impl StdListener {
    fn listen(self) -> io::Result<Listener> {
        match self {
            Self::Tcp(socket) => Listener::tcp(socket),
            Self::Unix(socket) => Listener::unix(socket, None),
        }
    }
}

fn take(count: u32) -> Result<Vec<StdListener>, BindError> {
    let mut descriptors = ListenFd::from_env();
    let sockets = (0..count as usize).map(|index| take_one(&mut descriptors, index));
    let sockets = sockets.collect::<io::Result<_>>();
    sockets.map_err(BindError::NotInheritable)
}

fn take_one(descriptors: &mut ListenFd, index: usize) -> io::Result<StdListener> {
    let absent = || io::Error::other("LISTEN_FDS and LISTEN_PID are not set any more");
    // A socket that is not a unix socket stays available, and is tried as a TCP socket.
    let socket = match descriptors.take_unix_listener(index) {
        Ok(unix) => StdListener::Unix(unix.ok_or_else(absent)?),
        Err(_not_unix) => {
            StdListener::Tcp(descriptors.take_tcp_listener(index)?.ok_or_else(absent)?)
        }
    };
    let listens = match &socket {
        StdListener::Tcp(tcp) => sockopt::socket_acceptconn(tcp),
        StdListener::Unix(unix) => sockopt::socket_acceptconn(unix),
    }?;
    if listens {
        Ok(socket)
    } else {
        Err(io::Error::other(
            "the socket does not listen (does the systemd unit have Accept=yes?)",
        ))
    }
}
