//! The state of the saved links.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use roadstead_util::Alarm;
use tokio::sync::Mutex;

/// Names that a server reads from the store at its start, and needs for pulls.
#[derive(derive_more::Debug)]
#[debug("StartListing")]
pub struct StartListing {
    /// The last listing, if there was one.
    pub names: Box<dyn Fn() -> Option<Vec<String>> + Send + Sync>,
    /// Uses the listing of an earlier process until the store answers.
    pub restore: Box<Restore>,
}

type Restore = dyn Fn(&[String]) + Send + Sync;

/// The listings that are saved with the entries.
#[derive(Debug)]
pub struct StartListings {
    /// The files of access tokens.
    pub tokens: StartListing,
    /// The repositories that a mirror of Docker Hub does not take for official images.
    pub short_names: StartListing,
    /// The mirrors that have had a login, and the private repositories of removed ones.
    pub mirror_logins: StartListing,
}

#[derive(Debug, Default)]
pub(crate) struct TableSaver {
    /// Locked during a save. Contains the revision of the file; `None` until the earlier file was considered.
    pub(crate) saved: Arc<Mutex<Option<u64>>>,
    pub(crate) is_serving: AtomicBool,
    pub(crate) unsaved: Alarm,
    pub(crate) is_cut: AtomicBool,
    /// The store has not answered the last request of a stopping node.
    pub(crate) stops_in_outage: AtomicBool,
}
