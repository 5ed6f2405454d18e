//! Finds the patterns that match nothing: mostly typing errors, after which a rule keeps or removes less than it was meant to.

use roadstead_config::RetentionRule;
use roadstead_oci::{GlobKind, Globs, Name};

use crate::rules::{Decision, TaggedImage};

/// The patterns of each rule that have matched nothing so far.
#[derive(Debug)]
pub struct UnmatchedPatterns(Vec<UnmatchedOfRule>);

#[derive(Debug)]
struct UnmatchedOfRule {
    whole: Globs,
    has_repository: bool,
    repositories: Vec<(String, Globs)>,
    tags: Vec<(String, Globs)>,
}

impl UnmatchedPatterns {
    pub fn new(rules: &[RetentionRule]) -> Self {
        let each = |kind, patterns: &[String]| {
            let alone = |it: &String| (it.clone(), Globs::new(kind, std::slice::from_ref(it)));
            patterns.iter().map(alone).collect()
        };
        let rules = rules.iter().map(|rule| UnmatchedOfRule {
            whole: Globs::new(GlobKind::Repository, &rule.repositories),
            has_repository: false,
            repositories: each(GlobKind::Repository, &rule.repositories),
            tags: each(GlobKind::Tag, &rule.tags),
        });
        Self(rules.collect())
    }

    /// Forgets the patterns that match this repository, or one of its tags.
    pub fn add(&mut self, name: &Name, images: &[(TaggedImage, Decision)]) {
        for rule in self
            .0
            .iter_mut()
            .filter(|it| it.whole.matches(name.as_str()))
        {
            rule.has_repository = true;
            rule.repositories.retain(|it| !it.1.matches(name.as_str()));
            let matches = |it: &Globs| {
                images
                    .iter()
                    .any(|(image, _)| it.matches(image.tag.as_str()))
            };
            rule.tags.retain(|it| !matches(&it.1));
        }
    }

    /// A sentence for each. The tags of a rule without repositories are left out.
    pub fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for (rule, number) in self.0.iter().zip(1_usize..) {
            sentences.extend(rule.repositories.iter().map(|(pattern, _)| {
                format!("rule {number}: the pattern \"{pattern}\" matches no repository")
            }));
            let tags = rule.tags.iter().filter(|_| rule.has_repository);
            sentences.extend(tags.map(|(pattern, _)| {
                format!("rule {number}: the pattern \"{pattern}\" matches no tag")
            }));
        }
        sentences
    }
}
