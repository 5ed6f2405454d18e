//! Doubtful settings of the sections that remove content, or protect it from removal.
//!
//! Ignoring such a setting could remove more than the operator meant, and refusing it would keep a registry from
//! starting after an upgrade. So the configuration is usable, and the section removes nothing. The module `checks` finds them.

use std::collections::HashSet;
use std::fmt;

use roadstead_oci::Name;

use crate::mistake::Mistake;

/// Settings in one refusal. `roadstead check` lists all.
const NAMED: usize = 10;

/// A section that removes content, protects it from removal, or keeps clients out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum StrictSection {
    Retention,
    Immutable,
    Gc,
    History,
    UploadPurging,
    Proxy,
    Mirrors,
    Auth,
    /// A secret that is a placeholder.
    Secret,
    /// Another protection, by its label in the metric.
    Protection(&'static str),
}

impl StrictSection {
    pub(crate) const DELETING: [Self; 7] = [
        Self::Retention,
        Self::Immutable,
        Self::Gc,
        Self::History,
        Self::UploadPurging,
        Self::Proxy,
        Self::Mirrors,
    ];

    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Immutable => "immutable",
            Self::Gc => "gc",
            Self::History => "history",
            Self::UploadPurging => "storage.maintenance.uploadpurging",
            Self::Proxy => "proxy",
            Self::Mirrors => "mirrors",
            Self::Auth => "auth",
            Self::Secret => "secret",
            Self::Protection(label) => label,
        }
    }

    /// The deleting section that has this key.
    pub(crate) fn of(key: &str) -> Option<Self> {
        Self::DELETING
            .into_iter()
            .find(|it| is_within(key, it.key()))
    }
}

/// Whether a key is this one, or below it.
pub(crate) fn is_within(key: &str, outer: &str) -> bool {
    let rest = key.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// A setting that may not mean what it says; messages call it doubtful. Printed with its consequence.
#[derive(Clone, Debug, Eq)]
pub struct SuspectSetting {
    section: StrictSection,
    /// The entry of `mirrors`, unless the setting concerns all.
    mirror: Option<Name>,
    pub(crate) mistake: Mistake,
}

/// Ignores the line number, which changes with edits of other sections.
impl PartialEq for SuspectSetting {
    fn eq(&self, other: &Self) -> bool {
        (self.section, &self.mistake.key) == (other.section, &other.mistake.key)
    }
}

impl SuspectSetting {
    /// The key of the section that is switched off.
    pub fn section(&self) -> &'static str {
        self.section.key()
    }
}

impl fmt::Display for SuspectSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let consequence: &str = match (self.section, &self.mirror) {
            (StrictSection::Retention, _) => "retention removes nothing",
            (StrictSection::Immutable, _) => {
                "immutable may not protect all tags, and retention removes nothing"
            }
            (StrictSection::Gc | StrictSection::History, _) => {
                "the garbage collection removes nothing"
            }
            (StrictSection::UploadPurging, _) => "the upload purge removes nothing",
            (StrictSection::Proxy, _) => "the pull-through cache removes nothing",
            (StrictSection::Mirrors, Some(name)) => &format!("the mirror {name} removes nothing"),
            (StrictSection::Mirrors, None) => "the mirrors remove nothing",
            (StrictSection::Auth, _) => "authentication is off",
            (StrictSection::Secret, _) => "strangers can guess a secret",
            (StrictSection::Protection(label), _) => &format!("{label} is not in force as written"),
        };
        let mistake = &self.mistake;
        write!(f, "{consequence} because of a doubtful setting: {mistake}")
    }
}

/// The doubtful settings of a configuration. Loading has switched off the scheduled removals of their sections. Code
/// that removes content on an operator's request asks here whether it must refuse.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SuspectSettings(Vec<SuspectSetting>);

impl SuspectSettings {
    /// Keeps each setting once, with the mirror that it concerns.
    pub(crate) fn new(
        mut suspects: Vec<(StrictSection, Mistake)>,
        has_proxy: bool,
        mirrors: &[Name],
    ) -> Self {
        let mut seen = HashSet::new();
        suspects.retain(|(section, it)| seen.insert((*section, it.key.clone())));
        // Templates write `proxy` with empty values where no cache is wanted.
        suspects.retain(|(_, it)| has_proxy || !is_within(&it.key, "proxy"));
        let suspects = suspects.into_iter().map(|(section, mistake)| {
            let has_key = |name: &&Name| is_within(&mistake.key, &format!("mirrors.{name}"));
            let names = mirrors.iter().filter(has_key);
            SuspectSetting {
                section,
                mirror: names.max_by_key(|name| name.as_str().len()).cloned(),
                mistake,
            }
        });
        Self(suspects.collect())
    }

    /// In the order in which they were found.
    pub fn all(&self) -> &[SuspectSetting] {
        &self.0
    }

    /// The key of each strict section, with the number of its doubtful settings.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, usize)> {
        let guards = [StrictSection::Auth, StrictSection::Secret];
        StrictSection::DELETING
            .into_iter()
            .chain(guards)
            .chain(["tls", "oidc", "readonly"].map(StrictSection::Protection))
            .map(|section| {
                let suspects = self.0.iter().filter(|it| it.section == section);
                (section.key(), suspects.count())
            })
    }

    /// The reason why retention must remove nothing.
    pub fn retention(&self) -> Option<String> {
        self.refusal(|it| {
            matches!(
                it.section,
                StrictSection::Retention | StrictSection::Immutable
            )
        })
    }

    /// The reason why the garbage collection must remove nothing.
    pub fn collection(&self) -> Option<String> {
        self.refusal(|it| matches!(it.section, StrictSection::Gc | StrictSection::History))
    }

    /// The reason why a mirror must evict nothing of this repository.
    pub fn eviction(&self, repository: &Name) -> Option<String> {
        let is_below = |prefix: &Name| {
            let rest = repository.as_str().strip_prefix(prefix.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.refusal(|it| {
            it.section == StrictSection::Proxy
                || it.section == StrictSection::Mirrors && it.mirror.as_ref().is_none_or(is_below)
        })
    }

    fn refusal(&self, concerns: impl Fn(&SuspectSetting) -> bool) -> Option<String> {
        let mut suspects = self.0.iter().filter(|it| concerns(it)).take(NAMED);
        let mut texts = vec![suspects.next()?.to_string()];
        texts.extend(suspects.map(|it| it.mistake.to_string()));
        Some(texts.join("; also "))
    }

    /// Appends the doubtful settings to these mistakes, except for keys that have a mistake already.
    pub(crate) fn after(&self, mut mistakes: Vec<Mistake>) -> Vec<Mistake> {
        let mut named: HashSet<String> = mistakes.iter().map(|it| it.key.clone()).collect();
        let suspects = self.0.iter().map(|it| it.mistake.clone());
        mistakes.extend(suspects.filter(|it| named.insert(it.key.clone())));
        mistakes
    }

    /// Misspellings of the keys that limit what a mirror serves. Ignoring them would publish private images.
    pub(crate) fn of_mirror_access(&self) -> impl Iterator<Item = Mistake> {
        const KEYS: [&str; 2] = ["anonymous", "repositories"];

        let mistakes = self.0.iter().map(|it| it.mistake.clone());
        mistakes.filter(|Mistake { key, .. }| {
            let name = key.rsplit('.').next().unwrap_or_default();
            let lower = name.to_lowercase();
            let resembles = lower.starts_with("anon")
                || lower.starts_with("repo")
                || crate::suggest::nearest(&lower, KEYS).is_some();
            let is_known = name.contains('[') || KEYS.contains(&name);
            resembles && !is_known && (is_within(key, "proxy") || is_within(key, "mirrors"))
        })
    }

    /// The mistakes in these sections that `former` lacks.
    pub(crate) fn added_to(&self, former: &Self, sections: &[StrictSection]) -> Vec<Mistake> {
        let added = self
            .0
            .iter()
            .filter(|suspect| sections.contains(&suspect.section) && !former.0.contains(suspect));
        added.map(|suspect| suspect.mistake.clone()).collect()
    }

    /// These settings, but in `sections` those of `other`.
    pub(crate) fn with_sections_of(&self, other: &Self, sections: &[StrictSection]) -> Self {
        let is_replaced = |suspect: &&SuspectSetting| sections.contains(&suspect.section);
        let kept = self.0.iter().filter(|suspect| !is_replaced(suspect));
        let taken = other.0.iter().filter(is_replaced);
        Self(kept.chain(taken).cloned().collect())
    }

    pub(crate) fn has(&self, section: StrictSection) -> bool {
        self.0.iter().any(|it| it.section == section)
    }
}

#[cfg(test)]
mod tests;
