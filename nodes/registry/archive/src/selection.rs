//! The images that a command copies, by the patterns of retention.

use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_oci::{Digest, Name, Tag, is_name_pattern};
use roadstead_tag_rules::ImagePatterns;

use crate::error::{ArchiveError, refuse};

#[derive(Debug)]
pub struct Selection {
    patterns: Vec<Pattern>,
    /// The tags that were named for all repositories, and whether any has them.
    named_tags: Vec<(Tag, AtomicBool)>,
    /// The operator has named no repository.
    pub(crate) is_default: bool,
}

#[derive(Debug)]
struct Pattern {
    repository: String,
    /// Empty for all images, also those without a tag.
    tags: Vec<String>,
    images: ImagePatterns,
    /// Only this manifest, and only those of its tags that the pattern names.
    digest: Option<Digest>,
    has_matched: AtomicBool,
}

impl Selection {
    /// `tags` holds for each pattern of `repositories` that has no `:TAG` of its own.
    pub fn new(repositories: &[String], tags: &[String]) -> Result<Self, ArchiveError> {
        let (all, is_default) = (["**".to_owned()], repositories.is_empty());
        let repositories = if is_default { &all[..] } else { repositories };
        let patterns = repositories.iter().map(|it| Pattern::new(it.trim(), tags));
        let named_tags = tags
            .iter()
            .filter_map(|it| Some((it.trim().parse().ok()?, AtomicBool::new(false))));
        Ok(Self {
            patterns: patterns.collect::<Result<_, _>>()?,
            named_tags: named_tags.collect(),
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

    /// The digests that are named for a repository.
    pub(crate) fn digests(&self, name: &Name) -> Vec<&Digest> {
        let patterns = self
            .patterns
            .iter()
            .filter(|it| it.images.has_repository(name));
        patterns.filter_map(|it| it.digest.as_ref()).collect()
    }

    /// A layout may name no repository for an image. Notes the patterns that match.
    pub(crate) fn select(&self, name: Option<&Name>, tag: Option<&Tag>, digest: &Digest) -> bool {
        let mut is_selected = false;
        for pattern in &self.patterns {
            if name.map_or(self.is_default, |it| pattern.images.has_repository(it))
                && pattern.has(tag, digest)
            {
                pattern.has_matched.store(true, Ordering::Relaxed);
                is_selected = true;
            }
        }
        for (named, is_found) in &self.named_tags {
            is_found.fetch_or(is_selected && tag == Some(named), Ordering::Relaxed);
        }
        is_selected
    }

    /// A misspelt name must not be noticed only at the other side of the gap.
    pub(crate) fn refuse_unmatched(&self, place: &str) -> Result<(), ArchiveError> {
        let mut patterns = self.patterns.iter();
        let Some(unmatched) = patterns.find(|it| !it.has_matched.load(Ordering::Relaxed)) else {
            let missing = self
                .named_tags
                .iter()
                .find(|it| !it.1.load(Ordering::Relaxed));
            return missing.map_or(Ok(()), |(tag, _)| {
                refuse(format!(
                    "{place} has no selected image with the tag {tag}; check the spelling"
                ))
            });
        };
        let tags = match unmatched.tags.join(", ") {
            _ if let Some(digest) = &unmatched.digest => format!(" with the digest {digest}"),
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
        let (name, digest) = text.split_once('@').unzip();
        let name = name.unwrap_or(text);
        let digest = digest.map(str::parse::<Digest>).transpose();
        let digest = digest.or_else(|error| {
            refuse(format!(
                "--repositories: {text:?}: {error}; write the whole digest"
            ))
        })?;
        let (repository, tags) = match split_tag(name) {
            (repository, Some(tag)) => (repository, vec![tag.to_owned()]),
            _ if digest.is_some() => (name, Vec::new()),
            _ => (name, tags.iter().map(|it| it.trim().to_owned()).collect()),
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
            digest,
            has_matched: AtomicBool::new(false),
        })
    }

    fn has(&self, tag: Option<&Tag>, digest: &Digest) -> bool {
        let names_tag = !self.tags.is_empty() && tag.is_some_and(|it| self.images.has_tag(it));
        match &self.digest {
            Some(named) => named == digest && (tag.is_none() || names_tag),
            None => self.tags.is_empty() || names_tag,
        }
    }
}

/// A colon before the last slash belongs to a port.
pub(crate) fn split_tag(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
        _ => (text, None),
    }
}
