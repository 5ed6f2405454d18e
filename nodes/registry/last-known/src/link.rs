//! The small files of a repository that a pull depends on.

use roadstead_oci::{Child, Digest, Manifest, Name, Tag};
use roadstead_storage_driver::{PathError, StorePath, layout};

/// The subject of an entry, within a repository.
/// It prints as the file of known links spells it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
pub(crate) enum Link {
    #[display("tag {_0}")]
    Tag(Tag),
    #[display("manifest {_0}")]
    Manifest(Digest),
    #[display("blob {_0}")]
    Blob(Digest),
    /// Clients without a login may pull this repository of a mirror.
    #[display("public")]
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

    /// The links that a pull of this manifest needs, and its subject.
    pub(crate) fn references_of(manifest: &[u8]) -> (Vec<Self>, Option<Digest>) {
        let Ok(manifest) = Manifest::parse(manifest, None) else {
            return (Vec::new(), None);
        };
        let links = manifest.children().into_iter().map(|child| match child {
            Child::Manifest(it) => Self::Manifest(it.digest.clone()),
            Child::Blob(it) | Child::Foreign(it) => Self::Blob(it.digest.clone()),
        });
        (links.collect(), manifest.subject.map(|it| it.digest))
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
