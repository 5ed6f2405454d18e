//! The data of the web UI. Everything is read from the store in pages, so that a view of a very large
//! registry costs about as much as that of a small one.

mod attachments;
mod image;
mod image_list;
mod image_rows;
mod image_summary;
pub(crate) mod latest_count;
mod levels;
mod manifest;
mod own_images;
mod recent;
pub(crate) mod removal;
mod search;
mod tag_page;
mod tag_times;
mod tagged_images;

use std::sync::Arc;
use std::time::Duration;

use roadstead_content::{
    Backend, Content, RegistryError, RepositorySubjects, UsageCounter, UsageReport, UsageTracker,
};
use roadstead_oci::{Digest, Name};
use roadstead_replication::Records;
use roadstead_repository::{last_change, tag_names_of_each};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::is_attachment;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::{Amount, RepositoryRow};
use attachments::StoredReport;
use image_list::ImageList;
use image_summary::ImageSummaries;
pub use levels::RepositoryLevel;
use recent::Recent;
use tag_times::TagTimes;

pub use search::SearchResult;
pub use tag_page::{DueTags, TagQuery};

/// Rows of each list.
pub const ROWS: usize = 100;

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

/// Collects the data of views.
#[derive(Debug)]
pub struct Browser {
    backend: Backend,
    content: Arc<Content>,
    times: TagTimes,
    summaries: ImageSummaries,
    subjects: Recent<Name, Option<Arc<RepositorySubjects>>>,
    untagged: Recent<Name, ImageList>,
    /// Of the tagged images, and with `true` of the untagged ones. In a bucket also by the fingerprint of the tags.
    due: Recent<(Name, bool, Option<u64>), DueTags>,
    /// By repository as well, since a blob is only readable in a repository that contains it.
    reports: Recent<(Name, Digest), StoredReport>,
    views: Semaphore,
    pub usage: UsageTracker,
}

impl Browser {
    pub fn new(content: &Arc<Content>, records: &Records) -> Self {
        let backend = content.backend.clone();
        Self {
            times: TagTimes::new(content, records),
            summaries: ImageSummaries::default(),
            subjects: Recent::new("signatures and other referrers", REPOSITORIES),
            untagged: Recent::new("untagged images", REPOSITORIES),
            due: Recent::new("the decisions of retention", REPOSITORIES),
            reports: Recent::new("a vulnerability report", REPORTS),
            views: Semaphore::new(VIEWS),
            usage: UsageTracker::new(UsageCounter::new(Arc::clone(&backend.store))),
            backend,
            content: Arc::clone(content),
        }
    }

    /// Waits until a view may be made. Drop the permit before the response is sent, at the client's pace.
    pub async fn begin_view(&self) -> Result<SemaphorePermit<'_>, RegistryError> {
        match timeout(WITHIN, self.views.acquire()).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(RegistryError::Busy("the web UI is busy")),
        }
    }

    /// Whether the repository has or had manifests.
    pub async fn is_repository(&self, name: &Name) -> Result<bool, RegistryError> {
        self.backend.exists(&layout::manifests(name)).await
    }

    /// The rows of repositories, in the same order.
    pub async fn repository_rows(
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
