//! Paths inside a store.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// A path from the store's root: `/`-led components of `[A-Za-z0-9._-]+`, none of them `.` or `..`; or `/` alone.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display, derive_more::Debug)]
#[debug("{_0}")]
pub struct StorePath(Cow<'static, str>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a path of the store")]
pub struct PathError(String);

impl StorePath {
    pub fn root() -> Self {
        Self::literal("/")
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Without the leading slash, as a key or a path relative to a root; empty for the root.
    pub fn relative(&self) -> &str {
        self.0.strip_prefix('/').unwrap_or(&self.0)
    }

    /// `None` for the root.
    pub fn parent(&self) -> Option<Self> {
        match self.0.rsplit_once('/')? {
            ("", "") => None,
            ("", _) => Some(Self::root()),
            (parent, _) => Some(Self(parent.to_owned().into())),
        }
    }

    pub fn join(&self, component: &str) -> Result<Self, PathError> {
        format!("{}/{component}", self.0.trim_end_matches('/')).parse()
    }

    /// The last component; empty for the root.
    pub fn name(&self) -> &str {
        self.0.rsplit_once('/').map_or("", |(_, name)| name)
    }

    pub(crate) const fn literal(path: &'static str) -> Self {
        Self(Cow::Borrowed(path))
    }

    /// Builds a path without checks, from parts that are valid by their types (names, digests, tags).
    pub(crate) fn of(parts: fmt::Arguments<'_>) -> Self {
        Self::valid(parts.to_string())
    }

    /// The same with one allocation, for the paths of each pull.
    pub(crate) fn of_parts(parts: &[&str]) -> Self {
        Self::valid(parts.join("/"))
    }

    fn valid(path: String) -> Self {
        debug_assert!(is_path(&path), "{path}");
        Self(path.into())
    }
}

impl FromStr for StorePath {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Self, PathError> {
        if !is_path(text) {
            return Err(PathError(text.to_owned()));
        }
        Ok(Self(text.to_owned().into()))
    }
}

fn is_path(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    let component = |part: &str| {
        !matches!(part, "" | "." | "..") && part.len() <= 255 && part.bytes().all(allowed)
    };
    let rest = text.strip_prefix('/');
    rest.is_some_and(|rest| rest.is_empty() || rest.split('/').all(component))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_cannot_leave_the_store() {
        for wrong in [
            "", "a", "//", "/a//b", "/a/", "/..", "/a/../b", "/.", "/a b", "/a\0", "/ä", "a/../..",
        ] {
            assert!(wrong.parse::<StorePath>().is_err(), "{wrong:?}");
        }
        for right in ["/", "/a", "/docker/registry/v2/a.b_c-d/..."] {
            assert!(right.parse::<StorePath>().is_ok(), "{right:?}");
        }
    }

    #[test]
    fn parents_end_at_the_root() {
        let path: StorePath = "/a/b".parse().unwrap();
        let parent = path.parent().unwrap();
        assert_eq!(parent.as_str(), "/a");
        assert_eq!(parent.parent().unwrap(), StorePath::root());
        assert_eq!(StorePath::root().parent(), None);
        assert_eq!(StorePath::root().join("a").unwrap().as_str(), "/a");
    }
}
