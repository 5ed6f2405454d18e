//! The literal prefixes of patterns, by which the catalog skips directories.

use std::collections::BTreeSet;
use std::ops::Bound;

/// The literal prefixes of some patterns. Names with other prefixes cannot match, and need not be listed.
#[derive(Debug, Default)]
pub(crate) struct Prefixes(BTreeSet<String>);

impl Prefixes {
    pub(crate) fn of<S: AsRef<str>>(patterns: impl Iterator<Item = S>) -> Self {
        let literal = |pattern: &str| pattern.split('*').next().unwrap_or_default().to_owned();
        let mut sorted: Vec<String> = patterns.map(|it| literal(it.as_ref())).collect();
        sorted.sort_unstable();
        // Without prefixes of each other, only the neighbours in sorted order can match.
        sorted.dedup_by(|later, kept| later.starts_with(&**kept));
        Self(sorted.into_iter().collect())
    }

    /// Whether a name with this prefix can match.
    pub(crate) fn allow(&self, prefix: &str) -> bool {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let next = self.0.range::<str, _>(from).next();
        let until = (Bound::Unbounded, Bound::Included(prefix));
        let last = self.0.range::<str, _>(until).next_back();
        next.is_some_and(|next| next.starts_with(prefix))
            || last.is_some_and(|last| prefix.starts_with(&**last))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use roadstead_oci::{GlobKind, Globs};

    use super::*;

    #[test]
    fn names_with_other_prefixes_are_excluded() {
        let all = ["team/a-*", "team/a-b", "x.y/**", "one"];
        let prefixes = Prefixes::of(all.into_iter());
        for (prefix, allowed) in [
            ("", true),
            ("te", true),
            ("team/a-b/c", true),
            ("team/b", false),
            ("team", true),
            ("teams", false),
            ("x.y/z", true),
            ("x-y", false),
            ("ones", true),
            ("other", false),
        ] {
            assert_eq!(prefixes.allow(prefix), allowed, "{prefix}");
        }
        assert!(!Prefixes::default().allow(""));
    }

    proptest! {
        #[test]
        fn every_matching_name_has_an_allowed_prefix(
            patterns in prop::collection::vec("[ab/.]{0,3}(\\*{1,2}[ab/]{0,2}){0,2}", 1..5),
            name in "[ab/.]{1,6}",
        ) {
            let prefixes = Prefixes::of(patterns.iter().map(String::as_str));
            let is_one = Globs::new(GlobKind::Repository, &patterns).matches(&name);
            for end in 0..=name.len() {
                prop_assert!(!is_one || prefixes.allow(name.get(..end).unwrap()));
            }
        }
    }
}
