//! The content of a mirror's repository, and the part of it that the mirror has fetched.

use std::collections::{HashMap, HashSet};

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{Driver, StoreError};

use crate::blobs::{self, BlobDirectory};
use crate::digest_ids::{DigestId, DigestSet};
use crate::fetched::{FetchRecord, FetchRecords};
use crate::inventory::{Inventory, Scope};
use crate::links::{self, LinkTarget};
use crate::mirrored::{CachedContent, CachedLink, CachedManifest, CachedRepository, MirrorScope};
use crate::reachable::Repository;
use crate::references::ManifestRefs;
use crate::refusal::CollectError;
use crate::walk::LAYERS;
use crate::walk::below;

/// Repositories whose links and records are read at a time.
const CONCURRENT_READS: usize = 8;

/// All that a repository below a mirror holds.
#[derive(Debug)]
pub struct MirrorHoldings {
    pub content: CachedRepository,
    /// Manifests and layers with a record.
    fetched: HashSet<DigestId>,
    /// Tags without a record, with their manifests. `None` for an invalid name.
    other_tags: Vec<(Option<Tag>, DigestId)>,
    damaged: HashSet<DigestId>,
    /// Records without content.
    records: FetchRecords,
}

/// Content below a mirror that no mirror is known to have fetched, and all that it needs. It is never evicted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UnmanagedContent {
    /// Manifests and layers.
    pub links: Vec<DigestId>,
    /// An index with its manifests is one image.
    pub images: u64,
}

impl MirrorHoldings {
    pub fn is_fetched(&self, id: DigestId) -> bool {
        self.fetched.contains(&id)
    }

    pub fn is_fetched_tag(&self, tag: &Tag) -> bool {
        let mut others = self.other_tags.iter();
        others.all(|(other, _)| other.as_ref() != Some(tag))
    }

    /// These manifests with all manifests and layers below them.
    pub fn below(&self, tops: impl IntoIterator<Item = DigestId>) -> HashSet<DigestId> {
        let manifests = self.content.manifests.iter();
        let children: HashMap<_, _> = manifests.map(|it| (it.link.name, &it.children)).collect();
        let (mut found, mut pending) = (HashSet::new(), Vec::from_iter(tops));
        while let Some(id) = pending.pop() {
            if let (true, Some(children)) = (found.insert(id), children.get(&id)) {
                pending.extend(children.iter());
            }
        }
        found
    }

    /// Takes these manifests with their tags, and these layers, for fetched. Returns the records to write.
    pub fn adopt(
        &mut self,
        adopted: &HashSet<DigestId>,
        inventory: &Inventory,
    ) -> Vec<(FetchRecord, Option<Timestamp>)> {
        let (mut records, mut linked) = (Vec::new(), HashMap::new());
        let manifests = self.content.manifests.iter().map(|it| it.link);
        for link in manifests.filter(|link| adopted.contains(&link.name)) {
            let record = FetchRecord::Manifest(inventory.digest(link.name));
            records.push((record, link.written));
            linked.insert(link.name, link.written);
        }
        let layers = self.content.layers.iter();
        for link in layers.filter(|link| adopted.contains(&link.name)) {
            records.push((FetchRecord::Layer(inventory.digest(link.name)), None));
        }
        self.other_tags.retain(|(tag, id)| {
            let (Some(tag), Some(linked)) = (tag, linked.get(id)) else {
                return true;
            };
            records.push((
                FetchRecord::Tag(tag.clone(), inventory.digest(*id)),
                *linked,
            ));
            false
        });
        self.fetched.extend(adopted);
        records
    }

    /// Removes old records whose content is gone.
    pub async fn remove_stale_records(
        &self,
        store: &dyn Driver,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        self.records.remove_stale(store, now).await
    }

    /// The content that the mirror may evict, and the rest. A layer of a fetched manifest needs no record of its own.
    pub fn split(self) -> (CachedRepository, UnmanagedContent) {
        let manifests = &self.content.manifests;
        let names: HashSet<DigestId> = manifests.iter().map(|it| it.link.name).collect();
        let tagged = self.other_tags.iter().map(|(_, id)| *id);
        let others = names.iter().copied().filter(|id| !self.is_fetched(*id));
        let stays = self.below(others.chain(tagged.filter(|id| names.contains(id))));
        // Such a manifest may name any layer.
        let has_damaged = self.damaged.iter().any(|id| !self.is_fetched(*id));
        let children = manifests.iter().flat_map(|it| &it.children);
        let children: HashSet<DigestId> = children.copied().collect();
        let tops = stays.iter().filter(|id| !children.contains(id));
        let mut unmanaged = UnmanagedContent {
            links: Vec::new(),
            images: tops.count() as u64,
        };
        let Self {
            mut content,
            fetched,
            ..
        } = self;
        let mut is_cached = |id: DigestId, is_cached: bool| {
            unmanaged.links.extend((!is_cached).then_some(id));
            is_cached
        };
        content
            .manifests
            .retain(|it| is_cached(it.link.name, !stays.contains(&it.link.name)));
        content.layers.retain(|CachedLink { name, .. }| {
            let is_fetched = fetched.contains(name) || children.contains(name);
            is_cached(*name, is_fetched && !has_damaged && !stays.contains(name))
        });
        (content, unmanaged)
    }
}

impl Inventory {
    /// Reads the repositories of mirrors. Other repositories and the blobs are not listed.
    pub async fn read_holdings(
        &mut self,
        store: &dyn Driver,
        mirrors: &MirrorScope,
    ) -> Result<Vec<MirrorHoldings>, CollectError> {
        let listing = self.read_repositories(store, Scope::OnlyMirrors(mirrors));
        let (mut repositories, _links_read) = listing.await?;
        self.read_manifests(store, &mut repositories).await?;
        let mut all = Vec::with_capacity(repositories.len());
        for repositories in repositories.chunks(CONCURRENT_READS) {
            let mut reads = Vec::with_capacity(repositories.len());
            for repository in repositories {
                let Some(name) = &repository.name else {
                    continue;
                };
                let known = self.known_layers(&repository.path);
                let directory = below(&repository.path, LAYERS)?;
                reads.push(async move {
                    let layers = links::layers(store, &directory, &known).await?;
                    let records = FetchRecords::read(store, name).await?;
                    Ok::<_, CollectError>((repository, name, layers, records))
                });
            }
            for (repository, name, layers, records) in futures::future::try_join_all(reads).await? {
                self.remember_layers(&repository.path, layers.known);
                let content = self.cached(name, repository, &layers.links);
                all.push(self.holdings(store, repository, content, records).await?);
            }
        }
        Ok(all)
    }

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
            let id = digest.and_then(|digest| self.digests.find(&digest));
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
        self.digests.digest(id)
    }

    fn cached(
        &mut self,
        name: &Name,
        repository: &Repository,
        layers: &[links::RepositoryLink],
    ) -> CachedRepository {
        let manifests = repository.revisions.iter().map(|revision| {
            let refs = self.manifests.get(&revision.content);
            CachedManifest {
                link: CachedLink {
                    name: revision.name,
                    content: revision.content,
                    written: revision.modified.map(Timestamp::from),
                },
                children: refs.map_or(&[][..], ManifestRefs::children).into(),
            }
        });
        let manifests = manifests.collect();
        let layers = layers.iter().filter_map(|link| {
            let name = self.digests.id(&link.name);
            let content = match &link.target {
                LinkTarget::Name => name,
                LinkTarget::Other(content) => self.digests.id(content),
                // Requests do not find these.
                LinkTarget::Torn | LinkTarget::Missing => return None,
            };
            let written = link.modified.map(Timestamp::from);
            Some(CachedLink {
                name,
                content,
                written,
            })
        });
        CachedRepository {
            name: name.clone(),
            manifests,
            layers: layers.collect(),
        }
    }

    async fn holdings(
        &self,
        store: &dyn Driver,
        repository: &Repository,
        content: CachedRepository,
        mut records: FetchRecords,
    ) -> Result<MirrorHoldings, StoreError> {
        let (mut fetched, mut linked) = (HashSet::new(), HashMap::<Digest, CachedLink>::new());
        for CachedManifest { link, .. } in &content.manifests {
            let digest = self.digests.digest(link.name);
            let record = FetchRecord::Manifest(digest.clone());
            if records.take(store, &record, link.written).await? {
                fetched.insert(link.name);
            }
            linked.insert(digest, *link);
        }
        for link in &content.layers {
            let digest = self.digests.digest(link.name);
            let is_manifest = linked.contains_key(&digest);
            if records
                .take(store, &FetchRecord::Layer(digest), None)
                .await?
                && !is_manifest
            {
                fetched.insert(link.name);
            }
        }
        let mut other_tags = Vec::new();
        for (tag, digest) in self.tags(&repository.path).iter() {
            let Some(link) = linked.get(digest) else {
                continue;
            };
            let tag = tag.parse::<Tag>().ok();
            let mut is_fetched = false;
            if let Some(tag) = &tag {
                let record = FetchRecord::Tag(tag.clone(), digest.clone());
                is_fetched = records.take(store, &record, link.written).await?;
                let at = link.written.filter(|_| fetched.contains(&link.name));
                if let (false, Some(at)) = (is_fetched, at) {
                    is_fetched = records.was_dangling(store, (tag, digest), at).await?;
                }
            }
            if !is_fetched {
                other_tags.push((tag, link.name));
            }
        }
        let revisions = repository.revisions.iter();
        let damaged = revisions.filter(|revision| self.is_damaged(revision.content));
        Ok(MirrorHoldings {
            content,
            fetched,
            other_tags,
            damaged: damaged.map(|revision| revision.name).collect(),
            records,
        })
    }
}
