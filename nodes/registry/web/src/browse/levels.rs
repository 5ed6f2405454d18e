//! Repositories as a tree: the names directly below a namespace, a page at a time.

use roadstead_content::RegistryError;
use roadstead_images::RepositoryFilter;
use roadstead_oci::Name;

use super::{Browser, ROWS};
use crate::views::repositories::{Amount, Folder, Listing};

/// Repositories that are read together. A namespace with more is counted up to here and skipped.
const BATCH: usize = 25;

/// Sorts after all names below a namespace.
const LAST: char = '~';

impl Browser {
    /// The entries below a namespace and after `after`: all repositories, if they fit on one page, else one level of
    /// the tree.
    pub(crate) async fn level(
        &self,
        namespace: Option<&Name>,
        after: &str,
        shown: &dyn RepositoryFilter,
    ) -> Result<Listing, RegistryError> {
        let catalog = &self.content.catalog;
        if after.is_empty() {
            let all = catalog.list_below(namespace, "", ROWS, shown).await?;
            if !all.more {
                return Ok(Listing {
                    repositories: all.items,
                    ..Listing::default()
                });
            }
        }
        let beginning = namespace.map_or_else(String::new, |namespace| format!("{namespace}/"));
        let (mut level, mut last) = (Listing::default(), after.to_owned());
        loop {
            let rows = level.folders.len() + level.repositories.len();
            if rows >= ROWS {
                level.next = Some(last);
                return Ok(level);
            }
            let page = catalog
                .list_below(namespace, &last, BATCH.min(ROWS - rows), shown)
                .await?;
            for name in page.items {
                name.as_str().clone_into(&mut last);
                level.add(&beginning, name);
            }
            if !page.more {
                return Ok(level);
            }
            if let Some(folder) = level.open_folder(&last) {
                let rest = catalog.list_below(Some(&folder.namespace), &last, 1, shown);
                folder.repositories.more = !rest.await?.items.is_empty();
                last = format!("{}/{LAST}", folder.namespace);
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

impl Listing {
    fn add(&mut self, beginning: &str, name: Name) {
        let rest = name.as_str().strip_prefix(beginning).unwrap_or_default();
        let Some((component, _)) = rest.split_once('/') else {
            self.repositories.push(name);
            return;
        };
        let Ok(namespace) = format!("{beginning}{component}").parse::<Name>() else {
            return;
        };
        match self.folders.last_mut() {
            Some(folder) if folder.namespace == namespace => folder.repositories.counted += 1,
            _ => self.folders.push(Folder {
                namespace,
                repositories: Amount {
                    counted: 1,
                    more: false,
                },
            }),
        }
    }

    /// The folder that contains this repository, which was added last.
    fn open_folder(&mut self, name: &str) -> Option<&mut Folder> {
        let folder = self.folders.last_mut()?;
        let rest = name.strip_prefix(folder.namespace.as_str())?;
        rest.starts_with('/').then_some(folder)
    }
}
