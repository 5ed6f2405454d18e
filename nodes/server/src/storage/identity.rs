//! The id of a storage, in `roadstead/store`, and a service's memory of it.
//!
//! An empty mount point looks like a new storage. So a server keeps the id in its state directory, and from then on it and its
//! commands refuse each storage without that id, before they write there. A cluster's members remember it, too.
//!
//! A single registry keeps the id only once the storage has an image: a package starts its service before the operator has chosen one.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use roadstead_config::Config;
use roadstead_content::{Backend, ChangeListener, ContentChange};
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Driver, Optional as _, StoreError};
use roadstead_util::Supervisor;
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::{is_unused_directory, local_directory, open_to_read};
use crate::serve::storage_location;

/// The limit for the ids of the storage and of the cluster.
pub(crate) const MARK_BYTES: usize = 64;

/// In the state directory.
const FILE: &str = "storage-id";

/// The id that this storage has.
pub async fn read(store: &dyn Driver) -> Result<Option<String>, StoreError> {
    let found = store.get_optional(&own::STORE_ID, MARK_BYTES).await?;
    Ok(found.as_deref().map(parse))
}

/// The id of the configured storage. Creates nothing in a directory, which may be a mount point without its disk. Blocks.
pub async fn read_configured(config: &Config) -> Result<Option<String>> {
    if is_unused_directory(config) {
        return Ok(None);
    }

    match open_to_read(config).await? {
        Some(store) => Ok(read(&*store).await?),
        None => Ok(None),
    }
}

/// An operator may have written the file, with a line end or a byte order mark.
pub(crate) fn parse(content: &[u8]) -> String {
    let text = String::from_utf8_lossy(content);
    let id = text.trim_start_matches('\u{feff}').trim();
    id.escape_debug().collect()
}

/// Fails for the id of a storage that a restore has filled only in part: it would look like a sound one with fewer images.
pub fn refuse_unfinished(id: Option<&str>) -> Result<()> {
    if id == Some(own::UNFINISHED_RESTORE) {
        bail!(
            "storage: a restore into this storage has not ended; repeat `roadstead backup --restore`"
        );
    }
    Ok(())
}

/// Says how a storage with this id differs from the expected one.
pub(crate) fn difference(found: Option<&str>) -> &'static str {
    match found {
        Some(_) => "its file roadstead/store has another id",
        None => "it has no file roadstead/store",
    }
}

/// A service's memory of its storage. It is empty without a state directory.
#[derive(Debug, Clone)]
pub struct RememberedStorage {
    file: Option<PathBuf>,
    id: Option<String>,
    /// The configured storage, for messages.
    location: String,
}

impl RememberedStorage {
    pub fn load(config: &Config) -> Result<Self> {
        let file =
            local_directory::outlasting_storage(config).map(|directory| directory.join(FILE));
        let id = match &file {
            Some(file) => {
                read_file(file).with_context(|| format!("could not read {}", file.display()))?
            }
            None => None,
        };
        let location = storage_location(&config.storage);
        Ok(Self { file, id, location })
    }

    pub fn is_empty(&self) -> bool {
        self.id.is_none()
    }

    /// Fails if the service has served a storage with another id than `found`.
    pub fn check(&self, found: Option<&str>) -> Result<()> {
        refuse_unfinished(found)?;
        let (Some(file), Some(id)) = (&self.file, &self.id) else {
            return Ok(());
        };
        if found == Some(id) {
            return Ok(());
        }

        bail!(
            "storage: {} is another storage than this registry has served: {}, where the id {id} is expected. Mount the disk or \
             volume, or correct the setting. To use this storage on purpose, also to start anew with an empty one, remove {}",
            self.location,
            difference(found),
            file.display(),
        )
    }

    /// As [`check`](Self::check), with the id of this store.
    pub(super) async fn check_store(&self, store: &dyn Driver) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }

        let found = read(store).await?;
        // A failing bucket may call each object missing. That is an outage, in which a server still serves cached images.
        if found.is_none() && is_listed(store).await? {
            let what = format!("reading {}", own::STORE_ID);
            bail!(StoreError::other(what, "it is listed, but not returned"));
        }
        self.check(found.as_deref())
    }

    /// Gives the storage of a single registry an id if it has none, and remembers that of a storage with images. Call it with
    /// the lock or the claim.
    pub(super) async fn adopt(&self, store: &dyn Driver) -> Result<()> {
        // The storage has shown this id already.
        if !self.is_empty() {
            return Ok(());
        }

        match read_or_create(store).await.unless_refused() {
            Ok(Some(id)) => {
                refuse_unfinished(Some(&id))?;
                if self.file.is_some() && may_have_images(store).await {
                    self.remember(&id);
                }
            }
            // A full storage gets its id later.
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "could not write the id of the storage; the next start tries again");
            }
        }
        Ok(())
    }

    /// A failure stops no server. A container whose own files are read-only has no state directory, which needs no warning.
    pub(crate) fn remember(&self, id: &str) {
        if let Some(file) = &self.file
            && self.id.as_deref() != Some(id)
            && let Err(error) = write_file(file, id)
            && error.kind() != ErrorKind::ReadOnlyFilesystem
        {
            tracing::warn!(
                %error, file = %file.display(),
                "could not remember the id of the storage, so a start without its disk would go unnoticed; name a writable directory in metadata.dir"
            );
        }
    }
}

/// Remembers the id of an empty storage before its first image is acknowledged.
pub(crate) struct FirstImage {
    remembered: RememberedStorage,
    store: Arc<dyn Driver>,
    arrived: OnceCell<()>,
}

impl FirstImage {
    pub(crate) fn watch(backend: &Backend, workers: &Supervisor) -> Result<()> {
        if !backend.lease.is_single_registry() {
            return Ok(());
        }
        let remembered = RememberedStorage::load(&backend.config)?;
        if remembered.file.is_none() || !remembered.is_empty() {
            return Ok(());
        }

        let listener = Arc::new(Self {
            remembered,
            store: Arc::clone(&backend.store),
            arrived: OnceCell::new(),
        });
        backend.add_listener(&listener);

        // The backend does not keep its listeners alive.
        workers.spawn("storage id", async move {
            let _listener = listener;
            std::future::pending::<()>().await;
        });
        Ok(())
    }

    async fn remember(&self) -> Result<()> {
        let id = read_or_create(&*self.store).await?;
        let remembered = self.remembered.clone();
        Ok(tokio::task::spawn_blocking(move || remembered.remember(&id)).await?)
    }
}

impl ChangeListener for FirstImage {
    fn changed(
        self: Arc<Self>,
        change: ContentChange<'_>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            if let ContentChange::Tags(..) = change
                && let Err(error) = self.arrived.get_or_try_init(|| self.remember()).await
            {
                tracing::debug!(%error, "could not read or write the id of the storage; the next change tries again");
            }
        })
    }
}

async fn is_listed(store: &dyn Driver) -> Result<bool, StoreError> {
    let Some(directory) = own::STORE_ID.parent() else {
        return Ok(false);
    };
    Ok(store.list_paths(&directory).await?.contains(&own::STORE_ID))
}

async fn may_have_images(store: &dyn Driver) -> bool {
    let listed = store.list(&layout::repositories(), None, 1).await;
    !listed
        .optional()
        .is_ok_and(|names| names.is_none_or(|names| names.is_empty()))
}

async fn read_or_create(store: &dyn Driver) -> Result<String, StoreError> {
    if let Some(id) = read(store).await?.filter(|id| !id.is_empty()) {
        return Ok(id);
    }

    let id = Uuid::new_v4().simple().to_string();
    store.put_one(&own::STORE_ID, id.clone().into()).await?;
    Ok(id)
}

fn read_file(file: &Path) -> io::Result<Option<String>> {
    use ErrorKind::{NotADirectory, NotFound, PermissionDenied};

    match std::fs::read(file) {
        Ok(content) => Ok(Some(parse(&content)).filter(|id| !id.is_empty())),
        // A command may run as a user who cannot enter the server's directory.
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Durably and at once: half an id would refuse the right storage, and the power cut that loses the mount must not lose the id.
fn write_file(file: &Path, id: &str) -> io::Result<()> {
    let directory = file.parent().unwrap_or_else(|| Path::new("."));
    std::fs::create_dir_all(directory)?;

    let unfinished = file.with_extension("new");
    let mut writer = File::create(&unfinished)?;
    writeln!(writer, "{id}")?;
    writer.sync_all()?;

    std::fs::rename(unfinished, file)?;
    File::open(directory)?.sync_all()
}
