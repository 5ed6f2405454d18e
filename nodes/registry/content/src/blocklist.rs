//! `access.blocked`: the one decision on whether content may enter or leave the registry.
//!
//! The list is in memory, so it holds above all caches and during an outage. Retention and collection still read
//! blocked content: nothing is deleted for being blocked.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::RwLock;
use roadstead_config::BlockedDigests;
use roadstead_disk_cache::DiskCache;
use roadstead_images::{BlockedContent, ManifestReader, RegistryError};
use roadstead_oci::{
    Algorithm, Child, Digest, Hasher, Manifest, MediaType, Name, References, Shape,
};
use roadstead_storage_driver::{Driver, StoreError, layout};
use roadstead_util::fingerprint;
use tokio::sync::Notify;

use crate::receive::hash;

/// Pauses between searches for blocked digests that the store lacked. Most never arrive, and a bucket charges each request.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_mins(5);

/// Blocked digests that are read at a time.
pub(crate) const AT_ONCE: usize = 16;

/// The default of `limits.manifestsize`. Larger files of the disk cache are layers.
const LARGEST_INDEX: usize = 4 << 20;

/// The blocked digests in effect.
#[derive(Debug, Default)]
pub struct Blocklist {
    /// Spares requests the lock while nothing is blocked.
    has_entries: AtomicBool,
    state: RwLock<BlocklistState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct BlocklistState {
    listed: BlockedDigests,
    /// Computed once for each list, since a node announces it every second.
    fingerprint: String,
    /// The manifests in each blocked digest whose bytes were read.
    platforms: HashMap<Digest, Vec<Digest>>,
    /// Maps each listed digest, and each manifest below it, to the entry of the list that blocks it.
    all: HashMap<Digest, Digest>,
    /// The digests of blocked bytes in the other algorithm, each with the blocked digest.
    aliases: HashMap<Digest, Digest>,
    /// For each blocked digest, the blobs without which its images cannot be copied.
    essentials: HashMap<Digest, HashSet<Digest>>,
    /// The blocked digests whose bytes are no manifest. They block each image that has them.
    layers: HashSet<Digest>,
    /// The layers and configurations of blocked images, each with the digests that block such an image.
    blobs: HashMap<Digest, HashSet<Digest>>,
    /// Counts the changes of `all`, `layers` and `blobs`.
    revision: u64,
}

impl BlocklistState {
    /// Computes `all` from the list and the known platforms, and forgets the digests that are no longer blocked.
    fn expand(&mut self) {
        let listed = self
            .listed
            .keys()
            .map(|digest| (digest.clone(), digest.clone()));
        self.all = listed.clone().collect();

        let mut pending: Vec<_> = listed.collect();
        while let Some((digest, list_entry)) = pending.pop() {
            for platform in self.platforms.get(&digest).into_iter().flatten() {
                if !self.all.contains_key(platform) {
                    self.all.insert(platform.clone(), list_entry.clone());
                    pending.push((platform.clone(), list_entry.clone()));
                }
            }
        }

        self.platforms
            .retain(|blocked, _| self.all.contains_key(blocked));
        self.essentials
            .retain(|blocked, _| self.all.contains_key(blocked));
        self.aliases
            .retain(|_, blocked| self.all.contains_key(blocked));
        self.layers.retain(|blocked| self.all.contains_key(blocked));
        self.blobs.retain(|_, causes| {
            causes.retain(|blocked| self.all.contains_key(blocked));
            !causes.is_empty()
        });
        self.revision += 1;
    }
}

impl Blocklist {
    /// Equal for equal lists of digests, within one release.
    pub fn fingerprint(&self) -> String {
        self.state.read().fingerprint.clone()
    }

    pub(crate) fn new(listed: &BlockedDigests) -> Self {
        let blocklist = Self::default();
        blocklist.replace(listed);
        blocklist
    }

    pub fn replace(&self, listed: &BlockedDigests) {
        let mut state = self.state.write();
        state.listed.clone_from(listed);
        state.fingerprint = fingerprint(&listed.keys());
        state.expand();

        self.has_entries
            .store(!listed.is_empty(), Ordering::Release);
        self.changed.notify_one();
    }

    pub fn is_empty(&self) -> bool {
        !self.has_entries.load(Ordering::Acquire)
    }

    /// Why this digest is blocked, if it is.
    pub fn find(&self, digest: &Digest) -> Option<BlockedContent> {
        if self.is_empty() {
            return None;
        }

        let state = self.state.read();
        let by_alias = || state.all.get(state.aliases.get(digest)?);
        let listed = state.all.get(digest).or_else(by_alias)?;

        Some(BlockedContent {
            digest: digest.clone(),
            listed: listed.clone(),
            reason: state.listed.get(listed)?.clone(),
        })
    }

    /// As [`find`](Self::find), but a blocked layer also blocks the manifest, since a client may have that layer already.
    /// The bytes must match the digest.
    pub fn find_manifest(&self, digest: &Digest, bytes: &[u8]) -> Option<BlockedContent> {
        if self.is_empty() {
            return None;
        }

        if let Some(blocked) = self.find(digest) {
            // If this is an index, its platforms are blocked from now on, even if the store lacks it.
            self.add_platforms(digest, bytes);
            return Some(blocked);
        }

        let references = References::of(bytes);
        let blocked_layer = references.blobs.iter().find_map(|blob| self.find(blob))?;
        Some(BlockedContent {
            digest: digest.clone(),
            ..blocked_layer
        })
    }

    /// Refuses a blocked digest, with an audit line.
    pub fn check(&self, name: &Name, digest: &Digest) -> Result<(), RegistryError> {
        refuse(name, self.find(digest))
    }

    /// As [`check`](Self::check), by [`find_manifest`](Self::find_manifest).
    pub fn check_manifest(
        &self,
        name: &Name,
        digest: &Digest,
        bytes: &[u8],
    ) -> Result<(), RegistryError> {
        refuse(name, self.find_manifest(digest, bytes))
    }

    /// As [`check_manifest`](Self::check_manifest), for a client that has to read a manifest to delete it. It gets the manifest
    /// if a copy would fail later: at a blocked platform, or at [`check_essential`](Self::check_essential).
    pub fn check_manifest_for_deletion(
        &self,
        name: &Name,
        digest: &Digest,
        bytes: &[u8],
    ) -> Result<(), RegistryError> {
        let Some(blocked) = self.find_manifest(digest, bytes) else {
            return Ok(());
        };

        let manifest = Manifest::parse(bytes, None).ok();
        let stops_copies = manifest.is_some_and(|manifest| match &manifest.shape {
            Shape::Index { manifests } => manifests
                .iter()
                .all(|platform| self.find(&platform.digest).is_some()),
            Shape::Image { .. } => self.add_essentials(&blocked.listed, &manifest),
        });
        if stops_copies {
            return Ok(());
        }

        refuse(name, Some(blocked))
    }

    /// Refuses such a client a blob that it needs to copy a blocked image.
    pub fn check_essential(&self, name: &Name, blob: &Digest) -> Result<(), RegistryError> {
        let state = self.state.read();
        let image = state
            .essentials
            .iter()
            .find(|(_, blobs)| blobs.contains(blob))
            .map(|(image, _)| image.clone());
        // `check` takes the lock again.
        drop(state);

        match image {
            Some(image) => self.check(name, &image),
            None => Ok(()),
        }
    }

    /// Records the configuration of an image, which a copy reads even if it has all layers. Artifacts share the configuration
    /// `{}`, so their layers count instead. Returns whether there is such a blob.
    fn add_essentials(&self, blocked: &Digest, manifest: &Manifest) -> bool {
        let blobs = match &manifest.shape {
            Shape::Image { config, .. } if config.size > 2 => std::slice::from_ref(config),
            Shape::Image { layers, .. } => layers,
            Shape::Index { .. } => return false,
        };

        let digests = blobs.iter().map(|blob| blob.digest.clone());
        self.state
            .write()
            .essentials
            .entry(blocked.clone())
            .or_default()
            .extend(digests);
        !blobs.is_empty()
    }

    /// Records the bytes of a blocked digest as read, and blocks the platforms that they list, if any.
    fn add_platforms(&self, digest: &Digest, bytes: &[u8]) {
        if self.state.read().platforms.contains_key(digest) {
            return;
        }

        let manifest = Manifest::parse(bytes, None).ok();
        if let Some(manifest) = &manifest {
            // Another node may have sent the manifest.
            self.add_essentials(digest, manifest);
            self.add_blobs(digest, manifest);
        }

        let children = manifest.iter().flat_map(Manifest::children);
        let platforms: Vec<_> = children.filter_map(platform_digest).collect();
        let is_index = !platforms.is_empty();

        let mut state = self.state.write();
        state.platforms.insert(digest.clone(), platforms);
        if manifest.is_none() {
            state.layers.insert(digest.clone());
            state.revision += 1;
        }
        if is_index {
            state.expand();
        }
    }

    /// Records the layers and the configuration of an image that `cause` blocks.
    pub(crate) fn add_blobs(&self, cause: &Digest, manifest: &Manifest) {
        let mut state = self.state.write();
        for child in manifest.children() {
            if platform_digest(child).is_some() {
                continue;
            }

            let blob = child.descriptor().digest.clone();
            if state.blobs.entry(blob).or_default().insert(cause.clone()) {
                state.revision += 1;
            }
        }
    }

    /// Why an image with this layer or configuration is blocked, if such an image is known. Others may have the blob, too.
    pub(crate) fn find_image_with(&self, blob: &Digest) -> Option<BlockedContent> {
        let cause = self.state.read().blobs.get(blob)?.iter().min()?.clone();
        Some(BlockedContent {
            digest: blob.clone(),
            ..self.find(&cause)?
        })
    }

    /// Changes whenever an answer of the list may change.
    pub fn revision(&self) -> u64 {
        self.state.read().revision
    }

    /// The blocked digests that the store has, and that are no manifests.
    pub(crate) fn layers(&self) -> Vec<Digest> {
        self.state.read().layers.iter().cloned().collect()
    }

    fn unread(&self) -> Vec<Digest> {
        let state = self.state.read();
        let unread = state
            .all
            .keys()
            .filter(|digest| !state.platforms.contains_key(digest));
        unread.cloned().collect()
    }

    /// Reads each blocked index, to block its platforms. The disk cache comes first: it serves pulls in an outage.
    pub async fn read_platforms(&self, reader: &ManifestReader, disk: &DiskCache) {
        let read = |digest: Digest| async move {
            if let Some(bytes) = disk.read(&digest, LARGEST_INDEX).await {
                self.add_platforms(&digest, &bytes);
                return;
            }

            match reader.peek(&digest).await {
                Ok(Some(content)) => self.add_platforms(&digest, &content),
                Ok(None) => {}
                Err(RegistryError::Store(StoreError::TooLarge { .. })) => {
                    // Too large for an index. With no platforms recorded, it no longer counts as unread.
                    self.add_platforms(&digest, &[]);
                }
                Err(error) => {
                    tracing::warn!(%digest, %error, "could not read a blocked digest; if it is an index, its platforms are not blocked yet");
                }
            }
        };

        // An index may list further indexes, which the next round reads. A missing digest is tried only once.
        let mut tried = HashSet::new();
        loop {
            let mut unread = self.unread();
            unread.retain(|digest| tried.insert(digest.clone()));
            if unread.is_empty() {
                return;
            }

            futures::stream::iter(unread)
                .for_each_concurrent(AT_ONCE, read)
                .await;
        }
    }

    /// Hashes the blocked content that the store has, since a client may push the same bytes under the other algorithm.
    async fn read_aliases(&self, store: &dyn Driver) {
        // The keys of `platforms` are the blocked digests whose content was found.
        let mut unhashed: HashSet<_> = self.state.read().platforms.keys().cloned().collect();
        for hashed in self.state.read().aliases.values() {
            unhashed.remove(hashed);
        }

        for digest in unhashed {
            match alias_of(store, &digest).await {
                Ok(Some(alias)) => {
                    self.state.write().aliases.insert(alias, digest);
                }
                Ok(None) | Err(RegistryError::Store(StoreError::NotFound(_))) => {}
                Err(error) => {
                    tracing::warn!(%digest, %error, "could not read a blocked digest; its bytes are not yet blocked under another algorithm's digest");
                }
            }
        }
    }

    /// Keeps platforms and aliases current, as the list changes and as blocked content is stored.
    pub async fn watch(&self, reader: &ManifestReader, disk: &DiskCache, store: &dyn Driver) {
        let mut pause = FIRST_PAUSE;
        loop {
            let round = async {
                self.read_platforms(reader, disk).await;
                self.read_aliases(store).await;
                tokio::time::sleep(pause).await;
            };

            pause = tokio::select! {
                () = round => LONGEST_PAUSE.min(pause * 2),
                () = self.changed.notified() => FIRST_PAUSE,
            };
        }
    }
}

/// The digest of an index's entry, if that is a manifest. The index of a build cache lists layers, which other images share.
fn platform_digest(child: Child<'_>) -> Option<Digest> {
    let Child::Manifest(descriptor) = child else {
        return None;
    };

    let media_type = &descriptor.media_type;
    let is_manifest = media_type.is_empty() || MediaType::of_manifest(media_type).is_some();
    is_manifest.then(|| descriptor.digest.clone())
}

/// The digest of stored content in the other algorithm. `None` for a damaged file, whose bytes are other content.
async fn alias_of(store: &dyn Driver, digest: &Digest) -> Result<Option<Digest>, RegistryError> {
    let opened = store.open(&layout::blob_data(digest)).await?;

    let [mut short, mut long] = Algorithm::ALL.map(Hasher::new);
    let mut pieces = opened.object.read(0..opened.size);
    while let Some(piece) = pieces.next().await.transpose()? {
        short = hash(short, vec![piece.clone()]).await?;
        long = hash(long, vec![piece]).await?;
    }

    let digests = [short.finish(), long.finish()];
    if !digests.contains(digest) {
        return Ok(None);
    }
    Ok(digests.into_iter().find(|computed| computed != digest))
}

/// Fails for blocked content, and writes an audit line. The request's log context adds the user and the client's address.
pub(crate) fn refuse(
    repository: &Name,
    blocked: Option<BlockedContent>,
) -> Result<(), RegistryError> {
    let Some(blocked) = blocked else {
        return Ok(());
    };

    let BlockedContent {
        digest,
        listed,
        reason,
    } = &blocked;
    tracing::warn!(audit = "blocked", %repository, %digest, %listed, reason, "refused blocked content");
    Err(blocked.into())
}
