//! Repositories that cache another registry. What a mirror has fetched can be fetched again, so a collection treats it
//! more freely: it cannot be damaged in a way that matters, and its manifests go by age, not by tags.

use std::collections::HashMap;

use roadstead_machine::Timestamp;
use roadstead_oci::Name;

use crate::digest_ids::DigestId;

/// Which repositories cache another registry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum MirrorScope {
    #[default]
    None,
    /// The whole registry is a mirror.
    All,
    /// The repositories below these paths.
    Below(Vec<Name>),
    /// One repository.
    One(Name),
}

impl MirrorScope {
    pub fn contains(&self, repository: &Name) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::One(name) => name == repository,
            Self::Below(prefixes) => prefixes.iter().any(|prefix| {
                let rest = repository.as_str().strip_prefix(prefix.as_str());
                rest.is_some_and(|rest| rest.starts_with('/'))
            }),
        }
    }
}

/// The content of mirrors. Its digests are ids of the [`Inventory`](crate::Inventory) that read it, valid until the next
/// mark phase of a collection.
#[derive(Debug, Default)]
pub struct CachedContent {
    pub repositories: Vec<CachedRepository>,
    /// Bytes of the stored blobs and manifests. Missing ones have no entry.
    pub sizes: HashMap<DigestId, u64>,
    /// The blobs of the whole store, which have been listed for the sizes.
    pub blobs: usize,
}

#[derive(Debug)]
pub struct CachedRepository {
    pub name: Name,
    pub manifests: Vec<CachedManifest>,
    pub layers: Vec<CachedLink>,
}

#[derive(Debug)]
pub struct CachedManifest {
    pub link: CachedLink,
    /// Child manifests, or the config and then the layers, of which the repository may lack any.
    pub children: Box<[DigestId]>,
    /// The manifests to which it is attached, as a referrer, as an attestation in an index, or by the name of a tag.
    pub subjects: Box<[DigestId]>,
}

/// A link to a manifest or a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CachedLink {
    /// The digest by which clients ask for the content.
    pub name: DigestId,
    /// The digest under which the content is stored.
    pub content: DigestId,
    /// When the link was written; unknown in some stores.
    pub written: Option<Timestamp>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repositories_below_a_prefix_are_mirrored() {
        let prefix = |text: &str| MirrorScope::Below(vec![text.parse().unwrap()]);
        let hub = prefix("docker.io");
        for (name, is_below) in [
            ("docker.io/library/nginx", true),
            ("docker.io", false),
            ("docker.io.example/app", false),
            ("team/docker.io/app", false),
        ] {
            assert_eq!(hub.contains(&name.parse().unwrap()), is_below, "{name}");
        }
        let any = "app".parse().unwrap();
        assert!(MirrorScope::All.contains(&any));
        assert!(!MirrorScope::None.contains(&any));
    }
}
