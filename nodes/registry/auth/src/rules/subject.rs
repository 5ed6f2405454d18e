//! The client to which rules are applied.

use std::borrow::Cow;
use std::collections::BTreeSet;

use roadstead_config::{OIDC_PREFIX, OidcSettings, ROBOT_PREFIX};

/// All users with a password.
const EVERY_USER: &str = "*";

/// All users of the OIDC provider. They are apart from the others, since a provider may be open to the public.
const EVERY_OIDC_USER: &str = "oidc:*";

/// The form in which the names of users are compared. Only ASCII letters are folded: the Kelvin sign is no `k`.
fn compared(name: &str, are_addresses: bool) -> Cow<'_, str> {
    if are_addresses && name.starts_with(OIDC_PREFIX) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

/// Whether two names mean the same user, as in access rules. Without the provider's settings, as in the configuration
/// of a member, their default applies: its users are named by addresses.
pub fn is_same_user(oidc: Option<&OidcSettings>, one: &str, other: &str) -> bool {
    let are_addresses = oidc.is_none_or(OidcSettings::names_are_addresses);
    compared(one, are_addresses) == compared(other, are_addresses)
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    /// `None` for an anonymous request.
    pub(crate) name: Option<&'a str>,
    /// The user's groups at the OIDC provider.
    pub(crate) groups: &'a [String],
}

impl Subject<'_> {
    pub(crate) const ANONYMOUS: Self = Self {
        name: None,
        groups: &[],
    };
}

/// The users and groups that a rule names.
#[derive(Debug, Default)]
pub(super) struct RuleSubjects {
    pub(super) users: BTreeSet<String>,
    /// Groups of the OIDC provider. The members of other groups are among the users.
    pub(super) groups: BTreeSet<String>,
    /// Whether the provider names its users by addresses.
    are_addresses: bool,
}

impl RuleSubjects {
    pub(super) fn ignore_capitals_of_addresses(&mut self) {
        let users = self
            .users
            .iter()
            .map(|name| compared(name, true).into_owned());
        self.users = users.collect();
        self.are_addresses = true;
    }

    pub(super) fn include(&self, subject: Subject<'_>) -> bool {
        let Some(name) = subject.name else {
            return false;
        };
        let is_named = if name.starts_with(OIDC_PREFIX) {
            self.users.contains(EVERY_OIDC_USER)
        } else if name.starts_with(ROBOT_PREFIX) {
            // A robot gets only the rights that a rule gives it by name.
            false
        } else {
            self.users.contains(EVERY_USER)
        };
        is_named
            || self.users.contains(&*compared(name, self.are_addresses))
            || subject
                .groups
                .iter()
                .any(|group| self.groups.contains(group))
    }

    /// A name in the rule that differs from one of the subject only in capitals, or in the path before a group.
    pub(super) fn similar_to(&self, subject: Subject<'_>) -> Option<&String> {
        let last = |group: &str| {
            let name = group.strip_prefix(OIDC_PREFIX).unwrap_or(group);
            name.rsplit(['/', '\\']).next().map(str::to_ascii_lowercase)
        };
        let name = subject.name?;
        let user = self.users.iter().find(|it| it.eq_ignore_ascii_case(name));
        let sent: BTreeSet<_> = subject.groups.iter().map(|group| last(group)).collect();
        user.or_else(|| self.groups.iter().find(|it| sent.contains(&last(it))))
    }
}

/// Without groups.
impl<'a> From<Option<&'a str>> for Subject<'a> {
    fn from(name: Option<&'a str>) -> Self {
        Self { name, groups: &[] }
    }
}
