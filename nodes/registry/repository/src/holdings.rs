//! The content of a mirror's repository, and the part of it that the mirror has fetched.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use roadstead_machine::Timestamp;
use roadstead_oci::{Name, Tag};
use roadstead_storage_driver::{Driver, StoreError, StorePath, layout};
use roadstead_util::{REQUESTS_AT_ONCE, run_side_by_side};

use crate::blobs::BlobDirectory;
use crate::digest_ids::{DigestId, DigestSet};
use crate::fetched::{FetchRecord, FetchRecords};
use crate::inventory::Inventory;
use crate::links::LinkListing;
use crate::mirrored::{CachedContent, CachedLink, CachedManifest, CachedRepository, MirrorScope};
use crate::refusal::CollectError;
use crate::view::RepositoryView;
use crate::walk::{self, repository_name, revision_link, side_by_side};

/// The content of one repository of a mirror, and which of it has a `FetchRecord`.
#[derive(Debug)]
pub struct MirrorHoldings {
    pub content: CachedRepository,
    /// Manifests and layers with a record.
    fetched: HashSet<DigestId>,
    /// Tags without a record, with their manifests. `None` for an invalid name.
    other_tags: Vec<(Option<Tag>, DigestId)>,
    damaged: HashSet<DigestId>,
    /// The fetch records whose manifest, layer or tag is gone.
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

    /// Treats these manifests, their tags and these layers as fetched by the mirror. Returns the records to write.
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
        // A damaged manifest that the mirror has not fetched may name any layer, so all layers stay.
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
        let mut paths = match mirrors {
            MirrorScope::One(name) => vec![layout::repository(name)],
            MirrorScope::Below(prefixes) => {
                let roots: Vec<_> = prefixes.iter().map(layout::repository).collect();
                walk::parents_of(store, roots, walk::CONTENT).await?
            }
            _ => walk::repositories(store).await?,
        };
        let name_of = |path: &StorePath| repository_name(path).parse::<Name>();
        paths.retain(|path| name_of(path).is_ok_and(|name| mirrors.contains(&name)));
        let mut views = self.read_repositories(store, paths, mirrors).await?;
        self.read_manifests(store, &mut views).await?;
        let mut listings = self.read_layers(store, &views).zip(stream::iter(&views));
        let mut contents = Vec::new();
        while let Some((layers, view)) = listings.next().await {
            contents.push(self.cached(view, &layers?));
        }
        drop(listings);
        let all = views.iter_mut().zip(contents);
        let all = side_by_side(all.filter_map(|(view, it)| Some(self.holdings(store, view, it?))));
        all.try_collect().await
    }

    /// Marks the manifests that a mirror has fetched. Damage to them does not matter: they can be fetched again.
    pub async fn mark_fetched(
        &self,
        store: &dyn Driver,
        view: &mut RepositoryView,
    ) -> Result<(), CollectError> {
        if let (true, Some(name)) = (view.is_mirror, view.name.clone()) {
            self.take_fetched(store, &name, view).await?;
        }
        Ok(())
    }

    /// Marks the view's fetched manifests, and returns the fetch records that belong to none of its manifests.
    async fn take_fetched(
        &self,
        store: &dyn Driver,
        name: &Name,
        view: &mut RepositoryView,
    ) -> Result<FetchRecords, CollectError> {
        let mut records = FetchRecords::read(store, name).await?;
        for revision in &mut view.revisions {
            let record = FetchRecord::Manifest(self.digest(revision.name));
            let linked = revision.modified.map(Timestamp::from);
            revision.is_fetched = records.take(store, &record, linked).await?;
            if revision.is_fetched && !view.unreadable.is_empty() {
                let link = revision_link(&view.path, &self.digest(revision.name))?;
                view.unreadable.retain(|it| it.path != link.as_str());
            }
        }
        Ok(records)
    }

    /// Adds the sizes to the content of mirrors, from a listing of all blobs.
    pub async fn with_sizes(
        &self,
        store: &dyn Driver,
        repositories: Vec<CachedRepository>,
    ) -> Result<CachedContent, CollectError> {
        let mut wanted = DigestSet::default();
        for id in linked_content(&repositories) {
            wanted.add(id);
        }
        let mut content = CachedContent {
            repositories,
            ..CachedContent::default()
        };
        let shards = BlobDirectory::all(store).await?;
        let mut listings = side_by_side(shards.iter().map(|it| it.blobs(store)));
        while let Some(blobs) = listings.try_next().await? {
            content.blobs += blobs.len();
            for (digest, size) in blobs {
                let id = self.digests.find(&digest).filter(|id| wanted.contains(*id));
                content.sizes.extend(id.map(|id| (id, size)));
            }
        }
        Ok(content)
    }

    /// As [`with_sizes`](Self::with_sizes), for a small part of the store: it looks up each blob, and counts none.
    pub async fn with_own_sizes(
        &self,
        store: &dyn Driver,
        repositories: Vec<CachedRepository>,
    ) -> Result<CachedContent, CollectError> {
        let wanted = BTreeSet::from_iter(linked_content(&repositories));
        let lookups = wanted.into_iter().map(|id| async move {
            let stat = store
                .stat_optional(&layout::blob_data(&self.digest(id)))
                .await?;
            Ok::<_, StoreError>(stat.map(|stat| (id, stat.size)))
        });
        let sizes = run_side_by_side(REQUESTS_AT_ONCE, lookups).boxed().await?;

        Ok(CachedContent {
            repositories,
            sizes: sizes.into_iter().flatten().collect(),
            blobs: 0,
        })
    }

    fn cached(&mut self, view: &RepositoryView, layers: &LinkListing) -> Option<CachedRepository> {
        self.remember_layers(&view.path, layers);

        let mut named_subjects = HashMap::new();
        for (tag, digest) in view.tags.iter() {
            if let Ok(tag) = tag.parse::<Tag>()
                && let Some((subject, _ending)) = tag.attachment()
            {
                named_subjects.extend(self.digests.find(digest).zip(self.digests.find(&subject)));
            }
        }

        for revision in &view.revisions {
            let attestations = self.refs(revision.content).attestations().iter();
            named_subjects.extend(attestations.map(|[manifest, image]| (*manifest, *image)));
        }

        let manifests = view.revisions.iter().map(|revision| CachedManifest {
            link: CachedLink {
                name: revision.name,
                content: revision.content,
                written: revision.modified.map(Timestamp::from),
            },
            children: self.refs(revision.content).children().into(),
            subjects: self
                .refs(revision.content)
                .subjects()
                .iter()
                .chain(named_subjects.get(&revision.name))
                .copied()
                .collect(),
        });
        let manifests = manifests.collect();
        let layers = layers.links.iter().filter_map(|link| {
            Some(CachedLink {
                name: self.digests.id(&link.name),
                content: self.digests.id(link.content()?),
                written: link.modified.map(Timestamp::from),
            })
        });
        Some(CachedRepository {
            name: view.name.clone()?,
            manifests,
            layers: layers.collect(),
        })
    }

    async fn holdings(
        &self,
        store: &dyn Driver,
        view: &mut RepositoryView,
        content: CachedRepository,
    ) -> Result<MirrorHoldings, CollectError> {
        let mut records = self.take_fetched(store, &content.name, view).await?;
        let fetched = view.revisions.iter().filter(|it| it.is_fetched);
        let mut fetched: HashSet<_> = fetched.map(|it| it.name).collect();
        let manifests = content.manifests.iter();
        let linked: HashMap<_, _> = manifests.map(|it| (it.link.name, it.link)).collect();
        for link in &content.layers {
            let record = FetchRecord::Layer(self.digest(link.name));
            if records.take(store, &record, None).await? && !linked.contains_key(&link.name) {
                fetched.insert(link.name);
            }
        }
        let mut other_tags = Vec::new();
        for (tag, digest) in view.tags.iter() {
            let Some(link) = self.digests.find(digest).and_then(|id| linked.get(&id)) else {
                continue;
            };
            let tag = tag.parse::<Tag>().ok();
            let mut is_fetched = false;
            if let Some(tag) = &tag {
                let record = FetchRecord::Tag(tag.clone(), digest.clone());
                is_fetched = records.take(store, &record, None).await?;
                let at = link.written.filter(|_| fetched.contains(&link.name));
                if let (false, Some(at)) = (is_fetched, at) {
                    is_fetched = records.was_dangling(store, (tag, digest), at).await?;
                }
            }
            if !is_fetched {
                other_tags.push((tag, link.name));
            }
        }
        let revisions = view.revisions.iter();
        let damaged = revisions.filter(|revision| self.damaged.contains_key(&revision.content));
        Ok(MirrorHoldings {
            content,
            fetched,
            other_tags,
            damaged: damaged.map(|revision| revision.name).collect(),
            records,
        })
    }
}

fn linked_content(repositories: &[CachedRepository]) -> impl Iterator<Item = DigestId> {
    repositories.iter().flat_map(|repository| {
        let manifests = repository.manifests.iter().map(|manifest| &manifest.link);
        manifests.chain(&repository.layers).map(|link| link.content)
    })
}
