//! Repositories: all, those of a namespace, or the results of a search.

use std::collections::HashMap;
use std::time::SystemTime;

use askama::Template;
use roadstead_oci::{Name, Reference};

use super::{Crumb, last_part, namespaces_above, query};
use crate::format;
use crate::frame::Frame;

/// A number that was counted up to a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Amount {
    pub counted: usize,
    /// There are more.
    pub more: bool,
}

/// A namespace whose repositories are on a page of their own.
#[derive(Debug)]
pub(crate) struct Folder {
    pub namespace: Name,
    pub repositories: Amount,
}

#[derive(Debug)]
pub(crate) struct RepositoryRow {
    pub name: Name,
    pub tags: Amount,
    /// `None` until the registry has counted it.
    pub size: Option<u64>,
    /// When a tag or a manifest last came or went, if the store knows it.
    pub changed: Option<SystemTime>,
}

/// Of all repositories in a namespace.
#[derive(Debug)]
pub(crate) struct NamespaceSum {
    pub bytes: u64,
    pub tags: usize,
    pub pushed: Option<SystemTime>,
}

/// Repositories with the same namespace.
#[derive(Debug)]
pub(crate) struct RepositoryGroup {
    pub namespace: Option<Name>,
    pub repositories: Vec<RepositoryRow>,
    /// The visitor may list these, but not pull from them: the API would tell only their names.
    pub closed: Vec<Name>,
}

#[derive(Debug, Template)]
#[template(path = "repositories.html")]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent switches of the template"
)]
pub(crate) struct RepositoriesView<'a> {
    pub frame: &'a Frame,
    /// `None` for the whole registry.
    pub namespace: Option<Name>,
    /// Empty without a search.
    pub search: String,
    pub folders: Vec<Folder>,
    pub groups: Vec<RepositoryGroup>,
    /// Those that a search has found by a tag or a digest.
    pub images: Vec<(Name, Reference)>,
    /// The search was for an image, and has found only repositories.
    pub lacks_image: bool,
    /// Whether the visitor could follow the advice for a first push.
    pub may_push: bool,
    /// For folders and groups, as far as they are counted and the visitor may know them.
    pub sums: HashMap<Name, NamespaceSum>,
    /// Where the next page begins.
    pub next: Option<String>,
    /// Whether this is the first page.
    pub is_first: bool,
    /// Whether the search ended before it had seen all repositories.
    pub is_partial: bool,
}

impl Amount {
    pub(crate) fn text(self) -> String {
        let more = if self.more { "+" } else { "" };
        format!("{}{more}", format::number(self.counted))
    }

    pub(crate) fn is_one(self) -> bool {
        self.counted == 1 && !self.more
    }
}

impl RepositoriesView<'_> {
    fn crumbs(&self) -> Vec<Crumb> {
        self.namespace
            .as_ref()
            .map_or_else(Vec::new, namespaces_above)
    }

    fn title(&self) -> String {
        match &self.namespace {
            _ if !self.search.is_empty() => {
                format!("Search for “{}”", format::cut(self.search.clone(), 160))
            }
            Some(namespace) => format!("{}/", last_part(namespace)),
            None => "Repositories".to_owned(),
        }
    }

    /// The query of another page of the same list.
    fn query(&self, after: Option<&str>) -> String {
        query(&[("q", &self.search), ("after", after.unwrap_or_default())])
    }

    fn is_empty(&self) -> bool {
        self.folders.is_empty() && self.groups.is_empty()
    }

    /// As in a command, and in the path of the image's view.
    fn image_names(&self) -> Vec<String> {
        let names = self.images.iter().map(|(name, reference)| match reference {
            Reference::Tag(tag) => format!("{name}:{tag}"),
            Reference::Digest(digest) => format!("{name}@{digest}"),
        });
        names.collect()
    }

    fn sum(&self, namespace: &Name) -> Option<&NamespaceSum> {
        self.sums.get(namespace)
    }
}

impl RepositoryGroup {
    /// The part of a name below the namespace.
    fn label<'n>(&self, name: &'n Name) -> &'n str {
        let above = self.namespace.as_ref();
        let rest = above.and_then(|above| name.as_str().strip_prefix(above.as_str()));
        rest.map_or(name.as_str(), |rest| rest.trim_start_matches('/'))
    }
}
