//! The images that a command copies, by the patterns of retention.

use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_oci::{Name, Tag, is_name_pattern};
use roadstead_tag_rules::ImagePatterns;

use crate::error::{ArchiveError, refuse};

#[derive(Debug)]
pub struct Selection {
    patterns: Vec<Pattern>,
    /// The operator has named no repository.
    pub(crate) is_default: bool,
}

#[derive(Debug)]
struct Pattern {
    repository: String,
    /// Empty for all images, also those without a tag.
    tags: Vec<String>,
    images: ImagePatterns,
    has_matched: AtomicBool,
}

impl Selection {
    /// `tags` holds for each pattern of `repositories` that has no `:TAG` of its own.
    pub fn new(repositories: &[String], tags: &[String]) -> Result<Self, ArchiveError> {
        let (all, is_default) = (["**".to_owned()], repositories.is_empty());
        let repositories = if is_default { &all[..] } else { repositories };
        let patterns = repositories.iter().map(|it| Pattern::new(it.trim(), tags));
        Ok(Self {
            patterns: patterns.collect::<Result<_, _>>()?,
            is_default,
        })
    }

    /// Whether the patterns name a single repository, without a star.
    pub(crate) fn is_one_repository(&self) -> bool {
        let mut names = self.patterns.iter().map(|it| &it.repository);
        let first = names.next().filter(|it| !it.contains('*'));
        first.is_some_and(|first| names.all(|it| it == first))
    }

    pub(crate) fn has_repository(&self, name: &Name) -> bool {
        self.patterns
            .iter()
            .any(|it| it.images.has_repository(name))
    }

    /// Whether a repository whose name begins like this may match.
    pub(crate) fn may_have(&self, beginning: &str) -> bool {
        self.patterns.iter().any(|it| {
            let literal = it.repository.split('*').next().unwrap_or_default();
            literal.starts_with(beginning) || beginning.starts_with(literal)
        })
    }

    /// A layout may name no repository for an image. Notes the patterns that match.
    pub(crate) fn select(&self, name: Option<&Name>, tag: Option<&Tag>) -> bool {
        let mut is_selected = false;
        for pattern in &self.patterns {
            if name.map_or(self.is_default, |it| pattern.images.has_repository(it))
                && (pattern.tags.is_empty() || tag.is_some_and(|it| pattern.images.has_tag(it)))
            {
                pattern.has_matched.store(true, Ordering::Relaxed);
                is_selected = true;
            }
        }
        is_selected
    }

    /// A misspelt name must not be noticed only at the other side of the gap.
    pub(crate) fn refuse_unmatched(&self, place: &str) -> Result<(), ArchiveError> {
        let mut patterns = self.patterns.iter();
        let Some(unmatched) = patterns.find(|it| !it.has_matched.load(Ordering::Relaxed)) else {
            return Ok(());
        };
        let tags = match unmatched.tags.join(", ") {
            none if none.is_empty() && self.is_default => {
                return refuse(format!("{place} has no images"));
            }
            none if none.is_empty() => none,
            tags => format!(" with the tags {tags}"),
        };
        refuse(format!(
            "{place} has no image in {}{tags}; check the spelling, and leave out the registry's address. In repositories, * stays within one part of the name, and ** does not",
            unmatched.repository
        ))
    }
}

impl Pattern {
    fn new(text: &str, tags: &[String]) -> Result<Self, ArchiveError> {
        if text.contains('@') {
            return refuse(format!(
                "--repositories: {text:?} has a digest; select the image by a tag, or its whole repository (for an export, with --untagged)"
            ));
        }
        let (repository, tags) = match text.rsplit_once(':') {
            Some((repository, tag)) if !tag.contains('/') => (repository, vec![tag.to_owned()]),
            _ => (text, tags.iter().map(|it| it.trim().to_owned()).collect()),
        };
        if !is_name_pattern(repository) {
            return refuse(format!(
                "--repositories: {text:?} is not a pattern; write lower-case names without the registry's address, such as team/app, 'team/**' or team/app:v1"
            ));
        }
        let is_invalid = |tag: &&String| tag.replace('*', "x").parse::<Tag>().is_err();
        if let Some(tag) = tags.iter().find(is_invalid) {
            return refuse(format!(
                "{tag:?} is not a pattern for tags; write a tag, with * for any text, such as 'v1.*'"
            ));
        }
        let repository = repository.to_owned();
        Ok(Self {
            images: ImagePatterns::new(std::slice::from_ref(&repository), &tags),
            repository,
            tags,
            has_matched: AtomicBool::new(false),
        })
    }
}
