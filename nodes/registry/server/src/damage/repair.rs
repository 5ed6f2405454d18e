//! Repairs that `roadstead verify --repair` asks for. Each is admitted like a push, and checks its premises again.

use std::fmt;
use std::sync::Arc;

use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::layout;
use roadstead_verify::{ContentState, Repair, intended_target};

use crate::Registry;
use crate::backend::Backend;
use crate::blobs::Blobs;
use crate::collect::admission::manifest_objects;
use crate::error::RegistryError;
use crate::link::link_to;
use crate::mirror::{Mirrors, RepositoryRoute};
use crate::retention::keeping_push_time;
use crate::tags::Tags;

/// Carries out repairs.
pub struct Repairer {
    backend: Backend,
    blobs: Arc<Blobs>,
    tags: Tags,
    mirrors: Mirrors,
}

impl Registry {
    pub fn repairer(&self) -> Repairer {
        Repairer {
            backend: self.backend.clone(),
            blobs: Arc::clone(&self.blobs),
            tags: self.tags.clone(),
            mirrors: self.mirrors.clone(),
        }
    }
}

impl Repairer {
    /// Prints a line for each repair that fails; the others go on.
    pub async fn carry_out(&self, repairs: &[Repair], print: &(dyn Fn(String) + Sync)) {
        for repair in repairs {
            match Box::pin(self.repair(repair)).await {
                Ok(true) => tracing::info!(%repair, "repaired damage in the storage"),
                Ok(false) => print(format!(
                    "could not {repair}: the content is missing or damaged, or has changed"
                )),
                Err(error) => print(format!("could not {repair}: {error}")),
            }
        }
    }

    async fn repair(&self, repair: &Repair) -> Result<bool, RegistryError> {
        if self.backend.is_read_only() {
            return Err(RegistryError::Unsupported("the registry is read-only"));
        }
        self.backend.damage.refresh().await?;
        match repair {
            Repair::LinkBlob { repository, digest } => Ok(self.is_sound(digest).await?
                && Box::pin(self.blobs.mount(repository, digest, None)).await?),
            Repair::LinkManifest { repository, digest } => {
                self.link_manifest(repository, digest).await
            }
            Repair::RewriteTag { repository, tag } => match tag.parse() {
                Ok(tag) => Box::pin(self.rewrite_tag(repository, &tag)).await,
                Err(_malformed) => Ok(false),
            },
            Repair::FetchBlob { repository, digest }
            | Repair::FetchManifest { repository, digest } => {
                let RepositoryRoute::Mirrored(mirrored) = self.mirrors.route(repository, None)
                else {
                    return Err(RegistryError::Unsupported("no mirror has this repository"));
                };
                if matches!(repair, Repair::FetchBlob { .. }) {
                    let stored = Box::pin(mirrored.store_blob(digest)).await;
                    stored.map_err(RegistryError::Upstream)?;
                } else {
                    Box::pin(mirrored.manifest(&Reference::Digest(digest.clone()))).await?;
                }
                self.is_sound(digest).await
            }
        }
    }

    async fn is_sound(&self, digest: &Digest) -> Result<bool, RegistryError> {
        Ok(self.backend.damage.examine(digest).await? == ContentState::Sound)
    }

    /// With the time of its new file, an old tag would push a release out of the newest.
    async fn rewrite_tag(&self, name: &Name, tag: &Tag) -> Result<bool, RegistryError> {
        let store = &*self.backend.store;
        let current = self
            .backend
            .read_link(&layout::tag_current(name, tag))
            .await?;
        let Some(digest) = intended_target(store, (name, tag), current.as_ref(), None).await?
        else {
            return Ok(false);
        };
        let rewrite = Box::pin(self.tags.repair_link(name, tag, None));
        keeping_push_time(store, (name, tag, digest), rewrite).await
    }

    async fn link_manifest(&self, name: &Name, digest: &Digest) -> Result<bool, RegistryError> {
        let mut admission = self.backend.promise(manifest_objects(name, digest));
        if !self.backend.admit(&mut admission).await?.is_empty() || !self.is_sound(digest).await? {
            return Ok(false);
        }
        let link = link_to(layout::revision_link(name, digest), digest);
        self.backend
            .write_links(&admission, vec![link.into()])
            .await?;
        self.backend.is_valid(&admission)
    }
}

impl fmt::Debug for Repairer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repairer").finish_non_exhaustive()
    }
}
