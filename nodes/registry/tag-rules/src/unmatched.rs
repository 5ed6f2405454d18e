//! Finds the patterns that match nothing: mostly typing errors, after which a rule keeps less than it was meant to.

use roadstead_config::RetentionRule;
use roadstead_oci::Name;

use crate::patterns::ImagePatterns;
use crate::rules::{Decision, TaggedImage};

/// The patterns of each rule that have matched nothing so far.
#[derive(Debug)]
pub struct UnmatchedPatterns(Vec<UnmatchedOfRule>);

#[derive(Debug)]
struct UnmatchedOfRule {
    whole: ImagePatterns,
    has_repository: bool,
    repositories: Vec<(String, ImagePatterns)>,
    tags: Vec<(String, ImagePatterns)>,
}

impl UnmatchedPatterns {
    pub fn new(rules: &[RetentionRule]) -> Self {
        let one = std::slice::from_ref::<String>;
        let rules = rules.iter().map(|rule| {
            let repositories = rule.repositories.iter();
            let repositories =
                repositories.map(|it| (it.clone(), ImagePatterns::new(one(it), &[])));
            let tags = rule.tags.iter();
            let tags = tags.map(|it| (it.clone(), ImagePatterns::new(&[], one(it))));
            UnmatchedOfRule {
                whole: ImagePatterns::new(&rule.repositories, &[]),
                has_repository: false,
                repositories: repositories.collect(),
                tags: tags.collect(),
            }
        });
        Self(rules.collect())
    }

    /// Forgets the patterns that match this repository, or one of its tags.
    pub fn add(&mut self, name: &Name, images: &[(TaggedImage, Decision)]) {
        for rule in self.0.iter_mut().filter(|it| it.whole.has_repository(name)) {
            rule.has_repository = true;
            rule.repositories.retain(|it| !it.1.has_repository(name));
            let matches =
                |it: &ImagePatterns| images.iter().any(|(image, _)| it.has_tag(&image.tag));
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
