//! The small files of a repository that a pull depends on.

use std::fmt;

use roadstead_oci::{Child, Digest, Manifest, Name, Tag};
use roadstead_storage_driver::{PathError, StorePath, layout};

/// The subject of an entry, within a repository.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Link {
    Tag(Tag),
    Manifest(Digest),
    Blob(Digest),
    /// Clients without a login may pull this repository of a mirror.
    Public,
}

impl Link {
    pub(crate) fn path(&self, name: &Name) -> Result<StorePath, PathError> {
        Ok(match self {
            Self::Tag(tag) => layout::tag_current(name, tag),
            Self::Manifest(digest) => layout::revision_link(name, digest),
            Self::Blob(digest) => layout::layer_link(name, digest),
            Self::Public => format!("{}/{name}/_public", layout::own::MIRROR_PUBLIC).parse()?,
        })
    }

    /// The links that a pull of this manifest needs, with the sizes that it states.
    pub(crate) fn children_of(manifest: &[u8]) -> Vec<(Self, u64)> {
        let Ok(manifest) = Manifest::parse(manifest, None) else {
            return Vec::new();
        };
        let children = manifest.children().into_iter();
        let links = children.map(|child| {
            let (digest, size) = (child.descriptor().digest.clone(), child.descriptor().size);
            match child {
                Child::Manifest(_) => (Self::Manifest(digest), size),
                Child::Blob(_) | Child::Foreign(_) => (Self::Blob(digest), size),
            }
        });
        links.collect()
    }

    /// The content that the link admits to its repository.
    pub(crate) fn digest(&self) -> Option<&Digest> {
        match self {
            Self::Manifest(digest) | Self::Blob(digest) => Some(digest),
            Self::Tag(_) | Self::Public => None,
        }
    }

    /// The reverse of `Display`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(match text.split_once(' ') {
            Some(("tag", tag)) => Self::Tag(tag.parse().ok()?),
            Some(("manifest", digest)) => Self::Manifest(digest.parse().ok()?),
            Some(("blob", digest)) => Self::Blob(digest.parse().ok()?),
            None if text == "public" => Self::Public,
            _ => return None,
        })
    }
}

/// The spelling in the file of known links.
impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tag(tag) => write!(f, "tag {tag}"),
            Self::Manifest(digest) => write!(f, "manifest {digest}"),
            Self::Blob(digest) => write!(f, "blob {digest}"),
            Self::Public => f.write_str("public"),
        }
    }
}
