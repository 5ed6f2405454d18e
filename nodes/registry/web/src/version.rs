//! Reads a tag as a version. The library `semver` orders versions; this module only translates the usual schemes of tags.

use std::ops::Range;

use roadstead_oci::Tag;
use semver::{BuildMetadata, Prerelease};

/// Words that may precede a version.
const PREFIXES: [&str; 4] = ["release-v", "release-", "version-", "v"];

/// Words of a suffix that announce a release which is still to come. Any other suffix names a variant, such as `alpine`.
const PREVIEWS: [&str; 13] = [
    "alpha",
    "beta",
    "canary",
    "cr",
    "dev",
    "ea",
    "milestone",
    "next",
    "nightly",
    "pre",
    "preview",
    "rc",
    "snapshot",
];

/// The same before a number, as in `1.0b2` and `5.0.0-M1`.
const SHORT_PREVIEWS: [&str; 3] = ["a", "b", "m"];

/// A first number in this range is a year.
const YEARS: Range<u64> = 1990..2100;

/// A later version is greater. The order of the fields is that of their weight.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    scheme: Scheme,
    /// The first three numbers, and the suffix of a preview.
    number: semver::Version,
    edition: Edition,
    /// Further numbers, and the suffix of a release.
    rest: BuildMetadata,
    /// How many numbers the tag has.
    precision: usize,
    /// The tag has one number, and no prefix.
    is_bare: bool,
}

/// Numbers of different schemes cannot be compared. Where a repository has several, releases use the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scheme {
    /// `457`
    Counter,
    /// `20261201.3`, `2026.12`, `2026-12-01`
    Date,
    /// `v1.2.3`, `9.6`, `17`
    Release,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Edition {
    /// `1.2.0-alpine`
    Variant,
    /// `1.2.0_build.5`: Helm writes the plus sign of a version as an underscore.
    Build,
    Plain,
}

impl Version {
    pub(crate) fn of(tag: &Tag) -> Option<Self> {
        let tag = tag.as_str().to_ascii_lowercase();
        let prefixed = PREFIXES.iter().find_map(|prefix| tag.strip_prefix(prefix));
        let text = prefixed.unwrap_or(&tag);

        let mut parts = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
        let numeric = parts.next()?.trim_end_matches('.');
        let suffix = text.strip_prefix(numeric)?;
        let numbers = numeric.split('.').map(|number| number.parse().ok());
        let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;

        let is_bare = numbers.len() == 1 && prefixed.is_none();
        let scheme = Scheme::of(text, is_bare)?;

        let number_at = |position: usize| numbers.get(position).copied().unwrap_or(0);
        let mut number = semver::Version::new(number_at(0), number_at(1), number_at(2));
        let mut rest: Vec<String> = numbers.iter().skip(3).map(u64::to_string).collect();

        let words = words_of(suffix);
        let edition = if is_preview(&words) {
            number.pre = Prerelease::new(&words.join(".")).ok()?;
            Edition::Plain
        } else {
            rest.extend(words);
            Edition::of(suffix, scheme)
        };

        Some(Self {
            scheme,
            number,
            edition,
            rest: BuildMetadata::new(&rest.join(".")).ok()?,
            precision: numbers.len(),
            is_bare,
        })
    }

    pub(crate) fn is_counter(&self) -> bool {
        self.scheme == Scheme::Counter
    }

    /// `99` alone may be a release, as `17` is. Beside `100`, it is a build number.
    pub(crate) fn beside_counters(mut self) -> Self {
        if self.is_bare && self.scheme == Scheme::Release {
            self.scheme = Scheme::Counter;
        }
        self
    }

    /// Orders the releases that a visitor may want to pull: a variant only if there is no other. `None` for a preview.
    pub(crate) fn rank_as_release(self) -> Option<impl Ord> {
        let is_release = self.number.pre.is_empty();
        is_release.then(|| (self.scheme, self.edition != Edition::Variant, self))
    }

    /// Orders the tags of one image: the greatest names it best.
    pub(crate) fn rank_as_name(&self) -> impl Ord + use<> {
        let is_release = self.number.pre.is_empty();
        (self.scheme, is_release, self.edition, self.precision)
    }
}

impl Scheme {
    /// A bare tag has one number and no prefix, so it may be the hash of a commit.
    fn of(text: &str, is_bare: bool) -> Option<Self> {
        let rest = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let digits = text.strip_suffix(rest)?;
        if is_bare && rest.starts_with(|letter: char| letter.is_ascii_alphabetic()) {
            return None;
        }

        let part = |range: Range<usize>| digits.get(range)?.parse::<u64>().ok();
        let has_year = part(0..4).is_some_and(|year| YEARS.contains(&year));
        let has_month = part(4..6).is_some_and(|month| (1..=12).contains(&month));
        match digits.len() {
            4 if has_year && !rest.is_empty() => Some(Self::Date),
            8 | 10 | 12 | 14 if has_year && has_month => Some(Self::Date),
            _ if !is_bare => Some(Self::Release),
            1..=2 => Some(Self::Release),
            3..=6 => Some(Self::Counter),
            _ => None,
        }
    }
}

impl Edition {
    fn of(suffix: &str, scheme: Scheme) -> Self {
        let has_letters = suffix.contains(|letter: char| letter.is_ascii_alphabetic());
        if suffix.is_empty() || (scheme == Scheme::Date && !has_letters) {
            Self::Plain
        } else if suffix.starts_with('_') {
            Self::Build
        } else {
            Self::Variant
        }
    }
}

/// The runs of letters and of digits, so that `rc2` sorts before `rc10`. Numbers lose their leading zeros.
fn words_of(suffix: &str) -> Vec<String> {
    let parts = suffix.split(['-', '.', '_']);
    let runs = parts.flat_map(|part| {
        let letters = part.as_bytes();
        letters.chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit())
    });

    let word = |run: &[u8]| {
        let text = String::from_utf8_lossy(run);
        let number = text.parse::<u128>();
        number.map_or_else(|_letters| text.to_string(), |number| number.to_string())
    };
    runs.map(word).collect()
}

fn is_preview(words: &[String]) -> bool {
    let is_short = matches!(words, [word, _number] if SHORT_PREVIEWS.contains(&word.as_str()));
    is_short || words.iter().any(|word| PREVIEWS.contains(&word.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(tag: &str) -> Option<Version> {
        Version::of(&tag.parse().unwrap())
    }

    #[test]
    fn the_usual_schemes_of_tags_are_ordered() {
        for ascending in [
            "9.6 16 16.4 17",
            "v20261201 v9 v1989 v1990 v09999",
            "1.26.2-alpine 1.27.3-alpine3.9 1.27.3-alpine3.20 1.27.3",
            "457 1200 20261130 20261201.3 20261201.10 v1.4.0 V1.5.0 release-1.6",
            "1.2.0_amd64 1.2.0_arm64 1.2.0 1.2.0.1 1.2.0.10",
            "1.9.0 2.0.0-alpha 2.0.0-beta.1 2.0.0-rc.2 2.0.0rc3 2.0.0-RC10 2.0.0",
            "5.0.0.Final 6.0.0.CR1 6.0.0.Final",
            "3.13 3.14.0a7 3.14.0b1 3.14.0",
            "2025.12 2026-01-09 2026-01-10 2026-11-02",
        ] {
            let tags: Vec<&str> = ascending.split(' ').collect();
            for [lower, higher] in tags.array_windows() {
                assert!(
                    version(lower).unwrap() < version(higher).unwrap(),
                    "{lower} {higher}"
                );
            }
        }
    }

    #[test]
    fn names_and_hashes_of_commits_are_no_versions() {
        for tag in [
            "latest", "pr-77", "vnext", "1234567", "12ab34c", "99887766", "1..2",
        ] {
            assert_eq!(version(tag), None, "{tag}");
        }
    }
}
