//! Shared reads: equal reads of a bucket at the same time cost one request.
//!
//! [`SharedReads`] is the handle through which pulls read the storage. `DESIGN.md` has the decisions.

mod blob;
mod blocks;
mod calls;
mod observer;
mod reader;
mod reads;

pub use calls::{SharedCalls, SharedError};
pub use observer::SharingEvent;
pub use reads::SharedReads;

#[cfg(test)]
mod tests;
