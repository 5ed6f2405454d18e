//! Searching repositories by a part of their names.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_content::{RegistryError, RepositoryFilter};
use roadstead_oci::Name;
use tokio::time::timeout;

use super::{Browser, ROWS};

/// A search without an index reads every name. After this time it shows what it found, and can be continued.
const WITHIN: Duration = Duration::from_secs(2);

/// The result of a search.
#[derive(Debug)]
pub struct SearchResult {
    pub repositories: Vec<Name>,
    /// Where the search can be continued.
    pub next: Option<String>,
    /// Whether it ended before it had seen all repositories, or a full page.
    pub is_partial: bool,
}

/// Passes matching repositories, and remembers them, since a search that takes too long has no other result.
struct SearchFilter<'a> {
    text: String,
    shown: &'a dyn RepositoryFilter,
    seen: Mutex<SeenRepositories>,
}

#[derive(Default)]
struct SeenRepositories {
    matching: Vec<Name>,
    last: String,
}

impl RepositoryFilter for SearchFilter<'_> {
    fn has(&self, name: &Name) -> bool {
        let is_match = name.as_str().contains(&self.text) && self.shown.has(name);
        let mut seen = self.seen.lock();
        name.as_str().clone_into(&mut seen.last);
        if is_match {
            seen.matching.push(name.clone());
        }
        is_match
    }

    fn may_have(&self, beginning: &str) -> bool {
        self.shown.may_have(beginning)
    }
}

impl Browser {
    /// Repositories after `after` with this text in their names.
    pub async fn search(
        &self,
        text: &str,
        after: &str,
        shown: &dyn RepositoryFilter,
    ) -> Result<SearchResult, RegistryError> {
        let filter = SearchFilter {
            text: text.to_lowercase(),
            shown,
            seen: Mutex::default(),
        };
        let catalog = &self.content.catalog;
        let found = timeout(WITHIN, catalog.list_below(None, after, ROWS, &filter)).await;
        if let Ok(page) = found {
            let page = page?;
            let last = page.items.last().filter(|_| page.more);
            return Ok(SearchResult {
                next: last.map(ToString::to_string),
                repositories: page.items,
                is_partial: false,
            });
        }
        let SeenRepositories { matching, last } = filter.seen.into_inner();
        Ok(SearchResult {
            repositories: matching,
            next: Some(if last.is_empty() {
                after.to_owned()
            } else {
                last
            }),
            is_partial: true,
        })
    }
}
