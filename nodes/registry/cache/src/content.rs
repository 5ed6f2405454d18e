//! Keys and values of the cache, and their changes, for other caches that remember answers of the store.

use std::borrow::Cow;

use bytes::Bytes;
use roadstead_oci::{Digest, Name, Tag};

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

/// What a request may have done to a tag. It may also have failed, or written what was there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TagChange {
    /// Created or moved.
    Written,
    Removed,
}

/// Tells a listener which cached answers are no longer valid. Changes may be reported more than once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped<'a> {
    /// Reported after the store has answered. Of other nodes only in a bucket, and not for new tags.
    Tag(&'a Name, &'a Tag, TagChange),
    /// A link is being removed, here or at another node: reported before and after the store removes it. A node also
    /// reports a manifest when a tag of it is removed, and content that the garbage collection may remove.
    Link(&'a CacheKey),
    /// Changes of tags at other nodes may have been missed.
    AnyTag,
    /// Removals of links may have been missed, or content was found damaged.
    AnyLink,
}
