//! Keys and values of the cache.

use std::borrow::Cow;

use bytes::Bytes;
use roadstead_oci::{Digest, Name};

/// A repository links its blobs and its manifests separately: the same digest may be either, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ContentKind {
    Blob,
    Manifest,
}

/// Content in a repository.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CacheKey {
    pub kind: ContentKind,
    pub name: Name,
    pub digest: Digest,
}

impl CacheKey {
    pub fn blob(name: &Name, digest: &Digest) -> Self {
        Self::new(ContentKind::Blob, name, digest)
    }

    pub fn manifest(name: &Name, digest: &Digest) -> Self {
        Self::new(ContentKind::Manifest, name, digest)
    }

    fn new(kind: ContentKind, name: &Name, digest: &Digest) -> Self {
        Self {
            kind,
            name: name.clone(),
            digest: digest.clone(),
        }
    }

    /// Approximate size in bytes.
    pub(crate) fn weight(&self) -> usize {
        self.name.as_str().len() + self.digest.hex().len()
    }
}

/// The size and media type of content. They never change: both follow from the digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedDescriptor {
    /// In bytes.
    pub size: u64,
    pub media_type: Cow<'static, str>,
}

impl CachedDescriptor {
    /// For a blob: the media type of blobs is unknown.
    pub fn of_blob(size: u64) -> Self {
        Self {
            size,
            media_type: Cow::Borrowed("application/octet-stream"),
        }
    }
}

/// A manifest with its media type, which a pull would otherwise parse from all of its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedManifest {
    pub bytes: Bytes,
    pub media_type: Cow<'static, str>,
}
