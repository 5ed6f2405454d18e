//! Patterns with `*` and `**`. A pattern matches a whole text: `v2*` does not match `rev2`.

use regex::{RegexSet, RegexSetBuilder};

/// Bytes of all compiled patterns, some thousand each.
const MAX_COMPILED_BYTES: usize = 1 << 30;

/// Bytes of the automaton's cache, without which matching is slower.
const MAX_CACHE_BYTES: usize = 32 << 20;

/// An expression that matches no text.
const NOTHING: &str = "[a&&b]";

/// The texts that patterns are for, which decides what their stars mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GlobKind {
    /// Repository names: `*` stays within a component, `**` does not. See [`is_name_pattern`].
    Repository,
    /// Tags: `*` is any text.
    Tag,
    /// Claims of a token: `*` is any text without a slash, `**` any text.
    Claim,
}

/// Patterns that are compiled together: a text is matched against all of them at once.
#[derive(Debug, Clone)]
pub struct Globs(RegexSet);

impl Globs {
    /// Fails if the patterns take too much memory.
    pub fn compile(kind: GlobKind, patterns: &[String]) -> Result<Self, regex::Error> {
        let expressions = patterns.iter().map(|pattern| kind.expression(pattern));
        let mut builder = RegexSetBuilder::new(expressions);
        builder
            .size_limit(MAX_COMPILED_BYTES)
            .dfa_size_limit(MAX_CACHE_BYTES);
        builder.build().map(Self)
    }

    /// As [`compile`](Self::compile); patterns that take too much memory match nothing.
    pub fn new(kind: GlobKind, patterns: &[String]) -> Self {
        Self::compile(kind, patterns).unwrap_or_else(|_too_large| Self(RegexSet::empty()))
    }

    pub fn matches(&self, text: &str) -> bool {
        self.0.is_match(text)
    }

    /// The indices of the patterns that match.
    pub fn matching(&self, text: &str) -> impl Iterator<Item = usize> + use<> {
        self.0.matches(text).into_iter()
    }
}

/// Whether this is a valid pattern for repository names. Others match nothing.
pub fn is_name_pattern(pattern: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-/*".contains(&b);
    !pattern.is_empty() && !pattern.contains("***") && pattern.bytes().all(is_allowed)
}

/// Whether each repository name that matches the pattern `inner` also matches `outer`. A rare false "no" is possible, and never a
/// false "yes".
pub fn covers(outer: &str, inner: &str) -> bool {
    const TWO_STARS: u8 = 0;
    let parts = |pattern: &str| pattern.replace("**", "\0").into_bytes();
    let inner = parts(inner);

    // `reached[i]`: the parts of `outer` so far cover the first `i` parts of `inner`.
    let mut reached = vec![false; inner.len() + 1];
    reached[0] = true;
    for part in parts(outer) {
        let is_star = matches!(part, b'*' | TWO_STARS);
        let mut next = vec![false; reached.len()];
        next[0] = is_star && reached[0];

        for (i, own) in inner.iter().enumerate() {
            next[i + 1] = match part {
                TWO_STARS => reached[i + 1] || next[i],
                b'*' => reached[i + 1] || (next[i] && !matches!(*own, b'/' | TWO_STARS)),
                byte => reached[i] && *own == byte,
            };
        }
        reached = next;
    }
    reached[inner.len()]
}

impl GlobKind {
    fn expression(self, pattern: &str) -> String {
        let (one_star, two_stars) = match self {
            Self::Repository if !is_name_pattern(pattern) => return NOTHING.to_owned(),
            Self::Repository => ("[a-z0-9._-]*", "[a-z0-9._/-]*"),
            Self::Tag => ("[[:ascii:]]*", "[[:ascii:]]*"),
            Self::Claim => ("[^/]*", "(?s:.*)"),
        };
        let parts = pattern.split("**").map(|part| {
            let literals: Vec<String> = part.split('*').map(regex::escape).collect();
            literals.join(one_star)
        });
        format!("^{}$", parts.collect::<Vec<_>>().join(two_stars))
    }
}

#[cfg(test)]
mod tests;
