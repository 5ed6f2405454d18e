//! The access rules for users of the htpasswd file and of the OIDC provider. Access that no rule allows is denied.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use roadstead_config::{AccessAction, AccessRule, AccessSettings, OIDC_PREFIX};
use roadstead_oci::{GlobKind, Globs, Name, is_name_pattern};

use crate::access::Resource;

mod namespaces;
mod overlap;
mod prefixes;
mod subject;

pub use namespaces::RuledNamespaces;
pub use overlap::{overlap, scope_warnings};
use prefixes::Prefixes;
use subject::RuleSubjects;
pub(crate) use subject::Subject;
pub use subject::is_same_user;

const EVERY_REPOSITORY: &str = "**";

/// An invalid rule. Rules are counted from 1, and names are as they were written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleMistake {
    /// It applies to no user.
    #[error(
        "rule {rule} applies to no user: name users, groups or anonymous (users: [\"*\"] is everyone with a password)"
    )]
    NoUsers { rule: usize },
    /// It allows no action.
    #[error("rule {rule} allows nothing: name actions")]
    Nothing { rule: usize },
    /// There is no such group.
    #[error("rule {rule} names the group {group:?}, which does not exist")]
    NoGroup { rule: usize, group: String },
    /// No repository name can match.
    #[error(
        "rule {rule}: no repository name matches {glob:?}: names have lower-case letters, digits and . _ - /, with * and ** for any"
    )]
    Glob { rule: usize, glob: String },
    /// An item of `access.identities` cannot be used.
    #[error("access.identities, item {rule}: {reason}")]
    Identity { rule: usize, reason: String },
    /// The patterns take too much memory.
    #[error("the rules have too many or too long patterns for repositories: {0}")]
    TooLarge(String),
}

/// The compiled rules of `access`.
#[derive(Debug)]
pub(crate) struct RuleBook {
    rules: Vec<CompiledRule>,
    globs: Globs,
    /// Each pattern of `globs`, and the rules that use it.
    patterns: Vec<String>,
    rules_of: Vec<Vec<usize>>,
    pub(crate) namespaces: RuledNamespaces,
}

/// The repositories that the catalog shows to a user.
#[derive(Debug)]
pub(crate) struct RuleVisibility {
    book: Arc<RuleBook>,
    /// For each pattern, whether a rule with it makes its repositories visible to the user.
    patterns: Vec<bool>,
    prefixes: Prefixes,
}

/// Equal values show the same repositories. `prefixes` follows from the other fields.
impl PartialEq for RuleVisibility {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.book, &other.book) && self.patterns == other.patterns
    }
}

impl Eq for RuleVisibility {}

impl Hash for RuleVisibility {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.patterns.hash(state);
    }
}

impl RuleVisibility {
    /// Whether a repository with this prefix can be visible.
    pub(crate) fn may_have(&self, prefix: &str) -> bool {
        self.prefixes.allow(prefix)
    }

    pub(crate) fn has(&self, name: &Name) -> bool {
        let mut matching = self.book.globs.matching(name.as_str());
        matching.any(|pattern| self.patterns.get(pattern) == Some(&true))
    }
}

#[derive(Debug)]
struct CompiledRule {
    subjects: RuleSubjects,
    anonymous: bool,
    actions: BTreeSet<AccessAction>,
}

impl RuleBook {
    pub(crate) fn build(settings: &AccessSettings) -> Result<Self, Vec<RuleMistake>> {
        let (mut mistakes, mut by_pattern) = (Vec::new(), BTreeMap::new());
        let mut rules = Vec::with_capacity(settings.rules.len());
        for (number, rule) in (1..).zip(&settings.rules) {
            let compiled = CompiledRule::build(number, rule, settings, &mut mistakes);
            for pattern in valid_patterns(number, rule, &mut mistakes) {
                let having: &mut Vec<usize> = by_pattern.entry(pattern.to_owned()).or_default();
                having.push(rules.len());
            }
            rules.push(compiled);
        }
        let (patterns, rules_of): (Vec<String>, _) = by_pattern.into_iter().unzip();
        match Globs::compile(GlobKind::Repository, &patterns) {
            Ok(globs) if mistakes.is_empty() => Ok(Self {
                rules,
                globs,
                patterns,
                rules_of,
                namespaces: RuledNamespaces::of(settings),
            }),
            Ok(_) => Err(mistakes),
            Err(error) => {
                mistakes.push(RuleMistake::TooLarge(error.to_string()));
                Err(mistakes)
            }
        }
    }

    /// If the OIDC provider names its users by email addresses, their names are compared without regard to case.
    pub(crate) fn with_addresses(mut self, has_addresses: bool) -> Self {
        if has_addresses {
            for rule in &mut self.rules {
                rule.subjects.ignore_capitals_of_addresses();
            }
        }
        self
    }

    /// Compiles the scopes of tokens. Each item is a made-up user name, repositories and actions, and becomes one rule.
    pub(crate) fn of_scopes<'a>(
        scopes: impl IntoIterator<Item = (String, &'a [String], &'a [AccessAction])>,
    ) -> Result<Arc<Self>, Vec<RuleMistake>> {
        let mut settings = AccessSettings::default();
        for (user, repositories, actions) in scopes {
            settings.rules.push(AccessRule {
                repositories: repositories.to_vec(),
                users: vec![user],
                actions: actions.to_vec(),
                ..AccessRule::default()
            });
        }
        Self::build(&settings).map(Arc::new)
    }

    pub(crate) fn allows(
        &self,
        user: Subject<'_>,
        resource: &Resource,
        action: AccessAction,
    ) -> bool {
        match resource {
            Resource::Repository(name) => self.rules_on(name).any(|rule| rule.allows(user, action)),
            // The list itself is filtered: see `shown`.
            Resource::Catalog => self.rules.iter().any(|rule| rule.shows(user)),
        }
    }

    /// Whether a rule names the user, or a group of theirs.
    pub(crate) fn names(&self, user: Subject<'_>) -> bool {
        self.rules.iter().any(|rule| rule.subjects.include(user))
    }

    /// Whether a rule names this group of the OIDC provider.
    pub(crate) fn names_group(&self, group: &str) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.subjects.groups.contains(group))
    }

    /// Whether a rule names any group of the OIDC provider.
    pub(crate) fn names_groups(&self) -> bool {
        self.rules
            .iter()
            .any(|rule| !rule.subjects.groups.is_empty())
    }

    /// A name in the rules that was probably meant for this user.
    pub(crate) fn similar_to(&self, user: Subject<'_>) -> Option<&String> {
        self.rules
            .iter()
            .find_map(|rule| rule.subjects.similar_to(user))
    }

    /// Whether anonymous requests may do anything.
    pub(crate) fn allows_anonymous(&self) -> bool {
        self.rules.iter().any(|rule| rule.anonymous)
    }

    /// The repositories that a user may pull or list. Computed once for a user, then checked for each name.
    pub(crate) fn shown(self: &Arc<Self>, user: Subject<'_>) -> RuleVisibility {
        self.shown_by(|rule| rule.shows(user))
    }

    /// As [`shown`](Self::shown), by the rules that name the user.
    pub(crate) fn shown_by_name(self: &Arc<Self>, user: Subject<'_>) -> RuleVisibility {
        self.shown_by(|rule| rule.subjects.include(user) && rule.shows(user))
    }

    /// Whether a rule that names the user allows to pull from this repository.
    pub(crate) fn allows_pull_by_name(&self, user: Subject<'_>, name: &Name) -> bool {
        self.rules_on(name)
            .any(|rule| rule.subjects.include(user) && rule.allows(user, AccessAction::Pull))
    }

    fn shown_by(self: &Arc<Self>, shows: impl Fn(&CompiledRule) -> bool) -> RuleVisibility {
        let rules: Vec<bool> = self.rules.iter().map(shows).collect();
        let shows = |having: &Vec<usize>| having.iter().any(|rule| rules[*rule]);
        let patterns: Vec<bool> = self.rules_of.iter().map(shows).collect();
        let shown = self.patterns.iter().zip(&patterns);
        let shown = shown.filter_map(|(pattern, is_shown)| is_shown.then_some(pattern.as_str()));
        RuleVisibility {
            book: Arc::clone(self),
            prefixes: Prefixes::of(shown),
            patterns,
        }
    }

    /// Whether the rules together let a user pull, push and delete in every repository.
    pub(crate) fn allows_everything(&self, user: Subject<'_>) -> bool {
        const ALL: [AccessAction; 3] =
            [AccessAction::Pull, AccessAction::Push, AccessAction::Delete];
        const WITH_SLASH: [&str; 3] = ["*/**", "**/*", "**/**"];

        ALL.into_iter().all(|action| {
            let has = |wanted: &[&str]| {
                self.patterns_for(user, action)
                    .any(|it| wanted.contains(&it))
            };
            has(&[EVERY_REPOSITORY]) || has(&["*"]) && has(&WITH_SLASH)
        })
    }

    /// Whether a rule for every repository gives a user the action `admin`.
    pub(crate) fn names_admin(&self, user: Subject<'_>) -> bool {
        self.patterns_for(user, AccessAction::Admin)
            .any(|pattern| pattern == EVERY_REPOSITORY)
    }

    /// The repositories in which rules give a user the action `admin`.
    pub(crate) fn administered_by(&self, user: Subject<'_>) -> impl Iterator<Item = String> {
        self.patterns_for(user, AccessAction::Admin)
            .map(str::to_owned)
    }

    /// The patterns of the rules that allow a user this action.
    fn patterns_for(&self, user: Subject<'_>, action: AccessAction) -> impl Iterator<Item = &str> {
        let patterns = self.patterns.iter().zip(&self.rules_of);
        patterns
            .filter(move |(_, rules)| {
                rules
                    .iter()
                    .any(|rule| self.rules[*rule].allows(user, action))
            })
            .map(|(pattern, _)| pattern.as_str())
    }

    fn rules_on<'a>(&'a self, name: &'a Name) -> impl Iterator<Item = &'a CompiledRule> {
        let matching = self.globs.matching(name.as_str());
        let rules = matching.flat_map(|pattern| &self.rules_of[pattern]);
        rules.map(|rule| &self.rules[*rule])
    }
}

/// The patterns of a rule. No pattern means every repository.
fn valid_patterns<'a>(
    number: usize,
    rule: &'a AccessRule,
    mistakes: &mut Vec<RuleMistake>,
) -> BTreeSet<&'a str> {
    if rule.repositories.is_empty() {
        return [EVERY_REPOSITORY].into();
    }
    let all = rule.repositories.iter().map(String::as_str);
    let invalid = all.clone().filter(|glob| !is_name_pattern(glob));
    mistakes.extend(invalid.map(|glob| RuleMistake::Glob {
        rule: number,
        glob: glob.to_owned(),
    }));
    all.filter(|glob| is_name_pattern(glob)).collect()
}

impl CompiledRule {
    fn build(
        number: usize,
        rule: &AccessRule,
        all: &AccessSettings,
        mistakes: &mut Vec<RuleMistake>,
    ) -> Self {
        if rule.users.is_empty() && rule.groups.is_empty() && !rule.anonymous {
            mistakes.push(RuleMistake::NoUsers { rule: number });
        }
        if rule.actions.is_empty() {
            mistakes.push(RuleMistake::Nothing { rule: number });
        }
        let mut subjects = RuleSubjects::default();
        subjects.users.extend(rule.users.iter().cloned());
        for group in &rule.groups {
            match all.groups.get(group) {
                Some(members) => subjects.users.extend(members.iter().cloned()),
                None if group.starts_with(OIDC_PREFIX) => {
                    subjects.groups.insert(group.clone());
                }
                None => mistakes.push(RuleMistake::NoGroup {
                    rule: number,
                    group: group.clone(),
                }),
            }
        }

        // A client that pushes sees as much as an auditor, so a user's token may have either action.
        let mut actions: BTreeSet<_> = rule.actions.iter().copied().collect();
        if actions.contains(&AccessAction::Push) {
            actions.insert(AccessAction::Audit);
        }
        Self {
            subjects,
            anonymous: rule.anonymous,
            actions,
        }
    }

    fn is_for(&self, user: Subject<'_>) -> bool {
        self.anonymous || self.subjects.include(user)
    }

    fn allows(&self, user: Subject<'_>, action: AccessAction) -> bool {
        self.actions.contains(&action) && self.is_for(user)
    }

    /// Whether its repositories appear in the catalog.
    fn shows(&self, user: Subject<'_>) -> bool {
        self.allows(user, AccessAction::Pull) || self.allows(user, AccessAction::Catalog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(repositories: &[&str], users: &[&str], actions: &[AccessAction]) -> AccessRule {
        let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        AccessRule {
            repositories: own(repositories),
            users: own(users),
            actions: actions.to_vec(),
            ..AccessRule::default()
        }
    }

    fn book(rules: Vec<AccessRule>) -> RuleBook {
        let groups = [("team".to_owned(), vec!["ann".to_owned(), "bob".to_owned()])].into();
        let settings = AccessSettings {
            groups,
            rules,
            ..AccessSettings::default()
        };
        RuleBook::build(&settings).unwrap()
    }

    fn allows(book: &RuleBook, user: Option<&str>, name: &str, action: AccessAction) -> bool {
        let name = Resource::Repository(name.parse().unwrap());
        book.allows(user.into(), &name, action)
    }

    #[test]
    fn access_without_a_rule_is_denied() {
        let book = book(vec![
            rule(
                &["ann/**"],
                &["ann"],
                &[AccessAction::Pull, AccessAction::Push],
            ),
            rule(&["ann/open"], &["*"], &[AccessAction::Pull]),
            AccessRule {
                groups: vec!["team".to_owned()],
                ..rule(&["team/*"], &[], &[AccessAction::Pull])
            },
            AccessRule {
                anonymous: true,
                ..rule(&["public/**"], &[], &[AccessAction::Pull])
            },
        ]);
        let cases = [
            (Some("ann"), "ann/x/y", AccessAction::Push, true),
            (Some("ann"), "ann/x/y", AccessAction::Delete, false),
            (Some("bob"), "ann/x/y", AccessAction::Pull, false),
            (Some("bob"), "ann/open", AccessAction::Pull, true),
            (Some("bob"), "ann/open", AccessAction::Push, false),
            (None, "ann/open", AccessAction::Pull, false),
            (Some("bob"), "team/x", AccessAction::Pull, true),
            (Some("bob"), "team/x/y", AccessAction::Pull, false),
            (Some("eve"), "team/x", AccessAction::Pull, false),
            (None, "public/a/b", AccessAction::Pull, true),
            (Some("eve"), "public/a/b", AccessAction::Pull, true),
            (None, "public/a/b", AccessAction::Push, false),
            (Some("*"), "team/x", AccessAction::Pull, false),
        ];
        for (user, name, action, expected) in cases {
            assert_eq!(
                allows(&book, user, name, action),
                expected,
                "{user:?} {name} {action:?}"
            );
        }
        let none = RuleBook::build(&AccessSettings::default()).unwrap();
        assert!(!allows(&none, Some("ann"), "a", AccessAction::Pull));
        assert!(!none.allows(
            Some("ann").into(),
            &Resource::Catalog,
            AccessAction::Catalog
        ));
    }

    #[test]
    fn a_rule_without_repositories_applies_to_all() {
        let book = book(vec![rule(&[], &["root"], &[AccessAction::Delete])]);
        assert!(allows(&book, Some("root"), "a/b", AccessAction::Delete));
        assert!(!allows(&book, Some("ann"), "a/b", AccessAction::Delete));
    }

    #[test]
    fn the_catalog_lists_repositories_that_may_be_pulled_or_listed() {
        let book = Arc::new(book(vec![
            rule(&["a/*"], &["ann"], &[AccessAction::Pull]),
            rule(&["b/*"], &["ann"], &[AccessAction::Catalog]),
            rule(&["c/*"], &["bob"], &[AccessAction::Push]),
        ]));
        let lists =
            |user: Option<&str>, name: &str| book.shown(user.into()).has(&name.parse().unwrap());
        assert!(lists(Some("ann"), "a/x") && lists(Some("ann"), "b/x"));
        assert!(!lists(Some("ann"), "c/x") && !lists(Some("bob"), "c/x") && !lists(None, "a/x"));
        let may = |user: Option<&str>| {
            book.allows(user.into(), &Resource::Catalog, AccessAction::Catalog)
        };
        assert!(may(Some("ann")) && !may(Some("bob")) && !may(None));
    }

    #[test]
    fn all_errors_are_reported_together() {
        let rules = AccessSettings {
            groups: [].into(),
            identities: Vec::new(),
            rules: vec![
                rule(&[], &[], &[AccessAction::Pull]),
                rule(&["Team/*", "a/***", ""], &["ann"], &[]),
                AccessRule {
                    groups: vec!["gone".to_owned()],
                    ..rule(&[], &[], &[AccessAction::Pull])
                },
            ],
        };
        let mistakes = RuleBook::build(&rules).unwrap_err();
        let glob = |glob: &str| RuleMistake::Glob {
            rule: 2,
            glob: glob.to_owned(),
        };
        let expected = vec![
            RuleMistake::NoUsers { rule: 1 },
            RuleMistake::Nothing { rule: 2 },
            glob("Team/*"),
            glob("a/***"),
            glob(""),
            RuleMistake::NoGroup {
                rule: 3,
                group: "gone".to_owned(),
            },
        ];
        assert_eq!(mistakes, expected);
    }
}
