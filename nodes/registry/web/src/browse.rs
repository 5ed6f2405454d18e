//! The data of the web UI. Everything is read from the store in pages, so that a view of a very large
//! registry costs about as much as that of a small one.

mod attachments;
mod blocked;
mod findings;
mod image;
mod image_list;
mod image_rows;
mod image_summary;
pub(crate) mod latest_count;
mod levels;
mod names;
mod parents;
pub(crate) mod removal;
mod search;
mod tag_page;
mod tag_times;
mod tagged_images;

use std::collections::BTreeSet;
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use std::vec::IntoIter;

use futures::future::BoxFuture;
use futures::stream::{Buffered, Iter, TryCollect};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_content::{
    Backend, Cause, ChangeListener, Content, ContentChange, RegistryError, RepositorySubjects,
};
use roadstead_images::{Findings, UsageReport};
use roadstead_oci::{Digest, Name};
use roadstead_quotas::UsageCounter;
use roadstead_replication::Records;
use roadstead_repository::{last_change, tag_names, tag_names_of_each};
use roadstead_storage_driver::{DirectoryEntry, Driver, StorePath, layout};
use roadstead_tag_rules::is_attachment;
use roadstead_util::{Freshness, Reading, Refreshed};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::views::repositories::{Amount, RepositoryRow};
use attachments::StoredReport;
use image_list::ImageList;
use image_summary::ImageSummary;
use names::RememberedNames;
use tag_page::AFTER_ATTACHMENTS;
use tag_times::TagTimes;

pub(crate) use tag_page::{DueTags, TagQuery};

/// Rows of each list.
pub(crate) const ROWS: usize = 100;

/// Views that are made at a time: pulls have the rest of the machine.
const VIEWS: usize = 4;

/// The longest wait for a turn while other visitors' views are rendered.
const WITHIN: Duration = Duration::from_secs(10);

/// Tags of a repository that are counted for the list of repositories.
const COUNTED_TAGS: usize = 1000;

/// Repositories whose referrers, untagged images and due tags are remembered. Each may take some megabytes.
const REPOSITORIES: usize = 16;

/// Summaries of images that are remembered: about ten megabytes.
const SUMMARIES: NonZeroUsize = NonZeroUsize::new(20_000).expect("more than none");

/// Counts of reports that are remembered, of about 200 bytes each.
const REPORTS: usize = 20_000;

/// Platforms whose indexes are remembered.
const PLATFORMS: usize = 64;

/// Time that a visitor waits for a reading.
const WAIT: Duration = Freshness::WAIT;

/// Readings of one kind at a time. A visit that finds no room leaves the reading to a later one.
const READINGS: usize = 8;

/// A cache that is refreshed in the background. `what` names its content in the warning after a failed read.
fn refreshed<K: Hash + Eq + Clone, V: Send + Sync + 'static>(
    what: &str,
    keys: usize,
) -> Refreshed<K, V> {
    let warning = format!("the web UI could not read {what}; the next visit tries again");
    Refreshed::new(keys, READINGS).with_warning(&warning)
}

/// Runs a few reads at a time, and returns their results in order.
fn read_all<T, F: Future<Output = Result<T, RegistryError>>>(
    reads: impl IntoIterator<Item = F>,
) -> TryCollect<Buffered<Iter<IntoIter<F>>>, Vec<T>> {
    // The compiler cannot prove a future `Send` that keeps the caller's closure.
    let reads = stream::iter(Vec::from_iter(reads));
    reads.buffered(image_rows::AT_ONCE).try_collect()
}

/// Collects the data for the views of one repository.
pub(crate) struct RepositoryReader {
    name: Name,
    content: Arc<Content>,
    times: Arc<TagTimes>,
    browser: Arc<Browser>,
}

impl RepositoryReader {
    fn backend(&self) -> &Backend {
        &self.content.backend
    }

    /// The link by which the repository contains a manifest.
    fn link(&self, manifest: &Digest) -> StorePath {
        layout::revision_link(&self.name, manifest)
    }

    fn store(&self) -> &dyn Driver {
        &*self.backend().store
    }
}

/// Lists and searches repositories, and keeps what views remember between visits.
#[derive(Debug)]
pub(crate) struct Browser {
    backend: Backend,
    content: Arc<Content>,
    times: Arc<TagTimes>,
    /// By repository as well, since a manifest is only readable in a repository that contains it.
    summaries: Mutex<LruCache<(Name, Digest), Arc<ImageSummary>>>,
    /// The images that a revision of the blocklist does not block.
    unblocked: Mutex<LruCache<(Name, Digest), u64>>,
    subjects: Refreshed<Name, Option<Arc<RepositorySubjects>>>,
    untagged: Refreshed<Name, ImageList>,
    /// What retention removes next. The key says whether the list is that of untagged images, and in a bucket has a hash of the tags.
    due: Refreshed<(Name, bool, Option<u64>), DueTags>,
    /// By repository as well, since a blob is only readable in a repository that contains it.
    reports: Refreshed<(Name, Digest), StoredReport>,
    /// The images that have a manifest as a part.
    parents: Refreshed<(Name, Digest), Findings>,
    names: RememberedNames,
    deleted: Refreshed<(), BTreeSet<Name>>,
    views: Semaphore,
    pub counter: Arc<UsageCounter>,
    sizes: Refreshed<(), UsageReport>,
}

impl Browser {
    pub(crate) fn new(content: &Arc<Content>, records: &Records) -> Self {
        let backend = content.backend.clone();
        Self {
            times: Arc::new(TagTimes::new(content, records)),
            summaries: Mutex::new(LruCache::new(SUMMARIES)),
            unblocked: Mutex::new(LruCache::new(SUMMARIES)),
            subjects: refreshed("signatures and other referrers", REPOSITORIES),
            untagged: refreshed("untagged images", REPOSITORIES),
            due: refreshed("the decisions of retention", REPOSITORIES),
            reports: refreshed("a vulnerability report", REPORTS),
            parents: refreshed("the indexes of a platform", PLATFORMS),
            names: RememberedNames::new(content),
            deleted: refreshed("the deleted repositories", 1),
            views: Semaphore::new(VIEWS),
            sizes: Refreshed::new(1, 1).with_warning(UsageCounter::FAILED),
            counter: Arc::new(UsageCounter::new(Arc::clone(&backend.store))),
            backend,
            content: Arc::clone(content),
        }
    }

    pub(crate) fn reader(self: &Arc<Self>, name: &Name) -> RepositoryReader {
        RepositoryReader {
            name: name.clone(),
            content: Arc::clone(&self.content),
            times: Arc::clone(&self.times),
            browser: Arc::clone(self),
        }
    }

    /// Tags or images were deleted: the next visit reads them again.
    pub(crate) fn tags_changed(&self, name: &Name) {
        self.times.outdate(name);
        self.untagged.forget(name);
        self.names.forget();
    }

    /// Waits until a view may be made. Drop the permit before the response is sent, at the client's pace.
    pub(crate) async fn begin_view(&self) -> Result<SemaphorePermit<'_>, RegistryError> {
        match timeout(WITHIN, self.views.acquire()).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(RegistryError::Busy("the web UI is busy")),
        }
    }

    /// The last sizes of all repositories. Old ones are counted again, for which a view waits this long.
    pub(crate) async fn sizes(&self, wait: Duration) -> Option<Arc<UsageReport>> {
        let counter = Arc::clone(&self.counter);
        let count = Box::pin(async move { counter.count().await });
        let counted = self.sizes.read_unless(&(), Reading::is_fresh, wait, count);
        let _logged_or_unfinished = counted.await;
        self.sizes.last(&()).map(|it| Arc::clone(&it.value))
    }

    /// The repositories that only have a history, and whether that list is current. `None` until it is first read.
    pub(crate) async fn deleted_repositories(&self) -> (Option<Arc<BTreeSet<Name>>>, bool) {
        let reader = self.content.image_reader();
        let read = Box::pin(async move { reader.deleted_repositories().await });
        self.deleted.get((), Freshness::Now, read).await
    }

    /// Whether the repository has or had manifests.
    pub(crate) async fn is_repository(&self, name: &Name) -> Result<bool, RegistryError> {
        self.backend.exists(&layout::manifests(name)).await
    }

    /// Counts the tags of images, given the first names. The tags of signatures sort together, and may fill that listing.
    async fn count_tags(
        &self,
        name: &Name,
        first: Vec<DirectoryEntry>,
    ) -> Result<Amount, RegistryError> {
        let amount = |names: &[DirectoryEntry]| Amount {
            counted: names.iter().filter(|it| !is_attachment(&it.name)).count(),
            more: names.len() >= COUNTED_TAGS,
        };
        let before = amount(&first);
        let Some(last) = first
            .last()
            .filter(|_| before.more && before.counted < first.len())
        else {
            return Ok(before);
        };

        let is_among_attachments = last.name.starts_with("sha256-") && is_attachment(&last.name);
        let after = if is_among_attachments {
            AFTER_ATTACHMENTS
        } else {
            &last.name
        };
        let later = tag_names(&*self.backend.store, name, Some(after), COUNTED_TAGS).await?;
        let later = amount(&later);
        Ok(Amount {
            counted: before.counted + later.counted,
            more: later.more,
        })
    }

    /// The rows of repositories, in the same order.
    pub(crate) async fn repository_rows(
        &self,
        names: Vec<Name>,
        usage: &UsageReport,
    ) -> Result<Vec<RepositoryRow>, RegistryError> {
        let tags = tag_names_of_each(&*self.backend.store, &names, COUNTED_TAGS).await?;
        let counts = names.iter().zip(tags);
        let counts = read_all(counts.map(|(name, first)| self.count_tags(name, first))).await?;

        let mut rows = Vec::with_capacity(names.len());
        // Buckets have no times of directories, so the other repositories are skipped after the first without one.
        let mut has_times = true;
        for (name, tags) in names.into_iter().zip(counts) {
            let changed = if has_times {
                last_change(&*self.backend.store, &name).await?
            } else {
                None
            };
            has_times = changed.is_some();
            let usage = usage.repositories.get(&name);
            rows.push(RepositoryRow {
                size: usage.map(|usage| usage.bytes),
                name,
                tags,
                changed: changed.or_else(|| usage?.pushed),
            });
        }
        Ok(rows)
    }
}

/// Visitors see their own deletions, and new repositories, at once. Other changes appear with the next reading, so that a busy repository is not
/// read all the time.
impl ChangeListener for Browser {
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()> {
        if let ContentChange::Tags(context, _) = change {
            if context.cause == Cause::WebDeletion {
                self.tags_changed(&context.repository);
            } else {
                self.names.expect(&context.repository);
            }
        }
        Box::pin(async {})
    }
}
