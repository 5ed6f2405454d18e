//! The state of the saved notes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::Mutex;

/// The names of the files of access tokens in the store.
pub trait TokenListing: fmt::Debug + Send + Sync {
    /// The last listing, if there was one.
    fn names(&self) -> Option<Vec<String>>;

    /// Uses the listing of an earlier process until the store answers.
    fn restore(&self, names: &[String]);
}

#[derive(Debug)]
pub(crate) struct NotesSaver {
    pub(crate) tokens: Box<dyn TokenListing>,
    /// Locked during a save. Contains the revision of the file; `None` until the earlier file was considered.
    pub(crate) saved: Arc<Mutex<Option<u64>>>,
    pub(crate) is_serving: AtomicBool,
    pub(crate) is_failing: AtomicBool,
    pub(crate) is_cut: AtomicBool,
}

impl NotesSaver {
    pub(crate) fn new(tokens: Box<dyn TokenListing>) -> Self {
        Self {
            tokens,
            saved: Arc::default(),
            is_serving: AtomicBool::new(false),
            is_failing: AtomicBool::new(false),
            is_cut: AtomicBool::new(false),
        }
    }
}
