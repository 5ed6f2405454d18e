//! Restores an image from the bytes in the store: all checks first, then its layers, its manifests, and its tag.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_images::{ContentId, RegistryError};
use roadstead_oci::{Child, Digest, Manifest, Name, Tag};
use roadstead_storage_driver::layout;
use roadstead_util::{ITEMS_AT_ONCE, REQUESTS_AT_ONCE, run_side_by_side, walk_children_first};
use tokio::sync::OnceCell;

use super::Manifests;
use super::children::is_required;
use super::push::rules::PushRules;
use crate::blobs::Blobs;
use crate::changes::Origin;

/// The manifests that a repository provably had, by its history. Stored bytes prove nothing, since all repositories
/// share them, and neither does a reference, since a manifest can name any digest.
#[derive(Debug, Default)]
pub struct FormerManifests {
    pub all: HashSet<Digest>,
    /// The manifests whose layers the repository provably had, too.
    pub complete: HashSet<Digest>,
    pub forgotten: HashSet<Digest>,
}

/// Restores images of one repository.
#[derive(Debug, Clone)]
pub struct ImageRestorer<'a> {
    manifests: &'a Manifests,
    pub name: &'a Name,
    pub origin: Origin,
    /// The manifests that the repository provably had. With `None`, only a manifest that it still has gets its tag.
    pub former: Option<&'a FormerManifests>,
    /// Whether a tag with another image moves.
    pub overwrites: bool,
    pub dry_run: bool,
    /// The images whose parts are back, so that their further tags cost no checks. Clones share it.
    whole: Arc<Mutex<HashMap<Digest, Arc<OnceCell<()>>>>>,
}

/// A manifest of the image.
struct Part {
    digest: Digest,
    needs_push: bool,
    unlinked_layers: Vec<Digest>,
    sizes: Vec<(ContentId, u64)>,
    is_index: bool,
}

/// A reference of a manifest that can be restored.
enum CheckedChild {
    Manifest,
    Linked((ContentId, u64)),
    Unlinked((ContentId, u64)),
    /// The repository need not have it.
    Absent,
}

fn gone(digest: &Digest) -> RegistryError {
    RegistryError::ManifestRefused(format!(
        "{digest} was collected or is damaged; push the image again"
    ))
}

fn unproven(digest: &Digest) -> RegistryError {
    RegistryError::ManifestRefused(format!(
        "the repository lacks {digest}, and its history does not prove that it had it"
    ))
}

impl<'a> ImageRestorer<'a> {
    pub fn new(manifests: &'a Manifests, name: &'a Name, origin: Origin) -> Self {
        Self {
            manifests,
            name,
            origin,
            former: None,
            overwrites: false,
            dry_run: false,
            whole: Arc::default(),
        }
    }

    /// Restores an image by the steps of a push, so it is as safe from collections and paused nodes.
    pub async fn restore(&self, digest: &Digest, tag: Option<&Tag>) -> Result<(), RegistryError> {
        let (manifests, name) = (self.manifests, self.name);
        if let Some(former) = self.former {
            let tags = Vec::from_iter(tag.cloned());
            if former.forgotten.contains(digest) {
                let refusal = "`roadstead history forget` has ended the undo of this image";
                return Err(RegistryError::Unsupported(refusal));
            }
            manifests
                .tags
                .refuse_replacement(name, digest, &tags)
                .await?;
            // Without a tag, no earlier result is reused: only the push of the manifest itself reports the restoration.
            let whole = match tag {
                Some(_) => Arc::clone(self.whole.lock().entry(digest.clone()).or_default()),
                None => Arc::default(),
            };
            let restoring = || Box::pin(self.restore_parts(former, digest, tag));
            whole.get_or_try_init(restoring).await?;
        }
        match tag.filter(|_| !self.dry_run) {
            Some(_) if self.overwrites => self.push(digest, tag, &self.origin).await,
            Some(tag) => Box::pin(manifests.tag_again(name, digest, tag, &self.origin)).await,
            None => Ok(()),
        }
    }

    /// The manifests of an image that lack their link, or the link of a layer. Fails with `ManifestRefused` if a part cannot return.
    pub async fn incomplete_parts(
        &self,
        former: &FormerManifests,
        root: &Digest,
    ) -> Result<Vec<Digest>, RegistryError> {
        let parts = walk_children_first(root, |digest| self.check(former, digest)).await?;
        let incomplete = parts
            .into_iter()
            .filter(|part| part.needs_push || !part.unlinked_layers.is_empty());
        Ok(incomplete.map(|part| part.digest).collect())
    }

    async fn restore_parts(
        &self,
        former: &FormerManifests,
        root: &Digest,
        tag: Option<&Tag>,
    ) -> Result<(), RegistryError> {
        let (manifests, name) = (self.manifests, self.name);
        let parts = walk_children_first(root, |digest| self.check(former, digest)).await?;
        let sizes = parts.iter().flat_map(|it| it.sizes.clone()).collect();
        let _space = manifests.quotas.reserve_sizes(name, sizes).await?;
        if self.dry_run {
            return Ok(());
        }

        let layers: BTreeSet<_> = parts.iter().flat_map(|it| &it.unlinked_layers).collect();
        let mounts = layers.into_iter().map(|layer| self.mount(layer));
        run_side_by_side(REQUESTS_AT_ONCE, mounts).boxed().await?;

        let (indexes, platforms): (Vec<&Part>, Vec<&Part>) = parts
            .iter()
            .filter(|part| part.needs_push || (part.digest == *root && tag.is_none()))
            .partition(|part| part.is_index);
        let pushes = platforms
            .into_iter()
            .map(|platform| self.push_part(platform, root, tag));
        run_side_by_side(ITEMS_AT_ONCE, pushes).boxed().await?;

        // An index may list an earlier one.
        for index in indexes {
            self.push_part(index, root, tag).await?;
        }
        Ok(())
    }

    async fn mount(&self, layer: &Digest) -> Result<(), RegistryError> {
        let blobs = Blobs::new(self.manifests.backend.clone());
        if blobs.mount(self.name, layer, None).await? {
            Ok(())
        } else {
            Err(gone(layer))
        }
    }

    /// The tag of the `root` reports its restoration, if it has one.
    async fn push_part(
        &self,
        part: &Part,
        root: &Digest,
        tag: Option<&Tag>,
    ) -> Result<(), RegistryError> {
        let gets_tag = part.digest == *root && tag.is_some();
        let origin = self.origin.clone().quiet_if(gets_tag);
        self.push(&part.digest, None, &origin).await
    }

    /// Fails unless the manifest and its layers can be restored. Also returns the manifests in it.
    async fn check(
        &self,
        former: &FormerManifests,
        digest: Digest,
    ) -> Result<(Part, Vec<Digest>), RegistryError> {
        let (backend, name, mut below) = (&self.manifests.backend, self.name, Vec::new());
        let is_linked = backend.linked_manifest(name, &digest).await?.is_some();
        if !is_linked && !former.all.contains(&digest) {
            return Err(unproven(&digest));
        }
        let bytes = self.bytes(&digest).await?;
        backend
            .rules
            .blocked
            .check_manifest(name, &digest, &bytes)?;
        let manifest = Manifest::parse(&bytes, None)?;
        let mut part = Part {
            needs_push: !is_linked,
            unlinked_layers: Vec::new(),
            sizes: vec![(ContentId::of(&digest), bytes.len() as u64)],
            is_index: false,
            digest,
        };

        let children = manifest.children();
        let lookups = children
            .iter()
            .map(|child| self.check_child(former, &part, *child));
        let checked = run_side_by_side(REQUESTS_AT_ONCE, lookups).boxed().await?;

        for (child, checked) in children.iter().zip(checked) {
            let named = &child.descriptor().digest;
            match checked {
                CheckedChild::Manifest => below.push(named.clone()),
                CheckedChild::Linked(size) => part.sizes.push(size),
                CheckedChild::Unlinked(size) => {
                    part.sizes.push(size);
                    part.unlinked_layers.push(named.clone());
                }
                CheckedChild::Absent => {}
            }
        }
        part.is_index = !below.is_empty();
        Ok((part, below))
    }

    async fn check_child(
        &self,
        former: &FormerManifests,
        parent: &Part,
        child: Child<'_>,
    ) -> Result<CheckedChild, RegistryError> {
        let backend = &self.manifests.backend;
        let named = &child.descriptor().digest;
        let is_layer = matches!(child, Child::Blob(_));

        if matches!(child, Child::Manifest(_))
            && (former.all.contains(named)
                || backend.linked_manifest(self.name, named).await?.is_some())
        {
            return Ok(CheckedChild::Manifest);
        }
        if let Some(stored) = backend.linked_blob(self.name, named).await? {
            return Ok(CheckedChild::Linked(self.sound_size(&stored, child).await?));
        }
        if is_layer && former.complete.contains(&parent.digest) {
            return Ok(CheckedChild::Unlinked(self.sound_size(named, child).await?));
        }
        if is_required(child, &backend.config.validation)? || (is_layer && parent.needs_push) {
            return Err(unproven(named));
        }
        Ok(CheckedChild::Absent)
    }

    async fn sound_size(
        &self,
        digest: &Digest,
        child: Child<'_>,
    ) -> Result<(ContentId, u64), RegistryError> {
        let (backend, path) = (&self.manifests.backend, layout::blob_data(digest));
        let stated = Some(child.descriptor().size);
        match backend.store.stat_optional(&path).await? {
            Some(file) if !backend.is_damaged(digest, file.size, stated).await? => {
                Ok((ContentId::of(digest), file.size))
            }
            _ => Err(gone(digest)),
        }
    }

    /// Reads and verifies a manifest from the store: the cache may still have a collected manifest.
    async fn bytes(&self, digest: &Digest) -> Result<Bytes, RegistryError> {
        let content = self.manifests.reader.bytes(digest).await?;
        let content = content.filter(|it| it.matches(digest));
        Ok(content.ok_or_else(|| gone(digest))?.bytes)
    }

    async fn push(
        &self,
        digest: &Digest,
        tag: Option<&Tag>,
        origin: &Origin,
    ) -> Result<(), RegistryError> {
        let (image, bytes) = ((self.name, digest, tag), self.bytes(digest).await?);
        let rules = PushRules {
            proves_writes: false,
            ..PushRules::default()
        };
        self.manifests
            .push_digest(image, bytes, origin, rules, None)
            .await
    }
}
