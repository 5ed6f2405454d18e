//! Storage: the [`Driver`] trait, the drivers, and the CNCF registry's layout.
//!
//! The suite in `contract` defines the behaviour of a driver.

pub mod budget;
pub mod claim;
#[cfg(any(test, feature = "contract"))]
pub mod contract;
mod copier;
mod disk_space;
mod driver;
mod error;
mod filesystem;
mod health;
mod intercepted;
mod interceptor;
pub mod layout;
mod listed_tree;
mod memory;
mod metered;
mod path;
mod pieces;
mod rate_limiter;
mod records;

pub use copier::BlobCopier;
pub use disk_space::DiskSpace;
pub use driver::{
    BulkReads, ByteStream, DirectoryEntry, Driver, Existing, Expected, FencedPut, FencedWrites,
    FencingToken, FileContent, FileStore, FileVersion, IsHeld, OpenFile, PublishAttempt,
    PublishOutcome, Put, RemovalOutcome, ScanContent, ScannedEntry, ScannedFile, StagedUpload,
    Stat, StillAllowed, StoreKind, TreeFile, TreePage, TreePosition, UploadStore, UploadWriter,
    UrlMethod,
};
pub use error::StoreError;
pub use filesystem::{
    FilesystemDriver, OpenRootError, drop_cached_pages, home, local_content, possible_homes,
    read_cached, set_times, unwritable_directories,
};
pub use health::{StoreHealth, StoreOutage};
pub use intercepted::{AsDriver, Intercepted};
pub use interceptor::{CallStats, DriverCall, Interceptor, Operation};
pub use listed_tree::ListedTree;
pub use memory::MemoryDriver;
pub use metered::{CallTimer, DriverMeter, MeteredDriver};
pub use path::{PathError, StorePath};
pub use pieces::{ByteReader, read_ahead};
pub use rate_limiter::{RateBudget, RateLimit, RateLimitedDriver, RateLimiter};
pub use records::{JsonRecord, Optional};
