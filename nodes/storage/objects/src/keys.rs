//! Object keys: the reference's, and our own beside them.

use roadstead_storage_driver::StorePath;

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

    /// The prefix of staged places.
    pub fn places(&self) -> String {
        format!("{}roadstead/uploads/", self.root)
    }

    /// `None` if the name is not a valid place.
    pub fn place(&self, place: &str) -> Option<String> {
        let ours = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.');
        let known = !place.is_empty() && place.len() <= 255 && place.bytes().all(ours);
        known.then(|| format!("{}{place}", self.places()))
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
    fn places_lie_beside_the_layout_and_lead_nowhere_else() {
        let keys = ObjectKeys::new("r");
        assert_eq!(
            keys.place("a-1.b").as_deref(),
            Some("r/roadstead/uploads/a-1.b")
        );
        for place in ["", "a/b", "../x", "a b", "\u{e9}"] {
            assert_eq!(keys.place(place), None, "{place:?}");
        }
    }
}
