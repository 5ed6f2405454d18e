//! Repository names (OCI distribution specification, "Pulling manifests").

use std::str::FromStr;
use std::sync::Arc;

/// A repository name: path components of lower-case letters and digits, joined by single `.`, `_`, `__` or any
/// number of `-`, separated by `/`; at most [`Name::MAX_LEN`] bytes. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display, derive_more::Debug)]
#[debug("{_0}")]
pub struct Name(Arc<str>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("the repository name is longer than 255 bytes")]
    TooLong,
    #[error(
        "the repository name must be lower-case letters, digits and separators, in components divided by /"
    )]
    Malformed,
}

impl Name {
    /// Many clients limit the registry's host and the name together to this length.
    pub const MAX_LEN: usize = 255;

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The first component: `team` for `team/tools/lint`, and for `team`.
    #[must_use]
    pub fn namespace(&self) -> Self {
        match self.0.split_once('/') {
            Some((first, _rest)) => Self(first.into()),
            None => self.clone(),
        }
    }

    /// Whether this is `prefix`, or a name below it.
    pub fn is_within(&self, prefix: &Self) -> bool {
        let rest = self.0.strip_prefix(prefix.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.len() > Self::MAX_LEN {
            return Err(NameError::TooLong);
        }
        if text.as_bytes().split(|it| *it == b'/').all(is_component) {
            Ok(Self(text.into()))
        } else {
            Err(NameError::Malformed)
        }
    }
}

/// `[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*`
fn is_component(bytes: &[u8]) -> bool {
    let alphanumeric = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let ends_right = bytes.first().copied().is_some_and(alphanumeric)
        && bytes.last().copied().is_some_and(alphanumeric);
    let separators_right = bytes
        .split(|b| alphanumeric(*b))
        .all(|run| matches!(run, b"" | b"." | b"_" | b"__") || run.iter().all(|b| *b == b'-'));
    ends_right && separators_right
}

impl AsRef<str> for Name {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

/// The host at the beginning of an image's name, and the rest. As for docker, the first component is a host if it has a period
/// or a port, or is `localhost`. The name of a repository may begin like that, too.
pub fn split_host(name: &str) -> Option<(&str, &str)> {
    let (first, rest) = name.split_once('/')?;
    (first.contains(['.', ':']) || first == "localhost").then_some((first, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_and_invalid_names() {
        let right = [
            "a",
            "library/ubuntu",
            "a.b",
            "a_b",
            "a__b",
            "a-b",
            "a---b",
            "0/1/2",
            "x/y.z/w__v/u--t",
            "sha256/ab",
        ];
        for name in right {
            assert_eq!(name.parse::<Name>().unwrap().as_str(), name);
        }
        let wrong = [
            "", "/", "a/", "/a", "a//b", "A", "a..b", "a___b", "a._b", "-a", "a-", "_a", "a/_b",
            "a b", "ä", "../x", "a/./b", "a:b",
        ];
        for name in wrong {
            assert_eq!(name.parse::<Name>(), Err(NameError::Malformed), "{name}");
        }
    }

    #[test]
    fn a_name_has_at_most_255_bytes() {
        assert!("a".repeat(255).parse::<Name>().is_ok());
        assert_eq!("a".repeat(256).parse::<Name>(), Err(NameError::TooLong));
    }
}
