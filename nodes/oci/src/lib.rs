//! The types of the OCI distribution specification: names, tags, digests, manifests, ranges and error codes; and
//! patterns for names and tags.
//!
//! Every value is valid, since parsing is the only way to create it.
//! This crate has no I/O, no async code and no HTTP library.

mod attestation;
mod digest;
mod entries;
mod error;
mod glob;
mod hash;
mod manifest;
mod media_type;
mod name;
mod name_patterns;
mod range;
mod reference;
mod references;
mod sha256;
mod text;

pub use attestation::Attestation;
pub use digest::{Algorithm, Digest, DigestError};
pub use entries::merge_entries;
pub use error::{ErrorCode, ErrorDocument, ErrorEntry};
pub use glob::{GlobKind, Globs, covers, is_name_pattern};
pub use hash::{HashState, Hasher, StateError};
pub use manifest::{Child, Descriptor, Manifest, ManifestError, Platform, Shape};
pub use media_type::{MediaType, essence};
pub use name::{Name, NameError, split_host};
pub use name_patterns::NamePatterns;
pub use range::{ByteRange, ContentRange, RangeError};
pub use reference::{Reference, ReferenceError, Tag, TagError};
pub use references::References;
pub use sha256::Sha256;
pub use text::from_text;
