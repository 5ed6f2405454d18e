//! Listing repositories, in byte order of their names, a page at a time.
//!
//! Directories nest as names do, but `a-b` sorts before `a/b` and after `a`: so repositories and subdirectories are
//! visited in the order `a`, `a-b`, `a-b/`, `a/`.

use std::collections::VecDeque;

use futures::future::{BoxFuture, FutureExt as _};
use roadstead_oci::Name;
use roadstead_storage_driver::{DirectoryEntry, Driver, Optional as _, StorePath, layout};

use crate::backend::Backend;
use crate::backend::links::exists;
use crate::error::RegistryError;
use crate::memory_budget::{Slot, Slots};
use crate::tags::Page;

/// Directory entries in memory for each level of names.
const PAGE: usize = 1000;

/// A directory with this entry is a repository.
const MANIFESTS: &str = "_manifests";

/// Directories that are read together, ahead of their order.
const AHEAD: usize = 64;

/// Entries that are read of each directory. A repository has three, besides the repositories below it.
const FEW: usize = 16;

/// The list of repositories: `/v2/_catalog`.
#[derive(Debug)]
pub struct Catalog {
    backend: Backend,
}

impl Catalog {
    pub(crate) fn new(backend: Backend) -> Self {
        Self { backend }
    }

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
        let slot = self.backend.slots.long_list();
        let names = (namespace, last);
        page(&*self.backend.store, names, limit, shown, &slot).await
    }
}

/// At most `limit` repositories of a store after `last` that pass the filter, in a namespace or in all.
pub(crate) async fn page(
    store: &dyn Driver,
    (namespace, last): (Option<&Name>, &str),
    limit: usize,
    shown: &dyn RepositoryFilter,
    slot: &Slot<'_>,
) -> Result<Page<Name>, RegistryError> {
    let (directory, prefix) = match namespace {
        Some(namespace) => (layout::repository(namespace), format!("{namespace}/")),
        None => (layout::repositories(), String::new()),
    };
    if limit == 0 || !shown.may_have(&prefix) {
        return Ok(Page::default());
    }
    let mut walk = CatalogWalk {
        store,
        last,
        shown,
        wanted: limit.saturating_add(1),
        found: Vec::new(),
        directories_read: 0,
        slot,
    };
    walk.directory(directory, prefix).await?;
    Ok(Page::cut(walk.found, limit))
}

/// Passes all repositories, or those below a namespace, for work in the background.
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
            let page = page(store, names, PAGE, wanted, &slots.long_list()).await?;
            self.last = page.items.last().filter(|_| page.more).map(Name::to_string);
            self.listed = page.items.into_iter();
        }
        Ok(self.listed.next())
    }
}

/// The repositories that a client may see.
pub trait RepositoryFilter: Send + Sync {
    fn has(&self, name: &Name) -> bool;

    /// Whether a repository whose name begins like this may pass.
    fn may_have(&self, beginning: &str) -> bool;
}

struct CatalogWalk<'a, 't> {
    store: &'a dyn Driver,
    last: &'a str,
    shown: &'a dyn RepositoryFilter,
    wanted: usize,
    found: Vec<Name>,
    directories_read: usize,
    /// Acquired by a long walk, for example if the client may see few repositories of many.
    slot: &'a Slot<'t>,
}

impl CatalogWalk<'_, '_> {
    /// Visits all repositories whose names begin with `prefix`, which is empty or ends with a slash.
    fn directory(
        &mut self,
        path: StorePath,
        prefix: String,
    ) -> BoxFuture<'_, Result<(), RegistryError>> {
        async move {
            // No name sorts after this character, by which a page skips a namespace.
            if self.last.strip_prefix(&prefix) == Some("~") {
                return Ok(());
            }
            // Directories whose subdirectories come later: each name begins with the name before it.
            let mut waiting: Vec<CatalogEntry> = Vec::new();
            let mut after = self.first_entry(&prefix);
            let earlier = after.as_deref().map(entries_before).unwrap_or_default();
            for child in self.read_directories(&path, &earlier).await? {
                self.repository(&prefix, &child);
                waiting.push(child);
            }
            loop {
                let entries = self.store.list(&path, after.as_deref(), PAGE).await;
                let entries = entries.optional()?.unwrap_or_default();
                let Some(end) = entries.last() else { break };
                after = Some(end.name.clone());
                let names = entries.into_iter().filter_map(repository_part);
                let shown = self.shown;
                let may_be = |name: &String| shown.may_have(&format!("{prefix}{name}"));
                let mut names: VecDeque<String> = names.filter(may_be).collect();
                while !names.is_empty() {
                    let ahead = self.missing().min(AHEAD).min(names.len());
                    let batch: Vec<String> = names.drain(..ahead).collect();
                    for child in self.read_directories(&path, &batch).await? {
                        while let Some(earlier) = waiting.pop_if(|earlier| earlier.precedes(&child))
                        {
                            self.subdirectory(&prefix, &earlier).await?;
                        }
                        self.repository(&prefix, &child);
                        waiting.push(child);
                        if self.missing() == 0 {
                            return Ok(());
                        }
                    }
                }
            }
            while let Some(last) = waiting.pop() {
                self.subdirectory(&prefix, &last).await?;
            }
            Ok(())
        }
        .boxed()
    }

    /// Reads several directories with one call to the store.
    async fn read_directories(
        &mut self,
        path: &StorePath,
        names: &[String],
    ) -> Result<Vec<CatalogEntry>, RegistryError> {
        self.directories_read = self.directories_read.saturating_add(names.len());
        if self.directories_read > PAGE {
            self.slot.acquire().await?;
        }
        // Lets other requests run, and ends the walk when its client has left, even if the store never makes it wait.
        tokio::task::yield_now().await;
        let (mut children, mut directories) = (Vec::new(), Vec::new());
        for name in names {
            if let Ok(directory) = path.join(name) {
                children.push(name.clone());
                directories.push(directory);
            }
        }
        let lists = self.store.list_each(&directories, FEW).await?;
        let mut found = Vec::with_capacity(children.len());
        for ((name, directory), entries) in children.into_iter().zip(directories).zip(lists) {
            let is_all = entries.len() < FEW;
            let mut is_repository = entries.iter().any(|entry| entry.name == MANIFESTS);
            if !is_repository && !is_all {
                let manifests = directory.join(MANIFESTS);
                is_repository = match manifests {
                    Ok(manifests) => exists(self.store, &manifests).await?,
                    Err(_no_path) => false,
                };
            }
            found.push(CatalogEntry {
                name,
                directory,
                is_repository,
                may_have_more: !is_all
                    || entries
                        .into_iter()
                        .any(|entry| repository_part(entry).is_some()),
            });
        }
        Ok(found)
    }

    /// The entry below `prefix` at which the repositories after `last` begin, apart from those in [`entries_before`] it.
    fn first_entry(&self, prefix: &str) -> Option<String> {
        let rest = self.last.strip_prefix(prefix)?;
        let entry = rest.split_once('/').map_or(rest, |(entry, _)| entry);
        Some(entry.to_owned())
    }

    fn repository(&mut self, prefix: &str, child: &CatalogEntry) {
        let full = format!("{prefix}{}", child.name);
        if !child.is_repository || full.as_str() <= self.last || self.missing() == 0 {
            return;
        }
        if let Ok(name) = full.parse::<Name>()
            && self.shown.has(&name)
        {
            self.found.push(name);
        }
    }

    async fn subdirectory(
        &mut self,
        prefix: &str,
        child: &CatalogEntry,
    ) -> Result<(), RegistryError> {
        let below = format!("{prefix}{}/", child.name);
        let all_before = below.as_str() < self.last && !self.last.starts_with(&below);
        let may_have_more = child.may_have_more && self.shown.may_have(&below);
        if !may_have_more || all_before || self.missing() == 0 {
            return Ok(());
        }
        self.directory(child.directory.clone(), below).await
    }

    /// The number of repositories that the page still lacks.
    fn missing(&self) -> usize {
        self.wanted.saturating_sub(self.found.len())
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

/// A directory that may be a repository, and may contain others.
struct CatalogEntry {
    name: String,
    directory: StorePath,
    is_repository: bool,
    /// There may be repositories below it.
    may_have_more: bool,
}

impl CatalogEntry {
    /// Whether the repositories below it sort before the other entry.
    fn precedes(&self, other: &Self) -> bool {
        format!("{}/", self.name) < other.name
    }
}

/// The name of an entry that may be part of a repository's name.
fn repository_part(entry: DirectoryEntry) -> Option<String> {
    (entry.is_directory && !entry.name.starts_with('_')).then_some(entry.name)
}

#[cfg(test)]
mod tests;
