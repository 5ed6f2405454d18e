//! The subjects of manifests, by repository.
//!
//! The subject of a manifest never changes, so each manifest is read once. A *search* lists the manifests of a
//! repository, and reads those that neither this process nor the saved search knows. It outlives its request.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use futures::future::{BoxFuture, FutureExt as _};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_oci::{Digest, Manifest, Name, References};
use roadstead_repository::{DigestIds, list_revisions, revision_times};
use roadstead_storage_driver::StoreError;
use roadstead_util::{Reading, Refreshed};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::records::{self, SavedSearch};
use crate::backend::Backend;
use crate::error::RegistryError;
use crate::manifest_reader::ManifestReader;

/// Repositories in the index, and manifests of all together: about 50 MB.
const REPOSITORIES: usize = 1024;
const MANIFESTS: usize = 1_000_000;

/// Manifests that all searches together read at a time.
const AT_ONCE: usize = 64;

/// A repository with more manifests is not searched for each request. A bucket lists so many at once.
const LARGE: usize = 10_000;
const LARGE_IN_BUCKET: usize = 1000;

/// Reading so many manifests costs more than loading or saving a search.
const MANY: usize = 1000;
const MANY_IN_BUCKET: usize = 16;

/// A request waits this long for a search of a bucket. Gateways and containerd wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The search of a large repository is used no longer than this, unless it took longer.
const VALID_FOR: Duration = Duration::from_secs(30);

/// One of so many pushes to a bucket begins a search, so that the first request finds few unread manifests. A prime:
/// pushes to several repositories in turn reach each of them.
const PUSHES_PER_SEARCH: usize = 251;

/// A directory may change again within this time without a new modification time.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Length up to which an artifact type is remembered.
const KIND: usize = 255;

#[derive(Debug)]
pub(crate) struct SubjectIndex {
    pub(super) backend: Backend,
    pub(super) reader: ManifestReader,
    repositories: Mutex<HashMap<Name, Arc<RepositorySubjects>>>,
    reads: Semaphore,
    pushes: AtomicUsize,
}

/// The index of one repository.
#[derive(derive_more::Debug)]
#[debug("RepositorySubjects")]
pub struct RepositorySubjects {
    searches: Refreshed<(), Search>,
    known: Mutex<KnownManifests>,
}

struct Search {
    manifests: usize,
    /// The times of the directories before they were listed, if each later change alters them.
    modified: Option<Vec<SystemTime>>,
}

/// Some may be deleted since the last search.
#[derive(Default)]
struct KnownManifests {
    by_subject: HashMap<Digest, BTreeMap<Digest, Referrer>>,
    others: DigestIds,
    /// Those that the saved search may lack.
    unsaved: usize,
}

struct Referrer {
    /// The artifact type, if it is known: enough to skip most manifests that a filter excludes.
    kind: Option<Box<str>>,
    added: Instant,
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

    /// Names that clients invent must not get here: they would displace others.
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
    ) -> Result<(), StoreError> {
        if let Some(index) = self.repositories.lock().get(name) {
            index.known.lock().add(digest, manifest);
        }
        if !self.backend.is_on_bucket() {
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

    /// `None` if the repository has no manifests. Unless `is_exact`, the index of a large one may lack manifests of other
    /// programs, and in a bucket those that have an entry. With it, whether the search is still running.
    pub(super) async fn searched(
        self: &Arc<Self>,
        name: &Name,
        is_exact: bool,
    ) -> Result<Option<(Arc<RepositorySubjects>, bool)>, RegistryError> {
        let (is_on_bucket, mut modified) = (self.backend.is_on_bucket(), None);
        if !is_on_bucket || !self.repositories.lock().contains_key(name) {
            let times = self.directory_times(name).await?;
            if times.is_empty() {
                return Ok(None);
            }
            modified = times.into_iter().collect();
        }
        let (large, wait) = match (is_exact, is_on_bucket) {
            (false, true) => (LARGE_IN_BUCKET, TIMEOUT),
            (false, false) if self.backend.lease.is_unlimited() => (LARGE, Duration::MAX),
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
        let is_partial = searched.await?.is_none();
        if is_partial && is_exact {
            return Err(RegistryError::Busy("the registry is stopping"));
        } else if is_partial {
            tracing::warn!(%name, "the search for referrers is still running: until it ends, lists may lack those that another registry stored");
        }
        Ok(Some((index, is_partial)))
    }

    /// For each directory of revisions that exists, its time if that has settled.
    async fn directory_times(&self, name: &Name) -> Result<Vec<Option<SystemTime>>, StoreError> {
        let is_settled = |time: &SystemTime| time.elapsed().is_ok_and(|age| age > SETTLED_AFTER);
        let times = revision_times(&*self.backend.store, name).await?;
        Ok(times.into_iter().map(|it| it.filter(is_settled)).collect())
    }

    fn search(
        self: &Arc<Self>,
        name: &Name,
        index: &Arc<RepositorySubjects>,
        modified: Option<Vec<SystemTime>>,
    ) -> BoxFuture<'static, Result<Search, RegistryError>> {
        let (this, name, index) = (Arc::clone(self), name.clone(), Arc::clone(index));
        let is_on_bucket = self.backend.is_on_bucket();
        let many = if is_on_bucket { MANY_IN_BUCKET } else { MANY };
        async move {
            let (store, known, began) = (&*this.backend.store, &index.known, Instant::now());
            let (listed, record) = (
                list_revisions(store, &name).await?,
                records::saved_search(&name)?,
            );
            known.lock().drop_deleted(&listed, began);
            let mut unread = known.lock().unread(&listed);
            if unread.len() >= many
                && let Ok(Some(saved)) = record.load_lenient(store).await
            {
                known.lock().load(saved, &listed);
                unread = known.lock().unread(&listed);
            }
            let reads = stream::iter(unread).map(|digest| this.read(digest, known));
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

    /// Returns whether the store has the right bytes.
    async fn read(
        &self,
        digest: Digest,
        known: &Mutex<KnownManifests>,
    ) -> Result<bool, RegistryError> {
        let _permit = self.reads.acquire().await;
        let Some(bytes) = self.reader.peek(&digest).await? else {
            return Ok(false);
        };
        match Manifest::parse(&bytes, None) {
            Ok(manifest) => known.lock().add(&digest, &manifest),
            // Another registry has accepted it, and an export must not leave it out in silence.
            Err(_) => known
                .lock()
                .insert(digest, References::of(&bytes).subjects.pop(), None),
        }
        Ok(true)
    }
}

impl RepositorySubjects {
    /// The manifests with this subject that may have this artifact type, in order. Some may be deleted.
    pub fn referrers(&self, subject: &Digest, kind: Option<&str>) -> Vec<Digest> {
        let known = self.known.lock();
        let all = known.by_subject.get(subject).into_iter().flatten();
        let wanted = all.filter(|(_, it)| kind.zip(it.kind.as_deref()).is_none_or(|(a, b)| a == b));
        wanted.map(|(digest, _)| digest.clone()).collect()
    }
}

impl KnownManifests {
    fn add(&mut self, digest: &Digest, manifest: &Manifest) {
        let subject = manifest.subject.as_ref().map(|it| it.digest.clone());
        self.insert(digest.clone(), subject, manifest.artifact_type());
        self.unsaved += 1;
    }

    fn insert(&mut self, digest: Digest, subject: Option<Digest>, kind: Option<&str>) {
        let Some(subject) = subject else {
            self.others.id(&digest);
            return;
        };
        let kind = kind.filter(|it| it.len() <= KIND).map(Into::into);
        let (referrers, added) = (self.by_subject.entry(subject).or_default(), Instant::now());
        referrers.insert(digest, Referrer { kind, added });
    }

    /// A listing may lack the referrers that were pushed since it began.
    fn drop_deleted(&mut self, listed: &HashSet<Digest>, began: Instant) {
        self.by_subject.retain(|_, referrers| {
            referrers.retain(|digest, it| it.added >= began || listed.contains(digest));
            !referrers.is_empty()
        });
    }

    fn unread(&self, listed: &HashSet<Digest>) -> Vec<Digest> {
        let referrers: HashSet<_> = self.by_subject.values().flat_map(BTreeMap::keys).collect();
        let is_unread = |it: &&Digest| self.others.find(it).is_none() && !referrers.contains(it);
        listed.iter().filter(is_unread).cloned().collect()
    }

    fn load(&mut self, saved: SavedSearch, listed: &HashSet<Digest>) {
        let referrers = saved.referrers.into_iter().map(|(of, it)| (Some(of), it));
        let all = referrers.chain(saved.others.into_iter().map(|it| (None, it)));
        for (subject, digest) in all.filter(|(_, it)| listed.contains(it)) {
            self.insert(digest, subject, None);
        }
    }

    fn save(&mut self, listed: &HashSet<Digest>) -> SavedSearch {
        self.unsaved = 0;
        let subjects = self.by_subject.iter();
        let referrers =
            subjects.flat_map(|(of, all)| all.keys().map(|it| (of.clone(), it.clone())));
        let others = listed.iter().filter(|it| self.others.find(it).is_some());
        SavedSearch {
            referrers: referrers.collect(),
            others: others.cloned().collect(),
        }
    }
}
