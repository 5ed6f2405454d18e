//! Counts repositories again in the store, and so merges their changes into a count.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{FutureExt as _, TryStreamExt as _};
use roadstead_config::Config;
use roadstead_images::{
    ContentId, ContentSizes, ImageReader, ManifestReader, RegistryError, RepositoryNames,
};
use roadstead_oci::{Digest, Name};
use roadstead_repository::walk::side_by_side;
use roadstead_repository::{
    CollectError, ImageNote, MirrorScope, layer_digests, read_revisions, tag_names,
};
use roadstead_storage_driver::{Driver, Intercepted, ListedTree, layout};

use super::change::{Change, ChangeKind};
use super::count::{QuotaCount, RepositoryCount, is_within};
use crate::counter::{MANIFESTS_AT_ONCE, UsageCounter};

/// An upload whose link has not appeared within this time has failed.
const LINKED_WITHIN: Duration = Duration::from_mins(10);

pub(super) struct Recount<'a> {
    counter: &'a UsageCounter,
    config: &'a Config,
    images: Arc<ImageReader>,
    /// Also looks for removals that no change names, such as those of a leader without quotas.
    is_thorough: bool,
}

/// The changes of each repository that is to be counted.
type Changes<'a> = BTreeMap<Name, Vec<&'a Change>>;

fn by_repository(changes: &[Change]) -> Changes<'_> {
    let mut all = Changes::new();
    for change in changes {
        all.entry(change.repository.clone())
            .or_default()
            .push(change);
    }
    all
}

impl<'a> Recount<'a> {
    pub(super) fn new(
        counter: &'a UsageCounter,
        manifests: &ManifestReader,
        config: &'a Config,
    ) -> Self {
        Self {
            counter,
            config,
            images: counter.image_reader(manifests, config),
            is_thorough: false,
        }
    }

    /// Counts the repositories that these changes name.
    pub(super) async fn changed(
        self,
        count: &mut QuotaCount,
        changes: &[Change],
    ) -> Result<(), RegistryError> {
        self.repositories(&*self.counter.store, count, by_repository(changes))
            .await
    }

    /// Counts all repositories of the quotas, and so finds what other programs have changed.
    pub(super) async fn all(
        mut self,
        count: &mut QuotaCount,
        changes: &[Change],
        mirrors: &MirrorScope,
    ) -> Result<(), RegistryError> {
        self.is_thorough = true;
        let mut changes = by_repository(changes);
        let mut counted = HashSet::new();
        count.counted_at = super::now();
        count.prefixes.clear();

        for prefix in &self.config.quotas.prefixes() {
            let prefix = prefix.as_ref();
            if count.covers(prefix) {
                continue;
            }
            self.images.journals().await?;
            let root = prefix.map_or_else(layout::repositories, layout::repository);
            let tree = ListedTree::read(&*self.counter.store, &root).await?;
            let store = Intercepted::with(Arc::clone(&self.counter.store), tree);

            // The catalog lacks a repository that has only uploads.
            let known = count
                .repositories
                .keys()
                .chain(changes.keys())
                .chain(prefix);
            let mut names: BTreeSet<Name> = known
                .filter(|name| is_within(name, prefix))
                .cloned()
                .collect();
            let mut catalog = RepositoryNames::new(prefix.cloned(), "");
            while let Some(name) = catalog.next(&store, &|_: &Name| true).await? {
                names.insert(name);
            }
            names.retain(|name| !mirrors.contains(name));

            let within = names
                .iter()
                .map(|name| (name.clone(), changes.remove(name).unwrap_or_default()))
                .collect();
            self.repositories(&store, count, within).await?;
            counted.extend(names);
            count.prefixes.push(prefix.cloned());
        }

        // The other changes come from nodes with other quotas.
        count.repositories.retain(|name, _| counted.contains(name));
        self.repositories(&*self.counter.store, count, changes)
            .await
    }

    async fn repositories(
        &self,
        store: &dyn Driver,
        count: &mut QuotaCount,
        changes: Changes<'_>,
    ) -> Result<(), RegistryError> {
        let mut counting = Vec::new();
        for (name, changes) in &changes {
            let mut repository = count.repositories.remove(name).unwrap_or_default();
            counting.push(async move {
                let merged =
                    Box::pin(self.repository(store, name, &mut repository, changes)).await?;
                Ok::<_, RegistryError>((name, repository, merged))
            });
        }

        let mut counting = side_by_side(counting.into_iter());
        while let Some((name, repository, merged)) = counting.try_next().await? {
            count.merged.extend(merged);
            if !repository.manifests.is_empty() || !repository.uploads.is_empty() {
                count.repositories.insert(name.clone(), repository);
            }
        }
        Ok(())
    }

    /// Returns the files of the changes that the count includes now.
    async fn repository(
        &self,
        store: &dyn Driver,
        name: &Name,
        count: &mut RepositoryCount,
        changes: &[&Change],
    ) -> Result<Vec<String>, RegistryError> {
        let (revisions, tags) = tokio::try_join!(
            read_revisions(store, name),
            tag_names(store, name, None, usize::MAX)
        )?;
        let digests: Vec<Digest> = revisions
            .into_iter()
            .map(|(digest, _pushed)| digest)
            .collect();

        let mut sizes: ContentSizes = count.manifests.values().flatten().copied().collect();
        sizes.extend(&count.uploads);
        sizes.extend(changes.iter().filter_map(|change| change.added()));
        self.count_manifests(count, &digests, &mut sizes).await?;

        // These do not count as uploads any more.
        let mut ended = HashSet::new();
        for change in changes {
            match &change.kind {
                ChangeKind::Manifest(digest, _) => {
                    let parts = self.counter.content_of(digest, &sizes).await?;
                    ended.extend(parts.iter().map(|(id, _)| *id));
                    // A layer may have been missing at the first push.
                    count
                        .manifests
                        .entry(ContentId::of(digest))
                        .and_modify(|known| *known = parts.to_vec());
                }
                ChangeKind::Removal(blob) => ended.extend(*blob),
                ChangeKind::Upload(..) | ChangeKind::Reference(..) => {}
            }
        }

        // Finding the removed images takes all manifests of the repository, which an ordinary push must not cost.
        let has_returned = count.removed.iter().any(|id| ended.contains(id));
        let has_changed = has_returned || changes.iter().any(|change| change.is_removal());
        if has_changed || self.is_thorough {
            // Damaged records stop retention and collections, but must not stop pushes.
            let removed = self
                .removals(name)
                .boxed()
                .await
                .or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;
            let last_removal = removed.iter().map(|note| note.at).max();
            if has_changed || last_removal != count.last_removal {
                count.removed = self.removed_manifests(name, &removed).await?;
                count.last_removal = last_removal;
            }
        }
        count.tags = tags.len();

        ended.extend(count.manifests.values().flatten().map(|(id, _)| *id));
        count_uploads(store, name, count, changes, &ended).await
    }

    async fn count_manifests(
        &self,
        count: &mut RepositoryCount,
        digests: &[Digest],
        sizes: &mut ContentSizes,
    ) -> Result<(), RegistryError> {
        let present: HashSet<_> = digests.iter().map(ContentId::of).collect();
        count
            .manifests
            .retain(|id, parts| present.contains(id) && !parts.is_empty());
        count.removed.retain(|id| present.contains(id));

        let mut unread = digests.to_vec();
        unread.retain(|digest| !count.manifests.contains_key(&ContentId::of(digest)));
        for digests in unread.chunks(MANIFESTS_AT_ONCE) {
            let read = try_join_all(
                digests
                    .iter()
                    .map(|digest| self.counter.content_of(digest, sizes)),
            )
            .await?;
            for (digest, parts) in digests.iter().zip(read) {
                sizes.extend(parts.iter().copied());
                count
                    .manifests
                    .insert(ContentId::of(digest), parts.to_vec());
            }
            // Cached files are read without a wait, and requests share this thread.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// The notes that have released manifests.
    async fn removals(&self, name: &Name) -> Result<Vec<ImageNote>, CollectError> {
        let mut notes = self.images.stored_notes(name).await?;
        notes.retain(|note| !note.released().is_empty());
        if !notes.is_empty() {
            self.images.try_records().await?;
        }
        Ok(notes)
    }

    /// The manifests of these notes that only their undo or their last use keeps.
    async fn removed_manifests(
        &self,
        name: &Name,
        notes: &[ImageNote],
    ) -> Result<BTreeSet<ContentId>, RegistryError> {
        if notes.is_empty() {
            return Ok(BTreeSet::new());
        }

        let images = Box::pin(self.images.read(name)).await?;
        let removed = images.below(
            notes
                .iter()
                .flat_map(ImageNote::released)
                .cloned()
                .collect(),
        );
        let waiting = images
            .states()
            .into_iter()
            .filter(|(_, state)| state.is_released && !state.is_deleted);
        let digests = waiting.map(|(id, _)| images.inventory.digest(id));
        Ok(digests
            .filter(|digest| removed.binary_search(digest).is_ok())
            .map(|digest| ContentId::of(&digest))
            .collect())
    }
}

/// Returns the files of all changes but the uploads that are still under way.
async fn count_uploads(
    store: &dyn Driver,
    name: &Name,
    count: &mut RepositoryCount,
    changes: &[&Change],
    ended: &HashSet<ContentId>,
) -> Result<Vec<String>, RegistryError> {
    count.uploads.extend(
        changes
            .iter()
            .filter(|change| change.is_upload())
            .filter_map(|change| change.added()),
    );
    count.uploads.retain(|id, _| !ended.contains(id));
    if !count.uploads.is_empty() {
        let linked: HashSet<_> = layer_digests(store, name)
            .await?
            .iter()
            .map(ContentId::of)
            .collect();
        count.uploads.retain(|id, _| linked.contains(id));
    }

    let recent = super::now().minus(LINKED_WITHIN)..super::now().plus(LINKED_WITHIN);
    let merged = changes.iter().filter(|change| match &change.kind {
        ChangeKind::Upload(id, _) => {
            ended.contains(id) || count.uploads.contains_key(id) || !recent.contains(&change.at)
        }
        _ => true,
    });
    Ok(merged.map(|change| change.file.clone()).collect())
}
