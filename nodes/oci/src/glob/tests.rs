use proptest::prelude::*;

use super::*;

fn matches(kind: GlobKind, pattern: &str, text: &str) -> bool {
    let globs = Globs::compile(kind, &[pattern.to_owned()]).unwrap();
    assert_eq!(globs.matches(text), globs.matching(text).next().is_some());
    globs.matches(text)
}

#[test]
fn one_star_stays_within_a_component() {
    let cases = [
        ("a", "a", true),
        ("a", "ab", false),
        ("a", "b/a", false),
        ("*", "a", true),
        ("*", "a/b", false),
        ("**", "a/b/c", true),
        ("a/*", "a/b", true),
        ("a/*", "a/b/c", false),
        ("a/*", "a", false),
        ("a/**", "a/b/c", true),
        ("a/**", "a", false),
        ("a/**", "ab/c", false),
        ("a-*/b", "a-x/b", true),
        ("a-*/b", "a-x/y/b", false),
        ("**/b", "a/x/b", true),
        ("**/b", "b", false),
        ("a*c", "abbc", true),
        ("a*c", "ab/c", false),
        ("a.b", "axb", false),
    ];
    for (pattern, name, expected) in cases {
        assert_eq!(
            matches(GlobKind::Repository, pattern, name),
            expected,
            "{pattern} {name}"
        );
    }
}

#[test]
fn tag_patterns_are_anchored() {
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
        assert_eq!(
            matches(GlobKind::Tag, pattern, tag),
            expected,
            "{pattern} {tag}"
        );
    }
}

#[test]
fn claims_are_compared_as_a_whole() {
    for (pattern, text, expected) in [
        ("acme/app", "acme/app", true),
        ("acme/app", "acme/apps", false),
        ("acme/*", "acme/app", true),
        ("acme/*", "acme/a/b", false),
        ("refs/**", "refs/heads/a/b", true),
        ("a.b", "axb", false),
        ("a|b", "a", false),
        ("a", "a\nb", false),
    ] {
        assert_eq!(
            matches(GlobKind::Claim, pattern, text),
            expected,
            "{pattern} {text}"
        );
    }
}

#[test]
fn thousands_of_patterns_are_matched_at_once() {
    let patterns: Vec<String> = (0..3000).map(|n| format!("**/team-{n}/*")).collect();
    let patterns = Globs::compile(GlobKind::Repository, &patterns).unwrap();
    let of = |name: &str| patterns.matching(name).collect::<Vec<_>>();
    assert_eq!(of("a/b/team-2999/app"), [2999]);
    assert!(of("a/b/team-3000/app").is_empty());
}

#[test]
fn invalid_name_patterns_match_nothing_and_keep_their_index() {
    let patterns = ["", "***", "A*", "a|b", "*"].map(str::to_owned);
    let globs = Globs::new(GlobKind::Repository, &patterns);
    for text in ["", "a", "b"] {
        assert_eq!(globs.matching(text).collect::<Vec<_>>(), [4]);
    }
    assert!(!globs.matches("A") && !globs.matches("a|b"));
    assert!(!Globs::new(GlobKind::Tag, &[]).matches(""));
}

/// A simple implementation, character by character.
fn by_definition(pattern: &[u8], name: &[u8]) -> bool {
    let (within, rest) = match pattern {
        [] => return name.is_empty(),
        [b'*', b'*', rest @ ..] => (false, rest),
        [b'*', rest @ ..] => (true, rest),
        [first, rest @ ..] => {
            return name.first() == Some(first) && by_definition(rest, &name[1..]);
        }
    };
    let length = name.iter().take_while(|b| !within || **b != b'/').count();
    (0..=length).any(|taken| by_definition(rest, &name[taken..]))
}

proptest! {
    #[test]
    fn name_patterns_match_by_their_definition(
        pattern in "[ab/]{0,3}(\\*{1,2}[ab/]{1,2}){0,3}",
        name in "[ab/]{0,8}",
    ) {
        let expected = !pattern.is_empty() && by_definition(pattern.as_bytes(), name.as_bytes());
        prop_assert_eq!(matches(GlobKind::Repository, &pattern, &name), expected);
    }

    #[test]
    fn tag_patterns_match_by_their_definition(pattern in "[ab*]{0,7}", tag in "[ab]{0,9}") {
        let expected = by_definition(pattern.as_bytes(), tag.as_bytes());
        prop_assert_eq!(matches(GlobKind::Tag, &pattern, &tag), expected);
    }

    #[test]
    fn claim_patterns_match_by_their_definition(pattern in "[aé/.|\n*]{0,5}", claim in "[aé/.\n]{0,5}") {
        let expected = by_definition(pattern.as_bytes(), claim.as_bytes());
        prop_assert_eq!(matches(GlobKind::Claim, &pattern, &claim), expected);
    }

    #[test]
    fn every_pattern_compiles(pattern in any::<String>()) {
        for kind in [GlobKind::Repository, GlobKind::Tag, GlobKind::Claim] {
            Globs::compile(kind, std::slice::from_ref(&pattern)).unwrap();
        }
    }
}

#[test]
fn a_pattern_covers_only_narrower_ones() {
    for (outer, inner, expected) in [
        ("team/**", "team/**", true),
        ("team/**", "team/*/cache", true),
        ("team/**", "team/app", true),
        ("*/**", "team/**", true),
        ("team/*", "team/app-*", true),
        ("team/*", "team/**", false),
        ("team/*/*", "team/**", false),
        ("team/**", "team**", false),
        ("team/**", "team*/app", false),
        ("team/**", "team", false),
        ("team/**", "**", false),
    ] {
        assert_eq!(covers(outer, inner), expected, "{outer} {inner}");
    }
}

proptest! {
    #[test]
    fn a_covered_pattern_matches_no_other_name(
        outer in "[ab/]{0,2}(\\*{1,2}[ab/]{1,2}){0,2}\\*{0,2}",
        inner in "[ab/]{0,2}(\\*{1,2}[ab/]{1,2}){0,2}\\*{0,2}",
        in_star in "[ab]{0,2}",
        in_two_stars in "[ab/]{0,3}",
    ) {
        let name = inner.replace("**", &in_two_stars).replace('*', &in_star);
        prop_assume!(!outer.is_empty());

        let is_match = matches(GlobKind::Repository, &outer, &name);
        prop_assert_eq!(covers(&outer, &name), is_match);
        prop_assert!(is_match || !covers(&outer, &inner));
    }
}
