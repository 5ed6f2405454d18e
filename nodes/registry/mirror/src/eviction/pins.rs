//! Images that operators have pinned: no eviction removes them.
//!
//! Each pin is a file with the image's name, so that nodes need no agreement to write one:
//! ```text
//! "roadstead pin 1\n", and then the image, such as docker.io/library/nginx:1.27
//! ```
//! A pin of a tag holds for the image that the tag has at the time of an eviction, and for the former image that stands in
//! for it in an outage.

use std::collections::HashMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_commands::ImageName;
use roadstead_content::{Content, RegistryError};
use roadstead_oci::{Algorithm, Digest, Name, Reference, Tag};
use roadstead_repository::{DigestId, Inventory};
use roadstead_storage_driver::layout::own::MIRROR_PINS;
use roadstead_storage_driver::{Driver, Optional as _, StoreError, StorePath, layout};

use crate::stored_images::StoredImages;

const HEADER: &str = "roadstead pin 1\n";

/// Bytes of a file: the longest name, and a digest.
const FILE_LIMIT: usize = 1024;

/// Files that are read at a time.
const AT_ONCE: usize = 16;

/// The pins of a repository.
#[derive(Debug, Default)]
struct RepositoryPins {
    has_all: bool,
    images: Vec<Digest>,
    /// The cached ones, with their present images.
    tags: Vec<(Tag, Digest)>,
}

impl RepositoryPins {
    async fn add_fallbacks(&mut self, stored: StoredImages<'_>) -> Result<(), RegistryError> {
        for (tag, present) in &self.tags {
            let fallback = stored.fallback(tag, present).await?;
            self.images.extend(fallback);
        }
        Ok(())
    }
}

/// The pins in the store at one moment, with the present images of their tags.
#[derive(Debug, Default)]
pub(crate) struct PinnedImages {
    /// As operators named them, sorted.
    pub(crate) names: Vec<ImageName>,
    repositories: HashMap<Name, RepositoryPins>,
    /// A pin that cannot be read may be of any image.
    pub(crate) unreadable: usize,
}

impl PinnedImages {
    /// An update checker moves a tag without its layers, so a pin also keeps the image that the tag gets in an outage.
    pub(crate) async fn with_fallbacks(content: &Content) -> Result<Self, StoreError> {
        let mut pinned = Self::read(&*content.backend.store).await?;
        for (name, pins) in &mut pinned.repositories {
            let stored = StoredImages { content, name };
            if let Err(error) = Box::pin(pins.add_fallbacks(stored)).await {
                tracing::warn!(%error, repository = %name, "could not read the former images of a pinned tag: nothing is evicted from its repository this time");
                pins.has_all = true;
            }
        }
        Ok(pinned)
    }

    async fn read(store: &dyn Driver) -> Result<Self, StoreError> {
        let mut paths = store.list_paths(&MIRROR_PINS).await?;
        paths.retain(|path| Digest::from_parts(Algorithm::Sha256, path.name()).is_ok());
        let reads: Vec<_> = paths.iter().map(|path| read_pin(store, path)).collect();
        let reads = stream::iter(reads).buffer_unordered(AT_ONCE);
        let pins: Vec<_> = reads.try_collect().await?;
        let mut pinned = Self::default();
        for pin in pins {
            let (name, digest) = match pin {
                StoredPin::Of(name, digest) => (name, digest),
                StoredPin::Removed => continue,
                StoredPin::Unreadable => {
                    pinned.unreadable += 1;
                    continue;
                }
            };
            let repository = pinned
                .repositories
                .entry(name.repository.clone())
                .or_default();
            repository.has_all |= name.reference.is_none();
            if let (Some(Reference::Tag(tag)), Some(present)) = (&name.reference, &digest) {
                repository.tags.push((tag.clone(), present.clone()));
            }
            repository.images.extend(digest);
            pinned.names.push(name);
        }
        pinned.names.sort_unstable_by_key(ToString::to_string);
        Ok(pinned)
    }

    /// Keeps an image like a pinned one.
    pub(super) fn keep(&mut self, repository: Name, digest: Digest) {
        self.repositories
            .entry(repository)
            .or_default()
            .images
            .push(digest);
    }

    pub(crate) fn has_all_of(&self, repository: &Name) -> bool {
        let pins = self.repositories.get(repository);
        self.unreadable > 0 || pins.is_some_and(|pins| pins.has_all)
    }

    /// The pinned ones of these manifests.
    pub(super) fn among(
        &self,
        repository: &Name,
        manifests: impl Iterator<Item = DigestId>,
        inventory: &Inventory,
    ) -> Vec<DigestId> {
        let Some(pins) = self.repositories.get(repository) else {
            return Vec::new();
        };
        let is_pinned = |id: &DigestId| pins.images.contains(&inventory.digest(*id));
        manifests.filter(is_pinned).collect()
    }
}

/// The content of a pin's file.
enum StoredPin {
    /// The image, and its digest if it is cached.
    Of(ImageName, Option<Digest>),
    Removed,
    Unreadable,
}

async fn read_pin(store: &dyn Driver, file: &StorePath) -> Result<StoredPin, StoreError> {
    let Some(content) = store.get_optional(file, FILE_LIMIT).await? else {
        return Ok(StoredPin::Removed);
    };
    let text = String::from_utf8_lossy(&content);
    let name = text.strip_prefix(HEADER).map(str::trim_end);
    let name = name.and_then(|name| name.parse::<ImageName>().ok());
    let Some(name) = name.filter(|name| path(name).is_ok_and(|path| path == *file)) else {
        tracing::warn!(%file, "the pin of an image is damaged, or a newer release wrote it: mirrors evict nothing until the file is removed");
        return Ok(StoredPin::Unreadable);
    };
    let digest = match &name.reference {
        None => None,
        Some(Reference::Digest(digest)) => Some(digest.clone()),
        Some(Reference::Tag(tag)) => {
            let link = layout::tag_current(&name.repository, tag);
            let content = store.get_optional(&link, layout::LINK_LIMIT).await?;
            content.and_then(|content| layout::link_target(&content))
        }
    };
    Ok(StoredPin::Of(name, digest))
}

pub(crate) async fn add(store: &dyn Driver, image: &ImageName) -> Result<(), StoreError> {
    let content = format!("{HEADER}{image}\n");
    store.put_one(&path(image)?, content.into()).await
}

/// Whether the image is pinned under this name, even if the pin is damaged.
pub(super) async fn exists(store: &dyn Driver, image: &ImageName) -> Result<bool, StoreError> {
    Ok(store.stat_optional(&path(image)?).await?.is_some())
}

/// Returns whether the image was pinned under this name.
pub(crate) async fn remove(store: &dyn Driver, image: &ImageName) -> Result<bool, StoreError> {
    Ok(store.remove(&path(image)?).await.optional()?.is_some())
}

fn path(image: &ImageName) -> Result<StorePath, StoreError> {
    let name = Digest::of(Algorithm::Sha256, image.to_string().as_bytes());
    Ok(MIRROR_PINS.join(name.hex())?)
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::{FileStore as _, MemoryDriver, Put};

    use super::*;

    #[tokio::test]
    async fn pins_have_a_frozen_format() {
        let store = MemoryDriver::new();
        let image: ImageName = "docker.io/library/nginx:1.27".parse().unwrap();
        add(&store, &image).await.unwrap();
        add(&store, &image).await.unwrap();
        let golden = include_str!("../../tests/golden/mirror-pin-1.txt");
        let file = "/roadstead/mirror/pins/6965a10c15290ad0b29ca7fd1866de1850408b3cb15fb11a3bbbbc2fddb158bd";
        let file = file.parse().unwrap();
        assert_eq!(store.get(&file, FILE_LIMIT).await.unwrap(), golden);
        let pins = PinnedImages::read(&store).await.unwrap();
        assert_eq!(pins.names, std::slice::from_ref(&image));
        assert!(!pins.has_all_of(&image.repository));
        assert!(remove(&store, &image).await.unwrap());
        assert!(!remove(&store, &image).await.unwrap());
    }

    #[tokio::test]
    async fn a_damaged_pin_holds_for_all_images() {
        let store = MemoryDriver::new();
        let image: ImageName = "hub/a:1".parse().unwrap();
        let damaged = Put {
            path: path(&image).unwrap(),
            content: format!("{HEADER}hub/b:1\n").into(),
        };
        store.put(vec![damaged]).await.unwrap();
        let pins = PinnedImages::read(&store).await.unwrap();
        assert!(pins.has_all_of(&image.repository));
    }
}
