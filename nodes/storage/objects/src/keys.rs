//! Object keys: the reference's, and our own beside them.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_storage_driver::StorePath;

/// Characters to escape: all except those that URLs leave alone.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A text as a component of a URL.
pub fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// An object's key as the path of a URL.
pub fn escaped_path(key: &str) -> String {
    const IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');
    utf8_percent_encode(key, IN_PATH).to_string()
}

/// The directory of staged objects.
const STAGING: &str = "roadstead/uploads/";

fn is_staging_key(name: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.');
    !name.is_empty() && name.len() <= 255 && name.bytes().all(is_allowed)
}

/// Keys below a root.
#[derive(Clone, Debug)]
pub struct ObjectKeys {
    /// Ends in a slash, or is empty.
    root: String,
}

impl ObjectKeys {
    pub fn new(root: &str) -> Self {
        let root = match root.trim_matches('/') {
            "" => String::new(),
            root => format!("{root}/"),
        };
        Self { root }
    }

    /// Keys that begin with a slash, as release 2 of the reference writes them to Azure.
    pub fn with_leading_slash() -> Self {
        Self {
            root: "/".to_owned(),
        }
    }

    pub fn file(&self, path: &StorePath) -> String {
        format!("{}{}", self.root, path.relative())
    }

    /// The prefix of a directory's files.
    pub fn directory(&self, path: &StorePath) -> String {
        match path.relative() {
            "" => self.root.clone(),
            path => format!("{}{path}/", self.root),
        }
    }

    /// The prefix of staged objects.
    pub fn staging_prefix(&self) -> String {
        format!("{}{STAGING}", self.root)
    }

    /// The key of a staged object. `None` if the staging key is not valid.
    pub fn staged(&self, staging_key: &str) -> Option<String> {
        is_staging_key(staging_key).then(|| format!("{}{STAGING}{staging_key}", self.root))
    }

    /// The inverse of [`staged`](Self::staged).
    pub fn staging_key<'a>(&self, key: &'a str) -> Option<&'a str> {
        let rest = key.strip_prefix(&self.root)?.strip_prefix(STAGING)?;
        is_staging_key(rest).then_some(rest)
    }

    /// The key of an object that tests the store. A new one each time: tests may run every minute, and a bucket may keep
    /// every version.
    pub(crate) fn probe(&self, directory: &StorePath) -> String {
        let id = uuid::Uuid::new_v4();
        format!("{}{}/{id}", self.root, directory.relative())
    }

    /// The prefix of blobs. The reference's own uploads lie elsewhere.
    pub fn blobs(&self) -> String {
        format!("{}docker/registry/v2/blobs/", self.root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_escaped_for_urls() {
        assert_eq!(escaped_path("a b/c+d/é.x"), "a%20b/c%2Bd/%C3%A9.x");
    }

    #[test]
    fn keys_match_the_reference() {
        let path: StorePath = "/docker/registry/v2/x/link".parse().unwrap();
        for (root, key) in [
            ("", "docker/registry/v2/x/link"),
            ("/", "docker/registry/v2/x/link"),
            ("/some/where/", "some/where/docker/registry/v2/x/link"),
            ("some", "some/docker/registry/v2/x/link"),
        ] {
            assert_eq!(ObjectKeys::new(root).file(&path), key);
            assert_eq!(ObjectKeys::new(root).directory(&path), format!("{key}/"));
        }
        assert_eq!(ObjectKeys::new("").directory(&StorePath::root()), "");
        assert_eq!(ObjectKeys::new("a").directory(&StorePath::root()), "a/");
        let key = ObjectKeys::with_leading_slash().file(&path);
        assert_eq!(key, "/docker/registry/v2/x/link");
    }

    #[test]
    fn staged_objects_lie_beside_the_layout_and_lead_nowhere_else() {
        let keys = ObjectKeys::new("r");
        assert_eq!(
            keys.staged("a-1.b").as_deref(),
            Some("r/roadstead/uploads/a-1.b")
        );
        let staging_key = keys.staging_key("r/roadstead/uploads/a-1.b");
        assert_eq!(staging_key, Some("a-1.b"));
        for invalid in ["", "a/b", "../x", "a b", "\u{e9}"] {
            assert_eq!(keys.staged(invalid), None, "{invalid:?}");
        }
    }
}
