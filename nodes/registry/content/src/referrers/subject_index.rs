//! The subjects of manifests and the entries of indexes, by repository.
//!
//! A manifest never changes, so each is read once. A *search* lists the manifests of a
//! repository, and reads those that neither this process nor the saved search knows. It outlives its request.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use futures::future::{BoxFuture, FutureExt as _};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_images::{KnownReferences, ManifestReader, ReferenceIndex, RegistryError};
use roadstead_oci::{Digest, Manifest, MediaType, Name, References};
use roadstead_repository::{DigestIds, list_revisions, revision_times};
use roadstead_storage_driver::StoreError;
use roadstead_util::{Reading, Refreshed};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::records::{self, Outline, SavedSearch};
use crate::backend::Backend;

/// Repositories in the index, and manifests of all together: about 50 MB if they are plain images.
const REPOSITORIES: usize = 1024;
const MANIFESTS: usize = 1_000_000;

/// Manifests that all searches together read at a time: 20,000 take 6 s in a bucket that is 20 ms away.
const AT_ONCE: usize = 64;

/// A repository with more manifests is not searched for each request. A bucket lists so many at once.
const LARGE: usize = 10_000;
const LARGE_IN_BUCKET: usize = 1000;

/// Reading so many manifests costs more than loading or saving a search.
const MANY: usize = 1000;
const MANY_IN_BUCKET: usize = 16;

/// A request is refused after waiting this long for a search of a bucket. Gateways and containerd wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The search of a large repository is used no longer than this, unless it took longer.
const VALID_FOR: Duration = Duration::from_secs(30);

/// One of so many pushes to a bucket begins a search, so that the first request finds few unread manifests. A prime:
/// pushes to several repositories in turn reach each of them.
const PUSHES_PER_SEARCH: usize = 251;

/// A directory may change again within this time without a new modification time.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// The longest artifact type that is remembered, and the most entries of an image index that are.
const KIND: usize = 255;
const ENTRIES: usize = 32;

const PLAIN: Outline = (None, Some(Vec::new()));

#[derive(Debug)]
pub(crate) struct SubjectIndex {
    pub(super) backend: Backend,
    pub(super) reader: ManifestReader,
    repositories: Mutex<HashMap<Name, Arc<RepositorySubjects>>>,
    reads: Semaphore,
    pushes: AtomicUsize,
}

/// The subject index of one repository.
#[derive(derive_more::Debug)]
#[debug("RepositorySubjects")]
pub struct RepositorySubjects {
    searches: Refreshed<(), Search>,
    known: Mutex<KnownManifests>,
}

struct Search {
    manifests: usize,
    /// The directories' modification times before the listing. `None` unless each later change is sure to alter them.
    modified: Option<Vec<SystemTime>>,
}

/// The manifests that the index has read. Some may have been deleted since the last search.
#[derive(Default)]
struct KnownManifests {
    /// Each subject's referrers, with their artifact types if known: enough to skip most that a filter excludes.
    by_subject: HashMap<Digest, BTreeMap<Digest, Option<Box<str>>>>,
    /// The manifests that name others, and when they were added.
    outlines: HashMap<Digest, (Outline, Instant)>,
    others: DigestIds,
    /// The number of manifests that the saved search may lack.
    unsaved: usize,
}

impl SubjectIndex {
    pub(crate) fn new(backend: Backend, reader: ManifestReader) -> Arc<Self> {
        Arc::new(Self {
            backend,
            reader,
            repositories: Mutex::default(),
            reads: Semaphore::new(AT_ONCE),
            pushes: AtomicUsize::new(0),
        })
    }

    /// Finds or creates a repository's index. Only for repositories that exist: invented names would evict real ones.
    fn of(&self, name: &Name) -> Arc<RepositorySubjects> {
        let mut repositories = self.repositories.lock();
        if let Some(known) = repositories.get(name) {
            return Arc::clone(known);
        }
        let (mut kept, mut manifests) = (0, 0);
        repositories.retain(|_, it| {
            kept += 1;
            manifests += it.searches.last(&()).map_or(0, |it| it.value.manifests);
            (kept < REPOSITORIES && manifests <= MANIFESTS) || Arc::strong_count(it) > 1
        });
        let new = Arc::new(RepositorySubjects {
            searches: Refreshed::new(1, 1).with_warning("could not search for referrers"),
            known: Mutex::default(),
        });
        repositories.insert(name.clone(), Arc::clone(&new));
        new
    }

    /// Adds a manifest whose link has been written.
    pub(crate) async fn stored(
        self: &Arc<Self>,
        name: &Name,
        digest: &Digest,
        manifest: &Manifest,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        let index = self.repositories.lock().get(name).cloned();
        if let Some(index) = index {
            index.add(digest, Some(manifest), bytes);
        }
        if !self.backend.store.kind().is_bucket() {
            return Ok(());
        }
        if (self.pushes.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(PUSHES_PER_SEARCH) {
            let index = self.of(name);
            index.searches.refresh(&(), self.search(name, &index, None));
        }
        if let Some(subject) = &manifest.subject {
            let entry = records::entry(name, &subject.digest, digest)?;
            self.backend.store.put(vec![entry]).await?;
        }
        Ok(())
    }

    /// The index of a repository, after a search if one is due; `None` without manifests. Unless `is_exact`, a large
    /// index may lack manifests that other programs stored, and in a bucket those that have an entry file.
    pub(crate) async fn searched(
        self: &Arc<Self>,
        name: &Name,
        is_exact: bool,
    ) -> Result<Option<Arc<RepositorySubjects>>, RegistryError> {
        let (is_on_bucket, mut modified) = (self.backend.store.kind().is_bucket(), None);
        if !is_on_bucket || !self.repositories.lock().contains_key(name) {
            let times = revision_times(&*self.backend.store, name).await?;
            if times.is_empty() {
                return Ok(None);
            }
            let is_settled = |time: &SystemTime| time.elapsed().is_ok_and(|it| it > SETTLED_AFTER);
            modified = times.into_iter().map(|it| it.filter(is_settled)).collect();
        }
        let (large, wait) = match (is_exact, is_on_bucket) {
            (false, true) => (LARGE_IN_BUCKET, TIMEOUT),
            (false, false) if self.backend.lease.is_single_registry() => (LARGE, Duration::MAX),
            _ => (usize::MAX, Duration::MAX),
        };
        let index = self.of(name);
        let search = self.search(name, &index, modified.clone());
        let suffices = |last: &Reading<Search>| {
            let is_recent = last.is_fresh() && last.age() < VALID_FOR.max(last.took);
            (is_recent && last.value.manifests > large)
                || (modified.is_some() && last.value.modified == modified)
        };
        let searched = index.searches.read_unless(&(), suffices, wait, search);
        // Fails if the search is unfinished: clients take a partial list for complete, and an empty one for "unsigned".
        searched.await?.ok_or(RegistryError::Busy(
            "the manifests of the repository are still being read for their referrers",
        ))?;
        Ok(Some(index))
    }

    fn search(
        self: &Arc<Self>,
        name: &Name,
        index: &Arc<RepositorySubjects>,
        modified: Option<Vec<SystemTime>>,
    ) -> BoxFuture<'static, Result<Search, RegistryError>> {
        let (this, name, index) = (Arc::clone(self), name.clone(), Arc::clone(index));
        let is_on_bucket = self.backend.store.kind().is_bucket();
        let many = if is_on_bucket { MANY_IN_BUCKET } else { MANY };
        async move {
            let (store, known, began) = (&*this.backend.store, &index.known, Instant::now());
            let listed = list_revisions(store, &name).await?;
            let record = records::saved_search(&name)?;
            known.lock().drop_deleted(&listed, began);
            let mut unread = known.lock().unread(&listed);
            if unread.len() >= many
                && let Ok(Some(saved)) = record.load_lenient(store).await
                && saved.is_intact()
            {
                known.lock().load(saved, &listed);
                unread = known.lock().unread(&listed);
            }
            let reads = stream::iter(unread).map(|digest| this.read(digest, &index));
            let were_read: Vec<bool> = reads.buffer_unordered(AT_ONCE).try_collect().await?;
            if known.lock().unsaved >= many && !this.backend.is_read_only() {
                let saved = known.lock().save(&listed);
                if let Err(error) = record.save(store, &saved).await {
                    tracing::debug!(%error, %name, "could not save the search for referrers");
                }
            }
            Ok(Search {
                manifests: listed.len(),
                // Manifests without bytes are read again by the next request.
                modified: modified.filter(|_| !were_read.contains(&false)),
            })
        }
        .boxed()
    }

    /// Reads a manifest into the index. Returns `false` if it is missing or damaged.
    async fn read(&self, digest: Digest, into: &RepositorySubjects) -> Result<bool, RegistryError> {
        let _permit = self.reads.acquire().await;
        let bytes = self.reader.peek(&digest).await?;
        if let Some(bytes) = &bytes {
            into.add(&digest, Manifest::parse(bytes, None).ok().as_ref(), bytes);
        }
        Ok(bytes.is_some())
    }
}

impl ReferenceIndex for SubjectIndex {
    fn of_repository(self: Arc<Self>, name: &Name) -> BoxFuture<'_, Option<KnownReferences>> {
        Box::pin(async move {
            let subjects = self.searched(name, false).await.ok()??;
            let known: KnownReferences = Box::new(move |digest| subjects.references(digest));
            Some(known)
        })
    }
}

impl RepositorySubjects {
    /// The manifests with this subject that may have this artifact type, in order. Some may be deleted.
    pub fn referrers(&self, subject: &Digest, kind: Option<&str>) -> Vec<Digest> {
        let known = self.known.lock();
        let all = known.by_subject.get(subject).into_iter().flatten();
        let wanted = all.filter(|(_, it)| kind.zip(it.as_deref()).is_none_or(|(a, b)| a == b));
        wanted.map(|(digest, _)| digest.clone()).collect()
    }

    /// The indexes that may have this manifest as a part, at any depth. Some may be deleted.
    pub fn indexes_above(&self, manifest: &Digest) -> Vec<Digest> {
        let known = self.known.lock();
        let mut found = Vec::<&Digest>::new();
        let mut parts = HashSet::from([manifest]);
        loop {
            let before = found.len();
            for (index, ((_subject, entries), _added)) in &known.outlines {
                // The entries of a long index are not remembered.
                let may_have_part = entries
                    .as_ref()
                    .is_none_or(|entries| entries.iter().any(|entry| parts.contains(entry)));
                if may_have_part && parts.insert(index) {
                    found.push(index);
                }
            }
            if found.len() == before {
                return found.into_iter().cloned().collect();
            }
        }
    }

    /// The references of a manifest to other manifests. `None` if it has to be read for them.
    pub fn references(&self, digest: &Digest) -> Option<References> {
        let (known, mut found) = (self.known.lock(), References::default());
        if let Some(((subject, entries), _)) = known.outlines.get(digest) {
            found.subjects.extend(subject.clone());
            found.manifests = entries.clone()?;
        }
        known.has(digest).then_some(found)
    }

    /// Indexes a manifest, even an unparsable one (`None`) from another registry: exports must not silently omit it.
    fn add(&self, digest: &Digest, manifest: Option<&Manifest>, bytes: &[u8]) {
        let named = References::of(bytes);
        let parsed = manifest.map(|it| it.subject.as_ref().map(|it| &it.digest));
        let subject = parsed.unwrap_or_else(|| named.subjects.last()).cloned();
        let mut layers = manifest.map_or_default(Manifest::children);
        layers.retain(|it| MediaType::of_manifest(&it.descriptor().media_type).is_none());
        let is_usual = named.blobs.len() <= layers.len() && named.subjects == subject.as_slice();
        let entries = Some(named.manifests).filter(|it| is_usual && it.len() <= ENTRIES);
        let kind = manifest.and_then(Manifest::artifact_type);
        let mut known = self.known.lock();
        known.insert(digest.clone(), (subject, entries), kind);
        known.unsaved += 1;
    }
}

impl KnownManifests {
    fn has(&self, digest: &Digest) -> bool {
        self.others.find(digest).is_some() || self.outlines.contains_key(digest)
    }

    fn insert(&mut self, digest: Digest, outline: Outline, kind: Option<&str>) {
        if let Some(subject) = &outline.0 {
            let kind = kind.filter(|it| it.len() <= KIND).map(Into::into);
            let referrers = self.by_subject.entry(subject.clone()).or_default();
            referrers.insert(digest.clone(), kind);
        } else if outline == PLAIN {
            self.others.id(&digest);
            return;
        }
        self.outlines.insert(digest, (outline, Instant::now()));
    }

    /// Forgets the outlines that a listing lacks, except those added since it `began`, which it may have missed.
    fn drop_deleted(&mut self, listed: &HashSet<Digest>, began: Instant) {
        let outlines = &mut self.outlines;
        outlines.retain(|digest, (_, added)| *added >= began || listed.contains(digest));
        self.by_subject.retain(|_, referrers| {
            referrers.retain(|digest, _| outlines.contains_key(digest));
            !referrers.is_empty()
        });
    }

    fn unread(&self, listed: &HashSet<Digest>) -> Vec<Digest> {
        listed.iter().filter(|it| !self.has(it)).cloned().collect()
    }

    fn load(&mut self, saved: SavedSearch, listed: &HashSet<Digest>) {
        let others = saved.others.into_iter().map(|it| (it, PLAIN));
        let all = others.chain(saved.outlines);
        for (digest, outline) in all.filter(|(it, _)| listed.contains(it)) {
            self.insert(digest, outline, None);
        }
    }

    fn save(&mut self, listed: &HashSet<Digest>) -> SavedSearch {
        self.unsaved = 0;
        let outlines = self.outlines.clone().into_iter();
        let others = listed.iter().filter(|it| self.others.find(it).is_some());
        let outlines = outlines.map(|(digest, it)| (digest, it.0));
        SavedSearch::new(outlines.collect(), others.cloned().collect())
    }
}
