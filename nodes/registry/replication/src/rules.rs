//! The pull rules of a peer: which of its repositories and tags are copied, and under which names.

use std::collections::HashSet;
use std::sync::OnceLock;

use roadstead_config::{Deletions, MirrorSettings, PeerSettings, PullRule};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_tag_rules::{ImagePatterns, subject_of};

/// The rules of one peer.
#[derive(Debug)]
pub struct PullRules {
    rules: Vec<Rule>,
    /// The prefixes of mirrors. Eviction would remove copies below them.
    mirrors: Vec<Name>,
    /// The advice about the first name that has gone round in a circle.
    circle: OnceLock<String>,
}

#[derive(Debug)]
struct Rule {
    settings: PullRule,
    patterns: ImagePatterns,
}

/// A repository that is copied, with the rules for its tags.
#[derive(Debug, Clone)]
pub struct Selection<'a> {
    /// Its name at the peer.
    pub remote: Name,
    /// Its name at this site.
    pub local: Name,
    rules: Vec<&'a Rule>,
}

/// Whether a tag is copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TagChoice {
    Take,
    Skip,
    /// The tag holds signatures or referrers of this manifest, and is copied if the manifest is.
    WithSubject(Digest),
}

impl PullRules {
    pub fn new(peer: &PeerSettings, mirrors: &[MirrorSettings]) -> Self {
        let rules = peer.pull.iter().map(|rule| Rule {
            patterns: ImagePatterns::new(&rule.repositories, &rule.tags),
            settings: rule.clone(),
        });
        Self {
            rules: rules.collect(),
            mirrors: mirrors.iter().filter_map(|it| it.prefix.clone()).collect(),
            circle: OnceLock::new(),
        }
    }

    /// Selects a repository by its name at the peer. The first rule that matches gives the prefix, and all matching rules with
    /// that prefix give the tags.
    pub fn of_remote(&self, remote: &Name) -> Option<Selection<'_>> {
        let renamed = self.rename(remote)?;
        if let Some(prefix) = renamed.repeated_prefix() {
            self.report_circle(remote, prefix);
            return None;
        }
        let selection = self.of_local(&renamed.local)?;
        // Two repositories may get one name. Their tags would replace each other for ever, so only one is copied.
        (selection.remote == *remote).then_some(selection)
    }

    /// Selects a repository by its name at this site.
    pub fn of_local(&self, local: &Name) -> Option<Selection<'_>> {
        let is_mirror = |mirror| local == mirror || below(local, mirror).is_some();
        if self.mirrors.iter().any(is_mirror) {
            return None;
        }
        self.rules.iter().find_map(|rule| {
            let remote = match &rule.settings.prefix {
                Some(prefix) => below(local, prefix)?.parse().ok()?,
                None => local.clone(),
            };
            let selection = self.rename(&remote)?;
            let is_selected = selection.local == *local && rule.patterns.has_repository(&remote);
            (is_selected && selection.repeated_prefix().is_none()).then_some(selection)
        })
    }

    fn report_circle(&self, remote: &Name, prefix: &Name) {
        self.circle.get_or_init(|| {
            let advice = format!(
                "the peer's {remote} is not copied, since its name has the prefix {prefix} twice: the sites seem to copy \
                 each other's copies in a circle. In rules with a prefix, name only the peer's own repositories"
            );
            tracing::warn!("replication: {advice}");
            advice
        });
    }

    /// Advice about rules that do not work as they were meant. `shown` has the peer's repositories with images, if all are
    /// known.
    pub(crate) fn advice(&self, shown: Option<&HashSet<Name>>) -> Option<String> {
        let absent = || {
            let shown = shown?;
            let is_idle = |rule: &&Rule| !shown.iter().any(|it| rule.patterns.has_repository(it));
            let patterns = || {
                Some(
                    self.rules
                        .iter()
                        .find(is_idle)?
                        .settings
                        .repositories
                        .join(", "),
                )
            };
            let mut names = self.literal_names().into_iter();
            let name = names.find(|it| !shown.contains(it));
            let name = name.map(|it| it.to_string()).or_else(patterns)?;
            Some(format!(
                "the rules name {name}, but the peer shows no image there; check the name, and the rights of the login"
            ))
        };
        self.circle.get().cloned().or_else(absent)
    }

    fn rename(&self, remote: &Name) -> Option<Selection<'_>> {
        let rules = self.rules.iter();
        let mut rules: Vec<&Rule> = rules
            .filter(|it| it.patterns.has_repository(remote))
            .collect();
        let first: &Rule = rules.first()?;
        let prefix = &first.settings.prefix;
        rules.retain(|rule| rule.settings.prefix == *prefix);
        let local = match prefix {
            Some(prefix) => format!("{prefix}/{remote}").parse().ok()?,
            None => remote.clone(),
        };
        Some(Selection {
            remote: remote.clone(),
            local,
            rules,
        })
    }

    fn patterns(&self) -> impl Iterator<Item = &String> {
        let rules = self.rules.iter();
        rules.flat_map(|rule| &rule.settings.repositories)
    }

    /// The peer's repositories that the rules name without a star, sorted. They are found without a catalog.
    pub fn literal_names(&self) -> Vec<Name> {
        let mut names: Vec<Name> = self.patterns().filter_map(|it| it.parse().ok()).collect();
        names.sort();
        names.dedup();
        names
    }

    pub fn needs_catalog(&self) -> bool {
        self.patterns().any(|pattern| pattern.contains('*'))
    }
}

impl Rule {
    fn has_tag(&self, tag: &Tag) -> bool {
        self.settings.tags.is_empty() || self.patterns.has_tag(tag)
    }

    fn follows(&self) -> bool {
        self.settings.deletions == Deletions::Follow
    }
}

impl Selection<'_> {
    /// The rule's prefix, if the peer's name has it twice already. Once is common: `partner/app` of the peer `partner`.
    fn repeated_prefix(&self) -> Option<&Name> {
        let prefix = self.rules.first()?.settings.prefix.as_ref()?;
        let (name, part) = (format!("/{}", self.remote), format!("/{prefix}/"));
        let windows = name.as_bytes().windows(part.len());
        (windows.filter(|it| *it == part.as_bytes()).count() > 1).then_some(prefix)
    }

    pub fn tag(&self, tag: &Tag) -> TagChoice {
        if self.rules.iter().any(|rule| rule.has_tag(tag)) {
            return TagChoice::Take;
        }
        subject_of(tag).map_or(TagChoice::Skip, TagChoice::WithSubject)
    }

    /// Whether a rule has no `tags`, so that manifests without a tag are copied, too.
    pub fn has_all_tags(&self) -> bool {
        self.rules.iter().any(|rule| rule.settings.tags.is_empty())
    }

    /// Whether the deletion of this tag is followed, or without a tag that of a manifest. All rules that may have brought it
    /// must say so.
    pub fn follows_deletion(&self, tag: Option<&Tag>) -> bool {
        match tag.map(|tag| (tag, self.tag(tag))) {
            Some((_, TagChoice::Skip)) => false,
            Some((tag, TagChoice::Take)) if subject_of(tag).is_none() => {
                let mut rules = self.rules.iter();
                rules.all(|rule| rule.follows() || !rule.has_tag(tag))
            }
            _ => self.rules.iter().all(|rule| rule.follows()),
        }
    }
}

/// The rest of a name below a prefix.
fn below<'a>(name: &'a Name, prefix: &Name) -> Option<&'a str> {
    let rest = name.as_str().strip_prefix(prefix.as_str())?;
    rest.strip_prefix('/')
}

#[cfg(test)]
mod tests;
