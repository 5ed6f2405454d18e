//! Finds the mirror of a request by the repository's name, or by the registry that the client names in `ns`.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use roadstead_config::{Config, MirrorSettings};
use roadstead_oci::Name;
use roadstead_storage_driver::{Driver, StoreError, layout};

use super::{Mirror, MirroredRepository, Mirrors, SharedByMirrors};

/// Docker Hub as clients name it, and the hosts of its API.
const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_HOSTS: [&str; 3] = ["registry-1.docker.io", "index.docker.io", DOCKER_HUB];

/// The repositories of Docker's official images. Clients may leave it out.
const OFFICIAL: &str = "library";

/// The repository of a request.
#[derive(Debug)]
pub enum RepositoryRoute {
    /// A repository of this registry.
    Own,
    Mirrored(MirroredRepository),
    /// The client names a registry that is not mirrored.
    UnknownNamespace,
}

impl Mirrors {
    /// The repository that a client means. `namespace` is the registry that it names, if that is not this one.
    pub fn route(&self, name: &Name, namespace: Option<&str>) -> RepositoryRoute {
        if let Some(proxy) = self.proxy() {
            return proxy.repository(name.as_str());
        }
        if self.all.is_empty() {
            return RepositoryRoute::Own;
        }

        if let Some(mirror) = namespace.and_then(|namespace| self.mirror_of(namespace)) {
            // Clients whose configuration adds the prefix may send both.
            let upstream = mirror.below_prefix(name).unwrap_or(name.as_str());
            return mirror.repository(upstream);
        }

        // If prefixes are nested, the longest one wins: it leaves the shortest upstream name.
        let matching = self
            .all
            .iter()
            .filter_map(|mirror| Some((mirror, mirror.below_prefix(name)?)));
        match matching.min_by_key(|(_, upstream)| upstream.len()) {
            Some((mirror, upstream)) => mirror.repository(upstream),
            None if namespace.is_some() => RepositoryRoute::UnknownNamespace,
            None => RepositoryRoute::Own,
        }
    }

    /// The mirror of the section `proxy`. It has no prefix, so it serves all names.
    fn proxy(&self) -> Option<&Arc<Mirror>> {
        self.all.first().filter(|mirror| mirror.prefix().is_none())
    }

    /// The mirror that lists this registry under `ns`, or else the only one whose upstream it is.
    fn mirror_of(&self, namespace: &str) -> Option<&Arc<Mirror>> {
        let listed = self.all.iter().find(|mirror| mirror.answers_for(namespace));
        if listed.is_some() {
            return listed;
        }

        let mut matching = self
            .all
            .iter()
            .filter(|mirror| is_upstream(&mirror.settings, namespace));
        let first = matching.next()?;
        let is_ambiguous = matching.next().is_some();
        if is_ambiguous { None } else { Some(first) }
    }

    /// The repository that an operator names. Under `proxy`, the name may begin with the upstream, as in `docker.io/nginx`.
    pub fn route_full_name(&self, name: &Name) -> RepositoryRoute {
        if let Some(proxy) = self.proxy()
            && let Some(rest) = name.as_str().strip_prefix(&registry_name(&proxy.settings))
            && let Some(upstream) = rest.strip_prefix('/')
        {
            return proxy.repository(upstream);
        }
        self.route(name, None)
    }

    /// The repositories that keep a name without `library/`, if Docker Hub is mirrored and they are known.
    pub fn short_names(&self) -> Option<Vec<String>> {
        let has_hub = self
            .all
            .iter()
            .any(|mirror| is_docker_hub(&mirror.settings));
        if !has_hub {
            return None;
        }

        let names = self.shared.known_short_names()?;
        Some(names.iter().cloned().collect())
    }

    /// Uses the [short names](Self::short_names) of an earlier process until the store answers.
    pub fn assume_short_names(&self, names: &[String]) {
        let assumed = &self.shared.assumed_short_names;
        assumed.get_or_init(|| names.iter().cloned().collect());
    }

    /// Whether this repository has content that needs a login. With `None`, whether any repository has.
    pub fn has_secrets_in(&self, repository: Option<&Name>) -> bool {
        let mirrors = self.all.iter().filter(|mirror| {
            mirror.prefix().is_none()
                || repository.is_none_or(|name| mirror.below_prefix(name).is_some())
        });
        let mut mirrors = mirrors.peekable();

        // Images that were fetched with a login stay private after their mirror is removed from the configuration.
        let may_be_own = repository.is_none() || mirrors.peek().is_none();
        if may_be_own && self.shared.former_logins.has_left(repository) {
            return true;
        }
        mirrors.any(|mirror| mirror.has_secrets(repository))
    }
}

impl SharedByMirrors {
    fn known_short_names(&self) -> Option<&HashSet<String>> {
        let found = self.short_names.get();
        found.or_else(|| self.assumed_short_names.get())
    }
}

impl Mirror {
    fn prefix(&self) -> Option<&Name> {
        self.settings.prefix.as_ref()
    }

    fn answers_for(&self, namespace: &str) -> bool {
        let mut namespaces = self.settings.namespaces.iter();
        namespaces.any(|own| own.eq_ignore_ascii_case(namespace))
    }

    /// The name without the prefix, if it begins with that.
    fn below_prefix<'a>(&self, name: &'a Name) -> Option<&'a str> {
        let rest = name.as_str().strip_prefix(self.prefix()?.as_str())?;
        rest.strip_prefix('/')
    }

    /// The repository with this name in the mirrored registry.
    fn repository(self: &Arc<Self>, upstream: &str) -> RepositoryRoute {
        let local_name = |upstream: &str| match self.prefix() {
            Some(prefix) => format!("{prefix}/{upstream}"),
            None => upstream.to_owned(),
        };
        let mut name = local_name(upstream);
        let mut upstream = upstream.to_owned();

        if !upstream.contains('/') && is_docker_hub(&self.settings) {
            upstream = format!("{OFFICIAL}/{upstream}");
            // Until the short names are known, the local name stays short, or an official image could hide a pushed one.
            let short_names = self.shared.known_short_names();
            if short_names.is_some_and(|names| !names.contains(&name)) {
                name = local_name(&upstream);
            }
        }

        match (name.parse(), upstream.parse()) {
            (Ok(name), Ok(upstream)) => RepositoryRoute::Mirrored(MirroredRepository {
                mirror: Arc::clone(self),
                name,
                upstream,
            }),
            // With the prefix, the name is too long.
            _ => RepositoryRoute::UnknownNamespace,
        }
    }
}

/// Runs [`find_short_names`]. If the store is failing, returns at once, and fills the result when the store works again.
pub(crate) async fn short_names(
    store: &Arc<dyn Driver>,
    config: &Arc<Config>,
) -> Arc<OnceLock<HashSet<String>>> {
    let names = Arc::new(OnceLock::new());
    let health = store.health();

    let store = Arc::clone(store);
    let config = Arc::clone(config);
    let found = Arc::clone(&names);
    let finding = async move {
        store.health().until_working().await;
        let names = find_short_names(&*store, &config).await;
        found.get_or_init(|| names);
    };

    if health.is_failing() {
        tokio::spawn(finding);
    } else {
        finding.await;
    }
    names
}

/// The stored repositories directly below the prefix of a Docker Hub mirror, such as `app`. The mirror normally reads `app` as
/// `library/app`. These keep their short names, so that an official image cannot hide images that were pushed before the mirror
/// was configured.
async fn find_short_names(store: &dyn Driver, config: &Config) -> HashSet<String> {
    let mut found = HashSet::new();
    for settings in config.proxy.iter().chain(&config.mirrors) {
        if is_docker_hub(settings) {
            match repositories_in(store, settings.prefix.as_ref()).await {
                Ok(names) => found.extend(names),
                Err(error) => {
                    tracing::warn!(%error, "could not list the repositories below the mirror of Docker Hub: until the next start, a name without a namespace means library/NAME, also if images were pushed to it");
                }
            }
        }
    }
    found
}

/// The repositories directly below a prefix.
async fn repositories_in(
    store: &dyn Driver,
    prefix: Option<&Name>,
) -> Result<Vec<String>, StoreError> {
    let directory = prefix.map_or_else(layout::repositories, layout::repository);
    let entries = store.list_or_empty(&directory).await?;
    let names = entries.into_iter().filter_map(|entry| match prefix {
        Some(prefix) => format!("{prefix}/{}", entry.name).parse().ok(),
        None => entry.name.parse().ok(),
    });
    let names: Vec<Name> = names.collect();

    let manifests: Vec<_> = names.iter().map(layout::manifests).collect();
    let found = names.iter().zip(store.which_exist(&manifests).await?);
    let found = found.filter(|(_, exists)| *exists);
    Ok(found.map(|(name, _)| name.to_string()).collect())
}

/// Whether official images may be named without `library/`.
fn is_docker_hub(settings: &MirrorSettings) -> bool {
    let is_named = settings.namespaces.iter().any(|own| own == DOCKER_HUB);
    is_named || is_upstream(settings, DOCKER_HUB)
}

/// Whether `remoteurl` is the whole registry that clients call by this name.
fn is_upstream(settings: &MirrorSettings, name: &str) -> bool {
    let url = &settings.remote_url;
    let canonical = |name: &str| {
        let name = name.strip_suffix(":443").unwrap_or(name);
        if DOCKER_HUB_HOSTS.contains(&name) {
            DOCKER_HUB.to_owned()
        } else {
            name.to_ascii_lowercase()
        }
    };

    let is_whole_registry = matches!(url.path().trim_matches('/'), "" | "v2");
    is_whole_registry && canonical(url.authority()) == canonical(name)
}

/// The mirrored registry in the names of its images.
fn registry_name(settings: &MirrorSettings) -> String {
    if is_docker_hub(settings) {
        DOCKER_HUB.to_owned()
    } else {
        let authority = settings.remote_url.authority();
        authority.split(':').next().unwrap_or_default().to_owned()
    }
}
