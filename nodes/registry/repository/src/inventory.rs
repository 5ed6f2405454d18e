//! Reads repositories and manifests, and remembers them between collections: only new content is read again.

mod records;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{Driver, ScanContent, ScannedEntry, StorePath, layout};

use crate::digest_ids::{DigestId, DigestIds, DigestSet};
use crate::links::{self, KnownLinks, LinkListing, LinkTarget};
use crate::manifests;
use crate::mirrored::MirrorScope;
use crate::reachable::{ImpliedManifests, Repository, Revision, UnreadableEntry};
use crate::references::{ManifestRefs, RefsByManifest};
use crate::refusal::{CollectError, CollectRefusal};
use crate::walk::{self, below};
use crate::walk::{REVISIONS, TAGS, digest_path, repository_name};

/// Directories read at a time.
const CONCURRENT_READS: usize = 8;

/// Manifests read by one call to the store, and repositories read before their links are numbered.
const BATCH: usize = 64;

/// Content that earlier collections read.
#[derive(Default)]
pub struct Inventory {
    pub digests: DigestIds,
    pub manifests: RefsByManifest,
    /// Manifests to read again next time, since a push or an operator may repair them.
    damaged: HashMap<DigestId, CollectRefusal>,
    repositories: HashMap<StorePath, KnownRepository>,
}

#[derive(Clone, Default)]
struct KnownRepository {
    revisions: KnownLinks,
    layers: KnownLinks,
    tags: Arc<BTreeMap<String, Digest>>,
}

/// The repositories to read, with those that are mirrors.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    All(&'a MirrorScope),
    OnlyMirrors(&'a MirrorScope),
}

/// The manifests and tags of a repository, as read from the store.
struct RepositoryContent {
    path: StorePath,
    name: Option<Name>,
    is_mirror: bool,
    revisions: LinkListing,
    tags: TagListing,
    /// A directory in place of that of the manifests.
    misnamed: Option<UnreadableEntry>,
}

#[derive(Default)]
struct TagListing {
    targets: BTreeMap<String, Digest>,
    read: u64,
    unreadable: Vec<UnreadableEntry>,
}

impl Inventory {
    /// The repositories without their layers, and the number of links whose content was read.
    pub async fn read_repositories(
        &mut self,
        store: &dyn Driver,
        scope: Scope<'_>,
    ) -> Result<(Vec<Repository>, u64), CollectError> {
        let (Scope::All(mirrors) | Scope::OnlyMirrors(mirrors)) = scope;
        let found = match scope {
            Scope::OnlyMirrors(MirrorScope::One(name)) => vec![layout::repository(name)],
            Scope::All(_) | Scope::OnlyMirrors(_) => walk::repositories(store).await?,
        };
        let (mut repositories, mut read) = (Vec::with_capacity(found.len()), 0);
        for paths in found.chunks(BATCH) {
            let contents: Vec<_> = paths
                .iter()
                .filter_map(|path| {
                    let name = repository_name(path).parse::<Name>().ok();
                    let is_mirror = name.as_ref().is_some_and(|it| mirrors.contains(it));
                    if matches!(scope, Scope::OnlyMirrors(_)) && !is_mirror {
                        return None;
                    }
                    let known = self.repositories.get(path).cloned().unwrap_or_default();
                    Some(read_repository(
                        store,
                        path.clone(),
                        known,
                        (name, is_mirror),
                    ))
                })
                .collect();
            let mut contents = stream::iter(contents).buffered(CONCURRENT_READS);
            while let Some(content) = contents.try_next().await? {
                read += content.revisions.read + content.tags.read;
                repositories.push(self.add(content)?);
            }
        }
        Ok((repositories, read))
    }

    fn add(&mut self, content: RepositoryContent) -> Result<Repository, CollectError> {
        let RepositoryContent {
            path,
            name,
            is_mirror,
            revisions,
            tags,
            misnamed,
        } = content;
        let known = self.repositories.entry(path.clone()).or_default();
        known.revisions = revisions.known;
        let mut unreadable = Vec::from_iter(misnamed);
        let tagged = tags.targets.values().map(|digest| self.digests.id(digest));
        let tagged = tagged.collect();
        known.tags = Arc::new(tags.targets);
        let links = revisions.links.iter();
        for link in links.filter(|link| link.target == LinkTarget::Torn) {
            let link_path = revision_link(&path, &link.name)?;
            let torn = CollectRefusal::TornLink;
            unreadable.push(UnreadableEntry::new(&link_path, torn, link.modified));
        }
        let digests = &mut self.digests;
        let numbered = revisions.links.iter().map(|link| {
            let name = digests.id(&link.name);
            let content = match &link.target {
                LinkTarget::Other(content) => digests.id(content),
                LinkTarget::Name | LinkTarget::Torn | LinkTarget::Missing => name,
            };
            Revision {
                name,
                content,
                is_fetched: false,
                modified: link.modified,
            }
        });
        let numbered = numbered.collect();
        Ok(Repository {
            name,
            is_mirror,
            path,
            revisions: numbered,
            tagged,
            in_use: Vec::new(),
            released: HashMap::new(),
            unreadable,
            implied: ImpliedManifests::default(),
            // All manifests of a mirror stay anyway.
            unreadable_tags: if is_mirror {
                Vec::new()
            } else {
                tags.unreadable
            },
        })
    }

    /// Reads the new manifests. Returns their number.
    pub async fn read_manifests(
        &mut self,
        store: &dyn Driver,
        repositories: &mut [Repository],
    ) -> Result<u64, CollectError> {
        self.forget_damaged();
        let revisions = repositories.iter().flat_map(|it| &it.revisions);
        let contents = revisions.map(|revision| revision.content).collect();
        let read = self.read_unread(store, contents).await?;
        if !self.damaged.is_empty() {
            self.report_damaged(repositories)?;
        }
        Ok(read)
    }

    /// Reads those of these manifests that are not known. Returns their number.
    pub(crate) async fn read_unread(
        &mut self,
        store: &dyn Driver,
        mut ids: Vec<DigestId>,
    ) -> Result<u64, CollectError> {
        let mut seen = HashSet::new();
        ids.retain(|id| !self.manifests.contains_key(id) && seen.insert(*id));
        drop(seen);
        let unread = ids.into_iter().map(|id| (id, self.digests.digest(id)));
        let unread: Vec<_> = unread.collect();
        for unread in unread.chunks(BATCH * CONCURRENT_READS) {
            let batches = unread.chunks(BATCH);
            let batches: Vec<_> = batches.map(|it| manifests::read(store, it)).collect();
            let mut batches = stream::iter(batches).buffer_unordered(CONCURRENT_READS);
            while let Some(manifests) = batches.try_next().await? {
                for manifest in manifests {
                    let refs = ManifestRefs::new(&manifest.references, &mut self.digests);
                    self.manifests.insert(manifest.id, refs);
                    if let Some(damage) = manifest.damage {
                        self.damaged.insert(manifest.id, damage);
                    }
                }
            }
        }
        Ok(unread.len() as u64)
    }

    /// Whether a manifest that was read is missing, or differs from its digest.
    pub(crate) fn is_damaged(&self, id: DigestId) -> bool {
        self.damaged.contains_key(&id)
    }

    /// The tags of a repository that was read.
    pub fn tags(&self, repository: &StorePath) -> Arc<BTreeMap<String, Digest>> {
        let known = self.repositories.get(repository);
        known.map(|it| Arc::clone(&it.tags)).unwrap_or_default()
    }

    /// Adds each damaged manifest to every repository that has it.
    fn report_damaged(&self, repositories: &mut [Repository]) -> Result<(), CollectError> {
        for repository in repositories {
            for revision in &repository.revisions {
                if let Some(damage) = self.damaged.get(&revision.content) {
                    let name = self.digests.digest(revision.name);
                    let path = revision_link(&repository.path, &name)?;
                    let entry = UnreadableEntry::new(&path, damage.clone(), revision.modified);
                    repository.unreadable.push(entry);
                }
            }
        }
        Ok(())
    }

    fn forget_damaged(&mut self) {
        for id in std::mem::take(&mut self.damaged).into_keys() {
            self.manifests.remove(&id);
        }
    }

    pub fn known_layers(&self, repository: &StorePath) -> KnownLinks {
        let known = self.repositories.get(repository);
        known.map(|known| known.layers.clone()).unwrap_or_default()
    }

    pub fn remember_layers(&mut self, repository: &StorePath, layers: KnownLinks) {
        if let Some(known) = self.repositories.get_mut(repository) {
            known.layers = layers;
        }
    }

    /// Forgets repositories and manifests that have been deleted.
    pub fn retain(&mut self, repositories: &[Repository]) {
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

impl fmt::Debug for Inventory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inventory")
            .field("digests", &self.digests.count())
            .field("manifests", &self.manifests.len())
            .field("damaged", &self.damaged.len())
            .field("repositories", &self.repositories.len())
            .finish()
    }
}

pub fn revision_link(repository: &StorePath, digest: &Digest) -> Result<StorePath, CollectError> {
    Ok(layout::link_in(&below(
        repository,
        &digest_path(REVISIONS, digest),
    )?))
}

async fn read_repository(
    store: &dyn Driver,
    path: StorePath,
    known: KnownRepository,
    (name, is_mirror): (Option<Name>, bool),
) -> Result<RepositoryContent, CollectError> {
    let revisions = below(&path, REVISIONS)?;
    let mut revisions = links::revisions(store, &revisions, &known.revisions).await?;
    let mut tags = read_tags(store, &below(&path, TAGS)?, &known.tags).await?;
    let unreadable =
        |found: StorePath| UnreadableEntry::new(&found, CollectRefusal::Misnamed, None);
    let mut misnamed = None;
    if revisions.links.is_empty() {
        if let Some(found) = walk::misnamed(store, &path, REVISIONS).await? {
            revisions = misnamed_revisions(store, &path, &found).await?;
            misnamed = Some(unreadable(found));
        }
    } else if tags.targets.is_empty() {
        let found = walk::misnamed(store, &path, TAGS).await?;
        tags.unreadable.extend(found.map(unreadable));
    }
    Ok(RepositoryContent {
        path,
        name,
        is_mirror,
        revisions,
        tags,
        misnamed,
    })
}

/// The links below a directory that stands in place of `_manifests` or `revisions`. They keep their manifests.
pub(crate) async fn misnamed_revisions(
    store: &dyn Driver,
    repository: &StorePath,
    found: &StorePath,
) -> Result<LinkListing, CollectError> {
    let directory = if found.parent().as_ref() == Some(repository) {
        below(found, "revisions")?
    } else {
        found.clone()
    };
    match links::revisions(store, &directory, &KnownLinks::default()).await {
        // A client may have given such a name to a nested repository.
        Err(CollectError::Refused { .. }) => Ok(LinkListing::default()),
        listed => listed,
    }
}

/// A tag with an invalid name still keeps its manifest. A tag that cannot be read could point to any manifest of the
/// repository.
async fn read_tags(
    store: &dyn Driver,
    directory: &StorePath,
    known: &BTreeMap<String, Digest>,
) -> Result<TagListing, CollectError> {
    let known_content = |tag: &str| known.get(tag).map(|digest| digest.to_string().into());
    let read = ScanContent::Unless(layout::LINK_LIMIT, &known_content);
    let leaves = store.scan(directory, layout::CURRENT_LINK, read).await?;
    if leaves.is_empty() {
        walk::entries(store, directory).await?;
    }
    let mut tags = TagListing::default();
    for leaf in leaves {
        match read_tag(store, directory, &leaf).await {
            Ok(None) => {}
            Ok(Some(digest)) => {
                tags.read += u64::from(known.get(&leaf.name) != Some(&digest));
                tags.targets.insert(leaf.name, digest);
            }
            Err(CollectError::Refused { path, refusal }) => {
                tags.unreadable.push(UnreadableEntry {
                    path,
                    refusal,
                    linked: None,
                });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(tags)
}

async fn read_tag(
    store: &dyn Driver,
    directory: &StorePath,
    leaf: &ScannedEntry,
) -> Result<Option<Digest>, CollectError> {
    let tag = walk::directory(store, directory, &leaf.name, leaf.is_directory).await?;
    let Some(tag) = tag else { return Ok(None) };
    let link = below(&tag, layout::CURRENT_LINK)?;
    match &leaf.file {
        None => match walk::misnamed(store, &tag, layout::CURRENT_LINK).await? {
            Some(found) => Err(CollectRefusal::Misnamed.at(&found)),
            None => walk::read_link(store, &link).await,
        },
        Some(file) => {
            let target = file.content.as_deref().and_then(layout::link_target);
            target
                .map(Some)
                .ok_or_else(|| CollectRefusal::TornLink.at(&link))
        }
    }
}
