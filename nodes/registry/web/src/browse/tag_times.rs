//! All tags of a repository, with their images and the times of their pushes.
//!
//! The store lists names in byte order, so the newest tags are found by looking at all of them: 100,000 take a fraction
//! of a second in a directory, and seconds in a bucket. Long lists are therefore kept, and read again in the background.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::try_join_all;
use parking_lot::Mutex;
use roadstead_content::{Content, RegistryError};
use roadstead_oci::{Digest, Name};
use roadstead_replication::Records;
use roadstead_repository::{ManifestKey, read_revisions, read_tags, tag_names};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::subject_of;
use roadstead_util::{Reading, Refreshed};
use tokio::task::spawn_blocking;

use super::WAIT;
use super::tagged_images::{ListedTag, TaggedImages};
use crate::manifest::PageManifest;

/// Manifests of a list that are read.
const PARTS: usize = 16;

/// Manifests whose kind is remembered: about eight megabytes, and more than the longest list of tags.
const REMEMBERED: usize = 400_000;

/// Lists up to this length are read again for each view, so that they show every push.
const SMALL: usize = 10_000;

/// A view waits for no longer list of a bucket. One request lists their names.
const SMALL_IN_BUCKET: usize = 900;

/// Longer lists are not sorted: each takes tens of megabytes while it is read.
const LONGEST: usize = 150_000;

/// Lists that are kept, and their tags in all.
const KEPT_LISTS: usize = 64;
const KEPT_TAGS: usize = 2 * LONGEST;

/// For more manifests than these, one listing costs less than a question for each.
const ASKED_SINGLY: usize = 64;

/// Lists that are read at a time for waiting visitors, and as many in the background.
const AT_ONCE: usize = 2;

/// Up to this age, a long list counts as current while it is read again.
const CURRENT_FOR: Duration = Duration::from_mins(1);

/// The tags of a repository at one moment.
#[derive(Debug)]
pub(super) struct TagList {
    pub(super) tags: TaggedImages,
    /// There are too many tags to sort them, and `tags` is empty.
    pub(super) is_too_long: bool,
    /// A visitor has deleted tags since.
    is_outdated: AtomicBool,
}

/// Finds the newest tags.
#[derive(derive_more::Debug)]
#[debug("TagTimes")]
pub(super) struct TagTimes {
    content: Arc<Content>,
    records: Records,
    /// For each manifest under the tag of an attachment, whether it is an image of its own.
    own_images: Mutex<HashMap<ManifestKey, bool>>,
    /// A view waits for the times of up to so many tags.
    pub(super) few: usize,
    lists: Refreshed<Name, TagList>,
}

impl TagList {
    fn is_reusable(&self) -> bool {
        (self.is_too_long || self.tags.count > SMALL) && !self.is_outdated.load(Ordering::Relaxed)
    }
}

pub(super) fn is_fresh(list: &Reading<TagList>) -> bool {
    list.value.is_reusable() && list.is_fresh()
}

impl TagTimes {
    pub(super) fn new(content: &Arc<Content>, records: &Records) -> Self {
        let is_on_bucket = content.backend.store.kind().is_bucket();
        Self {
            content: Arc::clone(content),
            records: records.clone(),
            own_images: Mutex::default(),
            few: if is_on_bucket { SMALL_IN_BUCKET } else { SMALL },
            lists: Refreshed::new(KEPT_LISTS, AT_ONCE),
        }
    }

    /// A list that is worth a short wait. `None` if the store takes longer.
    pub(super) async fn current(
        self: &Arc<Self>,
        name: &Name,
    ) -> Result<Option<Arc<TagList>>, RegistryError> {
        let mut list = self.kept(name);
        if list
            .as_ref()
            .is_some_and(|it| it.value.is_reusable() && it.age() < CURRENT_FOR)
        {
            self.refresh(name);
        } else {
            let read = Box::pin(Arc::clone(self).read(name.clone()));
            list = self.lists.read_unless(name, is_fresh, WAIT, read).await?;
        }
        Ok(list.map(|it| Arc::clone(&it.value)))
    }

    /// The last list, of any age, if views do not wait until it is read again.
    pub(super) fn kept(&self, name: &Name) -> Option<Arc<Reading<TagList>>> {
        let last = self.lists.last(name);
        last.filter(|it| it.value.is_too_long || it.value.tags.count > self.few || it.took > WAIT)
    }

    /// Identifies the tags of the last reading, for a short list of a bucket.
    pub(super) fn fingerprint(&self, name: &Name) -> Option<u64> {
        let applies = self.content.backend.store.kind().is_bucket() && self.kept(name).is_none();
        let list = self.lists.last(name).filter(|_| applies)?;
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hashes = list.value.tags.all().map(|tag| hasher.hash_one(tag));
        Some(hashes.fold(0, u64::wrapping_add))
    }

    /// Reads the list in the background, unless it is fresh. While too many are read, a later visit does that.
    pub(super) fn refresh(self: &Arc<Self>, name: &Name) {
        if !self.kept(name).is_some_and(|list| is_fresh(&list)) {
            let of = name.clone();
            let read = Arc::clone(self).read(name.clone()).inspect_err(move |error| {
                tracing::warn!(%error, name = %of, "the web UI could not read when the tags of a repository were pushed; the next visit tries again");
            });
            self.lists.refresh(name, read);
        }
    }

    /// Has the list read again at the next visit.
    pub(super) fn outdate(&self, name: &Name) {
        if let Some(list) = self.kept(name) {
            list.value.is_outdated.store(true, Ordering::Relaxed);
        }
    }

    /// The push times of replicated tags. If they cannot be read, views show those of the last reading, or of the files.
    pub(super) async fn records(&self) -> &Records {
        if let Err(error) = self.records.refresh().await {
            tracing::warn!(%error, "the web UI could not read when replicated tags were pushed");
        }
        &self.records
    }

    /// All tags as they are now, in no order.
    async fn scan(&self, name: &Name) -> Result<Vec<ListedTag>, RegistryError> {
        let entries = read_tags(&*self.content.backend.store, name).await?;
        let history = Box::pin(self.content.backend.journal.present_tags(name));
        let (records, history) = tokio::join!(self.records(), history);
        let tags = entries.into_iter().filter_map(|entry| {
            let (tag, digest, modified) = entry.valid()?;
            let pushed = records.push_time(&history, (&tag, &digest), modified);
            Some((pushed, tag, digest))
        });
        Ok(tags.collect())
    }

    /// Those of the manifests that the repository lacks.
    async fn absent(
        &self,
        name: &Name,
        mut manifests: Vec<Digest>,
    ) -> Result<Vec<Digest>, RegistryError> {
        let store = &*self.content.backend.store;
        if manifests.len() > ASKED_SINGLY {
            let all: HashMap<_, _> = read_revisions(store, name).await?.into_iter().collect();
            manifests.retain(|it| !all.contains_key(it));
        } else if !manifests.is_empty() {
            let links = manifests.iter().map(|it| layout::revision_link(name, it));
            let links: Vec<_> = links.collect();
            let mut exist = store.which_exist(&links).await?.into_iter();
            manifests.retain(|_| exist.next() == Some(false));
        }
        Ok(manifests)
    }

    async fn group(
        &self,
        name: &Name,
        tags: Vec<ListedTag>,
    ) -> Result<TaggedImages, RegistryError> {
        // So that no view of a long list has to wait for the other orders.
        let sorts_now = tags.len() > self.few;
        let named = tags
            .iter()
            .filter(|(_, tag, digest)| subject_of(tag).is_some_and(|it| it != *digest));
        let named: Vec<Digest> = named.map(|(_, _, digest)| digest.clone()).collect();
        let own = Box::pin(self.images_among(name, &named)).await?;
        let (content, name) = (Arc::clone(&self.content), name.clone());
        let grouping = spawn_blocking(move || {
            let all = TaggedImages::new(tags, &own, |it| content.tags.is_protected(&name, it));
            if sorts_now {
                all.images.prepare_orders();
            }
            all
        });
        grouping
            .await
            .map_err(|_stopping| RegistryError::Busy("the registry is stopping"))
    }

    async fn read(self: Arc<Self>, name: Name) -> Result<TagList, RegistryError> {
        let names = tag_names(&*self.content.backend.store, &name, None, LONGEST + 1);
        let is_too_long = names.await?.len() > LONGEST;
        let mut scanned = Vec::new();
        if !is_too_long {
            scanned = self.scan(&name).await?;
        }
        let mut tags = self.group(&name, scanned).await?;
        let absent = self.absent(&name, tags.untagged_subjects()).await?;
        tags.detach(&absent);
        let replaced = self.lists.last(&name).map_or(0, |it| it.value.tags.count);
        let room = (KEPT_TAGS + replaced).saturating_sub(tags.count);
        self.lists.trim(room, |list| list.tags.count);
        Ok(TagList {
            tags,
            is_too_long,
            is_outdated: AtomicBool::new(false),
        })
    }
}

/// Tells images from attachments under tags such as `sha256-….sig`: a client may push anything under any tag.
impl TagTimes {
    /// Those of these tagged manifests that are or list images of their own.
    pub(super) async fn images_among(
        &self,
        name: &Name,
        manifests: &[Digest],
    ) -> Result<HashSet<Digest>, RegistryError> {
        let mut images = HashSet::new();
        for some in manifests.chunks(super::image_rows::AT_ONCE) {
            let reads: Vec<_> = some.iter().map(|it| self.is_image(name, it)).collect();
            for (digest, is_image) in some.iter().zip(try_join_all(reads).await?) {
                images.extend(is_image.then(|| digest.clone()));
            }
            // Cached files are read without a wait, and requests share this thread.
            tokio::task::yield_now().await;
        }
        Ok(images)
    }

    async fn is_image(&self, name: &Name, digest: &Digest) -> Result<bool, RegistryError> {
        let key = ManifestKey::of(name, digest);
        let known = self.own_images.lock().get(&key).copied();
        if let Some(is_image) = known {
            return Ok(is_image);
        }
        // A mirror and a repaired store add manifests later, so their absence is not remembered.
        let Some(manifest) = self.manifest(digest).await? else {
            return Ok(false);
        };
        let (mut is_image, mut is_complete) = (manifest.is_product(), true);
        let parts = manifest.platforms().take(PARTS).map(|it| it.digest.clone());
        let parts: Vec<Digest> = parts.collect();
        for part in &parts {
            if is_image {
                break;
            }
            let part = self.manifest(part).await?;
            is_complete &= part.is_some();
            is_image = part.is_some_and(|it| it.is_product());
        }
        if is_image || is_complete {
            let mut known = self.own_images.lock();
            if known.len() >= REMEMBERED {
                known.clear();
            }
            known.insert(key, is_image);
        }
        Ok(is_image)
    }

    async fn manifest(&self, digest: &Digest) -> Result<Option<PageManifest>, RegistryError> {
        let bytes = self.content.manifests.reader.peek(digest).await?;
        Ok(bytes.and_then(|it| PageManifest::parse(&it)))
    }
}
