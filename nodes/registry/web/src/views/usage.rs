//! Where the space is: in all repositories, in quotas, and in the largest repositories.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use askama::Template;
use roadstead_images::{NamespaceShare, UsageReport};
use roadstead_oci::Name;
use roadstead_quotas::{FreedBytes, HeldBytes, QuotaStatus, SpaceReport};
use roadstead_storage_driver::DiskSpace;
use roadstead_util::format_size;

use crate::format;
use crate::frame::Frame;
use crate::views::Count;

/// The width of a whole bar in `space.html`.
const BAR: u64 = 1000;

/// A quota is nearly full from this share on.
const NEARLY_FULL_PERCENT: u64 = QuotaStatus::NEARLY_FULL_PERCENT;

/// The style and the explanation of each of [`HeldBytes::parts`].
const LEGEND: [(&str, &str); 6] = [
    ("tagged", "Images with a tag, and their signatures."),
    ("in-use", "No tag, but pulled by digest or marked lately."),
    ("restorable", "Removed, and kept for undo."),
    (
        "untagged",
        "Still pullable by digest. Freed by a collection that also removes untagged images.",
    ),
    ("garbage", "A garbage collection frees it."),
    ("uploads", "In progress, or abandoned and not yet purged."),
];

/// A count, reduced to what the view shows.
#[derive(Debug)]
pub(crate) struct SpaceSummary {
    total: HeldBytes,
    storage: HeldBytes,
    failure: Option<String>,
    repositories: usize,
    /// The largest first.
    largest: Vec<RepositorySpace>,
    /// The bytes of the repositories without a row.
    unlisted_bytes: u64,
    namespaces: Vec<(Name, NamespaceShare)>,
    unlisted_namespaces: usize,
    schedule: Vec<FreedBytes>,
}

#[derive(Debug)]
struct RepositorySpace {
    name: Name,
    held: HeldBytes,
    /// All its images are deleted, and only an undo keeps them.
    is_emptied: bool,
}

impl RepositorySpace {
    /// The bytes that the end of its undo would leave to a collection.
    fn releasable(&self) -> u64 {
        self.held.restorable + self.held.in_use + self.held.untagged
    }
}

fn freed_from(day: &FreedBytes) -> SystemTime {
    day.from.into()
}

struct Bar {
    class: &'static str,
    start: u64,
    width: u64,
}

#[derive(Debug, Template)]
#[template(path = "usage.html")]
pub(crate) struct UsageView<'a> {
    pub frame: &'a Frame,
    /// `None` until the registry has counted it.
    pub space: Option<Arc<Count<SpaceSummary>>>,
    /// The listed repositories whose undo the visitor may give up.
    pub may_end_undo: BTreeSet<Name>,
    pub quotas: Vec<QuotaStatus>,
    pub disk: Option<DiskSpace>,
    pub may_collect: bool,
    /// The visitor is a user of a registry without access rules.
    pub needs_administrator: bool,
    pub collects_untagged: bool,
}

fn share(part: u64, whole: u64, of: u64) -> u64 {
    let share = u128::from(part) * u128::from(of) / u128::from(whole.max(1));
    share.try_into().unwrap_or(u64::MAX)
}

impl SpaceSummary {
    pub(crate) fn of(
        usage: &UsageReport,
        untagged: &SpaceReport,
        rows: usize,
        is_shown: impl Fn(&Name) -> bool,
    ) -> Self {
        let all = untagged
            .repositories
            .iter()
            .map(|(name, held)| RepositorySpace {
                name: name.clone(),
                held: *held,
                is_emptied: !usage.repositories.contains_key(name),
            });
        let mut largest: Vec<_> = all
            .filter(|row| !row.is_emptied || row.held.sum() > 0)
            .collect();
        let repositories = largest.len();
        let bytes_of =
            |rows: &[RepositorySpace]| rows.iter().map(|row| row.held.sum()).sum::<u64>();
        let all_bytes = bytes_of(&largest);

        largest.retain(|row| is_shown(&row.name));
        largest.sort_by_key(|row| Reverse(row.held.sum()));
        largest.truncate(rows);

        // A namespace is named only for a repository that the visitor may see.
        let shown = usage.repositories.keys().filter(|name| is_shown(name));
        let shown: BTreeSet<Name> = shown.map(Name::namespace).collect();
        let mut namespaces = usage.largest_namespaces();
        namespaces.retain(|(name, _share)| shown.contains(name));
        let unlisted_namespaces = namespaces.len().saturating_sub(rows);
        namespaces.truncate(rows);

        Self {
            namespaces,
            total: untagged.total,
            storage: untagged.storage,
            failure: untagged.failure.clone(),
            schedule: untagged.schedule.clone(),
            repositories,
            unlisted_bytes: all_bytes - bytes_of(&largest),
            unlisted_namespaces,
            largest,
        }
    }

    /// The repositories that have a row.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Name> {
        self.largest.iter().map(|row| &row.name)
    }

    fn unlisted(&self) -> usize {
        self.repositories - self.largest.len()
    }

    /// The bytes by which the rows exceed the total, since each counts the layers that it shares with others.
    fn counted_again(&self) -> u64 {
        let listed: u64 = self.largest.iter().map(|row| row.held.sum()).sum();
        (listed + self.unlisted_bytes).saturating_sub(self.total.sum())
    }

    fn headline(&self) -> String {
        let repositories = match self.repositories {
            0 => return "There are no images.".to_owned(),
            1 => "1 repository takes".to_owned(),
            count => format!("{} repositories take", format::number(count)),
        };
        let all = format_size(self.total.sum());
        match self.total.untagged + self.total.garbage {
            0 => format!("{repositories} {all}."),
            free => format!(
                "{repositories} {all}, of which {} are in untagged images.",
                format_size(free)
            ),
        }
    }

    fn scale(&self) -> u64 {
        self.largest.first().map_or(0, |row| row.held.sum())
    }
}

/// The segments of a bar whose whole width stands for `scale` bytes.
fn segments(space: &HeldBytes, scale: u64) -> Vec<Bar> {
    let (parts, mut before) = (space.parts().into_iter().zip(LEGEND), 0);
    let parts = parts.filter(|((_, bytes), _)| *bytes > 0);
    let bars = parts.map(|((_, bytes), (class, _))| {
        let start = share(before, scale, BAR);
        before += bytes;
        let width = (share(before, scale, BAR) - start).max(1);
        Bar {
            class,
            start,
            width,
        }
    });
    bars.collect()
}

fn percent(quota: &QuotaStatus) -> u64 {
    share(quota.used.unwrap_or(0), quota.limit, 100)
}

pub(crate) fn quota_warnings(quotas: &[QuotaStatus]) -> Vec<String> {
    quotas.iter().filter_map(QuotaStatus::warning).collect()
}

impl UsageView<'_> {
    fn offers_end_of_undo(&self, row: &RepositorySpace) -> bool {
        row.releasable() > 0 && self.may_end_undo.contains(&row.name)
    }

    fn tone(&self) -> &'static str {
        match self.quotas.iter().map(percent).max().unwrap_or(0) {
            _ if self.disk.is_some_and(|it| it.is_low()) => " bad",
            ..NEARLY_FULL_PERCENT => "",
            NEARLY_FULL_PERCENT..100 => " warn",
            _ => " bad",
        }
    }

    fn quota_bars(quota: &QuotaStatus) -> Vec<Bar> {
        let is_tight = percent(quota) >= NEARLY_FULL_PERCENT;
        vec![Bar {
            class: if is_tight { "tight" } else { "tagged" },
            start: 0,
            width: share(quota.used.unwrap_or(0), quota.limit, BAR).min(BAR),
        }]
    }
}
