//! Directories and files over the keys of an object store, for its drivers.

mod download;
mod keys;
mod locks;
mod names;
mod scan;

pub use download::{BodyStream, BrokenRead, ObjectVersion, download};
pub use keys::ObjectKeys;
pub use locks::{ObjectLock, ObjectLocks};
pub use names::ListedNames;
pub use scan::ObjectScan;
