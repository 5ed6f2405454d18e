//! The data of the web UI. Everything is read from the store in pages, so that a view of a very large
//! registry costs about as much as that of a small one.

mod attachments;
mod findings;
mod image;
mod image_list;
mod image_rows;
mod image_summary;
pub(crate) mod latest_count;
mod levels;
mod manifest;
mod own_images;
pub(crate) mod removal;
mod search;
mod tag_page;
mod tag_times;
mod tagged_images;

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_content::{
    Backend, Cause, ChangeListener, Content, ContentChange, RegistryError, RepositorySubjects,
    UsageCounter, UsageReport,
};
use roadstead_oci::{Digest, Name};
use roadstead_replication::Records;
use roadstead_repository::{last_change, tag_names_of_each};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::is_attachment;
use roadstead_util::{Freshness, Reading, Refreshed};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::views::repositories::{Amount, RepositoryRow};
use attachments::StoredReport;
use image_list::ImageList;
use image_summary::ImageSummaries;
pub(crate) use levels::RepositoryLevel;
use tag_times::TagTimes;

pub(crate) use search::SearchResult;
pub(crate) use tag_page::{DueTags, TagQuery};

/// Rows of each list.
pub(crate) const ROWS: usize = 100;

/// Views that are made at a time: pulls have the rest of the machine.
const VIEWS: usize = 4;

/// Time that a visitor waits for others.
const WITHIN: Duration = Duration::from_secs(10);

/// Tags of a repository that are counted for the list of repositories.
const COUNTED_TAGS: usize = 1000;

/// Repositories whose referrers, untagged images and due tags are remembered. Each may take some megabytes.
const REPOSITORIES: usize = 16;

/// Counts of reports that are remembered, of about 200 bytes each.
const REPORTS: usize = 2000;

/// Time that a visitor waits for a reading.
const WAIT: Duration = Freshness::WAIT;

/// Readings of one kind at a time. A visit that finds no room leaves the reading to a later one.
const READINGS: usize = 8;

/// `what` is for the log.
fn refreshed<K: Hash + Eq + Clone, V: Send + Sync + 'static>(
    what: &str,
    keys: usize,
) -> Refreshed<K, V> {
    let warning = format!("the web UI could not read {what}; the next visit tries again");
    Refreshed::new(keys, READINGS).with_warning(&warning)
}

/// Collects the data of views.
#[derive(Debug)]
pub(crate) struct Browser {
    backend: Backend,
    content: Arc<Content>,
    times: Arc<TagTimes>,
    summaries: ImageSummaries,
    subjects: Refreshed<Name, Option<Arc<RepositorySubjects>>>,
    untagged: Refreshed<Name, ImageList>,
    /// Of the tagged images, and with `true` of the untagged ones. In a bucket also by the fingerprint of the tags.
    due: Refreshed<(Name, bool, Option<u64>), DueTags>,
    /// By repository as well, since a blob is only readable in a repository that contains it.
    reports: Refreshed<(Name, Digest), StoredReport>,
    views: Semaphore,
    pub counter: Arc<UsageCounter>,
    sizes: Refreshed<(), UsageReport>,
}

impl Browser {
    pub(crate) fn new(content: &Arc<Content>, records: &Records) -> Self {
        let backend = content.backend.clone();
        Self {
            times: Arc::new(TagTimes::new(content, records)),
            summaries: ImageSummaries::default(),
            subjects: refreshed("signatures and other referrers", REPOSITORIES),
            untagged: refreshed("untagged images", REPOSITORIES),
            due: refreshed("the decisions of retention", REPOSITORIES),
            reports: refreshed("a vulnerability report", REPORTS),
            views: Semaphore::new(VIEWS),
            sizes: Refreshed::new(1, 1).with_warning(UsageCounter::FAILED),
            counter: Arc::new(UsageCounter::new(Arc::clone(&backend.store))),
            backend,
            content: Arc::clone(content),
        }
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

    /// Whether the repository has or had manifests.
    pub(crate) async fn is_repository(&self, name: &Name) -> Result<bool, RegistryError> {
        self.backend.exists(&layout::manifests(name)).await
    }

    /// The rows of repositories, in the same order.
    pub(crate) async fn repository_rows(
        &self,
        names: Vec<Name>,
        usage: &UsageReport,
    ) -> Result<Vec<RepositoryRow>, RegistryError> {
        let tags = tag_names_of_each(&*self.backend.store, &names, COUNTED_TAGS).await?;
        let counts = tags.iter().map(|tags| Amount {
            counted: tags.iter().filter(|it| !is_attachment(&it.name)).count(),
            more: tags.len() >= COUNTED_TAGS,
        });
        let counts: Vec<Amount> = counts.collect();
        drop(tags);
        let mut rows = Vec::with_capacity(names.len());
        // Buckets have no times of directories, so one question is enough there.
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

/// Visitors see their own deletions at once. Other changes appear with the next reading, so that a busy repository is not
/// read all the time.
impl ChangeListener for Browser {
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()> {
        if let ContentChange::Tags(update, _) = change
            && update.origin.cause == Cause::WebDeletion
        {
            self.tags_changed(update.name);
        }
        Box::pin(async {})
    }
}
