//! Listing repositories, in byte order of their names, a page at a time.
//!
//! Directories nest as names do, but `a-b` sorts before `a/b` and after `a`. So the walk orders its pending directories by
//! the first name that each can contain, and reads the first few concurrently.

use std::collections::BTreeMap;
use std::sync::Arc;

use roadstead_oci::{Name, NamePatterns};
use roadstead_storage_driver::{
    DirectoryEntry, Driver, Optional as _, StoreError, StorePath, layout,
};

use crate::error::RegistryError;
use crate::memory_budget::{Slot, Slots};
use crate::page::Page;

/// Directory entries in memory for each level of names.
const PAGE: usize = 1000;

/// A directory with this entry is a repository.
const MANIFESTS: &str = "_manifests";

/// Directories that are read together, ahead of their order.
const AHEAD: usize = 64;

/// Entries that are read of each directory. A repository has three. A namespace with more needs a listing of its own.
const FEW: usize = 128;

/// Repositories that any walk reads side by side.
const REPOSITORIES_AT_ONCE: usize = 16;

/// The list of repositories: `/v2/_catalog`.
#[derive(Debug)]
pub struct Catalog {
    pub store: Arc<dyn Driver>,
    /// Bounds the number of long lists that are made at a time.
    pub slots: Arc<Slots>,
}

impl Catalog {
    /// At most `limit` repositories after `last` that pass the filter.
    pub async fn list(
        &self,
        last: &str,
        limit: usize,
        shown: &dyn RepositoryFilter,
    ) -> Result<Page<Name>, RegistryError> {
        self.list_below(None, last, limit, shown).await
    }

    /// The same for the repositories whose names begin with that of a namespace and a slash.
    pub async fn list_below(
        &self,
        namespace: Option<&Name>,
        last: &str,
        limit: usize,
        shown: &dyn RepositoryFilter,
    ) -> Result<Page<Name>, RegistryError> {
        let slot = self.slots.long_list();
        repositories(&*self.store, (namespace, last), limit, shown, &slot).await
    }

    /// As [`list_below`](Self::list_below), but it enters no further namespace.
    pub async fn list_level(
        &self,
        namespace: Option<&Name>,
        last: &str,
        limit: usize,
        shown: &dyn RepositoryFilter,
    ) -> Result<Page<CatalogEntry>, RegistryError> {
        let slot = self.slots.long_list();
        let names = (namespace, last);
        page(&*self.store, names, Reach::OneLevel, limit, shown, &slot).await
    }
}

/// A name in one level of the catalog. It may be both a repository and a namespace, and then comes twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogEntry {
    Repository(Name),
    /// It has directories. Whether any repository in them passes the filter is not known.
    Namespace(Name),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    OneLevel,
    AllLevels,
}

/// At most `limit` repositories of a store after `last` that pass the filter, in a namespace or in all.
async fn repositories(
    store: &dyn Driver,
    names: (Option<&Name>, &str),
    limit: usize,
    shown: &dyn RepositoryFilter,
    slot: &Slot<'_>,
) -> Result<Page<Name>, RegistryError> {
    let Page { items, more } = page(store, names, Reach::AllLevels, limit, shown, slot).await?;
    let names = items.into_iter().filter_map(|entry| match entry {
        CatalogEntry::Repository(name) => Some(name),
        CatalogEntry::Namespace(_) => None,
    });
    let items = names.collect();
    Ok(Page { items, more })
}

async fn page(
    store: &dyn Driver,
    (namespace, last): (Option<&Name>, &str),
    reach: Reach,
    limit: usize,
    shown: &dyn RepositoryFilter,
    slot: &Slot<'_>,
) -> Result<Page<CatalogEntry>, RegistryError> {
    let prefix = namespace.map_or_else(String::new, |it| format!("{it}/"));
    let steps = BTreeMap::new();
    let mut walk = CatalogWalk {
        store,
        last,
        reach,
        shown,
        steps,
    };
    if limit > 0 && walk.enters(&prefix) {
        walk.add_listing(&prefix);
    }
    let (mut found, mut directories_read) = (Vec::new(), 0);
    while found.len() <= limit
        && let Some((key, step)) = walk.steps.pop_first()
    {
        match step {
            Step::Found(name) if shown.has(&name) => found.push(CatalogEntry::Repository(name)),
            Step::Found(_hidden) => {}
            Step::Namespace(name) => found.push(CatalogEntry::Namespace(name)),
            Step::List { prefix, after } => walk.list(prefix, after).await?,
            Step::Read(directory) => {
                let ahead = (limit - found.len()).min(AHEAD - 1);
                directories_read += walk.read((key, directory), ahead).await?;
            }
        }
        // A long walk needs a slot. Even a short page can take long, if the client sees only a few of many repositories.
        if directories_read > PAGE {
            slot.acquire().await?;
        }
    }
    Ok(Page::cut(found, limit))
}

/// Iterates over all repositories, or those below a namespace, for background work.
#[derive(Debug)]
pub struct RepositoryNames {
    namespace: Option<Name>,
    listed: std::vec::IntoIter<Name>,
    /// Where the next page begins; `None` after the last one.
    last: Option<String>,
}

impl RepositoryNames {
    pub fn new(namespace: Option<Name>, last: &str) -> Self {
        Self {
            namespace,
            listed: Vec::new().into_iter(),
            last: Some(last.to_owned()),
        }
    }

    pub async fn next(
        &mut self,
        store: &dyn Driver,
        wanted: &dyn RepositoryFilter,
    ) -> Result<Option<Name>, RegistryError> {
        if let (0, Some(last)) = (self.listed.len(), &self.last) {
            let (slots, names) = (Slots::new(), (self.namespace.as_ref(), last.as_str()));
            let page = repositories(store, names, PAGE, wanted, &slots.long_list()).await?;
            self.last = page.items.last().filter(|_| page.more).map(Name::to_string);
            self.listed = page.items.into_iter();
        }
        Ok(self.listed.next())
    }

    /// The next repositories, to be read side by side.
    pub async fn next_batch(
        &mut self,
        store: &dyn Driver,
        wanted: &dyn RepositoryFilter,
    ) -> Result<Option<Vec<Name>>, RegistryError> {
        let first = self.next(store, wanted).await?;
        let more = self.listed.by_ref().take(REPOSITORIES_AT_ONCE - 1);
        Ok(first.map(|first| std::iter::once(first).chain(more).collect()))
    }
}

/// The repositories that a client may see.
pub trait RepositoryFilter: Send + Sync {
    /// Whether to list this repository. A page calls it once for each repository, in the order of their names.
    fn has(&self, name: &Name) -> bool;

    /// Whether a repository whose name begins like this may pass.
    fn may_have(&self, _beginning: &str) -> bool {
        true
    }

    /// Whether a directory that cannot be listed counts as a repository. Otherwise it fails the page.
    fn has_unreadable(&self) -> bool {
        false
    }
}

impl<F: Fn(&Name) -> bool + Send + Sync> RepositoryFilter for F {
    fn has(&self, name: &Name) -> bool {
        self(name)
    }
}

impl RepositoryFilter for NamePatterns {
    fn has(&self, name: &Name) -> bool {
        Self::has(self, name)
    }

    fn may_have(&self, beginning: &str) -> bool {
        Self::may_have(self, beginning)
    }
}

struct CatalogWalk<'a> {
    store: &'a dyn Driver,
    last: &'a str,
    reach: Reach,
    shown: &'a dyn RepositoryFilter,
    /// The pending steps. Each key is a lower bound for the names that its step can find.
    steps: BTreeMap<String, Step>,
}

enum Step {
    Found(Name),
    /// A walk of one level does not enter it.
    Namespace(Name),
    /// A directory that may be the repository of its key, and may contain others.
    Read(StorePath),
    /// A page of a large directory. The prefix of its names is empty or ends with a slash.
    List {
        prefix: String,
        after: Option<String>,
    },
}

impl CatalogWalk<'_> {
    /// Whether the page may have names with this prefix.
    fn enters(&self, prefix: &str) -> bool {
        // `~` sorts after each character of a name, so a `last` of `<prefix>~` skips the whole namespace.
        format!("{prefix}~").as_str() > self.last && self.shown.may_have(prefix)
    }

    fn add_directories(&mut self, prefix: &str, entries: impl Iterator<Item = String>) {
        for name in entries.map(|entry| format!("{prefix}{entry}")) {
            if (name.as_str() > self.last || self.enters(&format!("{name}/")))
                && name.len() <= Name::MAX_LEN
                && self.shown.may_have(&name)
                && let Ok(directory) = layout::repositories().join(&name)
            {
                self.steps.insert(name, Step::Read(directory));
            }
        }
    }

    /// The listing begins after the entry that leads to `last`.
    fn add_listing(&mut self, prefix: &str) {
        let rest = self.last.strip_prefix(prefix);
        let after = rest.and_then(|rest| rest.split('/').next());
        self.add_directories(prefix, after.into_iter().flat_map(entries_before));
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        self.steps
            .insert(prefix.clone(), Step::List { prefix, after });
    }

    async fn list(&mut self, prefix: String, after: Option<String>) -> Result<(), StoreError> {
        let directory = match prefix.strip_suffix('/') {
            Some(namespace) => layout::repositories().join(namespace)?,
            None => layout::repositories(),
        };
        let entries = self.store.list(&directory, after.as_deref(), PAGE).await;
        let entries = entries.optional()?.unwrap_or_default();
        let after = entries.get(PAGE - 1).map(|end| end.name.clone());
        self.add_directories(&prefix, entries.into_iter().filter_map(repository_part));
        if let Some(end) = &after {
            let key = format!("{prefix}{end}\0");
            self.steps.insert(key, Step::List { prefix, after });
        }
        Ok(())
    }

    /// Reads a directory together with those of the next steps, and returns their number.
    async fn read(
        &mut self,
        first: (String, StorePath),
        ahead: usize,
    ) -> Result<usize, StoreError> {
        let (mut names, mut directories) = (vec![first.0], vec![first.1]);
        for (name, step) in self.steps.iter().take(ahead) {
            if let Step::Read(directory) = step {
                names.push(name.clone());
                directories.push(directory.clone());
            }
        }
        // Lets other requests run, and ends the walk when its client has left, even if the store never makes it wait.
        tokio::task::yield_now().await;
        let lists = match self.store.list_each(&directories, FEW).await {
            Err(error) if self.shown.has_unreadable() && !error.is_outage() => {
                let name = names.remove(0);
                if !names.is_empty() {
                    return Box::pin(self.read((name, directories.remove(0)), 0)).await;
                }
                tracing::warn!(%error, "could not list the repositories below {name}");
                let found = name.parse().ok().filter(|_| name.as_str() > self.last);
                self.steps.extend(found.map(|it| (name, Step::Found(it))));
                return Ok(1);
            }
            lists => lists?,
        };
        for (name, entries) in names.into_iter().zip(lists) {
            self.steps.remove(&name);
            let end = entries.get(FEW - 1);
            if let Ok(repository) = name.parse::<Name>()
                && name.as_str() > self.last
                && (entries.iter().any(|entry| entry.name == MANIFESTS)
                    || (end.is_some_and(|end| end.name.as_str() < MANIFESTS)
                        && self
                            .store
                            .stat_optional(&layout::manifests(&repository))
                            .await?
                            .is_some()))
            {
                self.steps.insert(name.clone(), Step::Found(repository));
            }
            self.add_below(&name, entries);
        }
        Ok(directories.len())
    }

    /// Adds the steps for the names below a directory, given its first entries.
    fn add_below(&mut self, name: &str, entries: Vec<DirectoryEntry>) {
        let prefix = format!("{name}/");
        let is_complete = entries.len() < FEW;
        let mut parts = entries.into_iter().filter_map(repository_part);

        if self.reach == Reach::OneLevel {
            if (!is_complete || parts.next().is_some())
                && self.enters(&prefix)
                && let Ok(namespace) = name.parse()
            {
                self.steps.insert(prefix, Step::Namespace(namespace));
            }
        } else if is_complete {
            self.add_directories(&prefix, parts);
        } else if self.enters(&prefix) {
            self.add_listing(&prefix);
        }
    }
}

/// The entries up to this one that can contain repositories after it: for `a-b` these are `a`, since `a/x` comes after
/// `a-b`, and `a-b` itself. All others are before it with all that they contain.
fn entries_before(entry: &str) -> Vec<String> {
    let ends = entry.match_indices(|next: char| next < '/');
    let ends = ends.map(|(end, _)| end).chain([entry.len()]);
    // Longer names do not exist, but clients may ask for them.
    let ends = ends.take_while(|end| *end <= Name::MAX_LEN);
    let names = ends.filter_map(|end| entry.get(..end));
    names
        .filter(|name| !name.is_empty() && !name.starts_with('_'))
        .map(str::to_owned)
        .collect()
}

/// The name of an entry that may be part of a repository's name.
fn repository_part(entry: DirectoryEntry) -> Option<String> {
    (entry.is_directory && !entry.name.starts_with('_')).then_some(entry.name)
}

#[cfg(test)]
mod tests;
