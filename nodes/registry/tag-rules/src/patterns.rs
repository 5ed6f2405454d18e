//! Patterns for images: some repositories, and some of their tags.

use roadstead_auth::NamePatterns;
use roadstead_oci::{Name, Tag};

/// The repositories and tags of a rule. Patterns are anchored: `v2*` does not match `rev2`.
#[derive(Debug)]
pub struct ImagePatterns {
    repositories: NamePatterns,
    tags: Vec<String>,
}

impl ImagePatterns {
    pub fn new(repositories: &[String], tags: &[String]) -> Self {
        Self {
            repositories: NamePatterns::new(repositories),
            tags: tags.to_vec(),
        }
    }

    pub fn has_repository(&self, name: &Name) -> bool {
        self.repositories.matches(name.as_str())
    }

    pub fn has(&self, name: &Name, tag: &Tag) -> bool {
        self.has_tag(tag) && self.has_repository(name)
    }

    pub fn has_tag(&self, tag: &Tag) -> bool {
        self.tags.iter().any(|it| matches(it, tag.as_str()))
    }
}

/// Whether a tag matches a pattern, in which `*` stands for any text. Each part between two stars is taken at its first
/// place, which leaves most for the parts after it.
fn matches(pattern: &str, tag: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else {
        return pattern == tag;
    };
    let Some(mut rest) = tag.strip_prefix(start) else {
        return false;
    };
    let (middle, end) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    for part in middle.split('*') {
        let Some((_skipped, after)) = rest.split_once(part) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(end)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn patterns_are_anchored() {
        let cases = [
            ("v*", "v1", true),
            ("v*", "v", true),
            ("v*", "rev1", false),
            ("*", "latest", true),
            ("latest", "latest", true),
            ("latest", "latest-2", false),
            ("*-rc*", "v1-rc.2", true),
            ("*-rc*", "v1", false),
            ("a*a", "a", false),
            ("v*.*.*", "v1.2", false),
        ];
        for (pattern, tag, expected) in cases {
            assert_eq!(matches(pattern, tag), expected, "{pattern} {tag}");
        }
    }

    fn by_definition(pattern: &[u8], tag: &[u8]) -> bool {
        match pattern {
            [] => tag.is_empty(),
            [b'*', rest @ ..] => (0..=tag.len()).any(|taken| by_definition(rest, &tag[taken..])),
            [first, rest @ ..] => tag.first() == Some(first) && by_definition(rest, &tag[1..]),
        }
    }

    proptest! {
        #[test]
        fn patterns_match_by_their_definition(pattern in "[ab*]{0,7}", tag in "[ab]{0,9}") {
            let expected = by_definition(pattern.as_bytes(), tag.as_bytes());
            prop_assert_eq!(matches(&pattern, &tag), expected);
        }
    }
}
