//! The servers, from the configuration to their end: a registry ([`serve`]), a [`gateway`] and a [`member`]; or all
//! three in one process, on a [`machine`]. [`Node::start`] assembles each registry.
//!
//! Servers and commands share [`storage`] and [`cluster`], so that a command never writes where a server would be refused.

mod access_log;
pub mod cluster;
pub mod configuration;
mod debug;
mod environment;
pub mod gateway;
pub mod machine;
pub mod member;
pub mod memory;
mod node;
pub mod open_files;
pub mod read_only_sockets;
mod replaced_files;
pub mod restart;
pub mod running_command;
pub mod serve;
mod signals;
pub mod storage;
pub mod wiring;

use std::path::Path;
use std::time::Duration;

pub use environment::{Environment, Platform, ThisMachine};
pub use node::{Node, NodeStart, OfflineNode, ServingNode};
pub use roadstead_api::{GatewayStatus, cluster_state, status};
use roadstead_config::ProgramName;
pub use roadstead_http_server::PROBE_AGENT;
pub use roadstead_pulls::PullRecorder;
pub use roadstead_web::{Caller, Right, remote};

/// The default storage root, in the working directory.
pub const DEFAULT_ROOT: &str = "data";

/// Time limit for the last lines, mails and traces when the process ends.
pub const LAST_LINES_WITHIN: Duration = Duration::from_secs(5);

/// The last log line of a registry whose requests have all finished.
const STOPPED_CLEANLY: &str = "stopped: nothing was cut off";

/// The role of the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerRole {
    /// The only server of its storage.
    Alone,
    /// A node of a cluster, which shares storage and metadata service with others.
    Node,
}

/// The name of this machine.
pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// The name by which the program was started.
pub fn program_name() -> ProgramName {
    let program = std::env::args_os().next().unwrap_or_default();
    ProgramName::of(Path::new(&program))
}
