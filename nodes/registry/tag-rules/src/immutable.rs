//! Immutable tags: the first push of a tag is the only one that may choose its image.

use roadstead_config::ImmutableRule;
use roadstead_oci::{Name, Tag};

use crate::attachment::subject_of;
use crate::patterns::ImagePatterns;
use crate::reason::KeepReason;
use crate::rules::Decision;

/// The tags that the configuration makes immutable.
#[derive(Debug)]
pub struct ImmutableTags {
    all: Vec<ImagePatterns>,
    undeletable: Vec<ImagePatterns>,
}

/// Tags of attachments are never immutable: a second signature is added by replacing the first one's tag.
fn is_among(rules: &[ImagePatterns], name: &Name, tag: &Tag) -> bool {
    rules.iter().any(|rule| rule.has(name, tag)) && subject_of(tag).is_none()
}

impl ImmutableTags {
    pub fn new(rules: &[ImmutableRule]) -> Self {
        Self::with(rules, ImagePatterns::new)
    }

    /// For retention, which also spares the tags that a pattern such as `v.*` matches as a regular expression.
    pub fn widened(rules: &[ImmutableRule]) -> Self {
        Self::with(rules, ImagePatterns::widened)
    }

    fn with(rules: &[ImmutableRule], compile: fn(&[String], &[String]) -> ImagePatterns) -> Self {
        let patterns = |rule: &ImmutableRule| {
            compile(&rule.repositories, &rule.tags).except(&[], &rule.except)
        };
        let undeletable = rules.iter().filter(|rule| !rule.deletable);
        Self {
            all: rules.iter().map(patterns).collect(),
            undeletable: undeletable.map(patterns).collect(),
        }
    }

    pub fn contains(&self, name: &Name, tag: &Tag) -> bool {
        is_among(&self.all, name, tag)
    }

    /// One rule with `deletable: false` is enough.
    pub fn is_undeletable(&self, name: &Name, tag: &Tag) -> bool {
        is_among(&self.undeletable, name, tag)
    }

    pub fn has_repository(&self, name: &Name) -> bool {
        self.all.iter().any(|rule| rule.has_repository(name))
    }

    pub fn has_undeletable_in(&self, name: &Name) -> bool {
        self.undeletable
            .iter()
            .any(|rule| rule.has_repository(name))
    }

    /// Keeps an undeletable tag that retention would remove.
    pub fn spare(&self, name: &Name, tag: &Tag, decision: &mut Decision) {
        if decision.removes() && self.is_undeletable(name, tag) {
            *decision = Decision::Keep(KeepReason::Undeletable);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_immutable_by_repository_and_tag() {
        let rules = [
            ImmutableRule {
                repositories: vec!["team/**".to_owned()],
                tags: vec!["v*".to_owned(), "release-*".to_owned()],
                except: Vec::new(),
                deletable: true,
            },
            ImmutableRule {
                repositories: vec!["base".to_owned()],
                tags: vec!["*".to_owned()],
                except: vec!["*SNAPSHOT*".to_owned()],
                deletable: false,
            },
        ];
        let immutable = ImmutableTags::new(&rules);
        let signature = format!("sha256-{}.sig", "0".repeat(64));
        for (name, tag, expected) in [
            ("team/app", "v1", true),
            ("team/a/b", "release-7", true),
            ("team/app", "latest", false),
            ("teams/app", "v1", false),
            ("base", "latest", true),
            ("base", "1-SNAPSHOT", false),
            ("team/app", "v1-SNAPSHOT", true),
            ("base", &signature, false),
        ] {
            let (name, tag): (Name, Tag) = (name.parse().unwrap(), tag.parse().unwrap());
            assert_eq!(immutable.contains(&name, &tag), expected, "{name}:{tag}");
            let is_undeletable = expected && name.as_str() == "base";
            assert_eq!(immutable.is_undeletable(&name, &tag), is_undeletable);
        }
        let none = ImmutableTags::new(&[]);
        assert!(!none.contains(&"base".parse().unwrap(), &"v1".parse().unwrap()));
    }
}
