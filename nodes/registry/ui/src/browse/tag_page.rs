//! A page of a repository's tags, with what their manifests say.

use std::time::{Duration, SystemTime};

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{RegistryError, link_digest};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{DirectoryEntry, Optional as _, StorePath, layout};
use roadstead_tag_rules::subject_of;
use tokio::time::{Instant, timeout_at};

use super::tag_times::TagList;
use super::{Browser, ROWS};
use crate::{OrderNote, TagOrder, TagRow};

/// Manifests that one view reads at a time. Each takes four requests to a bucket.
const AT_ONCE: usize = 25;

/// Links in one call of the store, which a bucket reads at a time.
const LINKS: usize = 16;

/// A page that stands in for the order by time waits this long for manifests, unless they are in a bucket.
const MANIFESTS_WITHIN: Duration = Duration::from_millis(50);

/// Names among which a filter searches where tags are listed by name.
const FILTERED: usize = 100_000;

/// Tags with their rank among all tags.
#[derive(Debug)]
pub struct TagPage {
    pub tags: Vec<TagRow>,
    pub order: TagOrder,
    pub note: Option<OrderNote>,
}

/// The tags to show. A visitor gives one of the positions back, depending on the order of the page before.
#[derive(Debug, Default)]
pub struct TagQuery<'a> {
    /// Text that their names contain.
    pub filter: &'a str,
    /// The number of newer tags to skip.
    pub from: usize,
    /// The name after which the page begins.
    pub after: Option<&'a str>,
}

impl Browser {
    /// A page of tags, newest first. It does not wait for the times of many tags: it has those of an earlier visit, or
    /// else is ordered by name.
    pub async fn tag_page(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
    ) -> Result<TagPage, RegistryError> {
        if query.after.is_some() {
            return self.tags_by_name(name, query, None).await;
        }
        let kept = self.times.kept(name);
        let mut names = None;
        if !kept.as_ref().is_some_and(|list| list.is_fresh()) {
            let first = self.tag_names(name, None, self.times.few + 1).await?;
            if first.len() <= self.times.few
                && let Some(list) = self.times.current(name).await?
            {
                return self.tags_by_time(name, query, &list).await;
            }
            names = Some(first).filter(|_| query.filter.is_empty());
        }
        let (page, note) = match &kept {
            None => (
                self.tags_by_name(name, query, names).await?,
                OrderNote::Pending,
            ),
            Some(list) if list.is_too_long => (
                self.tags_by_name(name, query, None).await?,
                OrderNote::TooMany,
            ),
            Some(list) => {
                let (age, is_fresh) = (list.began.elapsed(), list.is_fresh());
                let page = self.tags_by_time(name, query, list).await?;
                (page, OrderNote::Kept { age, is_fresh })
            }
        };
        // After the page, with which it would compete.
        self.times.refresh(name);
        let note = Some(note);
        Ok(TagPage { note, ..page })
    }

    /// The first page as it is now, for a question to the visitor. By name, if the store cannot tell the times soon enough.
    pub async fn current_tag_page(&self, name: &Name) -> Result<TagPage, RegistryError> {
        let all = TagQuery::default();
        match self.times.current(name).await? {
            Some(list) if !list.is_too_long => self.tags_by_time(name, &all, &list).await,
            _ => self.tags_by_name(name, &all, None).await,
        }
    }

    /// Those of images that may be deleted. Empty if the store cannot tell them soon enough.
    pub async fn oldest_tags(&self, name: &Name, limit: usize) -> Vec<String> {
        let list = self.times.current(name).await.ok().flatten();
        let oldest = list.iter().flat_map(|list| list.tags.iter().rev());
        let oldest = oldest.filter(|(_, tag)| {
            subject_of(tag).is_none() && self.content.tags.check_deletable(name, tag).is_ok()
        });
        oldest.take(limit).map(|(_, tag)| tag.to_string()).collect()
    }

    /// Reads the times of the tags again: some were deleted.
    pub fn tags_changed(&self, name: &Name) {
        self.times.outdate(name);
    }

    async fn tags_by_time(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
        list: &TagList,
    ) -> Result<TagPage, RegistryError> {
        let matching = || {
            let all = list.tags.iter();
            all.filter(|(_, tag)| tag.as_str().contains(query.filter))
        };
        let shown = matching().skip(query.from).take(ROWS).cloned().collect();
        Ok(TagPage {
            tags: self.tag_rows(name, shown, None).await?,
            order: TagOrder::ByTime {
                before: query.from,
                all: matching().count(),
            },
            note: None,
        })
    }

    async fn tag_names(
        &self,
        name: &Name,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, RegistryError> {
        let directory = layout::tags(name);
        let names = self.backend.store.list(&directory, after, limit).await;
        Ok(names.optional()?.unwrap_or_default())
    }

    /// With the `first` names, the page is wanted at once.
    async fn tags_by_name(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
        first: Option<Vec<DirectoryEntry>>,
    ) -> Result<TagPage, RegistryError> {
        let limit = if query.filter.is_empty() {
            ROWS
        } else {
            FILTERED
        };
        let (mut names, within) = match first {
            Some(names) if self.backend.is_on_bucket() => (names, Some(Duration::ZERO)),
            Some(names) => (names, Some(MANIFESTS_WITHIN)),
            None => (self.tag_names(name, query.after, limit + 1).await?, None),
        };
        let mut next = (names.len() > limit).then(|| names[limit - 1].name.clone());
        names.truncate(limit);
        let matching = names
            .into_iter()
            .filter(|it| it.name.contains(query.filter));
        let matching = matching.filter_map(|entry| Some((None, entry.name.parse().ok()?)));
        let mut shown: Vec<(_, Tag)> = matching.take(ROWS + 1).collect();
        if shown.len() > ROWS {
            shown.truncate(ROWS);
            next = shown.last().map(|(_, tag)| tag.to_string());
        }
        Ok(TagPage {
            tags: self.tag_rows(name, shown, within).await?,
            order: TagOrder::ByName { next },
            note: None,
        })
    }

    /// Tags that were deleted since they were listed have no row. Manifests that take longer than `within` stay unread.
    async fn tag_rows(
        &self,
        name: &Name,
        tags: Vec<(Option<SystemTime>, Tag)>,
        within: Option<Duration>,
    ) -> Result<Vec<TagRow>, RegistryError> {
        let links: Vec<StorePath> = tags
            .iter()
            .map(|(_, tag)| layout::tag_current(name, tag))
            .collect();
        let (store, pulls) = (&self.backend.store, &self.content.pulls);
        let reads = links
            .chunks(LINKS)
            .map(|some| store.get_each(some, layout::LINK_LIMIT));
        let reads: Vec<_> = reads.collect();
        let (contents, ()) = tokio::join!(try_join_all(reads), pulls.reload());
        let contents = contents?.into_iter().flatten();
        let mut found: Vec<(_, Tag, Digest)> = Vec::with_capacity(tags.len());
        for (((pushed, tag), link), content) in tags.into_iter().zip(&links).zip(contents) {
            if let Some(digest) = link_digest(link, content)? {
                found.push((pushed, tag, digest));
            }
        }
        let deadline = within.map(|within| Instant::now() + within);
        let rows = found.into_iter().map(|(pushed, tag, digest)| async move {
            let summary = match deadline {
                None => Some(self.summary(name, &digest).await?),
                Some(deadline) if deadline <= Instant::now() => self.summaries.known(name, &digest),
                Some(deadline) => timeout_at(deadline, self.summary(name, &digest))
                    .await
                    .ok()
                    .transpose()?,
            };
            let (is_unread, summary) = (summary.is_none(), summary.unwrap_or_default());
            let pulled = summary
                .manifests
                .iter()
                .filter_map(|key| pulls.last_pull(*key));
            Ok::<_, RegistryError>(TagRow {
                pulled: pulled.max(),
                tag,
                digest,
                pushed,
                is_unread,
                kind: summary.kind.clone(),
                size: summary.size,
                platforms: summary.platforms.clone(),
            })
        });
        let rows: Vec<_> = rows.collect();
        stream::iter(rows).buffered(AT_ONCE).try_collect().await
    }
}
