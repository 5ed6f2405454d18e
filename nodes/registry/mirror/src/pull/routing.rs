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
        let only = self.all.first().filter(|only| only.prefix().is_none());
        if let Some(proxy) = only {
            return proxy.repository(name.as_str());
        }
        let namespace = namespace.filter(|_| !self.all.is_empty());
        if let Some(mirror) = namespace.and_then(|namespace| self.mirror_of(namespace)) {
            // Clients whose configuration adds the prefix may send both.
            let upstream = mirror.below_prefix(name).unwrap_or(name.as_str());
            return mirror.repository(upstream);
        }
        let mirrors = self.all.iter();
        let below = mirrors.filter_map(|mirror| Some((mirror, mirror.below_prefix(name)?)));
        // Of nested prefixes, the longest.
        match below.min_by_key(|(_, upstream)| upstream.len()) {
            Some((mirror, upstream)) => mirror.repository(upstream),
            None if namespace.is_some() => RepositoryRoute::UnknownNamespace,
            None => RepositoryRoute::Own,
        }
    }

    /// The mirror that lists this registry under `ns`, or else the only one whose upstream it is.
    fn mirror_of(&self, namespace: &str) -> Option<&Arc<Mirror>> {
        let listed = self.all.iter().find(|mirror| mirror.answers_for(namespace));
        listed.or_else(|| {
            let mut mirrors = self.all.iter();
            let is_upstream = |mirror: &&Arc<Mirror>| is_upstream(&mirror.settings, namespace);
            let first = mirrors.find(is_upstream)?;
            mirrors.find(is_upstream).is_none().then_some(first)
        })
    }

    /// The repository that an operator names, who may begin with the name of the registry also under `proxy`.
    pub fn route_full_name(&self, name: &Name) -> RepositoryRoute {
        let proxy = self.all.first().filter(|only| only.prefix().is_none());
        let below = proxy.and_then(|proxy| {
            let rest = name
                .as_str()
                .strip_prefix(&registry_name(&proxy.settings))?;
            Some(proxy.repository(rest.strip_prefix('/')?))
        });
        below.unwrap_or_else(|| self.route(name, None))
    }

    /// The repositories that keep a name without `library/`, if Docker Hub is mirrored and they are known.
    pub fn short_names(&self) -> Option<Vec<String>> {
        let has_hub = self.all.iter().any(|it| is_docker_hub(&it.settings));
        let names = self.shared.known_short_names().filter(|_| has_hub)?;
        Some(names.iter().cloned().collect())
    }

    /// Uses the [short names](Self::short_names) of an earlier process until the store answers.
    pub fn assume_short_names(&self, names: &[String]) {
        let assumed = &self.shared.assumed_short_names;
        assumed.get_or_init(|| names.iter().cloned().collect());
    }

    /// Whether clients without a login may not pull all content of this repository, or of any.
    pub fn has_secrets_in(&self, repository: Option<&Name>) -> bool {
        let mirrors = self.all.iter().filter(|mirror| {
            mirror.prefix().is_none()
                || repository.is_none_or(|name| mirror.below_prefix(name).is_some())
        });
        let mut mirrors = mirrors.peekable();
        let may_be_own = repository.is_none() || mirrors.peek().is_none();
        may_be_own && self.shared.former_logins.has_left(repository)
            || mirrors.any(|mirror| mirror.has_secrets(repository))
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
        let here = |upstream: &str| match self.prefix() {
            Some(prefix) => format!("{prefix}/{upstream}"),
            None => upstream.to_owned(),
        };
        let (mut name, mut upstream) = (here(upstream), upstream.to_owned());
        if !upstream.contains('/') && is_docker_hub(&self.settings) {
            upstream = format!("{OFFICIAL}/{upstream}");
            // While they are unknown, an official image must not stand in for a pushed one.
            let short_names = self.shared.known_short_names();
            if short_names.is_some_and(|names| !names.contains(&name)) {
                name = here(&upstream);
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

/// After a start during an outage of the store, they are found when it is back.
pub(crate) async fn short_names(
    store: &Arc<dyn Driver>,
    config: &Arc<Config>,
) -> Arc<OnceLock<HashSet<String>>> {
    let (names, health) = (Arc::new(OnceLock::new()), store.health());
    let (store, config, found) = (Arc::clone(store), Arc::clone(config), Arc::clone(&names));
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

/// The stored repositories whose names a mirror of Docker Hub would take for those of official images. They were pushed
/// before it became one, and keep their names.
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
    let (authority, path) = address(settings);
    let canonical = |name: &str| {
        let name = name.strip_suffix(":443").unwrap_or(name);
        let is_hub = DOCKER_HUB_HOSTS.contains(&name);
        if is_hub { DOCKER_HUB } else { name }.to_ascii_lowercase()
    };
    matches!(path.trim_matches('/'), "" | "v2") && canonical(&authority) == canonical(name)
}

/// `host` or `host:port` of `remoteurl`, and its path.
fn address(settings: &MirrorSettings) -> (String, String) {
    let url = settings.remote_url.to_string();
    let (_, rest) = url.split_once("://").unwrap_or_default();
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let authority = authority.rsplit('@').next().unwrap_or_default();
    (authority.to_owned(), path.to_owned())
}

/// The mirrored registry in the names of its images.
fn registry_name(settings: &MirrorSettings) -> String {
    if is_docker_hub(settings) {
        DOCKER_HUB.to_owned()
    } else {
        let (authority, _) = address(settings);
        authority.split(':').next().unwrap_or_default().to_owned()
    }
}
