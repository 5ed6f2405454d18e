//! The start of a server on a bucket. If the bucket fails, the server postpones the checks and the claim, and serves pulls.
//!
//! An outage differs from a mistake in the configuration in that the settings are known to work: the store has listed the
//! bucket and then fails by its own fault, or a record shows an earlier start. The record lies beside the disk cache, without
//! which the server would have nothing to serve.

use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use roadstead_config::{AzureCredentials, Config, DriverKind, Secret};
use roadstead_content::SigningKeys;
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::claim::ClaimError;
use roadstead_storage_driver::{Driver, FileStore as _, StoreError, StoreHealth, StorePath};
use roadstead_util::FailureStreak;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::identity::RememberedStorage;
use super::{NO_DRIVER, full};
use crate::Platform;
use crate::wiring::bucket::{self, Writers};

/// In `storage.cache.disk.dir`.
const RECORD: &str = "last-start.json";
/// Leaves time to listen within 5 s.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The findings of a complete start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LastStart {
    /// A digest of the settings that lead to the storage.
    settings: String,
    /// The beginning of all keys, which for Azure only a listing tells.
    key_prefix: String,
    /// The ids of the cluster and of its storage; empty for a single registry.
    pub(crate) cluster: String,
    pub(crate) store: String,
}

impl LastStart {
    fn encode(&self) -> String {
        let record = json!({
            "cluster": self.cluster,
            "key_prefix": self.key_prefix,
            "settings": self.settings,
            "store": self.store,
        });
        record.to_string()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let record: Value = serde_json::from_slice(bytes).ok()?;
        let text = |field: &str| Some(record.get(field)?.as_str()?.to_owned());
        Some(Self {
            settings: text("settings")?,
            key_prefix: text("key_prefix")?,
            cluster: text("cluster")?,
            store: text("store")?,
        })
    }
}

/// A start that is not complete yet.
#[derive(Debug, Clone)]
pub(crate) struct BucketStart {
    pub(crate) driver: ObjectDriver,
    pub(super) kind: DriverKind,
    pub(super) remembered: RememberedStorage,
    platform: Arc<dyn Platform>,
    writers: Writers,
    /// `None` without a disk cache.
    file: Option<PathBuf>,
    found: LastStart,
    has_record: bool,
    health: StoreHealth,
}

impl BucketStart {
    pub(super) async fn connect(
        config: &Config,
        platform: &Arc<dyn Platform>,
        writers: Writers,
    ) -> Result<(Arc<dyn Driver>, Self)> {
        let (kind, is_server) = (&config.storage.driver, writers != Writers::Command);
        let cache = config.storage.disk_cache.as_ref().filter(|_| is_server);
        let file = cache.map(|cache| cache.dir.join(RECORD));
        let settings = fingerprint(config, writers);
        let last = file.as_ref().and_then(|file| std::fs::read(file).ok());
        let last = last.and_then(|bytes| LastStart::decode(&bytes));
        let last = last.filter(|last| last.settings == settings);
        let driver = match &last {
            None => platform.bucket(kind, writers).await?,
            Some(last) => match checked_in_time(&**platform, kind, writers).await {
                Ok(driver) => driver,
                Err(error) => {
                    let driver = platform
                        .unchecked_bucket(kind, writers, &last.key_prefix)
                        .await?;
                    driver.postpone_start(&format!("{error:#}"));
                    Some(driver)
                }
            },
        };
        let driver = driver.context(NO_DRIVER)?;
        if !driver.health().is_start_postponed() {
            bucket::vet(config, &driver, writers).await?;
        }
        if is_server {
            driver.watch_health();
        }
        let start = Self {
            driver: driver.clone(),
            kind: kind.clone(),
            remembered: RememberedStorage::load(config)?,
            platform: Arc::clone(platform),
            writers,
            file,
            has_record: last.is_some(),
            found: LastStart {
                settings,
                key_prefix: key_prefix(&driver),
                ..last.unwrap_or_default()
            },
            health: driver.health(),
        };
        Ok((Arc::new(driver), start))
    }

    /// The findings of the last start, while this one is postponed.
    pub(crate) fn postponed(&self) -> Option<&LastStart> {
        self.health.is_start_postponed().then_some(&self.found)
    }

    /// Runs the claim. If that meets an outage, it fails and postpones the start. In a postponed start it waits for the store,
    /// checks it first, and outlasts all its failures.
    pub(crate) async fn claim<T, F>(&self, claim: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        if self.postponed().is_none() {
            let claimed = claim().await;
            if let Some(error) = claimed.as_ref().err().filter(|it| self.is_outage(it)) {
                self.driver.postpone_start(&format!("{error:#}"));
            }
            return claimed;
        }
        let failures = FailureStreak::default();
        let refusal = loop {
            self.health.until_working().await;
            let attempt = Box::pin(async {
                let checked = self.platform.bucket(&self.kind, self.writers).await?;
                if checked.is_some_and(|driver| key_prefix(&driver) != self.found.key_prefix) {
                    return Ok(Err(anyhow!(
                        "storage: the images have moved since the last start; start again"
                    )));
                }
                match claim().await {
                    Err(error) if store_error(&error).is_some_and(|it| !it.is_write_refused()) => {
                        Err(error)
                    }
                    decided => Ok(decided),
                }
            });
            let outcome = tokio::select! {
                outcome = attempt => outcome,
                _outage = self.health.until_failing() => continue,
            };
            match outcome {
                Ok(Ok(claimed)) => return Ok(claimed),
                // That is no outage: the caller lets operators free it.
                Ok(Err(error)) if full::is_refusal(&error) => {
                    self.health.complete_start();
                    return Err(error);
                }
                Ok(Err(refusal)) => break refusal,
                Err(error) if failures.begin() => tracing::warn!(
                    error = format!("{error:#}"),
                    "could not claim the storage: serving pulls, and refusing pushes until that succeeds"
                ),
                Err(_repeated) => {}
            }
            sleep(RETRY_PAUSE).await;
        };
        // The next start must not serve what this one was refused.
        if let Some(file) = &self.file {
            let _or_refused_again = std::fs::remove_file(file);
        }
        Err(refusal)
    }

    /// Whether a failed claim shows an outage. A command does not outlast one.
    fn is_outage(&self, error: &anyhow::Error) -> bool {
        use ErrorKind::{NotConnected, TimedOut, UnexpectedEof};
        self.writers != Writers::Command
            && match store_error(error) {
                Some(StoreError::Io { source, .. })
                    if matches!(source.kind(), NotConnected | TimedOut | UnexpectedEof) =>
                {
                    true
                }
                Some(StoreError::Io { .. }) => self.has_record,
                _ => false,
            }
    }

    /// Admits writes, and keeps the record for the next start.
    pub(crate) fn complete(&self, cluster: &str, store: &str) {
        self.health.complete_start();
        let record = LastStart {
            cluster: cluster.to_owned(),
            store: store.to_owned(),
            ..self.found.clone()
        };
        let Some(file) = &self.file else { return };
        if let Err(error) = save(file, &record.encode()) {
            tracing::warn!(%error, file = %file.display(), "could not save a file that this server needs to start during an outage of the storage");
        }
    }
}

/// A digest of the settings whose mistakes look like an outage, and of those that a node must not change unchecked.
fn fingerprint(config: &Config, writers: Writers) -> String {
    let parts: Vec<&str> = match &config.storage.driver {
        DriverKind::S3(s3) => {
            let place = [&s3.endpoint, &s3.region].map(|it| it.as_deref().unwrap_or_default());
            // Temporary keys change with each start.
            let keys = s3
                .credentials
                .iter()
                .filter(|it| it.session_token.is_none());
            let keys = keys.flat_map(|it| [&it.access_key, &it.secret_key]);
            let keys = keys.filter_map(|key| Some(key.written()?.expose()));
            ["s3", &s3.bucket, &s3.root]
                .into_iter()
                .chain(place)
                .chain(keys)
                .collect()
        }
        DriverKind::Azure(azure) => {
            let key = match &azure.credentials {
                AzureCredentials::SharedKey(key) => key.expose(),
                AzureCredentials::ClientSecret { secret, .. } => secret.expose(),
                AzureCredentials::Default => "",
            };
            vec![
                "azure",
                &azure.container,
                &azure.root,
                &azure.service_url,
                key,
            ]
        }
        DriverKind::Gcs(gcs) => vec!["gcs", &gcs.bucket, &gcs.root],
        DriverKind::Filesystem { .. } | DriverKind::InMemory | DriverKind::Unnamed => Vec::new(),
    };
    let of_node = (writers == Writers::Several).then(|| config.auth.kind());
    let all = format!("{}\n{}", parts.join("\n"), of_node.unwrap_or_default());
    let digest = SigningKeys::key_of(&Secret::from(all), "last start, 1");
    format!(
        "{:032x}",
        u128::from_be_bytes(digest.first_chunk().copied().unwrap_or_default())
    )
}

/// A torn file counts as none.
fn save(file: &std::path::Path, record: &str) -> std::io::Result<()> {
    if std::fs::read(file).is_ok_and(|saved| saved == record.as_bytes()) {
        return Ok(());
    }
    file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let mut options = std::fs::File::options();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    options.open(file)?.write_all(record.as_bytes())
}

async fn checked_in_time(
    platform: &dyn Platform,
    kind: &DriverKind,
    writers: Writers,
) -> Result<Option<ObjectDriver>> {
    let budget = RequestBudget::for_diagnosis(ANSWER_WITHIN);
    let checking = RequestBudget::scope(Some(budget), platform.bucket(kind, writers));
    let checked = timeout(ANSWER_WITHIN, checking).await;
    checked.map_err(|_elapsed| anyhow!("no answer within {ANSWER_WITHIN:?}"))?
}

fn key_prefix(driver: &ObjectDriver) -> String {
    driver.service().bucket().keys.directory(&StorePath::root())
}

/// The error of the store behind a failed claim.
pub(crate) fn store_error(error: &anyhow::Error) -> Option<&StoreError> {
    match error.downcast_ref() {
        Some(ClaimError::Store(error)) => Some(error),
        _ => error.downcast_ref(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_frozen() {
        let frozen = include_str!("../../tests/golden/last-start-1.json");
        let record = LastStart::decode(frozen.as_bytes()).unwrap();
        assert_eq!((&*record.key_prefix, &*record.store), ("/", "azure 9f"));
        assert_eq!(record.encode(), frozen);
        assert_eq!(LastStart::decode(&frozen.as_bytes()[..40]), None);
    }
}
