//! Commands for retention, their replies, and the images and settings that they name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use roadstead_images::short_digest;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_util::{Age, counted, format_size};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionCommand {
    /// Removes tags now, if the process has these settings: also if the rules are new, and any number.
    Run(RetentionFingerprint),
    /// As `Run`, also in repositories that have only untagged images.
    RunWithDigestOnly(RetentionFingerprint),
    /// Lists the tags that can be restored.
    List,
    /// Restores removed tags.
    Restore(Vec<TagSelection>),
    /// Marks images as in use.
    Mark(Vec<ImageReference>),
    /// Restores images from the history of a repository; with `true`, as a dry run.
    Undo(Name, RestoreSelection, bool),
    /// Ends the undo of an image.
    Forget(Name, Digest),
    /// Its dry run.
    PreviewForget(Name, Digest),
    /// Leaves the images without a tag in the matching repositories to the next collection; with `true`, as a dry run.
    ForgetRepositories(Vec<String>, bool),
    /// As `Undo`, in each matching repository.
    UndoInRepositories(Vec<String>, RestoreSelection, bool),
}

impl RetentionCommand {
    /// Whether it works on all repositories, unless its envelope limits them.
    pub fn names_no_repository(&self) -> bool {
        matches!(self, Self::Run(_) | Self::RunWithDigestOnly(_) | Self::List)
    }

    pub fn is_dry_run(&self) -> bool {
        matches!(
            self,
            Self::Undo(.., true)
                | Self::UndoInRepositories(.., true)
                | Self::PreviewForget(..)
                | Self::ForgetRepositories(_, true)
        )
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgottenImage {
    pub repository: Name,
    pub digest: Digest,
    /// Why it was kept until now, as a sentence.
    pub state: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreSelection {
    /// A tag with this image, or with its previous one.
    Tag(Tag, Option<Digest>),
    /// A manifest, with the tags that went with it.
    Digest(Digest),
    /// The images that were overwritten or deleted within this time.
    Since(Duration),
    /// The same, from this time on.
    SinceTime(Timestamp),
    /// The images that were deleted between these times.
    Deletions(RangeInclusive<Timestamp>),
    /// The images of one deletion in the history, by its times and its key.
    Deletion(RangeInclusive<Timestamp>, String),
}

/// The result of an image's restoration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredImage {
    pub repository: Name,
    pub tag: Option<String>,
    pub digest: Digest,
    pub error: Option<String>,
    /// The image that the tag had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Digest>,
}

impl RestoredImage {
    pub fn line(&self, dry_run: bool) -> String {
        let name = &self.repository;
        let digest = short_digest(&self.digest);

        let image = match &self.tag {
            Some(tag) => format!("{name}:{tag}"),
            None => format!("{name}@{digest}"),
        };
        // Without a tag, `image` already has the digest.
        let target = if self.tag.is_some() {
            format!(": {digest}")
        } else {
            String::new()
        };
        let replaced = match &self.replaced {
            Some(replaced) => format!(", replacing {}", short_digest(replaced)),
            None => String::new(),
        };

        match (&self.error, dry_run) {
            (None, false) => format!("{image} restored{target}{replaced}"),
            (None, true) => format!("{image} would be restored{target}{replaced}"),
            (Some(error), false) => format!("{image} not restored: {error}"),
            (Some(error), true) => format!("{image} would not be restored: {error}"),
        }
    }
}

#[derive(Debug, PartialEq, Eq, derive_more::Display, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionReply {
    Warning(String),
    #[display("{_0} removed: {_1}")]
    Removed(TagSelection, String),
    #[display("{}@{_1} removed: {_2}; it can be restored as {_0} unless its undo is over", _0.repository)]
    UntaggedRemoved(TagSelection, Digest, String),
    #[display("{_0} {} can be restored for {}", if *_0 == 1 { "tag removed; it" } else { "tags removed; they" }, Age(*_1))]
    RunEnded(usize, Duration),
    #[display("{_0} {_1}, for another {}", Age(*_2))]
    Restorable(TagSelection, Digest, Duration),
    #[display("{} can be restored", counted(*_0, "tag", "tags"))]
    ListEnded(usize),
    #[display("{_0} restored: {_1}")]
    Restored(TagSelection, Digest),
    #[display("{_0} not restored: {_1}")]
    NotRestored(TagSelection, String),
    #[display("{} restored, {_1} failed", counted(*_0, "tag", "tags"))]
    RestoreEnded(usize, usize),
    #[display("{_0} is not in the registry")]
    UnknownImage(ImageReference),
    #[display("{} marked as in use for {}", counted(*_0, "image", "images"), Age(*_1))]
    Marked(usize, Duration),
    #[display("{}", _0.line(false))]
    Image(RestoredImage),
    #[display("{_0}@{_1} can no longer be restored")]
    Forgotten(Name, Digest),
    #[display("{}@{} is left to the garbage collection", _0.repository, _0.digest)]
    GivenUp(ForgottenImage),
    /// The number of images; in a dry run, also their size.
    #[display("{} forgotten; `roadstead garbage-collect --now` frees the space", counted(*_0, "image", "images"))]
    ForgetEnded(usize, Option<u64>),
}

impl RetentionReply {
    pub fn line_of_dry_run(&self) -> String {
        match self {
            Self::Image(image) => image.line(true),
            Self::Forgotten(name, digest) => format!("{name}@{digest} would be forgotten"),
            Self::GivenUp(ForgottenImage {
                repository,
                digest,
                state,
            }) => format!("{repository}@{digest} would be forgotten ({state})"),
            Self::ForgetEnded(images, bytes) => format!(
                "{} would be forgotten; a garbage collection would then free up to {}",
                counted(*images, "image", "images"),
                format_size(bytes.unwrap_or_default())
            ),
            other => other.to_string(),
        }
    }

    /// The text of the next reply. `untagged` counts the removed untagged images, since `RunEnded` has only tags.
    pub fn line(&self, untagged: &mut usize) -> String {
        if matches!(self, Self::UntaggedRemoved(..)) {
            *untagged += 1;
        }

        if let Self::RunEnded(tags, undo) = self
            && *untagged > 0
        {
            let tags = counted(*tags, "tag", "tags");
            let images = counted(*untagged, "untagged image", "untagged images");
            let undo = Age(*undo);
            return format!(
                "{tags} and {images} removed; they can be restored for {undo}, counted from the loss of their tag"
            );
        }

        self.to_string()
    }
}

/// An image as container engines name it: `team/app:v1`, `team/app@sha256:…`, with both, or with neither for `latest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageReference {
    pub repository: Name,
    pub reference: Reference,
}

/// Selects one tag (`team/app:v1`), or all tags of a repository (`team/app`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagSelection {
    pub repository: Name,
    pub tag: Option<Tag>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an image; write for example team/app:v1, without the host of the registry")]
pub struct InvalidRetentionCommand(String);

impl TagSelection {
    pub fn of(repository: &Name, tag: &Tag) -> Self {
        Self {
            repository: repository.clone(),
            tag: Some(tag.clone()),
        }
    }

    pub fn has(&self, repository: &Name, tag: &Tag) -> bool {
        self.repository == *repository && self.tag.as_ref().is_none_or(|own| own == tag)
    }
}

impl FromStr for TagSelection {
    type Err = InvalidRetentionCommand;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidRetentionCommand(text.to_owned());

        let (repository, tag) = split_optional(text, ':');
        let repository = repository.parse().map_err(|_malformed| invalid())?;
        let tag = match tag {
            Some(tag) => Some(tag.parse().map_err(|_malformed| invalid())?),
            None => None,
        };
        Ok(Self { repository, tag })
    }
}

/// The text before the first separator, and the text after it if there is a separator.
fn split_optional(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.split_once(separator) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    }
}

impl fmt::Display for TagSelection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tag {
            Some(tag) => write!(f, "{}:{tag}", self.repository),
            None => write!(f, "{}", self.repository),
        }
    }
}

impl FromStr for ImageReference {
    type Err = InvalidRetentionCommand;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (tagged, digest) = split_optional(text, '@');
        let TagSelection { repository, tag } = tagged.parse()?;

        // With both a tag and a digest, the digest counts.
        let tag = tag.as_ref().map_or("latest", Tag::as_str);
        let reference = digest.unwrap_or(tag).parse();
        Ok(Self {
            repository,
            reference: reference.map_err(|_malformed| InvalidRetentionCommand(text.to_owned()))?,
        })
    }
}

impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reference.in_repository(&self.repository))
    }
}

roadstead_oci::serialized_as_text!(ImageReference, TagSelection);

/// A hash of each setting that affects retention, as text: `immutable=4f53…,retention.rules=0b9c…`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionFingerprint(pub BTreeMap<String, String>);

impl RetentionFingerprint {
    /// The keys of the settings that differ.
    pub fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let keys: BTreeSet<&String> = self.0.keys().chain(other.0.keys()).collect();
        keys.into_iter()
            .map(String::as_str)
            .filter(|key| self.0.get(*key) != other.0.get(*key))
            .collect()
    }
}

impl fmt::Display for RetentionFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = self.0.iter().map(|(key, hash)| format!("{key}={hash}"));
        f.write_str(&settings.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for RetentionFingerprint {
    type Err = InvalidRetentionCommand;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '=');

        let mut settings = BTreeMap::new();
        for setting in text.split(',') {
            if let Some((key, hash)) = setting.split_once('=')
                && setting.chars().all(is_plain)
            {
                settings.insert(key.to_owned(), hash.to_owned());
            } else {
                return Err(InvalidRetentionCommand(text.to_owned()));
            }
        }
        Ok(Self(settings))
    }
}
