//! Creates listeners from an address or inherited sockets.

mod inherited;
mod tcp;
mod unix;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

pub use inherited::SystemdSockets;
use roadstead_config::ListenAddr;
use tokio::time::Instant;

use crate::listener::Listener;

/// The socket to listen on.
#[derive(Debug)]
pub struct BindOptions {
    /// The setting that the address comes from, as `http.addr`: errors begin with it.
    pub setting: &'static str,
    /// Where to listen.
    pub address: ListenAddr,
    /// Sockets that systemd has opened. If a socket unit passes one, the address is ignored.
    pub inherited: Option<SystemdSockets>,
}

/// systemd closes the sockets of a former address within this time.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);
const CLOSED_CHECK: Duration = Duration::from_millis(20);

/// Why a listener cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process listens on the address.
    #[error(
        "{setting}: {address} is in use: stop the process that listens there, or choose another address"
    )]
    InUse {
        /// The setting that names the address.
        setting: &'static str,
        /// The address.
        address: ListenAddr,
    },
    /// The path exists and is not a socket. The file is not touched.
    #[error("{setting}: {} exists and is not a socket", path.display())]
    NotASocket {
        /// The setting that names the path.
        setting: &'static str,
        /// The path.
        path: PathBuf,
    },
    /// Any other error of the system.
    #[error("{setting}: cannot listen on {address}")]
    System {
        /// The setting that names the address.
        setting: &'static str,
        /// The address.
        address: ListenAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// systemd passed more than one socket.
    #[error("LISTEN_FDS is {0}: only one socket is supported")]
    ManyInherited(u32),
    /// The inherited file descriptor is not a listening socket.
    #[error("LISTEN_FDS: the file descriptor is not a listening TCP or unix socket")]
    NotInheritable(#[source] io::Error),
}

/// Listens on an inherited socket, or else on the address. `localhost` creates two listeners on a machine with both
/// loopback addresses; everything else creates one.
pub async fn bind(options: BindOptions) -> Result<Vec<Listener>, BindError> {
    let BindOptions {
        setting,
        address,
        mut inherited,
    } = options;
    let mut timeout = Duration::ZERO;
    if let Some(inherited) = &mut inherited {
        if inherited.close_if_moved(&address) {
            timeout = CLOSED_WITHIN;
        }
        let listeners = inherited.listeners().map_err(BindError::NotInheritable)?;
        if !listeners.is_empty() {
            return Ok(listeners);
        }
    }
    let bound = bind_within(&address, timeout).await;
    let listeners = bound.map_err(|error| name(error, setting, address.clone()))?;
    if let Some(inherited) = inherited {
        inherited.keep(&address, &listeners);
    }
    Ok(listeners)
}

/// Binds an address, and tries again for some time while another socket has the port.
async fn bind_within(address: &ListenAddr, timeout: Duration) -> io::Result<Vec<Listener>> {
    let until = Instant::now() + timeout;
    loop {
        let bound = match address {
            ListenAddr::Tcp(addr) => tcp::bind(addr.host.as_deref(), addr.port).await,
            ListenAddr::Unix(path) => unix::bind(path.clone()).await,
        };
        match bound {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                tokio::time::sleep(CLOSED_CHECK).await;
            }
            bound => return bound,
        }
    }
}

/// Adds the setting that has to change.
fn name(error: io::Error, setting: &'static str, address: ListenAddr) -> BindError {
    match (error.kind(), address) {
        (io::ErrorKind::AddrInUse, address) => BindError::InUse { setting, address },
        (io::ErrorKind::AlreadyExists, ListenAddr::Unix(path)) => {
            BindError::NotASocket { setting, path }
        }
        (_other, address) => BindError::System {
            setting,
            address,
            source: error,
        },
    }
}
