//! Finds the parts of a token's scope that its owner cannot reach.

use roadstead_config::{AccessAction, AccessSettings};

use super::{RuleBook, Subject};

const ACTIONS: [(&str, AccessAction); 3] = [
    ("pull", AccessAction::Pull),
    ("push", AccessAction::Push),
    ("delete", AccessAction::Delete),
];

/// Sentences at most: a scope may have hundreds of patterns.
const SENTENCES: usize = 5;

/// For a new token of a user with a password: a sentence for each pattern in which the rules deny the user an action.
pub fn scope_warnings(
    settings: &AccessSettings,
    owner: &str,
    repositories: &[String],
    actions: &[String],
) -> Vec<String> {
    let book = RuleBook::build(settings).ok();
    let warnings = book.map(|it| it.scope_warnings(Some(owner).into(), repositories, actions));
    warnings.unwrap_or_default()
}

impl RuleBook {
    pub(crate) fn scope_warnings(
        &self,
        owner: Subject<'_>,
        repositories: &[String],
        actions: &[String],
    ) -> Vec<String> {
        let name = owner.name.unwrap_or_default();
        if actions
            .iter()
            .any(|action| action == AccessAction::Admin.as_str())
            && !self.allows_everything(owner)
            && self.administered_by(owner).next().is_none()
        {
            return vec![format!(
                "{name} is no administrator, so the token is none either"
            )];
        }

        // These ask for all that the owner may do, however little that is.
        let wants_any = actions.is_empty() || actions.iter().any(|it| it == "*");
        let wanted = ACTIONS.into_iter();
        let wanted =
            wanted.filter(|(action, _)| wants_any || actions.iter().any(|it| it == action));
        let warning = |pattern: &str| {
            let denied = wanted.clone().filter(|(_, action)| {
                let mut allowed = self.patterns_for(owner, *action);
                !allowed.any(|allowed| overlap(allowed, pattern))
            });
            let denied: Vec<&str> = denied.map(|(action, _)| action).collect();
            let place = if pattern == "**" {
                "any repository"
            } else {
                pattern
            };
            let is_worth = denied.len() >= if wants_any { ACTIONS.len() } else { 1 };
            let denied = denied.join(" or ");
            is_worth.then(|| {
                format!(
                    "no access rule lets {name} {denied} in {place}, so the token cannot either"
                )
            })
        };
        let patterns = repositories.iter().map(String::as_str);
        let patterns = patterns.chain(repositories.is_empty().then_some("**"));
        patterns.filter_map(warning).take(SENTENCES).collect()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PatternPart {
    Byte(u8),
    Star,
    TwoStars,
}

impl PatternPart {
    fn of(pattern: &str) -> Vec<Self> {
        let mut parts = Vec::new();
        for byte in pattern.bytes() {
            match (byte, parts.last_mut()) {
                (b'*', Some(last @ Self::Star)) => *last = Self::TwoStars,
                (b'*', _) => parts.push(Self::Star),
                _ => parts.push(Self::Byte(byte)),
            }
        }
        parts
    }

    /// Whether the other pattern can pass its part while this one stays: a star may be empty, or take a byte.
    fn lets_pass(own: Option<Self>, other: Self) -> bool {
        match (own, other) {
            (_, Self::Star | Self::TwoStars) | (Some(Self::TwoStars), _) => true,
            (Some(Self::Star), Self::Byte(byte)) => byte != b'/',
            (Some(Self::Byte(_)) | None, Self::Byte(_)) => false,
        }
    }
}

/// Whether a text matches both patterns.
pub fn overlap(one: &str, other: &str) -> bool {
    let (one, other) = (PatternPart::of(one), PatternPart::of(other));
    // `reached[j]`: a text matches the first `i` parts of one pattern and the first `j` of the other.
    let mut reached = vec![false; other.len() + 1];
    reached[0] = true;
    for i in 0..=one.len() {
        let part = one.get(i).copied();
        let mut next = vec![false; reached.len()];
        for j in 0..=other.len() {
            let others = other.get(j).copied();
            if !reached[j] {
                continue;
            }
            if others.is_some_and(|others| PatternPart::lets_pass(part, others)) {
                reached[j + 1] = true;
            }
            next[j] |= part.is_some_and(|part| PatternPart::lets_pass(others, part));
            if part.is_some() && part == others {
                next[j + 1] = true;
            }
        }
        if part.is_some() {
            reached = next;
        }
    }
    reached[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_overlap_if_a_name_matches_both() {
        for (one, other, expected) in [
            ("team/**", "team/app", true),
            ("team/*", "*/app", true),
            ("**", "a/b/c", true),
            ("**/app", "team/**", true),
            ("a*", "*b", true),
            ("team/*", "team/a/b", false),
            ("team/**", "teams/**", false),
            ("team/**", "team", false),
            ("*", "team/**", false),
            ("*-a", "*-b", false),
        ] {
            assert_eq!(overlap(one, other), expected, "{one} {other}");
            assert_eq!(overlap(other, one), expected, "{other} {one}");
        }
    }
}
