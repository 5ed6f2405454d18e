//! The paths of the web UI, below `/ui`.
//!
//! ```text
//! /                       repositories; ?q= searches
//! /team/                  repositories whose names begin with team/
//! /team/app               tags of a repository
//! /team/app:1.2           image, by tag
//! /team/app@sha256:...    image, by digest
//! /-/download/team/app@sha256:...    a blob, as a file
//! /-/history/team/app, /-/history/team/app:1.2
//! /-/deleted              repositories that are gone
//! /-/manual/index.md
//! /-/login, /-/logout, /-/delete, /-/status, /-/style.css
//! /-/oidc, /-/oidc/callback, /-/tokens, /-/usage, /-/retention, /-/replication
//! ```
//! A repository's name never begins with a hyphen, so `/-/` is free for everything else.

use std::fmt;

use roadstead_oci::{Digest, Name, Reference, Tag};

use crate::asset::Asset;

/// A path below `/ui`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PagePath {
    /// `/ui` without its final slash.
    WithoutSlash,
    /// Repositories, all or those below a namespace.
    Repositories(Option<Name>),
    Repository(Name),
    Image(Name, Reference),
    /// A blob of a repository.
    Download(Name, Digest),
    History(Name, Option<Tag>),
    /// The name of a file of the installed manual.
    Manual(String),
    /// The list of deleted repositories.
    Deleted,
    Usage,
    Retention,
    Replication,
    Login,
    /// Leads to the OIDC provider.
    Oidc,
    /// The browser returns from the provider.
    OidcCallback,
    Tokens,
    Logout,
    Delete,
    Restore,
    Status,
    Asset(&'static Asset),
    Unknown,
}

impl PagePath {
    /// `path` is what follows `/ui`: empty, or beginning with a slash.
    pub(crate) fn parse(path: &str) -> Self {
        let path = match path.strip_prefix('/') {
            Some("") => return Self::Repositories(None),
            Some(path) => path,
            None if path.is_empty() => return Self::WithoutSlash,
            None => return Self::Unknown,
        };
        if let Some(blob) = path.strip_prefix("-/download/") {
            return match Self::of_content(blob) {
                Some(Self::Image(name, Reference::Digest(digest))) => Self::Download(name, digest),
                _ => Self::Unknown,
            };
        }
        if let Some(image) = path.strip_prefix("-/history/") {
            let history = Self::of_content(image).and_then(|it| it.history());
            return history.unwrap_or(Self::Unknown);
        }
        if let Some(file) = path
            .strip_prefix("-/manual/")
            .filter(|it| is_manual_file(it))
        {
            return Self::Manual(file.to_owned());
        }
        if let Some(own) = path.strip_prefix("-/") {
            return match own {
                "deleted" => Self::Deleted,
                "usage" => Self::Usage,
                "retention" => Self::Retention,
                "replication" => Self::Replication,
                "login" => Self::Login,
                "oidc" => Self::Oidc,
                "oidc/callback" => Self::OidcCallback,
                "tokens" => Self::Tokens,
                "logout" => Self::Logout,
                "delete" => Self::Delete,
                "restore" => Self::Restore,
                "status" => Self::Status,
                asset => Asset::find(asset).map_or(Self::Unknown, Self::Asset),
            };
        }
        Self::of_content(path).unwrap_or(Self::Unknown)
    }

    fn of_content(path: &str) -> Option<Self> {
        if let Some(namespace) = path.strip_suffix('/') {
            return Some(Self::Repositories(Some(namespace.parse().ok()?)));
        }
        if let Some((name, digest)) = path.split_once('@') {
            let digest = Reference::Digest(digest.parse().ok()?);
            return Some(Self::Image(name.parse().ok()?, digest));
        }
        if let Some((name, tag)) = path.split_once(':') {
            let tag = Reference::Tag(tag.parse().ok()?);
            return Some(Self::Image(name.parse().ok()?, tag));
        }
        Some(Self::Repository(path.parse().ok()?))
    }

    pub(crate) fn history(&self) -> Option<Self> {
        match self {
            Self::Image(name, it) => Some(Self::History(name.clone(), it.tag().cloned())),
            Self::Repository(name) => Some(Self::History(name.clone(), None)),
            _ => None,
        }
    }

    /// Whether a browser may be sent there after a login.
    pub(crate) fn is_content(&self) -> bool {
        matches!(
            self,
            Self::Repositories(_)
                | Self::Repository(_)
                | Self::Image(..)
                | Self::History(..)
                | Self::Manual(_)
                | Self::Deleted
                | Self::Status
                | Self::Tokens
                | Self::Usage
                | Self::Retention
                | Self::Replication
        )
    }
}

/// Whether this is the name of a page or picture of the manual, such as `free-space.md`, which cannot lead to another directory.
pub(crate) fn is_manual_file(file: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    matches!(file.split_once('.'), Some((name, "md" | "png" | "svg")) if name.bytes().all(is_allowed))
}

/// The path that leads here.
impl fmt::Display for PagePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WithoutSlash | Self::Unknown | Self::Repositories(None) => f.write_str("/"),
            Self::Repositories(Some(namespace)) => write!(f, "/{namespace}/"),
            Self::Repository(name) => write!(f, "/{name}"),
            Self::Image(name, reference) => write!(f, "/{}", reference.in_repository(name)),
            Self::Download(name, digest) => write!(f, "/-/download/{name}@{digest}"),
            Self::History(name, None) => write!(f, "/-/history/{name}"),
            Self::History(name, Some(tag)) => write!(f, "/-/history/{name}:{tag}"),
            Self::Manual(file) => write!(f, "/-/manual/{file}"),
            Self::Deleted => f.write_str("/-/deleted"),
            Self::Usage => f.write_str("/-/usage"),
            Self::Retention => f.write_str("/-/retention"),
            Self::Replication => f.write_str("/-/replication"),
            Self::Login => f.write_str("/-/login"),
            Self::Oidc => f.write_str("/-/oidc"),
            Self::OidcCallback => f.write_str("/-/oidc/callback"),
            Self::Tokens => f.write_str("/-/tokens"),
            Self::Logout => f.write_str("/-/logout"),
            Self::Delete => f.write_str("/-/delete"),
            Self::Restore => f.write_str("/-/restore"),
            Self::Status => f.write_str("/-/status"),
            Self::Asset(asset) => write!(f, "/-/{}", asset.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_named_like_images() {
        let name = |text: &str| text.parse::<Name>().unwrap();
        let digest = format!("sha256:{}", "ab".repeat(32));
        for (path, expected) in [
            ("", PagePath::WithoutSlash),
            ("/", PagePath::Repositories(None)),
            ("/a/b/", PagePath::Repositories(Some(name("a/b")))),
            ("/a/b", PagePath::Repository(name("a/b"))),
            (
                "/a/b:V1.2",
                PagePath::Image(name("a/b"), Reference::Tag("V1.2".parse().unwrap())),
            ),
            (
                &format!("/a@{digest}"),
                PagePath::Image(name("a"), Reference::Digest(digest.parse().unwrap())),
            ),
            ("/-/login", PagePath::Login),
        ] {
            assert_eq!(PagePath::parse(path), expected, "{path}");
            if !path.is_empty() {
                assert_eq!(expected.to_string(), path);
            }
        }
        assert!(matches!(
            PagePath::parse("/-/style.css"),
            PagePath::Asset(_)
        ));
    }

    #[test]
    fn malformed_paths_are_unknown() {
        for path in [
            "x",
            "/A",
            "/a:",
            "/a@sha256:1",
            "/a b",
            "/-/",
            "/-/x",
            "/-/manual/../README.md",
            "/-/manual//etc/a.md",
            "/-",
            "/a//",
            "/:x",
            "/<x>",
        ] {
            assert_eq!(PagePath::parse(path), PagePath::Unknown, "{path}");
        }
    }
}
