//! Whether a client may see a repository. Other crates cannot ask that without the repository's [`Restriction`].

use roadstead_oci::Name;

use super::{Granted, VisibleRepositories};
use crate::access::RequiredAccess;

/// The limit that a present or former mirror sets on a repository, beyond the client's permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restriction {
    /// The permissions decide.
    None,
    /// Its content may be private: the permissions of anonymous clients do not count.
    NeedsLogin,
    /// No client sees it.
    Excluded,
}

impl Restriction {
    fn admits(self, is_permitted: bool, is_by_login: impl FnOnce() -> bool) -> bool {
        match self {
            Self::None => is_permitted,
            Self::NeedsLogin => is_permitted && is_by_login(),
            Self::Excluded => false,
        }
    }
}

impl Granted {
    /// Whether the client may see the content of this repository; without a name, of all.
    pub fn may_read(&self, name: Option<&Name>, restriction: Restriction) -> bool {
        let Some(name) = name else {
            return restriction.admits(self.may_everything(), || self.user.is_some());
        };
        let may_pull = self.may(&RequiredAccess::pull(name));
        restriction.admits(may_pull, || self.may_pull_by_login(name))
    }

    /// The names that the client may see. The action `catalog` shows a name without the content.
    pub fn listed(&self) -> ListedRepositories {
        ListedRepositories {
            permitted: self.shown(),
            by_login: self.shown_by_login(),
        }
    }
}

/// The names that a client may see; by default, none. Clients with equal values get equal lists.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct ListedRepositories {
    permitted: VisibleRepositories,
    by_login: VisibleRepositories,
}

impl ListedRepositories {
    /// Whether lists show this repository.
    pub fn has(&self, name: &Name, restriction: Restriction) -> bool {
        restriction.admits(self.permitted.has(name), || self.by_login.has(name))
    }

    /// Whether a repository with this prefix can be visible. Other prefixes need not be listed.
    pub fn may_have(&self, prefix: &str) -> bool {
        self.permitted.may_have(prefix)
    }
}
