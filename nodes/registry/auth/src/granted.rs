//! The permissions of an authorized request.

mod limited;
mod token_access;
mod visibility;

use std::sync::Arc;

use roadstead_config::AccessAction;
use roadstead_oci::{Name, NamePatterns};

use crate::access::{RequiredAccess, Resource};
use crate::rules::{RuleBook, RuleVisibility, Subject};
pub(crate) use limited::LimitedPermissions;
pub(crate) use token_access::TokenAccess;
pub use visibility::{ListedRepositories, Restriction};

/// The user of a request, and their permissions.
#[derive(Debug, Clone)]
pub struct Granted {
    user: Option<String>,
    groups: Vec<String>,
    label: Option<String>,
    token: Option<UsedToken>,
    permissions: Permissions,
}

/// The access token of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedToken {
    /// A renewed token has the name of its predecessor, so only the id tells them apart.
    pub name: String,
    pub id: [u8; 16],
}

#[derive(Debug, Clone)]
pub(crate) enum Permissions {
    Everything,
    Rules(Arc<RuleBook>),
    Token(Arc<TokenAccess>),
    Limited(LimitedPermissions),
}

impl Granted {
    pub(crate) fn new(user: Option<String>, permissions: Permissions) -> Self {
        Self {
            user,
            groups: Vec::new(),
            label: None,
            token: None,
            permissions,
        }
    }

    pub(crate) fn by_token(mut self, token: UsedToken) -> Self {
        self.token = Some(token);
        self
    }

    pub(crate) fn of_provider(mut self, groups: Vec<String>, label: Option<String>) -> Self {
        (self.groups, self.label) = (groups, label);
        self
    }

    /// A readable name for a user whom the OIDC provider names by an id. It proves nothing.
    pub fn label(&self) -> Option<&str> {
        self.label.as_deref()
    }

    /// The user's groups at the OIDC provider, as far as rules name them.
    pub fn groups(&self) -> &[String] {
        &self.groups
    }

    /// The user, if they logged in themselves. A client with a token creates none for its user: that one could be wider.
    pub fn token_owner(&self) -> Option<&str> {
        match self.permissions {
            Permissions::Everything | Permissions::Rules(_) => self.user(),
            Permissions::Token(_) | Permissions::Limited(_) => None,
        }
    }

    /// Users manage their own tokens, administrators all, and those of a namespace its robots.
    pub fn manages_tokens(&self) -> bool {
        let is_administrator = || self.administers() || !self.administered().is_empty();
        self.token_owner().is_some() || (self.user.is_some() && is_administrator())
    }

    fn subject(&self) -> Subject<'_> {
        Subject {
            name: self.user(),
            groups: &self.groups,
        }
    }

    /// The user, unless the request is anonymous.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The name of the access token, if the client used one.
    pub fn token(&self) -> Option<&str> {
        self.token.as_ref().map(|token| token.name.as_str())
    }

    pub fn used_token(&self) -> Option<&UsedToken> {
        self.token.as_ref()
    }

    /// Whether the client may push to this repository.
    pub fn may_push(&self, name: &Name) -> bool {
        self.may(&RequiredAccess::push(name))
    }

    /// Whether the client may see who changed the tags of this repository, and their former images.
    pub fn may_audit(&self, name: &Name) -> bool {
        self.may_push(name) || self.may(&RequiredAccess::audit(name))
    }

    /// Whether the client may delete in this repository.
    pub fn may_delete(&self, name: &Name) -> bool {
        self.may(&RequiredAccess::delete(name))
    }

    /// Ignores the restrictions of mirrors, which is why other crates have to ask [`may_read`](Self::may_read).
    pub(crate) fn may(&self, wanted: &RequiredAccess) -> bool {
        wanted
            .pairs()
            .all(|(resource, action)| self.allows(resource, action))
    }

    /// The repositories in the catalog. Rules show those that may be pulled, or for which they allow [`AccessAction::Catalog`]; a
    /// token that allows the catalog shows all of it, as in the CNCF registry.
    pub(crate) fn shown(&self) -> VisibleRepositories {
        let mut visible = VisibleRepositories::default();
        match &self.permissions {
            Permissions::Everything => visible.all = true,
            Permissions::Rules(book) => visible.by_rules = Some(book.shown(self.subject())),
            Permissions::Token(access) => {
                visible.all = access.allows(&Resource::Catalog, AccessAction::Catalog);
            }
            Permissions::Limited(limited) => visible = limited.shown(),
        }
        visible
    }

    /// The part of [`shown`](Self::shown) that the client's login grants, without rules that only admit anonymous clients.
    pub(crate) fn shown_by_login(&self) -> VisibleRepositories {
        match &self.permissions {
            _ if self.user.is_none() => VisibleRepositories::default(),
            Permissions::Everything | Permissions::Token(_) => self.shown(),
            Permissions::Rules(book) => VisibleRepositories {
                by_rules: Some(book.shown_by_name(self.subject())),
                ..VisibleRepositories::default()
            },
            Permissions::Limited(limited) => limited.shown_by_name(),
        }
    }

    /// Whether the client's login lets it pull from this repository. Rules that only admit anonymous clients do not count.
    pub(crate) fn may_pull_by_login(&self, name: &Name) -> bool {
        match &self.permissions {
            _ if self.user.is_none() => false,
            Permissions::Everything | Permissions::Token(_) => {
                self.may(&RequiredAccess::pull(name))
            }
            Permissions::Rules(book) => book.allows_pull_by_name(self.subject(), name),
            Permissions::Limited(limited) => limited.allows_pull_by_name(name),
        }
    }

    /// Whether all actions are allowed in all repositories: a mount without a named source needs that.
    pub(crate) fn may_everything(&self) -> bool {
        matches!(self.permissions, Permissions::Everything)
    }

    /// Whether the client may see the whole registry, and run its jobs. Administrators may, and all users if there are no rules.
    /// A token needs the action `admin`.
    pub fn oversees(&self) -> bool {
        match &self.permissions {
            Permissions::Everything => true,
            Permissions::Limited(limited) => limited.oversees(),
            Permissions::Rules(_) | Permissions::Token(_) => self.administers(),
        }
    }

    /// Whether the client may also do what outlasts its own login: create robots, change the tokens of others, and remove content
    /// for good. A user needs rules that allow everything in every repository. A token needs the action `admin`.
    pub fn administers(&self) -> bool {
        match &self.permissions {
            // A registry without a login has no users to tell apart.
            Permissions::Everything => self.user.is_none(),
            Permissions::Rules(book) => book.allows_everything(self.subject()),
            Permissions::Limited(limited) => limited.administers(),
            Permissions::Token(_) => false,
        }
    }

    /// The repositories in which the client has the action `admin`. For all other repositories, ask [`oversees`](Self::oversees)
    /// and [`administers`](Self::administers).
    pub fn administered(&self) -> NamePatterns {
        match &self.permissions {
            Permissions::Rules(book) => book.administered_by(self.subject()).collect(),
            Permissions::Limited(limited) => limited.administered(),
            Permissions::Everything | Permissions::Token(_) => NamePatterns::default(),
        }
    }

    /// For a new token of this user: a sentence for each pattern in which the rules deny the user one of these actions.
    pub fn scope_warnings(&self, repositories: &[String], actions: &[String]) -> Vec<String> {
        match &self.permissions {
            Permissions::Rules(book) => book.scope_warnings(self.subject(), repositories, actions),
            Permissions::Everything | Permissions::Token(_) | Permissions::Limited(_) => Vec::new(),
        }
    }

    fn allows(&self, resource: &Resource, action: AccessAction) -> bool {
        match &self.permissions {
            Permissions::Everything => true,
            Permissions::Rules(book) => book.allows(self.subject(), resource, action),
            Permissions::Token(access) => access.allows(resource, action),
            Permissions::Limited(limited) => limited.allows(resource, action),
        }
    }
}

/// The repositories that the catalog shows to a user.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct VisibleRepositories {
    all: bool,
    /// Those that the rules show to the user; with a limited credential, to its robot or to every client.
    by_rules: Option<RuleVisibility>,
    /// Those in the scope of a limited credential. One of the items is enough.
    by_scope: Vec<RuleVisibility>,
    /// Limits `by_scope` to those that the credential's owner sees. `None` sets no limit.
    of_owner: Option<RuleVisibility>,
}

impl VisibleRepositories {
    /// Whether the catalog shows this repository.
    pub(crate) fn has(&self, name: &Name) -> bool {
        self.any(|shown| shown.has(name))
    }

    /// Whether a repository with this prefix can be visible. Other prefixes need not be listed.
    pub(crate) fn may_have(&self, prefix: &str) -> bool {
        self.any(|shown| shown.may_have(prefix))
    }

    fn any(&self, is_shown: impl Fn(&RuleVisibility) -> bool) -> bool {
        self.all
            || self.by_rules.as_ref().is_some_and(&is_shown)
            || self.by_scope.iter().any(&is_shown) && self.of_owner.as_ref().is_none_or(&is_shown)
    }
}
