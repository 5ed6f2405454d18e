//! A page of a repository's tags, with what their manifests say.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{RegistryError, link_digest};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{StorePath, layout};
use roadstead_tag_rules::subject_of;

use super::{Browser, ROWS};
use crate::{TagOrder, TagRow};

/// Manifests that one view reads at a time.
const AT_ONCE: usize = 8;

/// Names among which a filter searches where tags are listed by name.
const FILTERED: usize = 100_000;

/// Tags with their rank among all tags.
#[derive(Debug)]
pub struct TagPage {
    pub tags: Vec<TagRow>,
    pub order: TagOrder,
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
    /// A page of tags, newest first. By name, if the store cannot tell their times soon enough.
    pub async fn tag_page(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
    ) -> Result<TagPage, RegistryError> {
        let newest_first = match query.after {
            Some(_) => None,
            None => self.times.newest_first(name).await?,
        };
        let Some(list) = newest_first else {
            return self.tags_by_name(name, query).await;
        };
        let matching = || {
            let all = list.tags.iter();
            all.filter(|(_, tag)| tag.as_str().contains(query.filter))
        };
        let shown = matching().skip(query.from).take(ROWS).cloned().collect();
        Ok(TagPage {
            tags: self.tag_rows(name, shown).await?,
            order: TagOrder::ByTime {
                before: query.from,
                all: matching().count(),
            },
        })
    }

    /// Those of images that may be deleted. Empty if the store cannot tell them soon enough.
    pub async fn oldest_tags(&self, name: &Name, limit: usize) -> Vec<String> {
        let list = self.times.newest_first(name).await.ok().flatten();
        let oldest = list.iter().flat_map(|list| list.tags.iter().rev());
        let oldest = oldest.filter(|(_, tag)| {
            subject_of(tag).is_none() && self.content.tags.check_deletable(name, tag).is_ok()
        });
        oldest.take(limit).map(|(_, tag)| tag.to_string()).collect()
    }

    /// Reads the times of the tags again: some were deleted.
    pub fn tags_changed(&self, name: &Name) {
        self.times.forget(name);
    }

    async fn tags_by_name(
        &self,
        name: &Name,
        query: &TagQuery<'_>,
    ) -> Result<TagPage, RegistryError> {
        let limit = if query.filter.is_empty() {
            ROWS
        } else {
            FILTERED
        };
        let page = self.content.tags.list(name, query.after, limit).await?;
        let last = page.items.last().filter(|_| page.more).cloned();
        let matching = page.items.into_iter();
        let matching = matching.filter(|tag| tag.as_str().contains(query.filter));
        let mut shown: Vec<Tag> = matching.take(ROWS + 1).collect();
        let next = if shown.len() > ROWS {
            shown.truncate(ROWS);
            shown.last().cloned()
        } else {
            last
        };
        let shown = shown.into_iter().map(|tag| (None, tag)).collect();
        Ok(TagPage {
            tags: self.tag_rows(name, shown).await?,
            order: TagOrder::ByName {
                next: next.map(|tag| tag.to_string()),
            },
        })
    }

    /// Tags that were deleted since they were listed have no row.
    async fn tag_rows(
        &self,
        name: &Name,
        tags: Vec<(Option<std::time::SystemTime>, Tag)>,
    ) -> Result<Vec<TagRow>, RegistryError> {
        let links: Vec<StorePath> = tags
            .iter()
            .map(|(_, tag)| layout::tag_current(name, tag))
            .collect();
        let store = &self.backend.store;
        let contents = store.get_each(&links, layout::LINK_LIMIT).await?;
        let mut found: Vec<(_, Tag, Digest)> = Vec::with_capacity(tags.len());
        for (((pushed, tag), link), content) in tags.into_iter().zip(&links).zip(contents) {
            if let Some(digest) = link_digest(link, content)? {
                found.push((pushed, tag, digest));
            }
        }
        let pulls = &self.content.pulls;
        pulls.reload().await;
        let rows = found.into_iter().map(|(pushed, tag, digest)| async move {
            let summary = self.summary(name, &digest).await?;
            let pulled = summary
                .manifests
                .iter()
                .filter_map(|key| pulls.last_pull(*key));
            Ok::<_, RegistryError>(TagRow {
                pulled: pulled.max(),
                tag,
                digest,
                pushed,
                kind: summary.kind.clone(),
                size: summary.size,
                platforms: summary.platforms.clone(),
            })
        });
        let rows: Vec<_> = rows.collect();
        stream::iter(rows).buffered(AT_ONCE).try_collect().await
    }
}
