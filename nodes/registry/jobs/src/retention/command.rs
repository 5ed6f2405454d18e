//! Commands of operators, and the images that they name.

use std::fmt;
use std::str::FromStr;

use roadstead_oci::{Name, Reference, Tag};

use super::fingerprint::RetentionFingerprint;

/// An operator's retention request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetentionCommand {
    /// Removes tags now: also if the rules are new, and any number.
    Run,
    /// The same, if the process has these settings. Its text begins with a word of its own: earlier releases ignore what
    /// follows `run`.
    RunWith(RetentionFingerprint),
    /// Lists the tags that can be restored.
    List,
    /// Restores removed tags.
    Restore(Vec<TagSelection>),
    /// Marks images as in use.
    Mark(Vec<ImageReference>),
}

/// An image as container engines name it: `team/app:v1`, `team/app@sha256:…`, with both, or with neither for `latest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageReference {
    pub repository: Name,
    pub reference: Reference,
}

/// `team/app:v1`, or `team/app` for all tags of the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagSelection {
    pub repository: Name,
    pub tag: Option<Tag>,
}

/// A text that is not a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an image; write for example team/app:v1, without the host of the registry")]
pub struct InvalidRetentionCommand(pub(crate) String);

impl TagSelection {
    pub(super) fn has(&self, repository: &Name, tag: &Tag) -> bool {
        self.repository == *repository && self.tag.as_ref().is_none_or(|own| own == tag)
    }
}

impl FromStr for TagSelection {
    type Err = InvalidRetentionCommand;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidRetentionCommand(text.to_owned());
        let (repository, tag) = match text.split_once(':') {
            Some((repository, tag)) => (repository, Some(tag)),
            None => (text, None),
        };
        let tag = tag.map(str::parse).transpose();
        Ok(Self {
            repository: repository.parse().map_err(|_malformed| invalid())?,
            tag: tag.map_err(|_malformed| invalid())?,
        })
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
        let (tagged, digest) = text.split_once('@').unzip();
        let TagSelection { repository, tag } = tagged.unwrap_or(text).parse()?;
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
        match &self.reference {
            Reference::Tag(tag) => write!(f, "{}:{tag}", self.repository),
            Reference::Digest(digest) => write!(f, "{}@{digest}", self.repository),
        }
    }
}
