//! Repositories that cache another registry. What a mirror has fetched can be fetched again, so a collection treats it
//! more freely: it cannot be damaged in a way that matters, and its manifests go by age, not by tags.

use std::collections::HashMap;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::Driver;

use crate::blobs::{self, BlobDirectory};
use crate::digest_ids::{DigestId, DigestSet};
use crate::mark::Marker;
use crate::refusal::CollectError;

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

/// The content of mirrors. Its digests are numbers of the [`Marker`] that read it, until the next mark.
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
    /// Child manifests and blobs, of which the repository may lack any.
    pub children: Box<[DigestId]>,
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

impl Marker {
    /// Adds the sizes to the content of mirrors, from a listing of all blobs.
    pub async fn with_sizes(
        &self,
        store: &dyn Driver,
        repositories: Vec<CachedRepository>,
    ) -> Result<CachedContent, CollectError> {
        let mut wanted = DigestSet::default();
        for repository in &repositories {
            let manifests = repository.manifests.iter().map(|manifest| &manifest.link);
            for link in manifests.chain(&repository.layers) {
                wanted.add(link.content);
            }
        }
        let mut content = CachedContent {
            repositories,
            ..CachedContent::default()
        };
        let shards = BlobDirectory::all(store).await?;
        blobs::list(store, &shards, |algorithm, leaf| {
            content.blobs += 1;
            let digest = Digest::from_parts(algorithm, &leaf.name).ok();
            let id = digest.and_then(|digest| self.inventory.digests.find(&digest));
            if let (Some(id), Some(file)) = (id.filter(|id| wanted.contains(*id)), leaf.file) {
                content.sizes.insert(id, file.size);
            }
            Ok(())
        })
        .await?;
        Ok(content)
    }

    /// The digest of a number, until the next mark.
    pub fn digest(&self, id: DigestId) -> Digest {
        self.inventory.digests.digest(id)
    }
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
