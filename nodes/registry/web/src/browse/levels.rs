//! Repositories as a tree: the names directly below a namespace, a page at a time.

use futures::FutureExt as _;
use roadstead_content::RegistryError;
use roadstead_images::{CatalogEntry, Page, RepositoryFilter};
use roadstead_oci::Name;
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use super::{Browser, ROWS};
use crate::views::repositories::{Amount, Folder, Listing};

/// A namespace's repositories are counted up to here. In a bucket, each costs a request.
const COUNTED: usize = 10;

/// Sorts after all names below a namespace.
const LAST: char = '~';

/// A page of one level.
#[derive(Default)]
struct Level {
    listing: Listing,
    /// The counted repositories of its folders.
    counted: Vec<Name>,
}

impl Browser {
    /// The entries below a namespace and after `after`: all repositories, if they fit on one page, else one level of
    /// the tree.
    pub(crate) async fn level(
        &self,
        namespace: Option<&Name>,
        after: &str,
        shown: &dyn RepositoryFilter,
    ) -> Result<Listing, RegistryError> {
        let Level { listing, counted } = self.read_level(namespace, after, shown).await?;

        let folders = listing.folders.iter();
        let uncounted = folders.filter(|folder| folder.repositories.more).count();
        let at_least = listing.repositories.len() + counted.len() + uncounted;
        if !after.is_empty() || listing.next.is_some() || at_least > ROWS {
            return Ok(listing);
        }

        let mut repositories = if uncounted == 0 {
            [listing.repositories, counted].concat()
        } else {
            let catalog = &self.content.catalog;
            let all = catalog.list_below(namespace, "", ROWS, shown).await?;
            if all.more {
                return Ok(listing);
            }
            all.items
        };
        repositories.sort_unstable();
        Ok(Listing {
            repositories,
            ..Listing::default()
        })
    }

    async fn read_level(
        &self,
        namespace: Option<&Name>,
        after: &str,
        shown: &dyn RepositoryFilter,
    ) -> Result<Level, RegistryError> {
        let catalog = &self.content.catalog;
        let mut level = Level::default();
        let mut last = after.to_owned();

        // A namespace in which the visitor sees nothing takes no row.
        loop {
            let free_rows = ROWS - level.rows();
            let page = catalog
                .list_level(namespace, &last, free_rows, shown)
                .await?;

            let mut namespaces = Vec::new();
            for entry in page.items {
                match entry {
                    CatalogEntry::Repository(name) => {
                        last = name.to_string();
                        level.listing.repositories.push(name);
                    }
                    CatalogEntry::Namespace(name) => {
                        last = format!("{name}/{LAST}");
                        namespaces.push(name);
                    }
                }
            }

            let counts = namespaces
                .iter()
                .map(|name| catalog.list_below(Some(name), "", COUNTED, shown));
            let counts = run_side_by_side(ITEMS_AT_ONCE, counts).boxed().await?;
            for (name, below) in namespaces.into_iter().zip(counts) {
                level.add_folder(name, below);
            }

            if !page.more || level.rows() == ROWS {
                level.listing.next = page.more.then_some(last);
                return Ok(level);
            }
        }
    }

    /// Whether the visitor sees repositories below this name.
    pub(crate) async fn has_children(
        &self,
        name: &Name,
        shown: &dyn RepositoryFilter,
    ) -> Result<bool, RegistryError> {
        let below = self.content.catalog.list_below(Some(name), "", 1, shown);
        Ok(!below.await?.items.is_empty())
    }
}

impl Level {
    fn rows(&self) -> usize {
        self.listing.folders.len() + self.listing.repositories.len()
    }

    fn add_folder(&mut self, namespace: Name, below: Page<Name>) {
        if below.items.is_empty() {
            return;
        }

        let repositories = Amount {
            counted: below.items.len(),
            more: below.more,
        };
        self.listing.folders.push(Folder {
            namespace,
            repositories,
        });
        self.counted.extend(below.items);
    }
}
