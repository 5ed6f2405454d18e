//! What the rules say about images without a tag, and about attachments without an image.

use roadstead_config::RetentionRule;
use roadstead_oci::{Name, Tag};

use crate::patterns::ImagePatterns;

#[derive(Debug, Default)]
pub struct LeftoverRules {
    matching: Vec<ImagePatterns>,
    removing_untagged: Vec<ImagePatterns>,
    always: Vec<ImagePatterns>,
    /// The same without the pattern `*`.
    always_by_name: Vec<ImagePatterns>,
}

impl LeftoverRules {
    pub fn new(rules: &[RetentionRule]) -> Self {
        let mut all = Self::default();
        for rule in rules {
            let with_tags = |tags: &[String]| {
                ImagePatterns::widened(&rule.repositories, tags).with_exceptions_of(rule)
            };
            all.matching.push(ImagePatterns::of_rule(rule));
            if rule.remove_untagged {
                all.removing_untagged.push(ImagePatterns::of_rule(rule));
            }
            if rule.keep.always {
                let named: Vec<String> =
                    rule.tags.iter().filter(|it| *it != "*").cloned().collect();
                all.always.push(with_tags(&rule.tags));
                all.always_by_name.push(with_tags(&named));
            }
        }
        all
    }

    pub fn removes_untagged(&self, name: &Name) -> bool {
        self.removing_untagged
            .iter()
            .any(|it| it.has_repository(name))
    }

    /// Whether any rule matches the tag.
    pub fn matches(&self, name: &Name, tag: &Tag) -> bool {
        self.matching.iter().any(|rule| rule.has(name, tag))
    }

    /// Whether a rule with `always` matches the tag.
    pub fn keeps(&self, name: &Name, tag: &Tag) -> bool {
        self.always.iter().any(|it| it.has(name, tag))
    }

    /// The same by another pattern than `*`, which operators write without a thought of signatures.
    pub fn keeps_by_name(&self, name: &Name, tag: &Tag) -> bool {
        self.always_by_name.iter().any(|it| it.has(name, tag))
    }
}
