//! Patterns for repositories and tags, and those that cannot mean what their author meant.

use roadstead_oci::{GlobKind, Globs, Name, Tag, covers, is_name_pattern};

use crate::reader::{SettingReader, texts};
use crate::scalar::InvalidValue;

/// The names that a pattern is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatternKind {
    /// `*` stands for any text within a component, `**` for any text.
    Repositories,
    /// `*` stands for any text.
    Tags,
}

/// `repositories` of a rule in `immutable` or `retention`.
pub(crate) fn repositories(rule: &mut SettingReader<'_>) -> Vec<String> {
    let example = "[\"team/**\"]";
    required(rule, "repositories", example, PatternKind::Repositories)
}

/// `tags` of such a rule.
pub(crate) fn tags(rule: &mut SettingReader<'_>) -> Vec<String> {
    required(rule, "tags", "[\"v*\"]", PatternKind::Tags)
}

/// `repositories` and the optional `tags` of a rule of `replication`.
pub(crate) fn of_pull_rule(rule: &mut SettingReader<'_>) -> (Vec<String>, Vec<String>) {
    if !rule.is_set("repositories") {
        rule.missing("repositories", "write patterns, as in [\"team/**\"]");
    }
    let repositories = strict(rule, "repositories", PatternKind::Repositories);
    (repositories, strict(rule, "tags", PatternKind::Tags))
}

/// `exceptrepositories` of a rule in `retention` with these `repositories`.
pub(crate) fn except_repositories(
    rule: &mut SettingReader<'_>,
    repositories: &[String],
) -> Vec<String> {
    let except = strict(rule, "exceptrepositories", PatternKind::Repositories);
    let is_excepted = |pattern: &&String| except.iter().any(|outer| covers(outer, pattern));
    if let Some(pattern) = repositories.iter().find(is_excepted) {
        let reason =
            format!("excepts all repositories that {pattern:?} matches; write narrower patterns");
        rule.mistake("exceptrepositories", reason);
    }
    except
}

/// `except` of a rule in `immutable` or `retention` with these `tags`.
pub(crate) fn except(rule: &mut SettingReader<'_>, tags: &[String]) -> Vec<String> {
    let except = texts(rule, "except", |text| {
        if text.contains('/') {
            return Err(InvalidValue::new(
                "matches no tag; a retention rule leaves out repositories with exceptrepositories",
            ));
        }
        PatternKind::Tags.parse(text, false)
    });
    let excepted = Globs::new(GlobKind::Tag, &except);
    // Only a star matches a star.
    if let Some(pattern) = tags.iter().find(|it| excepted.matches(it)) {
        let reason = format!("excepts all tags that {pattern:?} matches; write narrower patterns");
        rule.mistake("except", reason);
    }
    except
}

/// Each doubtful pattern is a mistake.
fn strict(rule: &mut SettingReader<'_>, key: &str, kind: PatternKind) -> Vec<String> {
    texts(rule, key, |text| kind.parse(text, false))
}

/// `repositories` of a rule in `access`.
pub(crate) fn of_access_rule(rule: &mut SettingReader<'_>) -> Vec<String> {
    let parse = |text: &str| PatternKind::Repositories.parse(text, is_name_pattern(text));
    let texts = texts(rule, "repositories", parse);
    if texts.len() == rule.items("repositories").len() {
        check_repositories(rule, "repositories");
    }
    texts
}

/// Widens patterns that may be meant as regular expressions: `v.*` becomes `v**`, which still matches all that `v.*` does.
/// Code that removes content keeps an image if either the written or the widened pattern keeps it.
pub fn as_expressions(patterns: &[String]) -> Vec<String> {
    let widened = |it: &String| without_expressions(it, "**");
    patterns.iter().map(widened).collect()
}

/// Reports the doubtful ones in another list of patterns for repositories.
pub(crate) fn check_repositories(reader: &mut SettingReader<'_>, key: &str) {
    check(reader, key, PatternKind::Repositories);
}

/// A mandatory list of patterns. An impossible character is a mistake; other flaws are doubtful, or cause a warning.
fn required(
    rule: &mut SettingReader<'_>,
    key: &str,
    example: &str,
    kind: PatternKind,
) -> Vec<String> {
    if !rule.is_set(key) {
        rule.missing(key, &format!("write patterns, as in {example}"));
    }
    check(rule, key, kind);
    let parse = |text: &str| kind.parse(text, text.chars().all(|c| kind.allows(c)));
    texts(rule, key, parse)
}

fn check(reader: &mut SettingReader<'_>, key: &str, kind: PatternKind) {
    for found in reader.texts(key) {
        // Names have a dot after a word, as in `nightly.1`, but hardly after another separator.
        let is_expression = ["-.*", "_.*", "..*"]
            .iter()
            .any(|it| found.text.contains(it));
        match kind.flaw(found.text) {
            Some(reason) if is_expression || !kind.can_match(found.text) => {
                reader.suspect(&found, reason);
            }
            Some(reason) => reader.warning(key, format!("{:?} {reason}", found.text)),
            None => {}
        }
    }
}

impl PatternKind {
    fn parse(self, pattern: &str, may_have_flaw: bool) -> Result<String, InvalidValue> {
        match self.flaw(pattern) {
            Some(reason) if !may_have_flaw => Err(InvalidValue::new(reason)),
            _ => Ok(pattern.to_owned()),
        }
    }

    fn allows(self, c: char) -> bool {
        let is_of_kind = match self {
            Self::Repositories => c.is_ascii_lowercase() || c == '/',
            Self::Tags => c.is_ascii_uppercase() || c.is_ascii_lowercase(),
        };
        is_of_kind || c.is_ascii_digit() || matches!(c, '.' | '_' | '-' | '*')
    }

    /// Whether any valid name matches. Trying one letter for each star is enough, since a letter is valid everywhere.
    fn can_match(self, pattern: &str) -> bool {
        let name = pattern.replace('*', "a");
        match self {
            Self::Repositories => !pattern.contains("***") && name.parse::<Name>().is_ok(),
            Self::Tags => name.parse::<Tag>().is_ok(),
        }
    }

    /// The mistake in a pattern, with its remedy.
    fn flaw(self, pattern: &str) -> Option<String> {
        let meant = self.corrected(pattern);
        if self.can_match(pattern) {
            return (meant != pattern).then(|| {
                let literal = without_expressions(pattern, ".**");
                format!(
                    "looks like a regular expression, but matches only names with that dot; write \"{meant}\", or \
                     \"{literal}\" if the dot is meant"
                )
            });
        }
        let (what, rule) = match self {
            Self::Repositories => (
                "repository",
                "names have lower-case letters and digits, with . _ - / between them",
            ),
            Self::Tags => (
                "tag",
                "tags have up to 128 letters, digits and . _ -, and begin with neither . nor -",
            ),
        };
        let remedy = if self.can_match(&meant) {
            format!("write \"{meant}\"")
        } else if self == Self::Tags && pattern.starts_with('!') {
            "in immutable, leave tags out with except: [latest]".to_owned()
        } else {
            "write * for any text".to_owned()
        };
        Some(format!(
            "matches no {what}: {rule}; patterns are not regular expressions; {remedy}"
        ))
    }

    /// The pattern that was probably meant by one in the syntax of a regular expression (`^v.+$`) or a path (`/team/`).
    fn corrected(self, pattern: &str) -> String {
        let pattern = pattern.trim().trim_start_matches('^').trim_end_matches('$');
        let pattern = pattern.replace(".+", ".*").replace("\\.", ".");
        if self == Self::Tags {
            return without_expressions(&pattern, "*");
        }
        let pattern = without_expressions(&pattern.to_lowercase(), "**").replace("***", "**");
        let rest = if pattern.ends_with('/') { "**" } else { "" };
        format!("{}{rest}", pattern.trim_start_matches('/'))
    }
}

/// Replaces each `.*` that is meant as "any text". It is meant as a dot and any text in versions (`v1.*`, `*.*`,
/// `1.0-rc.*`, `*-rc.*`), and where it is written as `.**`.
fn without_expressions(pattern: &str, any: &str) -> String {
    let (mut replaced, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once(".*") {
        replaced.push_str(before);
        let component = replaced.rsplit('/').next().unwrap_or_default();
        let is_version = component.contains(|c: char| c.is_ascii_digit() || c == '*')
            && !component.ends_with(['.', '_', '-']);
        let is_dot = is_version && !pattern.starts_with(".*") || after.starts_with('*');
        replaced.push_str(if is_dot { ".*" } else { any });
        rest = after;
    }
    replaced + rest
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::PatternKind::{Repositories, Tags};
    use super::*;

    #[test]
    fn patterns_for_versions_and_namespaces_are_proper() {
        for pattern in [
            "*",
            "**",
            "v*",
            "v1.*",
            "1.2.*",
            "v*.*.*",
            "*.*",
            "*-rc.*",
            "v1.0-rc.*",
            "nightly.**",
            "_x",
            "release-*",
            "Latest",
            "*.sig",
        ] {
            assert_eq!(Tags.flaw(pattern), None, "{pattern}");
        }
        for pattern in [
            "*",
            "**",
            "team/**",
            "**/app",
            "team-*/a__b",
            "docker.io/*/*",
            "a/v1.*",
            "*.example/**",
        ] {
            assert_eq!(Repositories.flaw(pattern), None, "{pattern}");
        }
    }

    #[test]
    fn a_pattern_that_cannot_be_meant_has_a_remedy() {
        for (kind, pattern, remedy) in [
            (Tags, ".*", "write \"*\""),
            (Tags, "v.*", "write \"v*\", or \"v.**\" if"),
            (Tags, "release-.*", "write \"release-*\""),
            (Tags, "v1-.*", "write \"v1-*\""),
            (Tags, ".*-rc", "write \"*-rc\""),
            (Tags, ".*SNAPSHOT.*", "write \"*SNAPSHOT*\""),
            (Tags, "^v.+$", "write \"v*\""),
            (Tags, "-rc*", "write * for any text"),
            (Tags, &"a".repeat(129), "up to 128"),
            (Repositories, ".*", "write \"**\""),
            (Repositories, "team/.*", "write \"team/**\""),
            (Repositories, "team.*", "write \"team**\""),
            (Repositories, "team/", "write \"team/**\""),
            (Repositories, "/team/app", "write \"team/app\""),
            (Repositories, "Team/*", "write \"team/*\""),
            (Repositories, "team/***", "write \"team/**\""),
            (Repositories, "team//app", "matches no repository"),
            (Repositories, "team-/*", "matches no repository"),
            (Repositories, "library/nginx:1", "matches no repository"),
        ] {
            let flaw = kind.flaw(pattern).unwrap_or_default();
            assert!(flaw.contains(remedy), "{pattern}: {flaw}");
        }
    }

    proptest! {
        #[test]
        fn a_pattern_that_matches_a_name_is_known_to(name in "[a1._/-]{1,8}", from in 0..8_usize, length in 0..4_usize) {
            let pattern = format!("{}**{}", name.get(..from).unwrap_or(&name), name.get(from + length..).unwrap_or(""));
            prop_assert!(name.parse::<Name>().is_err() || Repositories.can_match(&pattern), "{pattern}");
            prop_assert!(name.parse::<Tag>().is_err() || Tags.can_match(&pattern), "{pattern}");
        }
    }
}
