//! Patterns for images: some repositories, and some of their tags.

use roadstead_config::{RetentionRule, as_expressions};
use roadstead_oci::{GlobKind, Globs, Name, Tag};

/// The repositories and tags of a rule. Patterns are anchored: `v2*` does not match `rev2`.
#[derive(Debug)]
pub struct ImagePatterns {
    repositories: Globs,
    tags: Globs,
    except_repositories: Globs,
    except_tags: Globs,
}

impl ImagePatterns {
    pub fn new(repositories: &[String], tags: &[String]) -> Self {
        Self {
            repositories: Globs::new(GlobKind::Repository, repositories),
            tags: Globs::new(GlobKind::Tag, tags),
            except_repositories: Globs::new(GlobKind::Repository, &[]),
            except_tags: Globs::new(GlobKind::Tag, &[]),
        }
    }

    /// The images that a rule matches as it is written.
    pub(crate) fn of_rule(rule: &RetentionRule) -> Self {
        Self::new(&rule.repositories, &rule.tags).with_exceptions_of(rule)
    }

    pub(crate) fn with_exceptions_of(self, rule: &RetentionRule) -> Self {
        self.except(&rule.except_repositories, &rule.except)
    }

    pub(crate) fn except(self, repositories: &[String], tags: &[String]) -> Self {
        Self {
            except_repositories: Globs::new(GlobKind::Repository, repositories),
            except_tags: Globs::new(GlobKind::Tag, tags),
            ..self
        }
    }

    /// Also matches the images that an author of regular expressions means by `v.*`.
    pub(crate) fn widened(repositories: &[String], tags: &[String]) -> Self {
        Self::new(&as_expressions(repositories), &as_expressions(tags))
    }

    pub fn has_repository(&self, name: &Name) -> bool {
        self.repositories.matches(name.as_str()) && !self.except_repositories.matches(name.as_str())
    }

    pub fn has(&self, name: &Name, tag: &Tag) -> bool {
        self.has_tag(tag) && self.has_repository(name)
    }

    pub fn has_tag(&self, tag: &Tag) -> bool {
        self.tags.matches(tag.as_str()) && !self.except_tags.matches(tag.as_str())
    }
}
