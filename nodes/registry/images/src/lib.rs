//! Reads manifests, images and the names of repositories, for requests and for reports. It writes nothing.
//!
//! [`RegistryError`] is the error of these readers, and of all that builds on them.

mod catalog;
mod error;
mod finder;
mod manifest_reader;
mod memory_budget;
mod missing;
mod page;
mod reader;
mod usage_report;

pub use catalog::{Catalog, CatalogEntry, RepositoryFilter, RepositoryNames};
pub use error::{BlockedContent, RegistryError, no_lease};
pub use finder::{DigestRole, Findings, FoundImage, ImageFinder, SoughtDigest};
pub use manifest_reader::{ManifestContent, ManifestReader};
pub use memory_budget::{MemoryBudget, MemoryPermit, SMALL, Slot, Slots};
pub use missing::Missing;
pub use page::Page;
pub use reader::history::deletions::UndoableDeletions;
pub use reader::history::page::{ChangeFilter, HistoryPage, HistoryQuery, history_page};
pub use reader::history::rows::{Fate, HistoryRow, short_digest};
pub use reader::{ImageReader, KnownReferences, ReferenceIndex, RepositoryImages, UntaggedImage};
pub use usage_report::{
    ContentId, ContentSizes, NamespaceShare, QuotaRefusal, SpaceUsage, UsageReport,
};
