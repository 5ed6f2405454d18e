//! Reads repositories and manifests, and remembers them between collections: only new content is read again.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use roadstead_oci::{Digest, Name, References};
use roadstead_storage_driver::{Driver, ListedTree, StorePath, layout};

use crate::digest_ids::{DigestId, DigestIds, DigestSet};
use crate::links::{self, KnownLinks, LinkListing, LinkTarget};
use crate::listing::Listing;
use crate::manifests::{self, BATCH};
use crate::mirrored::MirrorScope;
use crate::references::ManifestRefs;
use crate::refusal::{CollectError, CollectRefusal};
use crate::view::{ImpliedManifests, RepositoryView, Revision, Roots};
use crate::walk::{repository_name, revision_link, side_by_side};

/// The reader of repositories, with the content that it has read.
#[derive(Default, derive_more::Debug)]
#[debug("Inventory({digests:?})")]
pub struct Inventory {
    pub digests: DigestIds,
    /// Counts the links and manifests that were new when they were read.
    pub read: u64,
    /// The references of each manifest that was read, by the digest of its content.
    manifests: HashMap<DigestId, ManifestRefs>,
    no_refs: ManifestRefs,
    /// Manifests that are missing or differ from their digest. They are read again next time, since a push or an operator
    /// may repair them.
    pub(crate) damaged: HashMap<DigestId, CollectRefusal>,
    repositories: HashMap<StorePath, KnownRepository>,
    /// The repositories did not fit into one listing, so later marks do not try that again.
    lists_by_directory: bool,
}

#[derive(Clone, Default)]
struct KnownRepository {
    revisions: KnownLinks,
    layers: KnownLinks,
    tags: Arc<BTreeMap<String, Digest>>,
}

impl Inventory {
    /// The digest that an id stands for. Ids are valid until the next call of [`retain`](Self::retain).
    pub fn digest(&self, id: DigestId) -> Digest {
        self.digests.digest(id)
    }

    /// The references of a manifest; empty if it was not read.
    pub fn refs(&self, content: DigestId) -> &ManifestRefs {
        self.manifests.get(&content).unwrap_or(&self.no_refs)
    }

    /// Whether the manifest was missing or damaged when it was read.
    pub fn is_unreadable(&self, content: DigestId) -> bool {
        self.damaged.contains_key(&content)
    }

    /// All files of all repositories, if the store is a bucket that lists them in few requests.
    pub async fn list_tree(&mut self, store: &dyn Driver) -> Result<ListedTree, CollectError> {
        if self.lists_by_directory {
            return Ok(ListedTree::default());
        }
        let tree = ListedTree::read(store, &layout::repositories()).await?;
        self.lists_by_directory = !tree.is_listed();
        Ok(tree)
    }

    /// Lists the manifests and tags of the repositories in these directories.
    pub async fn read_repositories(
        &mut self,
        store: &dyn Driver,
        paths: Vec<StorePath>,
        mirrors: &MirrorScope,
    ) -> Result<Vec<RepositoryView>, CollectError> {
        let known: Vec<_> = paths.iter().map(|path| self.known(path)).collect();
        let mut views = Vec::with_capacity(paths.len());
        let paths = paths.into_iter().zip(known);
        let mut listings = side_by_side(paths.map(|(path, known)| async move {
            let listing = Listing::strict(store, &path, &known.revisions).await;
            listing.map(|listing| (path, listing))
        }));
        while let Some((path, listing)) = listings.try_next().await? {
            views.push(self.add(path, listing, mirrors)?);
        }
        Ok(views)
    }

    /// Lists one repository for a report. An entry that would end a collection only counts as unreadable. Without
    /// `is_strict`, some damage goes unnoticed.
    pub async fn read_repository(
        &mut self,
        store: &dyn Driver,
        name: &Name,
        mirrors: &MirrorScope,
        is_strict: bool,
    ) -> Result<RepositoryView, CollectError> {
        let (path, mut refused) = (layout::repository(name), None);
        if is_strict {
            match Listing::strict(store, &path, &KnownLinks::default()).await {
                Ok(listing) => return self.add(path, listing, mirrors),
                Err(error) => refused = Some(error.into_entry()?),
            }
        }
        let mut listing = Listing::quick(store, name).await?;
        listing.unreadable.extend(refused);
        self.add(path, listing, mirrors)
    }

    fn known(&self, path: &StorePath) -> KnownRepository {
        self.repositories.get(path).cloned().unwrap_or_default()
    }

    fn add(
        &mut self,
        path: StorePath,
        mut listing: Listing,
        mirrors: &MirrorScope,
    ) -> Result<RepositoryView, CollectError> {
        let known = self.repositories.entry(path.clone()).or_default();
        let mut roots = Roots::default();
        for (tag, digest) in &listing.tags {
            self.read += u64::from(known.tags.get(tag) != Some(digest));
            roots.tagged.push(self.digests.id(digest));
        }
        self.read += listing.revisions.read;
        (known.revisions, known.tags) = (listing.revisions.known, Arc::new(listing.tags));
        let mut revisions = Vec::with_capacity(listing.revisions.links.len());
        for link in listing.revisions.links {
            if link.target == LinkTarget::Torn {
                let torn = CollectRefusal::TornLink.entry(&revision_link(&path, &link.name)?);
                listing.unreadable.push(torn);
            }
            revisions.push(Revision {
                name: self.digests.id(&link.name),
                content: self.digests.id(link.content().unwrap_or(&link.name)),
                is_fetched: false,
                modified: link.modified,
            });
        }
        let name = repository_name(&path).parse::<Name>().ok();
        Ok(RepositoryView {
            is_mirror: name.as_ref().is_some_and(|it| mirrors.contains(it)),
            is_absent: false,
            name,
            path,
            revisions,
            tags: Arc::clone(&known.tags),
            roots,
            unreadable: listing.unreadable,
            unreadable_tags: listing.unreadable_tags,
            implied: ImpliedManifests::default(),
        })
    }

    /// Reads the new manifests, and adds each damaged one to every repository that has it.
    pub async fn read_manifests(
        &mut self,
        store: &dyn Driver,
        views: &mut [RepositoryView],
    ) -> Result<(), CollectError> {
        self.forget_damaged();
        let revisions = views.iter().flat_map(|it| &it.revisions);
        let unread = self.unread(revisions.map(|revision| revision.content));
        self.read += unread.len() as u64;
        self.read_each(store, &unread).await?;
        for view in views {
            for revision in &view.revisions {
                if let Some(damage) = self.damaged.get(&revision.content) {
                    let path = revision_link(&view.path, &self.digest(revision.name))?;
                    view.unreadable.push(damage.clone().entry(&path));
                }
            }
        }
        Ok(())
    }

    /// Reads those of these manifests that are not known, whether a repository has them or not.
    pub async fn read_unknown(
        &mut self,
        store: &dyn Driver,
        manifests: &[&Digest],
    ) -> Result<(), CollectError> {
        let ids: Vec<_> = manifests.iter().map(|it| self.digests.id(it)).collect();
        let unread = self.unread(ids.into_iter());
        self.read_each(store, &unread).await
    }

    /// Those of these manifests that are not known, each once.
    pub fn unread(&self, ids: impl Iterator<Item = DigestId>) -> Vec<DigestId> {
        let mut seen = HashSet::new();
        ids.filter(|id| !self.manifests.contains_key(id) && seen.insert(*id))
            .collect()
    }

    pub(crate) async fn read_each(
        &mut self,
        store: &dyn Driver,
        ids: &[DigestId],
    ) -> Result<(), CollectError> {
        // Works in chunks, since a `Digest` takes far more memory than its id.
        for ids in ids.chunks(BATCH * BATCH) {
            let digests: Vec<_> = ids.iter().map(|id| self.digest(*id)).collect();
            let mut reads =
                side_by_side(digests.chunks(BATCH).map(|it| manifests::read(store, it)));
            let mut batches = ids.chunks(BATCH);
            while let Some((manifests, ids)) = reads.try_next().await?.zip(batches.next()) {
                for (id, (references, damage)) in ids.iter().zip(manifests) {
                    self.remember(*id, &references);
                    self.damaged.extend(damage.map(|damage| (*id, damage)));
                }
            }
        }
        Ok(())
    }

    /// Adds a manifest that the caller has read and verified, so that it is not read again.
    pub fn remember(&mut self, content: DigestId, references: &References) {
        let refs = ManifestRefs::new(references, &mut self.digests);
        self.manifests.insert(content, refs);
    }

    fn forget_damaged(&mut self) {
        for id in std::mem::take(&mut self.damaged).into_keys() {
            self.manifests.remove(&id);
        }
    }

    /// The links to layers of each repository, in order.
    pub fn read_layers<'a>(
        &self,
        store: &'a dyn Driver,
        views: &'a [RepositoryView],
    ) -> BoxStream<'a, Result<LinkListing, CollectError>> {
        let known: Vec<_> = views.iter().map(|it| self.known(&it.path).layers).collect();
        let views = views.iter().zip(known);
        side_by_side(views.map(|(view, known)| links::layers(store, &view.path, known)))
    }

    pub fn remember_layers(&mut self, repository: &StorePath, layers: &LinkListing) {
        self.read += layers.read;
        if let Some(known) = self.repositories.get_mut(repository) {
            known.layers = layers.known.clone();
        }
    }

    /// Forgets repositories and manifests that have been deleted.
    pub fn retain(&mut self, repositories: &[RepositoryView]) {
        self.forget_damaged();
        let paths: HashSet<&StorePath> = repositories.iter().map(|it| &it.path).collect();
        self.repositories.retain(|path, _| paths.contains(path));
        let mut used = DigestSet::default();
        for revision in repositories.iter().flat_map(|it| &it.revisions) {
            used.add(revision.content);
        }
        for id in repositories.iter().flat_map(|it| &it.implied.all) {
            used.add(*id);
        }
        self.manifests.retain(|id, _| used.contains(*id));
        for refs in self.manifests.values() {
            for id in refs.children().iter().chain(refs.subjects()) {
                used.add(*id);
            }
        }
        // Renumbering costs a pass over all manifests: only when most numbers are unused.
        if self.digests.count() > 2 * used.count() + BATCH {
            self.renumber();
        }
    }

    fn renumber(&mut self) {
        let (old, new) = (std::mem::take(&mut self.digests), &mut self.digests);
        let manifests = std::mem::take(&mut self.manifests).into_iter();
        let renumbered = manifests.map(|(id, refs)| {
            let refs = refs.renumbered(&old, new);
            (new.id(&old.digest(id)), refs)
        });
        self.manifests = renumbered.collect();
    }
}
