//! Decides which tags of a repository are kept, and why.
//!
//! A tag goes only if a rule matches it, and none of the rules that match it keeps it. In doubt a tag stays.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use roadstead_config::{KeepSettings, RetentionRule, as_expressions};
use roadstead_oci::{Digest, Name, Tag};

use crate::patterns::ImagePatterns;
use crate::reason::{KeepReason, RemoveReason, UnmetRule};

/// A tag, as the storage has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaggedImage {
    pub tag: Tag,
    pub digest: Digest,
    /// Its recorded push time, or else the time of its file. `None` if the storage has none.
    pub pushed: Option<SystemTime>,
    /// The time of its file, if `pushed` is a recorded time.
    pub file: Option<SystemTime>,
    pub time: PushTime,
    /// The earliest time at which it may have been pushed, if the time is [`PushTime::Before`].
    pub pushed_after: Option<SystemTime>,
    /// An operator has restored the tag.
    pub restored_until: Option<SystemTime>,
    /// The last pull of its manifest, or of a manifest in it.
    pub pulled: Option<SystemTime>,
    /// An operator has marked the image as in use.
    pub marked_until: Option<SystemTime>,
}

/// When a tag was pushed. Only a tag with the time of its file, or with an earliest time, counts as newer than another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushTime {
    OfFile,
    /// The file is from a restoration.
    Restored(SystemTime),
    /// At an unknown time up to this one.
    Before(SystemTime),
}

impl TaggedImage {
    pub fn new(tag: Tag, digest: Digest, pushed: Option<SystemTime>) -> Self {
        Self {
            tag,
            digest,
            pushed,
            file: None,
            time: PushTime::OfFile,
            pushed_after: None,
            restored_until: None,
            pulled: None,
            marked_until: None,
        }
    }

    /// The latest time at which it may have been pushed.
    pub fn last_push(&self) -> Option<SystemTime> {
        match self.time {
            PushTime::OfFile => self.pushed,
            PushTime::Restored(time) | PushTime::Before(time) => Some(time),
        }
    }
}

/// The moment of a decision, by the clock of the storage.
#[derive(Debug, Clone, Copy)]
pub struct DecisionTime {
    pub now: SystemTime,
    /// Earlier pulls are unknown.
    pub pulls_since: SystemTime,
}

impl DecisionTime {
    /// A clock that is behind makes an image young.
    fn age(self, time: SystemTime) -> Duration {
        self.now.duration_since(time).unwrap_or_default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Keep(KeepReason),
    Remove(RemoveReason),
}

impl Decision {
    pub fn removes(&self) -> bool {
        matches!(self, Self::Remove(_))
    }

    pub fn reason(&self) -> String {
        match self {
            Self::Keep(reason) => reason.to_string(),
            Self::Remove(reason) => reason.to_string(),
        }
    }
}

/// The rules of the configuration.
#[derive(Debug)]
pub struct RetentionRules(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    /// From one, in the order of the configuration.
    number: usize,
    images: ImagePatterns,
    keep: KeepSettings,
    /// The second reading of a rule with a pattern such as `v.*`. It keeps tags, and causes no removal.
    is_widened: bool,
}

/// A rule with the ranks of a repository's images: 1 for the one that was pushed last. Tags of the same image share a
/// rank.
struct RankedRule<'a> {
    rule: &'a Rule,
    ranks: HashMap<&'a Digest, usize>,
}

impl RetentionRules {
    pub fn new(rules: &[RetentionRule]) -> Self {
        let mut all = Vec::new();
        for (rule, number) in rules.iter().zip(1..) {
            let (names, tags, keep) = (&rule.repositories, &rule.tags, rule.keep);
            let mut add = |images, is_widened| {
                all.push(Rule {
                    number,
                    images,
                    keep,
                    is_widened,
                });
            };
            add(ImagePatterns::of_rule(rule), false);
            if as_expressions(names) != *names || as_expressions(tags) != *tags {
                add(
                    ImagePatterns::widened(names, tags).with_exceptions_of(rule),
                    true,
                );
            }
        }
        Self(all)
    }

    pub fn has_repository(&self, name: &Name) -> bool {
        let mut written = self.0.iter().filter(|rule| !rule.is_widened);
        written.any(|rule| rule.images.has_repository(name))
    }

    /// Whether the order of pushes matters in this repository.
    pub fn has_newest(&self, name: &Name) -> bool {
        let mut counting = self.0.iter().filter(|rule| rule.keep.newest.is_some());
        counting.any(|rule| rule.images.has_repository(name))
    }

    /// The time for which a pull keeps this tag.
    pub fn pull_period(&self, name: &Name, tag: &Tag) -> Option<Duration> {
        let rules = self.0.iter().filter(|it| it.images.has_repository(name));
        let rules = rules.filter(|it| it.images.has_tag(tag));
        rules.filter_map(|it| it.keep.pulled_within).max()
    }

    /// The shortest `pulledwithin`.
    pub fn shortest_pull_period(&self) -> Option<Duration> {
        self.0.iter().filter_map(|it| it.keep.pulled_within).min()
    }

    /// A decision for each tag, given all tags of the repository. `None` if no rule names it.
    pub fn decide(
        &self,
        repository: &Name,
        images: &[TaggedImage],
        time: DecisionTime,
    ) -> Option<Vec<Decision>> {
        let rules = self.0.iter();
        let rules = rules.filter(|rule| rule.images.has_repository(repository));
        let rules: Vec<_> = rules.map(|rule| RankedRule::new(rule, images)).collect();
        let decide = |image| decide(&rules, image, time);
        self.has_repository(repository)
            .then(|| images.iter().map(decide).collect())
    }
}

impl<'a> RankedRule<'a> {
    fn new(rule: &'a Rule, images: &'a [TaggedImage]) -> Self {
        let mut pushed: HashMap<&Digest, Option<SystemTime>> = HashMap::new();
        let mut certain: HashMap<&Digest, Option<SystemTime>> = HashMap::new();
        if rule.keep.newest.is_some() {
            let ranked = images
                .iter()
                .filter(|image| rule.images.has_tag(&image.tag) && image.subject().is_none());
            for image in ranked {
                let own = image.last_push();
                let last = pushed.entry(&image.digest).or_insert(own);
                // An unknown time may be the latest.
                *last = last.zip(own).map(|(one, other)| one.max(other));
                let exact = own.filter(|_| image.time == PushTime::OfFile);
                let last = certain.entry(&image.digest).or_default();
                *last = exact.or(image.pushed_after).max(*last);
            }
        }
        let mut certain: Vec<SystemTime> = certain.into_values().flatten().collect();
        certain.sort_unstable();
        // Only images that are certainly newer count. Some stores report whole seconds: images of the same time share the
        // better rank.
        let newer = |last| certain.len() - certain.partition_point(|other| *other <= last);
        let ranks = pushed.into_iter();
        let ranks = ranks.map(|(digest, last)| (digest, 1 + last.map_or(0, newer)));
        let ranks = ranks.collect();
        Self { rule, ranks }
    }

    /// The reason why the rule keeps the image, or why not.
    fn judge(
        &self,
        image: &TaggedImage,
        age: Duration,
        time: DecisionTime,
    ) -> Result<KeepReason, UnmetRule> {
        let Rule { number, keep, .. } = self.rule;
        let rule = *number;
        if keep.always {
            return Ok(KeepReason::Always { rule });
        }
        let rank = self.ranks.get(&image.digest).copied();
        let newest = keep.newest.zip(rank);
        if let Some((limit, _)) = newest.filter(|(limit, rank)| rank <= limit) {
            return Ok(match (image.time, self.ranks.len() > limit) {
                (PushTime::Before(_), true) => KeepReason::UnknownOrder { rule, limit },
                (PushTime::Restored(_), true) => KeepReason::BesideNewest { rule, limit },
                _ => KeepReason::Newest { rule, limit },
            });
        }
        // A push counts as a use: a new image has had no time to be pulled.
        if let Some(limit) = keep.pushed_within.max(keep.pulled_within)
            && age <= limit
        {
            return Ok(KeepReason::PushedWithin { rule, age, limit });
        }
        let pulled = image.pulled.map(|pulled| time.age(pulled));
        if let Some(limit) = keep.pulled_within {
            if let Some(age) = pulled.filter(|age| *age <= limit) {
                return Ok(KeepReason::PulledWithin { rule, age, limit });
            }
            let recorded = time.age(time.pulls_since);
            if recorded <= limit {
                return Ok(KeepReason::UnknownPulls {
                    rule,
                    recorded,
                    limit,
                });
            }
        }
        Err(UnmetRule {
            rule,
            newest,
            pushed_within: keep.pushed_within,
            pulled_within: keep.pulled_within.map(|limit| (limit, pulled)),
        })
    }
}

fn decide(rules: &[RankedRule<'_>], image: &TaggedImage, time: DecisionTime) -> Decision {
    if let Some(subject) = image.subject() {
        return Decision::Keep(KeepReason::Attachment(subject));
    }
    let Some(pushed) = image.last_push() else {
        return Decision::Keep(KeepReason::UnknownPush);
    };
    let age = time.age(pushed);
    let mut unmet = Vec::new();
    for rule in rules.iter().filter(|it| it.rule.images.has_tag(&image.tag)) {
        match rule.judge(image, age, time) {
            Ok(reason) => return Decision::Keep(reason),
            Err(_) if rule.rule.is_widened => {}
            Err(rule) => unmet.push(rule),
        }
    }
    if unmet.is_empty() {
        return Decision::Keep(KeepReason::Unmatched);
    }
    if let Some(Ok(left)) = image.restored_until.map(|it| it.duration_since(time.now)) {
        return Decision::Keep(KeepReason::Restored { left });
    }
    if let Some(Ok(left)) = image.marked_until.map(|it| it.duration_since(time.now)) {
        return Decision::Keep(KeepReason::Marked { left });
    }
    Decision::Remove(RemoveReason::Unkept { age, unmet })
}

#[cfg(test)]
mod tests;
