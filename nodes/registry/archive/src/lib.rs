//! `roadstead export` and `roadstead import`: images between the storage and an OCI image layout.
//!
//! [`export()`] and [`import()`] run in the process of the command, and only read the registry's content. The [`Importer`]
//! writes it, in the process that serves the storage. [`tag_referrers`] imports lists of referrers in the same way.

mod error;
mod export;
mod image;
mod import;
mod layout;
mod partial_platforms;
mod report;
mod selection;

pub use error::ArchiveError;
pub use export::{ExportOptions, export};
pub use import::importer::Importer;
pub use import::names::{Destination, Renaming};
pub use import::referrer_tags::tag_referrers;
pub use import::{ImportOptions, Receiver, UndeliveredFiles, import};
pub use layout::Layout;
pub use report::{ImageOutcome, Observer, Progress};
pub use selection::Selection;
