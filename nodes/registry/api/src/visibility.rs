//! The repositories that a client may see: by its permissions, within the restrictions of mirrors.

use std::sync::{Arc, OnceLock};

use roadstead_auth::{Granted, ListedRepositories, Restriction};
use roadstead_images::RepositoryFilter;
use roadstead_mirror::{MirroredRepository, Mirrors, RepositoryRoute};
use roadstead_oci::Name;

use crate::registry::Registry;
use crate::request::ApiRequest;
use crate::state::Api;

/// The restriction of a repository whose mirror has been looked up, as for a pull. Without a name, the strictest of all.
pub(crate) fn restriction(
    mirrors: &Mirrors,
    name: Option<&Name>,
    mirrored: Option<&MirroredRepository>,
) -> Restriction {
    let is_excluded = match name {
        Some(_) => mirrored.is_some_and(|it| !it.is_allowed()),
        None => mirrors.states().any(|(it, _)| !it.repositories.is_empty()),
    };
    if is_excluded {
        Restriction::Excluded
    } else if mirrors.has_secrets_in(name) {
        Restriction::NeedsLogin
    } else {
        Restriction::None
    }
}

/// The client of a request. As a filter, it passes the repositories whose names the client may see.
#[derive(derive_more::Debug)]
#[debug("Viewer")]
pub struct Viewer {
    registry: Arc<Registry>,
    granted: Option<Granted>,
    /// Found when a list needs it: that passes all rules.
    listed: OnceLock<ListedRepositories>,
}

impl Viewer {
    pub fn of(api: &Api, request: &ApiRequest) -> Self {
        Self {
            registry: Arc::clone(&api.registry),
            granted: request.granted.clone(),
            listed: OnceLock::new(),
        }
    }

    /// Whether the client may see the content of this repository; without a name, of all.
    pub fn may_read(&self, name: Option<&Name>) -> bool {
        let granted = self.granted.as_ref();
        granted.is_some_and(|it| it.may_read(name, self.restriction(name)))
    }

    /// Administrators with the same audience see the same repositories. `None` if mirrors restrict nothing.
    pub fn audience(&self) -> Option<String> {
        let user = self.granted.as_ref().and_then(Granted::user);
        (self.restriction(None) != Restriction::None).then(|| user.unwrap_or_default().to_owned())
    }

    fn restriction(&self, name: Option<&Name>) -> Restriction {
        let mirrors = &self.registry.mirrors;
        match name.map(|name| mirrors.route(name, None)) {
            Some(RepositoryRoute::Mirrored(it)) => restriction(mirrors, name, Some(&it)),
            Some(RepositoryRoute::Own) | None => restriction(mirrors, name, None),
            Some(RepositoryRoute::UnknownNamespace) => Restriction::Excluded,
        }
    }

    fn listed(&self) -> &ListedRepositories {
        let granted = self.granted.as_ref();
        self.listed
            .get_or_init(|| granted.map_or_default(Granted::listed))
    }
}

impl RepositoryFilter for Viewer {
    fn has(&self, name: &Name) -> bool {
        self.listed().has(name, self.restriction(Some(name)))
    }

    fn may_have(&self, beginning: &str) -> bool {
        self.listed().may_have(beginning)
    }
}
