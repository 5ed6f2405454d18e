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

/// The sockets that systemd has passed to this process, and its store for new ones.
#[derive(Debug)]
pub struct SystemdSockets {
    sockets: Vec<StdListener>,
    /// The address for which the previous process of this service has stored the sockets. `None` for the socket of a
    /// socket unit, which has its own setting for the address.
    stored_for: Option<String>,
    store: Option<SocketStore>,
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
        let stored_for = store::address_of(&variables.listen_names).filter(|_| count > 0);
        let sockets = match (count, &stored_for) {
            (0, _) => Vec::new(),
            (2.., None) => return Err(BindError::ManyInherited(count)),
            _ => take(count).map_err(BindError::NotInheritable)?,
        };
        Ok(Self {
            sockets,
            stored_for,
            store,
        })
    }

    /// Closes sockets that were stored for another address. If so, their port may stay in use for a moment.
    pub(super) fn close_if_moved(&mut self, address: &ListenAddr) -> bool {
        let Some(former) = self.stored_for.take_if(|it| *it != address.to_string()) else {
            return false;
        };
        self.sockets.clear();
        if let Some(store) = &self.store {
            store.remove(&former);
        }
        true
    }

    pub(super) fn listeners(&mut self) -> io::Result<Vec<Listener>> {
        let listen = |socket| match socket {
            StdListener::Tcp(socket) => Listener::tcp(socket),
            StdListener::Unix(socket) => Listener::unix(socket),
        };
        self.sockets.drain(..).map(listen).collect()
    }

    /// Makes systemd keep new listeners while the service restarts, if its unit allows that.
    pub(super) fn keep(&self, address: &ListenAddr, listeners: &[Listener]) {
        if let Some(store) = &self.store {
            store.add(&address.to_string(), listeners);
        }
    }
}

fn take(count: u32) -> io::Result<Vec<StdListener>> {
    let mut descriptors = ListenFd::from_env();
    let sockets = (0..count as usize).map(|index| take_one(&mut descriptors, index));
    sockets.collect()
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
    let reason = "the socket does not listen (does the systemd unit have Accept=yes?)";
    listens
        .then_some(socket)
        .ok_or_else(|| io::Error::other(reason))
}
