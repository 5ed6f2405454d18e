//! Counts the content of repositories. A later count lists them again, and reads only new manifests.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use futures::future::try_join_all;
use parking_lot::Mutex;
use roadstead_config::Config;
use roadstead_oci::{Digest, Manifest, Name, NamePatterns, References};
use roadstead_repository::{read_revisions, tag_names};
use roadstead_storage_driver::{Driver, Intercepted, ListedTree, StoreError, layout};
use roadstead_tag_rules::is_attachment;
use tokio::sync::Semaphore;

use roadstead_images::{
    ContentId, ContentSizes, ImageReader, ManifestReader, NamespaceShare, RegistryError,
    RepositoryFilter, RepositoryNames, SpaceUsage, UsageReport,
};

/// Manifests that a count reads at a time, in all its repositories; and sizes that are looked up at a time for each.
pub(super) const MANIFESTS_AT_ONCE: usize = 32;
const SIZES_AT_ONCE: usize = 8;

type ManifestSizes = Arc<[(ContentId, u64)]>;

#[derive(Debug)]
pub struct UsageCounter {
    /// The counts of one listing also share their records. A server reads them anew for each count.
    shared_images: Option<OnceLock<Arc<ImageReader>>>,
    pub(super) store: Arc<dyn Driver>,
    pub(super) reader: ManifestReader,
    /// The content of each manifest, itself included, if the store has all of it.
    known: Arc<Mutex<HashMap<ContentId, ManifestSizes>>>,
    /// `None` counts all repositories.
    pub(super) within: Option<NamePatterns>,
    reads: Semaphore,
}

impl RepositoryFilter for UsageCounter {
    fn has(&self, name: &Name) -> bool {
        self.within.as_ref().is_none_or(|within| within.has(name))
    }

    fn may_have(&self, beginning: &str) -> bool {
        let within = self.within.as_ref();
        within.is_none_or(|within| within.may_have(beginning))
    }
}

fn is_below(name: &Name, namespace: &Name) -> bool {
    let rest = name.as_str().strip_prefix(namespace.as_str());
    rest.is_some_and(|rest| rest.starts_with('/'))
}

/// A sum in which shared content counts once.
#[derive(Default)]
struct DistinctSum {
    usage: SpaceUsage,
    content: ContentSizes,
}

impl DistinctSum {
    fn add_content(&mut self, content: impl Iterator<Item = (ContentId, u64)>) {
        for (id, bytes) in content {
            if self.content.insert(id, bytes).is_none() {
                self.usage.bytes += bytes;
            }
        }
    }

    fn add(&mut self, other: &Self) {
        self.add_content(other.content.iter().map(|(id, bytes)| (*id, *bytes)));
        self.usage.manifests += other.usage.manifests;
        self.usage.tags += other.usage.tags;
        self.usage.attachments += other.usage.attachments;
        self.usage.pushed = self.usage.pushed.max(other.usage.pushed);
    }
}

impl UsageCounter {
    /// The log message for a failed count.
    pub const FAILED: &str = "could not count the space of repositories";

    /// Counts all repositories.
    pub fn new(store: Arc<dyn Driver>) -> Self {
        Self {
            shared_images: None,
            reader: ManifestReader::uncached(Arc::clone(&store)),
            store,
            known: Arc::default(),
            within: None,
            reads: Semaphore::new(MANIFESTS_AT_ONCE),
        }
    }

    /// A counter with the same memory that sees only these repositories, as if there were no others.
    #[must_use]
    pub fn within(&self, repositories: Option<NamePatterns>) -> Self {
        Self {
            shared_images: self.shared_images.clone(),
            known: Arc::clone(&self.known),
            within: repositories,
            ..Self::new(Arc::clone(&self.store))
        }
    }

    /// For a single report. It lists a bucket once, and all its counts see the storage as it was then.
    pub async fn of_one_listing(mut store: Arc<dyn Driver>) -> Result<Self, StoreError> {
        for root in [layout::repositories(), layout::blobs()] {
            let tree = ListedTree::read(&*store, &root).await?;
            store = Arc::new(Intercepted::with(store, tree));
        }
        Ok(Self {
            shared_images: Some(OnceLock::new()),
            ..Self::new(store)
        })
    }

    pub(super) fn image_reader(
        &self,
        manifests: &ManifestReader,
        config: &Config,
    ) -> Arc<ImageReader> {
        let new = || Arc::new(ImageReader::new(&self.store, manifests, config));
        self.shared_images
            .as_ref()
            .map_or_else(new, |shared| Arc::clone(shared.get_or_init(new)))
    }

    pub async fn count(&self) -> Result<UsageReport, RegistryError> {
        let mut names = RepositoryNames::new(None, "");
        let (mut report, mut total) = (UsageReport::default(), DistinctSum::default());
        // Names come in byte order, so the repositories of a namespace follow each other.
        let mut open: Vec<(Name, DistinctSum)> = Vec::new();
        let mut at_top = BTreeMap::<Name, DistinctSum>::new();
        while let Some(batch) = names.next_batch(&*self.store, self).await? {
            let counts = try_join_all(batch.iter().map(|it| self.count_repository(it))).await?;
            let counts = batch.into_iter().zip(counts);
            for (name, counted) in counts.filter(|(_, it)| it.usage.manifests > 0) {
                open.retain(|(namespace, _)| is_below(&name, namespace));
                let ends = name.as_str().match_indices('/').skip(open.len());
                let entered = ends.filter_map(|(end, _)| name.as_str().get(..end)?.parse().ok());
                open.extend(entered.map(|namespace| (namespace, DistinctSum::default())));
                for (namespace, sum) in &mut open {
                    sum.add(&counted);
                    report.namespaces.insert(namespace.clone(), sum.usage);
                }
                at_top.entry(name.namespace()).or_default().add(&counted);
                total.add(&counted);
                report.repositories.insert(name, counted.usage);
            }
        }

        if self.within.is_none() {
            let mut known = self.known.lock();
            known.retain(|id, _| total.content.contains_key(id));
        }
        report.shares = shares(at_top, &report);
        (report.total, report.content) = (total.usage, total.content);
        Ok(report)
    }

    async fn count_repository(&self, name: &Name) -> Result<DistinctSum, RegistryError> {
        let tags = tag_names(&*self.store, name, None, usize::MAX);
        let (manifests, tags) = tokio::try_join!(read_revisions(&*self.store, name), tags)?;
        let mut sum = DistinctSum::default();
        sum.usage.manifests = manifests.len();
        sum.usage.pushed = manifests.iter().filter_map(|(_, pushed)| *pushed).max();
        sum.usage.tags = tags.len();
        sum.usage.attachments = tags
            .into_iter()
            .filter(|it| is_attachment(&it.name))
            .count();
        for some in manifests.chunks(MANIFESTS_AT_ONCE) {
            let read = some.iter().map(|(it, _)| self.content_of(it, &sum.content));
            let read = try_join_all(read).await?;
            sum.add_content(read.iter().flat_map(|it| it.iter().copied()));
            // Cached files are read without a wait, and requests share this thread.
            tokio::task::yield_now().await;
        }
        Ok(sum)
    }

    /// The sizes of a manifest and of the content that it references.
    pub(super) async fn content_of(
        &self,
        digest: &Digest,
        known: &ContentSizes,
    ) -> Result<ManifestSizes, RegistryError> {
        if let Some(content) = self.known.lock().get(&ContentId::of(digest)) {
            return Ok(Arc::clone(content));
        }
        let _permit = self.reads.acquire().await;
        let Some(bytes) = self.reader.bytes(digest).await? else {
            return Ok(Arc::default());
        };
        let own = (ContentId::of(digest), bytes.len() as u64);
        let referenced = match Manifest::parse(&bytes, None) {
            Ok(manifest) => children(&manifest),
            // A manifest that only another registry accepts still takes space.
            Err(_) => References::of(&bytes).blobs,
        };
        drop(bytes);
        let sizes = stored_sizes(&*self.store, &referenced, known).await?;
        let content: ManifestSizes = sizes.into_iter().chain([own]).collect();
        // Remembers the sizes only if all referenced blobs exist: a mirror fetches layers later.
        if content.len() > referenced.len() {
            self.known.lock().insert(own.0, Arc::clone(&content));
        }
        Ok(content)
    }
}

/// Divides the content of each namespace by whether another one has it, too.
fn shares(
    namespaces: BTreeMap<Name, DistinctSum>,
    report: &UsageReport,
) -> BTreeMap<Name, NamespaceShare> {
    let mut holders = HashMap::<ContentId, usize>::new();
    for id in namespaces.values().flat_map(|sum| sum.content.keys()) {
        *holders.entry(*id).or_default() += 1;
    }

    let mut shares = BTreeMap::<Name, NamespaceShare>::new();
    for (namespace, sum) in namespaces {
        let share = shares.entry(namespace).or_default();
        for (id, bytes) in sum.content {
            match holders.get(&id) {
                Some(1) => share.own += bytes,
                _ => share.shared += bytes,
            }
        }
    }
    for name in report.repositories.keys() {
        shares.entry(name.namespace()).or_default().repositories += 1;
    }
    shares
}

/// The digests that a manifest references, each once.
pub(super) fn children(manifest: &Manifest) -> Vec<Digest> {
    let children = manifest.children().into_iter();
    let mut digests: Vec<Digest> = children.map(|it| it.descriptor().digest.clone()).collect();
    digests.sort_unstable();
    digests.dedup();
    digests
}

/// The sizes of those blobs that exist. The store tells them: a manifest may state any size.
pub(super) async fn stored_sizes(
    store: &dyn Driver,
    digests: &[Digest],
    known: &ContentSizes,
) -> Result<Vec<(ContentId, u64)>, StoreError> {
    let mut sizes = Vec::with_capacity(digests.len() + 1);
    for digests in digests.chunks(SIZES_AT_ONCE) {
        let found = digests
            .iter()
            .map(|digest| stored_size(store, digest, known));
        sizes.extend(try_join_all(found).await?.into_iter().flatten());
    }
    Ok(sizes)
}

async fn stored_size(
    store: &dyn Driver,
    digest: &Digest,
    known: &ContentSizes,
) -> Result<Option<(ContentId, u64)>, StoreError> {
    let id = ContentId::of(digest);
    if let Some(bytes) = known.get(&id) {
        return Ok(Some((id, *bytes)));
    }
    let stat = store.stat_optional(&layout::blob_data(digest)).await?;
    Ok(stat.map(|stat| (id, stat.size)))
}
