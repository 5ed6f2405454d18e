//! Lists of tags and referrers: the mirrored registry knows them, and without it the store has a part.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_content::ReferrersQuery;
use roadstead_images::Page;
use roadstead_oci::{Descriptor, Name, Tag};
use roadstead_upstream::{PullError, retry_limited};
use roadstead_util::SingleFlight;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::upstream_health::WAIT_WITH_CACHED;
use super::{MirroredRepository, RequestedContent, WAIT_AT_LIMIT, WAIT_WITHOUT_CACHED, stopping};
use crate::error::MirrorError;

/// Time that a client waits for a registry that has just failed to respond.
const WAIT_IN_OUTAGE: Duration = Duration::from_secs(1);

/// Time for `/v2/` after a list has failed. With the wait for the list, it is below the 30 s that clients wait.
const WAIT_FOR_ROOT: Duration = Duration::from_secs(3);

/// Most lists have arrived after this time, and cost no request for `/v2/`. With the wait for that, it is below the 5 s
/// in which cached content is served.
const ASK_ROOT_AFTER: Duration = Duration::from_millis(500);

/// Time for all pages of a list of tags: the longest list, at one page a second.
const LISTING_TIMEOUT: Duration = Duration::from_mins(10);

/// Lists of tags that are read at a time, and that are kept. Each may take tens of megabytes.
const LISTS_AT_ONCE: usize = 8;

/// Time for which a list of tags serves a client's further pages, or its next attempt.
const KEPT_FOR: Duration = Duration::from_mins(1);

/// Time for which a list that came too late waits for its first client. Update checkers come back after some minutes.
const UNREAD_FOR: Duration = Duration::from_mins(15);

/// All tags of a repository, in lexical order.
type TagList = Arc<[Tag]>;

/// The lists of tags of one mirrored registry.
pub(super) struct TagLists {
    calls: SingleFlight<Name, Result<TagList, PullError>>,
    slots: Semaphore,
    kept: Mutex<VecDeque<KeptList>>,
    /// The last list arrived, but later than clients of cached content wait.
    is_slow: AtomicBool,
}

struct KeptList {
    repository: Name,
    tags: TagList,
    expires: Instant,
    /// It took longer than clients wait, so it also serves a first page.
    is_late: bool,
}

impl Default for TagLists {
    fn default() -> Self {
        Self {
            calls: SingleFlight::default(),
            slots: Semaphore::new(LISTS_AT_ONCE),
            kept: Mutex::default(),
            is_slow: AtomicBool::new(false),
        }
    }
}

impl TagLists {
    fn kept(&self, repository: &Name, is_first_page: bool) -> Option<TagList> {
        let mut kept = self.kept.lock();
        let now = Instant::now();
        kept.retain(|list| now < list.expires);

        let list = kept
            .iter_mut()
            .rfind(|list| list.repository == *repository)?;
        list.expires = list.expires.min(now + KEPT_FOR);
        (list.is_late || !is_first_page).then(|| Arc::clone(&list.tags))
    }

    fn keep(&self, repository: &Name, tags: &TagList, is_late: bool) {
        let mut kept = self.kept.lock();
        // A further page of a kept list must not extend its life.
        if kept.iter().any(|list| Arc::ptr_eq(&list.tags, tags)) {
            return;
        }

        kept.retain(|list| list.repository != *repository);
        if kept.len() >= LISTS_AT_ONCE {
            kept.pop_front();
        }
        kept.push_back(KeptList {
            repository: repository.clone(),
            tags: Arc::clone(tags),
            expires: Instant::now() + if is_late { UNREAD_FOR } else { KEPT_FOR },
            is_late,
        });
    }
}

impl MirroredRepository {
    /// At most `limit` tags after `last`.
    pub async fn tags(&self, last: Option<&str>, limit: usize) -> Result<Page<Tag>, MirrorError> {
        let lists = &self.mirror.tag_lists;
        let listed = if let Some(kept) = lists.kept(&self.name, last.is_none()) {
            Ok(kept)
        } else {
            tokio::select! {
                biased;
                listed = Box::pin(self.wait_for_list(self.upstream_tags())) => listed,
                Some(page) = Box::pin(self.stored_tags_if_silent(last, limit)) => return Ok(page),
            }
        };
        let tags = match listed {
            Ok(tags) => tags,
            Err(error) => return self.stored_tags(last, limit, error).await,
        };

        // One tag beyond the limit shows whether another page follows.
        let first = tags.partition_point(|tag| Some(tag.as_str()) <= last);
        let mut items: BTreeSet<_> = tags[first..]
            .iter()
            .take(limit.saturating_add(1))
            .cloned()
            .collect();

        // A tag that the upstream has withdrawn is still served. Without the storage it is not, so that failure counts for nothing.
        let mut has_more_stored = false;
        if let Ok(stored) = self.content().tags.list(&self.name, last, limit).await {
            items.extend(stored.items);
            has_more_stored = stored.more;
        }

        let page = Page::cut(items.into_iter().collect(), limit);
        let more = limit > 0 && (has_more_stored || page.more);
        if more {
            lists.keep(&self.name, &tags, false);
        }
        Ok(Page { more, ..page })
    }

    /// The store's tags, if the mirrored registry does not respond at all. The time that a list takes cannot show that,
    /// since it may have many pages. `None`: the client waits for the list.
    async fn stored_tags_if_silent(&self, last: Option<&str>, limit: usize) -> Option<Page<Tag>> {
        let mirror = &self.mirror;
        if mirror.health.is_slow() || mirror.tag_lists.is_slow.load(Ordering::Relaxed) {
            return None;
        }

        sleep(ASK_ROOT_AFTER).await;
        let root = timeout(WAIT_WITH_CACHED, Box::pin(mirror.upstream.is_down())).await;
        // Only a timeout shows silence. After a quick failure, the request for the list decides.
        if root.is_ok() {
            return None;
        }

        let page = self
            .content()
            .tags
            .list(&self.name, last, limit)
            .await
            .ok()?;
        if !self.can_stand_in(&page, last, limit).await {
            return None;
        }

        // The registry does not count as silent if it has answered another request meanwhile.
        self.record_delay();
        mirror.health.is_silent().then_some(page)
    }

    /// The store's tags stand in if the mirrored registry lacks the repository, or is down.
    async fn stored_tags(
        &self,
        last: Option<&str>,
        limit: usize,
        error: PullError,
    ) -> Result<Page<Tag>, MirrorError> {
        if let Ok(page) = self.content().tags.list(&self.name, last, limit).await
            && (error.is_answer()
                || (self.can_stand_in(&page, last, limit).await && self.is_down(&error).await))
        {
            return Ok(page);
        }
        Err(self.pull_error(&RequestedContent::Tags, error))
    }

    /// Whether this page of the store may be served in an outage. An empty list would claim that the repository has no
    /// tags, and a client that has the registry's first pages must not get the store's rest.
    async fn can_stand_in(&self, page: &Page<Tag>, last: Option<&str>, limit: usize) -> bool {
        match last.map(str::parse::<Tag>) {
            None => !page.items.is_empty() || limit == 0,
            Some(Ok(last)) => {
                let tagged = self.content().backend.tagged(&self.name, &last).await;
                tagged.is_ok_and(|digest| digest.is_some())
            }
            Some(Err(_no_tag)) => false,
        }
    }

    /// Whether this failure of a list is that of the whole registry. A load balancer before it then answers with 5xx,
    /// or with a maintenance page.
    async fn is_down(&self, error: &PullError) -> bool {
        match error {
            PullError::Unavailable(_) => true,
            PullError::Failed(_) | PullError::RateLimited { .. } | PullError::Invalid(_) => {
                let asked = timeout(WAIT_FOR_ROOT, Box::pin(self.mirror.upstream.is_down())).await;
                asked.unwrap_or_else(|_elapsed| !self.mirror.health.is_slow())
            }
            _ => false,
        }
    }

    /// Concurrent callers share the requests.
    async fn upstream_tags(&self) -> Result<TagList, PullError> {
        let this = self.clone();
        let calls = &self.mirror.tag_lists.calls;
        let tasks = &self.mirror.shared.downloads.tasks;

        let spawn = |task| tasks.spawn("mirrored list", task);
        let call = || async move { this.request_tags().await };
        let listed = calls.join(self.name.clone(), spawn, call);
        listed.wait().await.unwrap_or_else(|| Err(stopping()))
    }

    async fn request_tags(&self) -> Result<TagList, PullError> {
        let lists = &self.mirror.tag_lists;
        let began = Instant::now();

        let listing = async {
            let _slot = lists.slots.acquire().await;
            let request = || self.mirror.upstream.tags(&self.upstream);
            let listed = retry_limited(WAIT_AT_LIMIT, request).await;
            self.record_result(&"list of tags", &listed);
            listed
        };
        let listed = self.within(LISTING_TIMEOUT, listing).await;

        let is_slow = listed.is_ok() && began.elapsed() >= WAIT_WITH_CACHED;
        lists.is_slow.store(is_slow, Ordering::Relaxed);

        let tags = TagList::from(listed?);
        // The client that asked for this list has stopped waiting. Its next attempt gets the kept one.
        if began.elapsed() >= WAIT_WITHOUT_CACHED {
            lists.keep(&self.name, &tags, true);
        }
        Ok(tags)
    }

    /// A registry that has just failed to respond gets little time.
    pub(super) async fn wait_for_list<T>(
        &self,
        listing: impl Future<Output = Result<T, PullError>>,
    ) -> Result<T, PullError> {
        if !self.mirror.health.is_silent() {
            return self.within(WAIT_WITHOUT_CACHED, listing).await;
        }

        let silent = |_elapsed| Err(PullError::Unavailable("it failed a moment ago".to_owned()));
        timeout(WAIT_IN_OUTAGE, listing)
            .await
            .unwrap_or_else(silent)
    }
}

/// A page of the stored referrers and of those that another registry lists.
pub fn merged_referrers(
    stored: Page<Descriptor>,
    listed: Vec<Descriptor>,
    query: ReferrersQuery<'_>,
) -> Page<Descriptor> {
    let has_wanted_type = |referrer: &Descriptor| {
        let kind = query.artifact_type;
        kind.is_none_or(|kind| referrer.artifact_type.as_deref() == Some(kind))
    };
    let is_after_last = |referrer: &Descriptor| {
        query
            .last
            .is_none_or(|last| *referrer.digest.to_string() > *last)
    };

    // Entries after the last stored one come with the next page, or the client would skip the store's further entries.
    let end = if stored.more {
        stored.items.last().map(|last| last.digest.to_string())
    } else {
        None
    };

    let mut by_digest: BTreeMap<String, Descriptor> = listed
        .into_iter()
        .filter(|referrer| has_wanted_type(referrer) && is_after_last(referrer))
        .chain(stored.items)
        .map(|referrer| (referrer.digest.to_string(), referrer))
        .collect();

    let found = by_digest.len();
    if let Some(end) = end {
        by_digest.retain(|digest, _| *digest <= end);
    }
    let more = stored.more || by_digest.len() < found;

    let mut page = Page::cut(by_digest.into_values().collect(), query.limit);
    page.more |= more;
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_list_waits_for_the_next_poll() {
        let lists = TagLists::default();
        let name = "a/b".parse().unwrap();
        lists.keep(&name, &TagList::from(Vec::new()), true);

        tokio::time::advance(5 * KEPT_FOR).await;
        assert!(lists.kept(&name, true).is_some());
        tokio::time::advance(KEPT_FOR).await;
        assert!(lists.kept(&name, true).is_none());
    }
}
