//! Searching repositories by a part of their names, and images by a tag or by any digest in them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use parking_lot::Mutex;
use roadstead_content::RegistryError;
use roadstead_images::{ImageFinder, Page, RepositoryFilter, SoughtDigest};
use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::revisions_like;
use roadstead_storage_driver::{StorePath, layout};
use tokio::time::{Instant, timeout};

use super::{Browser, ROWS};
use crate::search_query::SearchQuery;
use crate::views::repositories::Listing;

/// A search without an index reads every name. After this time it shows what it found, and can be continued.
const WITHIN: Duration = Duration::from_secs(2);

/// The time for tags and digests, if a word has found repositories: it was probably meant as their name.
const BESIDE_NAMES: Duration = Duration::from_millis(200);

/// Listings at a time.
const AT_ONCE: usize = 16;

/// Manifests of one repository that are shown for the beginning of a digest.
const SAME_BEGINNING: usize = 3;

/// Begins the position of a search that has passed the names, and looks for images.
const IN_IMAGES: char = ':';

/// Decides about a repository by its name.
type NameTest<'a> = &'a (dyn Fn(&Name) -> bool + Sync);

/// Passes matching repositories, and remembers them, since a search that takes too long has no other result.
struct SearchFilter<'a> {
    matches: NameTest<'a>,
    shown: &'a dyn RepositoryFilter,
    seen: Mutex<SeenRepositories>,
}

struct SeenRepositories {
    matching: Vec<Name>,
    last: String,
}

impl RepositoryFilter for SearchFilter<'_> {
    fn has(&self, name: &Name) -> bool {
        let is_match = (self.matches)(name) && self.shown.has(name);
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

const SHOWN_DIGITS: usize = 12;

impl Browser {
    /// The results after `after`. Images are found only in repositories that pass `may_pull`, too.
    pub(crate) async fn search(
        &self,
        query: &SearchQuery,
        after: &str,
        shown: &dyn RepositoryFilter,
        may_pull: &(dyn Fn(&Name) -> bool + Sync),
    ) -> Result<Listing, RegistryError> {
        let mut found = Box::pin(self.search_as_typed(query, after, shown, may_pull)).await?;
        // A host without a dot or a port looks like a namespace, so the first attempt took it for one.
        if after.is_empty()
            && found.repositories.is_empty()
            && !found.has_images()
            && let Some(name) = query.after_short_host()
            && shown.has(&name)
            && may_pull(&name)
            && self.is_repository(&name).await?
        {
            let finder = self.finder(query, &mut found).await;
            let named = std::slice::from_ref(&name);
            self.add_images(named, query, finder.as_ref(), &mut found)
                .await?;
            if !found.has_images() {
                found.repositories.push(name);
            }
        }
        Ok(found)
    }

    async fn search_as_typed(
        &self,
        query: &SearchQuery,
        after: &str,
        shown: &dyn RepositoryFilter,
        may_pull: NameTest<'_>,
    ) -> Result<Listing, RegistryError> {
        let by_name = |name: &Name| query.matches(name);
        let readable = |name: &Name| (query.is_word || query.matches(name)) && may_pull(name);
        if let Some(after) = after.strip_prefix(IN_IMAGES) {
            return self
                .search_images(query, after, shown, &readable, WITHIN)
                .await;
        }
        if query.wants_image() && after.is_empty() {
            // A whole reference needs no walk through the registry.
            let mut named = query.exact_names();
            named.retain(|name| shown.has(name) && may_pull(name));
            if !named.is_empty() {
                let mut found = Listing::default();
                let finder = self.finder(query, &mut found).await;
                self.add_images(&named, query, finder.as_ref(), &mut found)
                    .await?;
                if found.has_images() {
                    return Ok(found);
                }
            }

            let found = self
                .search_images(query, "", shown, &readable, WITHIN)
                .await?;
            if found.has_images()
                || !found.gaps.is_empty()
                || found.next.is_some()
                || query.name.is_empty()
            {
                return Ok(found);
            }
        }
        if let Some(found) = self.search_remembered_names(query, after, shown) {
            return Ok(found);
        }

        let names = self.search_names(after, shown, &by_name).await?;
        if !query.is_word || !query.names_image() || names.next.is_some() {
            return Ok(names);
        }
        let within = if names.repositories.is_empty() {
            WITHIN
        } else {
            BESIDE_NAMES
        };
        Ok(Listing {
            repositories: names.repositories,
            ..self
                .search_images(query, "", shown, &readable, within)
                .await?
        })
    }

    /// `None` also if no name matches: "none found" must not come from an outdated list.
    fn search_remembered_names(
        &self,
        query: &SearchQuery,
        after: &str,
        shown: &dyn RepositoryFilter,
    ) -> Option<Listing> {
        let names = self.names.get()?;
        let is_match =
            |name: &&Name| name.as_str() > after && query.matches(name) && shown.has(name);
        let matching = names.iter().filter(is_match).take(ROWS + 1);
        let page = Page::cut(matching.cloned().collect(), ROWS);
        let last = page.items.last()?.to_string();

        // The word was probably meant as a name. Trying it as a tag costs a request for each repository.
        let skips_images = !page.more && query.is_word && query.names_image();
        let next = if skips_images {
            Some(IN_IMAGES.to_string())
        } else {
            page.more.then_some(last)
        };
        Some(Listing {
            repositories: page.items,
            next,
            is_partial: skips_images,
            is_remembered: true,
            ..Listing::default()
        })
    }

    async fn search_names(
        &self,
        after: &str,
        shown: &dyn RepositoryFilter,
        matches: NameTest<'_>,
    ) -> Result<Listing, RegistryError> {
        let filter = SearchFilter {
            matches,
            shown,
            seen: Mutex::new(SeenRepositories {
                matching: Vec::new(),
                last: after.to_owned(),
            }),
        };
        let catalog = &self.content.catalog;
        let found = timeout(WITHIN, catalog.list_below(None, after, ROWS, &filter)).await;
        if let Ok(page) = found {
            let page = page?;
            let last = page.items.last().filter(|_| page.more);
            return Ok(Listing {
                next: last.map(ToString::to_string),
                repositories: page.items,
                ..Listing::default()
            });
        }
        let SeenRepositories { matching, last } = filter.seen.into_inner();
        Ok(Listing {
            repositories: matching,
            next: Some(last),
            is_partial: true,
            ..Listing::default()
        })
    }

    async fn search_images(
        &self,
        query: &SearchQuery,
        after: &str,
        shown: &dyn RepositoryFilter,
        matches: NameTest<'_>,
        within: Duration,
    ) -> Result<Listing, RegistryError> {
        let began = Instant::now();
        let mut result = Listing::default();
        let finder = self.finder(query, &mut result).await;

        // The search for a layer reads every manifest, so it looks at the time more often.
        let step = if finder.is_some() { AT_ONCE } else { ROWS };
        let mut last = after.to_owned();
        loop {
            let names = self.search_names(&last, shown, matches).await?;
            let mut steps = names.repositories.chunks(step);
            let mut next = names.next.clone();
            while let Some(some) = steps.next() {
                self.add_images(some, query, finder.as_ref(), &mut result)
                    .await?;
                if steps.len() > 0 && (is_full(&result) || began.elapsed() >= within) {
                    next = some.last().map(ToString::to_string);
                    break;
                }
            }

            let Some(next) = next else {
                return Ok(result);
            };
            last = next;
            if is_full(&result) || began.elapsed() >= within {
                result.is_partial = !is_full(&result);
                result.next = Some(format!("{IN_IMAGES}{last}"));
                return Ok(result);
            }
        }
    }

    /// `None` unless the query has a digest: a whole one, or the digits that pages show.
    async fn finder(&self, query: &SearchQuery, result: &mut Listing) -> Option<ImageFinder> {
        let sought = match (&query.digest, &query.digest_beginning) {
            (Some(digest), _) => SoughtDigest(digest.to_string()),
            // Other words, such as the hash of a commit, are not worth reading each manifest.
            (None, Some(digits)) if digits.len() == SHOWN_DIGITS || !query.is_word => {
                SoughtDigest(format!("sha256:{digits}"))
            }
            (None, _) => return None,
        };
        let store = Arc::clone(&self.backend.store);
        let manifests = self.content.manifests.reader.clone();

        let (finder, gap) = Box::pin(ImageFinder::new(store, manifests, Some(sought))).await;
        result.gaps.extend(gap);
        Some(finder)
    }

    async fn add_images(
        &self,
        names: &[Name],
        query: &SearchQuery,
        finder: Option<&ImageFinder>,
        result: &mut Listing,
    ) -> Result<(), RegistryError> {
        result.images.extend(self.images_in(names, query).await?);

        if let Some(finder) = finder {
            let mut found = Box::pin(finder.search(names)).await;
            result.containing.append(&mut found.images);
            result.gaps.append(&mut found.gaps);
        }
        Ok(())
    }

    async fn images_in(
        &self,
        names: &[Name],
        query: &SearchQuery,
    ) -> Result<Vec<(Name, Reference)>, RegistryError> {
        let mut candidates = Vec::new();
        for names in names.chunks(AT_ONCE) {
            let digests = try_join_all(names.iter().map(|it| self.digests_like(it, query))).await?;
            for (name, digests) in names.iter().zip(digests) {
                let tag = query.tag.clone().map(Reference::Tag);
                let references = tag
                    .into_iter()
                    .chain(digests.into_iter().map(Reference::Digest));
                candidates.extend(references.map(|reference| (name.clone(), reference)));
            }
        }
        let links = candidates.iter().map(|(name, reference)| match reference {
            Reference::Tag(tag) => layout::tag_current(name, tag),
            Reference::Digest(digest) => layout::revision_link(name, digest),
        });
        let links: Vec<StorePath> = links.collect();
        let exist = self.backend.store.which_exist(&links).await?;
        let found = candidates.into_iter().zip(exist);
        Ok(found
            .filter_map(|(image, exists)| exists.then_some(image))
            .collect())
    }

    /// The digests that the query may mean in a repository.
    async fn digests_like(
        &self,
        name: &Name,
        query: &SearchQuery,
    ) -> Result<Vec<Digest>, RegistryError> {
        Ok(match &query.digest_beginning {
            Some(hex) => revisions_like(&*self.backend.store, name, hex, SAME_BEGINNING).await?,
            None => query.digest.iter().cloned().collect(),
        })
    }
}

fn is_full(page: &Listing) -> bool {
    page.images.len().max(page.containing.len()) >= ROWS
}
