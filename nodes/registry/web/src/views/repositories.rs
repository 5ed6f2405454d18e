//! Repositories: all, those of a namespace, or the results of a search.

use std::collections::BTreeMap;
use std::time::SystemTime;

use askama::Template;
use roadstead_images::{FoundImage, SpaceUsage, UsageReport};
use roadstead_oci::{Name, Reference};

use super::{last_part, query};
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

/// A page of the entries below a namespace, or of the results of a search.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub folders: Vec<Folder>,
    pub repositories: Vec<Name>,
    /// The images that a search has found by a tag or a digest.
    pub images: Vec<(Name, Reference)>,
    /// The images that contain the whole digest of a search, as `roadstead find` gives them.
    pub containing: Vec<FoundImage>,
    /// A sentence about each part that the search for those could not read.
    pub gaps: Vec<String>,
    /// Where the next page begins.
    pub next: Option<String>,
    /// The search ran out of time before it had seen all repositories, or filled the page.
    pub is_partial: bool,
    /// The names are from a list of the last minute.
    pub is_remembered: bool,
}

impl Listing {
    pub(crate) fn has_images(&self) -> bool {
        !self.images.is_empty() || !self.containing.is_empty()
    }
}

/// Repositories with the same namespace.
#[derive(Debug, Default)]
pub(crate) struct RepositoryGroup {
    pub repositories: Vec<RepositoryRow>,
    /// The visitor may list these, but not pull from them: the API would tell only their names.
    pub closed: Vec<Name>,
}

#[derive(Debug, Template)]
#[template(path = "repositories.html")]
pub(crate) struct RepositoriesView<'a> {
    pub frame: &'a Frame,
    /// `None` for the whole registry.
    pub namespace: Option<Name>,
    /// Empty without a search.
    pub search: String,
    pub list: Listing,
    /// The repositories of the list, by namespace.
    pub groups: BTreeMap<Option<Name>, RepositoryGroup>,
    /// The deleted repositories that match a search which has found nothing else.
    pub deleted: Vec<Name>,
    /// The search was for an image, and has found only repositories.
    pub lacks_image: bool,
    /// Whether the visitor could follow the advice for a first push.
    pub may_push: bool,
    pub usage: &'a UsageReport,
    /// Whether this is the first page.
    pub is_first: bool,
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

/// As in `layer (linux/amd64, linux/arm64)`.
fn found_as(image: &FoundImage) -> String {
    let role = image
        .found
        .as_ref()
        .map_or_default(|(role, _digest)| role.to_string());
    let platforms = Vec::from_iter(image.platforms.iter().map(String::as_str)).join(", ");
    if platforms.is_empty() {
        role
    } else {
        format!("{role} ({platforms})")
    }
}

impl RepositoriesView<'_> {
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

    /// The query of the deleted repositories that belong to this list.
    fn deleted_query(&self) -> String {
        let namespace = self.namespace.as_ref().filter(|_| self.search.is_empty());
        match namespace.map_or(self.search.as_str(), Name::as_str) {
            "" => String::new(),
            name => query(&[("q", name)]),
        }
    }

    fn is_empty(&self) -> bool {
        self.list.folders.is_empty() && self.groups.is_empty()
    }

    /// Only for administrators: a sum includes repositories that other visitors may not see.
    fn sum(&self, namespace: &Name) -> Option<&SpaceUsage> {
        let sum = self.usage.namespaces.get(namespace);
        sum.filter(|_| self.frame.shows_status)
    }
}
