//! The identity of rules, which the state of the runs stores and nodes compare.

use std::time::Duration;

use roadstead_config::{ImmutableRule, RetentionRule, RetentionSettings};
use roadstead_oci::{Algorithm, Digest};

/// A hash of the rules, to notice that they changed. It includes those for immutable tags, which keep tags, too.
pub(crate) fn identity(settings: &RetentionSettings, immutable: &[ImmutableRule]) -> Digest {
    let rules = settings.rules.iter().map(rule_identity);

    // Releases up to 1.2.0 remove the tags that no rule matches. Where that makes a difference, they must take these rules for
    // other ones: such a node then runs no retention beside this one, and begins with a dry run after it.
    let meaning = (!matches_all_tags(&settings.rules)).then(|| "unmatched tags stay".into());

    let rules = rules
        .chain(meaning)
        .chain(immutable.iter().map(immutable_identity))
        .collect::<serde_json::Value>()
        .to_string();
    Digest::of(Algorithm::Sha256, rules.as_bytes())
}

/// A rule without the later settings has the identity that earlier releases compare and have stored.
pub(crate) fn rule_identity(rule: &RetentionRule) -> serde_json::Value {
    let RetentionRule {
        repositories,
        tags,
        except,
        except_repositories,
        keep,
        remove_untagged,
        in_use,
    } = rule;
    let periods = [keep.pushed_within, keep.pulled_within];
    let periods = periods.map(|period| period.as_ref().map(Duration::as_secs));

    let mut identity = serde_json::json!([repositories, tags, keep.newest, periods, keep.always]);
    if *remove_untagged {
        identity = serde_json::json!([identity, "removeuntagged"]);
    }
    if !except.is_empty() || !except_repositories.is_empty() || in_use.is_some() {
        let in_use = in_use.as_ref().map(Duration::as_secs);
        identity = serde_json::json!([identity, except, except_repositories, in_use]);
    }
    identity
}

/// Whether the patterns show that each repository with rules has a rule for all its tags.
fn matches_all_tags(rules: &[RetentionRule]) -> bool {
    let is_any_tag = |pattern: &String| pattern == "*" || pattern == "**";
    let covered: Vec<&String> = rules
        .iter()
        .filter(|rule| rule.tags.iter().any(is_any_tag))
        .flat_map(|rule| &rule.repositories)
        .collect();

    let mut named = rules.iter().flat_map(|rule| &rule.repositories);
    covered.iter().any(|pattern| *pattern == "**") || named.all(|name| covered.contains(&name))
}

/// The part of that hash for immutable tags. For a rule without `except`, it is the same as in release 1.0.0.
pub(crate) fn immutable_identity(rule: &ImmutableRule) -> serde_json::Value {
    let plain = serde_json::json!([rule.repositories, rule.tags, rule.deletable]);
    match rule.except.as_slice() {
        [] => plain,
        except => serde_json::json!([plain, except]),
    }
}
