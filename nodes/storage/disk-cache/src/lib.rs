//! A cache of a bucket's blobs on the node's disk: bytes by digest, verified before use, within a size.
//!
//! [`DiskCache`] knows nothing of repositories: it proves no existence and grants no access. Every failure of the disk is a
//! miss. `DESIGN.md` has the reasons.

mod cache;
mod demand;
mod directory;
mod disk;
mod fill;
mod index;
mod lookup;
mod part;
mod space;
mod tail;
mod upkeep;
mod upload;
mod volume;

pub use cache::{DiskCache, Origin, last_known_directory};
pub use fill::FillError;
pub use upload::UploadCopy;

#[cfg(test)]
mod tests;
