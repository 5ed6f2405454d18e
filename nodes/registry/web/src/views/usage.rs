//! Where the space is: in all repositories, in quotas, and in the largest repositories.

use std::sync::Arc;

use askama::Template;
use roadstead_content::{QuotaStatus, UntaggedBytes, UntaggedReport, UsageReport};
use roadstead_oci::Name;
use roadstead_util::format_size;

use crate::format;
use crate::frame::Frame;
use crate::views::Count;

/// The width of a whole bar in `space.html`.
const BAR: u64 = 1000;

/// A quota is nearly full from this share on.
const NEARLY_FULL_PERCENT: u64 = 90;

/// A count, reduced to what the view shows.
#[derive(Debug)]
pub(crate) struct SpaceSummary {
    total: Space,
    repositories: usize,
    largest: Vec<(Name, Space)>,
}

#[derive(Debug)]
struct Space {
    tagged: u64,
    others: UntaggedBytes,
}

struct SpacePart {
    class: &'static str,
    label: &'static str,
    advice: &'static str,
    bytes: u64,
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
    pub quotas: Vec<QuotaStatus>,
}

fn share(part: u64, whole: u64, of: u64) -> u64 {
    let share = u128::from(part) * u128::from(of) / u128::from(whole.max(1));
    share.try_into().unwrap_or(u64::MAX)
}

impl SpaceSummary {
    pub(crate) fn of(
        usage: &UsageReport,
        untagged: &UntaggedReport,
        rows: usize,
        is_shown: impl Fn(&Name) -> bool,
    ) -> Self {
        let largest = usage.largest_first().into_iter();
        let largest = largest.filter(|(name, _)| is_shown(name)).take(rows);
        let largest = largest.map(|(name, own)| {
            let others = untagged.repositories.get(name).copied().unwrap_or_default();
            (name.clone(), Space::of(own.bytes, others))
        });
        Self {
            total: Space::of(usage.total.bytes, untagged.total),
            repositories: usage.repositories.len(),
            largest: largest.collect(),
        }
    }

    fn headline(&self) -> String {
        let repositories = match self.repositories {
            0 => return "The registry is empty.".to_owned(),
            1 => "1 repository takes".to_owned(),
            count => format!("{} repositories take", format::number(count)),
        };
        let all = format_size(self.total.bytes());
        match self.total.others.untagged {
            0 => format!("{repositories} {all}."),
            free => format!(
                "{repositories} {all}, of which {} are in untagged images.",
                format_size(free)
            ),
        }
    }

    fn scale(&self) -> u64 {
        self.largest.first().map_or(0, |(_, space)| space.bytes())
    }
}

impl Space {
    fn of(bytes: u64, others: UntaggedBytes) -> Self {
        let without_tag = Self { tagged: 0, others }.without_tag();
        let tagged = bytes.saturating_sub(without_tag);
        Self { tagged, others }
    }

    fn without_tag(&self) -> u64 {
        self.others.in_use + self.others.restorable + self.others.untagged
    }

    fn bytes(&self) -> u64 {
        self.tagged + self.without_tag()
    }

    fn parts(&self) -> Vec<SpacePart> {
        let part = |class, label, advice, bytes| SpacePart {
            class,
            label,
            advice,
            bytes,
        };
        let UntaggedBytes {
            restorable,
            in_use,
            untagged,
        } = self.others;
        vec![
            part(
                "tagged",
                "Tagged",
                "Images with a tag, and their signatures.",
                self.tagged,
            ),
            part(
                "in-use",
                "In use",
                "No tag, but pulled by digest or marked lately.",
                in_use,
            ),
            part(
                "restorable",
                "Restorable",
                "Removed by retention, and freed once that is final.",
                restorable,
            ),
            part(
                "untagged",
                "Untagged",
                "Still pullable by digest, until they are deleted or gc.untagged frees them.",
                untagged,
            ),
        ]
    }

    /// A whole bar stands for `scale` bytes.
    fn bars(&self, scale: u64) -> Vec<Bar> {
        let mut before = 0;
        let parts = self.parts().into_iter().filter(|part| part.bytes > 0);
        let bars = parts.map(|part| {
            let start = share(before, scale, BAR);
            before += part.bytes;
            let width = (share(before, scale, BAR) - start).max(1);
            Bar {
                class: part.class,
                start,
                width,
            }
        });
        bars.collect()
    }
}

fn percent(quota: &QuotaStatus) -> u64 {
    share(quota.used.unwrap_or(0), quota.limit, 100)
}

impl UsageView<'_> {
    fn quota_warnings(&self) -> Vec<String> {
        let warnings = self.quotas.iter().filter_map(|quota| match percent(quota) {
            ..NEARLY_FULL_PERCENT => None,
            used @ NEARLY_FULL_PERCENT..100 => {
                Some(format!("{} has used {used}% of its quota", quota.prefix))
            }
            _ => Some(format!(
                "{} has reached its quota: pushes are refused",
                quota.prefix
            )),
        });
        warnings.collect()
    }

    fn tone(&self) -> &'static str {
        match self.quotas.iter().map(percent).max().unwrap_or(0) {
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
