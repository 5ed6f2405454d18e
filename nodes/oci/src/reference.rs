//! Tags, and references to manifests by tag or digest.

use std::str::FromStr;
use std::sync::Arc;

use crate::{Digest, DigestError, Name};

/// A tag: `[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
pub struct Tag(Arc<str>);

/// A text that is not a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a tag has up to 128 letters, digits, underscores, periods and dashes, and does not begin with a period or a dash"
)]
pub struct TagError;

impl Tag {
    pub const MAX_LEN: usize = 128;

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The tag with which clients emulate the referrers API in registries without one
    /// ("Referrers tag schema"): algorithm, `-` and the hex digits, truncated to the length of a tag.
    pub fn of_referrers(subject: &Digest) -> Self {
        const ALGORITHM_MAX: usize = 32;
        const HEX_MAX: usize = 64;
        let (algorithm, hex) = (subject.algorithm().as_str(), subject.hex());
        Self(format!("{algorithm:.ALGORITHM_MAX$}-{hex:.HEX_MAX$}").into())
    }

    /// The digest and the ending of a tag such as `sha256-<hex>.sig`. The ending may be empty.
    pub fn attachment(&self) -> Option<(Digest, &str)> {
        let (algorithm, rest) = self.as_str().split_once('-')?;
        let (hex, ending) = rest.split_at(rest.find('.').unwrap_or(rest.len()));
        let subject = Digest::from_parts(algorithm.parse().ok()?, hex).ok()?;
        Some((subject, ending))
    }
}

impl FromStr for Tag {
    type Err = TagError;

    fn from_str(text: &str) -> Result<Self, TagError> {
        let word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
        let [first, rest @ ..] = text.as_bytes() else {
            return Err(TagError);
        };
        let right = text.len() <= Self::MAX_LEN
            && word(*first)
            && rest.iter().all(|b| word(*b) || matches!(b, b'.' | b'-'));
        if right {
            Ok(Self(text.into()))
        } else {
            Err(TagError)
        }
    }
}

/// The tag or digest in a request for a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Hash, derive_more::Display)]
pub enum Reference {
    Tag(Tag),
    Digest(Digest),
}

impl Reference {
    pub fn tag(&self) -> Option<&Tag> {
        match self {
            Self::Tag(tag) => Some(tag),
            Self::Digest(_) => None,
        }
    }

    /// The image as clients name it: `team/app:v1` or `team/app@sha256:…`.
    pub fn in_repository(&self, name: &Name) -> String {
        let separator = if self.tag().is_some() { ':' } else { '@' };
        format!("{name}{separator}{self}")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error(transparent)]
    Tag(#[from] TagError),
    #[error(transparent)]
    Digest(#[from] DigestError),
}

impl FromStr for Reference {
    type Err = ReferenceError;

    /// A colon distinguishes digests: tags have none.
    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        if text.contains(':') {
            Ok(Self::Digest(text.parse()?))
        } else {
            Ok(Self::Tag(text.parse()?))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Algorithm;

    #[test]
    fn valid_and_invalid_tags() {
        let longest = "a".repeat(128);
        for tag in ["latest", "_x", "1.0-rc.1", "A", longest.as_str()] {
            assert!(tag.parse::<Tag>().is_ok(), "{tag}");
        }
        let too_long = "a".repeat(129);
        for tag in [
            "",
            ".x",
            "-x",
            "a/b",
            "a b",
            "ä",
            "a:b",
            "..",
            too_long.as_str(),
        ] {
            assert_eq!(tag.parse::<Tag>(), Err(TagError), "{tag}");
        }
    }

    #[test]
    fn the_referrers_tag_is_valid_for_every_algorithm() {
        for algorithm in Algorithm::ALL {
            let digest = Digest::of(algorithm, b"x");
            let tag = Tag::of_referrers(&digest);
            assert!(tag.as_str().parse::<Tag>().is_ok());
            assert!(tag.as_str().starts_with(algorithm.as_str()));
        }
    }
}
