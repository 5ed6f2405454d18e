//! Keeps images that were fetched with a login closed after that login, or its mirror, has left the configuration.
//!
//! A mirror with a login writes one file at the start, and `anonymous: all` removes it.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use roadstead_config::{AnonymousPulls, Config, MirrorCredentials, MirrorSettings};
use roadstead_oci::Name;
use roadstead_storage_driver::layout::own::{MIRROR_FETCHED, MIRROR_LOGINS, MIRROR_PUBLIC};
use roadstead_storage_driver::{StoreError, StorePath};
use roadstead_storage_state::StorageState;
use roadstead_util::Supervisor;

use super::Mirrors;

/// No component of a repository's name begins like this.
const FILE: &str = "_login";

/// The pause before the files are read or written again after a failure.
const PAUSE: Duration = Duration::from_secs(5);

/// What the store says about the logins of earlier configurations.
#[derive(Debug, Clone)]
pub(super) struct FormerLogins {
    storage: StorageState,
    config: Arc<Config>,
    found: Arc<OnceLock<RecordedLogins>>,
    /// Those of an earlier process, which count until the store answers.
    assumed: OnceLock<RecordedLogins>,
}

#[derive(Debug, Clone)]
struct RecordedLogins {
    /// The mirrors that have had a login. That of `proxy` is empty.
    prefixes: HashSet<String>,
    /// The repositories of removed mirrors among them, except for those that were found public.
    left: HashSet<String>,
}

impl FormerLogins {
    /// Reads and updates the files. If the store does not allow that now, it is done later.
    pub(super) async fn open(
        storage: &StorageState,
        config: &Arc<Config>,
        tasks: &Supervisor,
    ) -> Self {
        let this = Self {
            storage: storage.clone(),
            config: Arc::clone(config),
            found: Arc::default(),
            assumed: OnceLock::new(),
        };
        if storage.store.health().is_failing() || !Box::pin(this.update()).await {
            let later = this.clone();
            tasks.spawn("former logins", async move {
                later.storage.store.health().until_working().await;
                while !Box::pin(later.update()).await {
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
        this
    }

    /// Whether this mirror has had a login. Until the files are read it may have, unless the whole store fails.
    pub(super) fn had_login(&self, mirror: &MirrorSettings) -> bool {
        self.known()
            .is_some_and(|known| known.prefixes.contains(prefix(mirror)))
            || self.found.get().is_none() && !self.storage.store.health().is_failing()
    }

    /// Whether a removed mirror with a login has fetched private content into this repository, or into any.
    pub(super) fn has_left(&self, repository: Option<&Name>) -> bool {
        self.known().is_some_and(|found| match repository {
            Some(name) => found.left.contains(name.as_str()),
            None => !found.left.is_empty(),
        })
    }

    fn known(&self) -> Option<&RecordedLogins> {
        self.found.get().or_else(|| self.assumed.get())
    }

    fn mirrors(&self) -> impl Iterator<Item = &MirrorSettings> {
        let config = &self.config;
        config.proxy.iter().chain(&config.mirrors)
    }

    /// Returns whether the files are read, and agree with the configuration.
    async fn update(&self) -> bool {
        let updated = self.read_and_write().await;
        updated.unwrap_or_else(|error| {
            tracing::debug!(%error, "could not update the records of the mirrors' logins");
            false
        })
    }

    async fn read_and_write(&self) -> Result<bool, StoreError> {
        let recorded = if let Some(found) = self.found.get() {
            found
        } else {
            let read = self.read().await?;
            self.found.get_or_init(|| read)
        };
        let store = &self.storage.store;
        for mirror in self.mirrors() {
            let is_recorded = recorded.prefixes.contains(prefix(mirror));
            let is_wanted = recorded.wants(mirror);
            if is_wanted == is_recorded {
                continue;
            }
            if self.storage.is_read_only() {
                return Ok(false);
            }
            let path = below(&MIRROR_LOGINS, prefix(mirror))?.join(FILE)?;
            if is_wanted {
                store.put_one(&path, "login\n".into()).await?;
            } else {
                store.remove_if_exists(&path).await?;
            }
        }
        Ok(true)
    }

    async fn read(&self) -> Result<RecordedLogins, StoreError> {
        let prefixes = self.names(&MIRROR_LOGINS, "").await?;
        let mut left = HashSet::new();
        for former in &prefixes {
            let name = if former.is_empty() { "proxy" } else { former };
            let present = self.mirrors().find(|mirror| prefix(mirror) == former);
            if let Some(mirror) = present {
                if mirror.credentials == MirrorCredentials::Anonymous
                    && mirror.anonymous == AnonymousPulls::Public
                {
                    tracing::warn!(
                        mirror = name,
                        "a mirror no longer has its login: clients without a login still get only the images that its upstream serves without one; restore the login, or start once with `anonymous: all` to open all cached images"
                    );
                }
                continue;
            }
            let public = self.names(&MIRROR_PUBLIC, former).await?;
            let mut fetched = self.names(&MIRROR_FETCHED, former).await?;
            fetched.retain(|name| !public.contains(name));
            if !fetched.is_empty() {
                tracing::warn!(
                    mirror = name,
                    repositories = fetched.len(),
                    "a mirror that had a login is no longer configured: its repositories stay closed to clients without a login; configure it again, then remove its images with `roadstead mirror evict`, or open them by one start with `anonymous: all`"
                );
            }
            left.extend(fetched);
        }
        Ok(RecordedLogins { prefixes, left })
    }

    /// The prefix and the names below it that have records in this directory.
    async fn names(&self, root: &StorePath, prefix: &str) -> Result<HashSet<String>, StoreError> {
        let (mut found, mut unread) = (HashSet::new(), vec![prefix.to_owned()]);
        let store = &self.storage.store;
        while let Some(name) = unread.pop() {
            let directory = below(root, &name)?;
            for entry in store.list_or_empty(&directory).await? {
                let child = format!("{name}/{}", entry.name);
                let child = child.trim_start_matches('/');
                if entry.name.starts_with('_') {
                    let path = directory.join(&entry.name)?;
                    if !entry.is_directory || !store.list_or_empty(&path).await?.is_empty() {
                        found.insert(name.clone());
                    }
                } else if entry.is_directory && child.parse::<Name>().is_ok() {
                    unread.push(child.to_owned());
                }
            }
        }
        Ok(found)
    }
}

impl RecordedLogins {
    /// Whether this mirror needs its file.
    fn wants(&self, mirror: &MirrorSettings) -> bool {
        let has_login = mirror.credentials != MirrorCredentials::Anonymous;
        mirror.anonymous != AnonymousPulls::All
            && (has_login || self.prefixes.contains(prefix(mirror)))
    }
}

impl Mirrors {
    /// The mirrors that have or had a login, each with a slash at its end, and the private repositories of removed ones.
    pub fn logins(&self) -> Option<Vec<String>> {
        let logins = &self.shared.former_logins;
        let known = logins.known()?;
        let present = logins.mirrors().filter(|mirror| known.wants(mirror));
        let removed = known.prefixes.iter().map(String::as_str);
        let removed = removed.filter(|former| logins.mirrors().all(|it| prefix(it) != *former));
        let prefixes = present
            .map(prefix)
            .chain(removed)
            .map(|it| format!("{it}/"));
        let names: Vec<String> = prefixes.chain(known.left.iter().cloned()).collect();
        (!names.is_empty()).then_some(names)
    }

    /// Uses the [logins](Self::logins) of an earlier process until the store answers.
    pub fn assume_logins(&self, names: &[String]) {
        let prefixes = names.iter().filter_map(|name| name.strip_suffix('/'));
        let left = names.iter().filter(|name| !name.ends_with('/'));
        self.shared
            .former_logins
            .assumed
            .get_or_init(|| RecordedLogins {
                prefixes: prefixes.map(str::to_owned).collect(),
                left: left.cloned().collect(),
            });
    }
}

fn prefix(mirror: &MirrorSettings) -> &str {
    mirror.prefix.as_ref().map_or("", Name::as_str)
}

fn below(root: &StorePath, prefix: &str) -> Result<StorePath, StoreError> {
    if prefix.is_empty() {
        return Ok(root.clone());
    }
    Ok(root.join(prefix)?)
}
