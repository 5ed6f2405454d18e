//! Events for metrics.

use std::sync::{Arc, OnceLock};

/// An event for metrics: a read or bytes that sharing has saved, or the memory that it takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharingEvent {
    /// A read got the answer to another read.
    Read,
    /// A download got so many bytes that another download had requested.
    Bytes(usize),
    /// Blocks of blobs now take so many bytes.
    Memory(usize),
}

type Listener = Box<dyn Fn(SharingEvent) + Send + Sync>;

/// Drops events until it has a listener. Cheap to clone.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Observer")]
pub(crate) struct Observer(Arc<OnceLock<Listener>>);

impl Observer {
    pub(crate) fn set(&self, listener: Listener) {
        drop(self.0.set(listener));
    }

    pub(crate) fn notify(&self, event: SharingEvent) {
        if let Some(listener) = self.0.get() {
            listener(event);
        }
    }
}
