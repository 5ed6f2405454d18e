//! Patterns for images: some repositories, and some of their tags.

use roadstead_config::as_expressions;
use roadstead_oci::{GlobKind, Globs, Name, Tag};

/// The repositories and tags of a rule. Patterns are anchored: `v2*` does not match `rev2`.
#[derive(Debug)]
pub struct ImagePatterns {
    repositories: Globs,
    tags: Globs,
}

impl ImagePatterns {
    pub fn new(repositories: &[String], tags: &[String]) -> Self {
        Self {
            repositories: Globs::new(GlobKind::Repository, repositories),
            tags: Globs::new(GlobKind::Tag, tags),
        }
    }

    /// Also matches the images that an author of regular expressions means by `v.*`.
    pub(crate) fn widened(repositories: &[String], tags: &[String]) -> Self {
        Self::new(&as_expressions(repositories), &as_expressions(tags))
    }

    pub fn has_repository(&self, name: &Name) -> bool {
        self.repositories.matches(name.as_str())
    }

    pub fn has(&self, name: &Name, tag: &Tag) -> bool {
        self.has_tag(tag) && self.has_repository(name)
    }

    pub fn has_tag(&self, tag: &Tag) -> bool {
        self.tags.matches(tag.as_str())
    }
}
