//! Collects a store that no registry serves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use roadstead_content::Backend;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::walk::{LAYERS, REVISIONS, below, digest_path, repository_name};
use roadstead_repository::{
    CollectError, CollectEvent, CollectOptions, Depth, HeldManifests, HoldPeriods, Inventory,
    ManifestKey, MirrorScope, PullFiles, UnsavedUse,
};
use roadstead_storage_driver::{Driver, StoreError, StorePath, layout};
use roadstead_webhooks::{Actor, EventKind, EventTarget};
use tokio::time::{Instant, sleep_until};

use crate::emptied::remove_emptied;
use crate::extent::MarkExtent;
use crate::notes::{NoteWriter, warn};
use crate::online::{end_abandoned_uploads, open_uploads};
use crate::plan::{Candidate, MarkPolicy, RemovalPlan};
use crate::remove::{ManifestsByRepository, TagIndexEntries, tell_replication};

/// Directories that are printed, and then removed, together.
const REMOVED_TOGETHER: usize = 256;

/// A server looks for pulls to save each second. The rest is for its write.
const PULLS_SAVED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CollectSummary {
    /// Digests that are needed.
    pub marked: usize,
    /// Removed blobs, manifests, and links to layers.
    pub blobs: usize,
    pub manifests: usize,
    pub layer_links: usize,
    /// The size of the removed blobs.
    pub bytes: u64,
    pub held: HeldManifests,
}

type CollectOutput<'a> = &'a mut (dyn FnMut(CollectEvent) + Send);

/// The command `garbage-collect` in a process that has the storage to itself. The last event has the totals.
pub async fn carry_out_offline(
    backend: &Backend,
    options: CollectOptions,
    is_now: bool,
    unsaved_uses: &[ManifestKey],
    print: CollectOutput<'_>,
) -> Result<(), CollectError> {
    if !options.dry_run {
        backend.migrate().await;
    }

    let store = &*backend.store;
    let periods = backend.hold_periods();
    let summary = collect(
        store,
        options,
        &backend.rules().mirrored,
        periods,
        unsaved_uses,
        Some(backend),
        print,
    )
    .await?;

    if is_now {
        let uploads = if options.dry_run {
            open_uploads(store).await
        } else {
            end_abandoned_uploads(backend).await
        };
        uploads.into_iter().for_each(&mut *print);
    }
    print(CollectEvent::Held(summary.held));

    let objects = summary.blobs + summary.manifests + summary.layer_links;
    print(CollectEvent::Removed {
        removed: if options.dry_run { 0 } else { objects },
        bytes: summary.bytes,
    });
    Ok(())
}

/// Finds the garbage and removes it at once. With a `node`, it also sends webhook events for the removed links.
pub async fn collect(
    store: &dyn Driver,
    options: CollectOptions,
    mirrors: &MirrorScope,
    periods: HoldPeriods,
    unsaved_uses: &[ManifestKey],
    node: Option<&Backend>,
    print: CollectOutput<'_>,
) -> Result<CollectSummary, CollectError> {
    let mut inventory = Inventory::default();
    let unsaved_uses = unsaved_uses.iter().map(|key| UnsavedUse {
        key: *key,
        at: None,
    });
    let may_be_empty = is_emptied_bucket(node).await?;
    let policy = MarkPolicy {
        untagged: options.delete_untagged,
        grace: Duration::ZERO,
        now: SystemTime::UNIX_EPOCH,
        only: None,
        limit: usize::MAX,
        mirrors,
        periods,
        unsaved_uses: &unsaved_uses.collect::<Vec<_>>(),
        journal: node.map(|node| &*node.journal),
        may_be_empty,
    };
    let began = Instant::now();
    let pulls = PullFiles::list(store).await?;
    let mut plan = mark(store, &mut inventory, &policy).await?;

    // Read-only servers go on serving during this collection, and take no part in it.
    if node.is_some() && !options.dry_run && !plan.revisions.is_empty() {
        sleep_until(began + PULLS_SAVED_WITHIN).await;
        if PullFiles::list(store).await? != pulls {
            drop(plan);
            plan = mark(store, &mut inventory, &policy).await?;
        }
    }

    let collection = OfflineCollection {
        store,
        options,
        node,
        plan: &plan,
        inventory: &inventory,
    };
    collection.print_marked(print);
    collection.sweep(print).await
}

/// Whether the storage is a bucket without blobs to which a server has given an id. Under a mistyped root there is none. Blobs without
/// repositories may be a copy that has not finished.
async fn is_emptied_bucket(node: Option<&Backend>) -> Result<bool, StoreError> {
    let Some(backend) = node else {
        return Ok(false);
    };
    if backend.store.kind().is_directory() {
        return Ok(false);
    }

    let id = backend.store.stat_optional(&layout::own::STORE_ID).await?;
    Ok(id.is_some()
        && backend
            .store
            .stat_optional(&layout::blobs())
            .await?
            .is_none())
}

async fn mark(
    store: &dyn Driver,
    inventory: &mut Inventory,
    policy: &MarkPolicy<'_>,
) -> Result<RemovalPlan, CollectError> {
    let extent = MarkExtent::All;
    Box::pin(RemovalPlan::new(
        store,
        inventory,
        policy,
        Depth::WholeTrees,
        extent,
    ))
    .await
}

struct OfflineCollection<'a> {
    store: &'a dyn Driver,
    options: CollectOptions,
    node: Option<&'a Backend>,
    plan: &'a RemovalPlan,
    inventory: &'a Inventory,
}

impl OfflineCollection<'_> {
    fn print_marked(&self, print: CollectOutput<'_>) {
        for damaged in &self.plan.result.damaged {
            tracing::warn!("garbage collection: {damaged}");
        }

        for (repository, kept) in self.plan.repositories.iter().zip(&self.plan.kept) {
            let name = repository_name(&repository.path);
            print(CollectEvent::Repository(name.to_owned()));
            if repository.name.is_none() {
                tracing::warn!(
                    repository = %name,
                    "garbage collection: not a valid repository name; the repository's images stay"
                );
            }

            for (revision, is_kept) in repository.revisions.iter().zip(kept) {
                let digest = self.inventory.digests.digest(revision.name);
                if !is_kept {
                    print(CollectEvent::UnneededManifest(name.into(), digest, None));
                    continue;
                }

                print(CollectEvent::NeededManifest(name.into(), digest));
                for child in self.inventory.refs(revision.content).children() {
                    let child = self.inventory.digests.digest(*child);
                    print(CollectEvent::NeededBlob(name.into(), child));
                }
            }
        }
    }

    /// Removes links before the blobs that they lead to: an interrupted collection leaves no link without its blob.
    async fn sweep(&self, print: CollectOutput<'_>) -> Result<CollectSummary, CollectError> {
        let plan = self.plan;
        let summary = CollectSummary {
            marked: plan.result.needed,
            blobs: plan.blobs.len(),
            manifests: plan.revisions.len(),
            layer_links: plan.layers.len(),
            bytes: plan.blobs.iter().map(|blob| blob.bytes).sum(),
            held: plan.result.held,
        };
        print(CollectEvent::Marked {
            needed: summary.marked,
            blobs: summary.blobs,
            manifests: summary.manifests,
            bytes: None,
        });

        self.remove_manifests().await?;

        for layers in plan.layers.chunks(REMOVED_TOGETHER) {
            let mut links = Vec::with_capacity(layers.len());
            for Candidate {
                repository, digest, ..
            } in layers
            {
                let repository = &plan.repositories[*repository].path;
                let name = repository_name(repository);
                print(CollectEvent::UnneededLink(
                    name.into(),
                    digest.clone(),
                    None,
                ));
                links.push(below(repository, &digest_path(LAYERS, digest))?);
            }
            self.remove_links(layers, &links).await?;
        }

        for blobs in plan.blobs.chunks(REMOVED_TOGETHER) {
            for Candidate { digest, .. } in blobs {
                print(CollectEvent::UnneededBlob(digest.clone(), None));
            }
            let blobs: Vec<_> = blobs
                .iter()
                .map(|blob| layout::blob(&blob.digest))
                .collect();
            self.remove(&blobs).await?;
        }

        let name_and_digest = |manifest: &Candidate| {
            let name = plan.repositories[manifest.repository].name.clone()?;
            Some((name, manifest.digest.clone()))
        };
        let manifests: Vec<(Name, Digest)> = if self.options.dry_run {
            Vec::new()
        } else {
            plan.revisions.iter().filter_map(name_and_digest).collect()
        };
        tell_replication(self.store, manifests.clone()).await;

        if !self.options.dry_run {
            Box::pin(self.write_notes(manifests.into_iter().collect())).await;
            remove_emptied(self.store, &plan.result.emptied).await;
        }
        Ok(summary)
    }

    async fn write_notes(&self, mut manifests: BTreeSet<(Name, Digest)>) {
        let plan = self.plan;
        let notes = NoteWriter {
            store: self.store,
            journal: self.node.map(|node| &*node.journal),
        };
        notes.missing_tags(&plan.result).await;

        let links = plan.layers.iter().chain(&plan.revisions);
        let repositories = links
            .filter_map(|link| plan.repositories[link.repository].name.clone())
            .collect();
        let blobs = plan.blobs.iter().map(|blob| &blob.digest).collect();
        for (digest, names) in notes.find_deleted(repositories, &blobs).await {
            manifests.extend(names.into_iter().map(|name| (name, digest.clone())));
        }
        warn(notes.collected(self.inventory, &manifests).await);
    }

    /// Removes the directories of these links, and sends the same events as a running registry.
    async fn remove_links(
        &self,
        links: &[Candidate],
        directories: &[StorePath],
    ) -> Result<(), CollectError> {
        if self.options.dry_run {
            return Ok(());
        }

        let notifying = self
            .node
            .and_then(|node| Some((node, node.notifier().cloned()?)));
        let Some((node, notifier)) = notifying else {
            return self.remove(directories).await;
        };

        let target = |link: &Candidate| {
            let name = self.plan.repositories[link.repository].name.as_ref()?;
            Some(EventTarget::of(
                name,
                &Reference::Digest(link.digest.clone()),
            ))
        };

        for (links, directories) in links
            .chunks(REMOVED_TOGETHER)
            .zip(directories.chunks(REMOVED_TOGETHER))
        {
            let targets: Vec<_> = links.iter().filter_map(target).collect();
            let directories = directories.to_vec();
            let store = Arc::clone(&node.store);
            let notifier = notifier.clone();

            // Ctrl-C drops the collection, but waits for this task: so no removal lacks its event.
            let removing = node.background().spawn(async move {
                remove_directories(&*store, &directories).await?;
                notifier
                    .record(&Actor::default(), EventKind::Delete, &targets)
                    .await;
                Ok::<_, StoreError>(())
            });
            removing
                .await
                .map_err(|panic| StoreError::other("removing links".to_owned(), panic))??;
        }
        Ok(())
    }

    async fn remove_manifests(&self) -> Result<(), CollectError> {
        let mut removed = ManifestsByRepository::new();
        let mut revisions = Vec::new();
        for manifest in &self.plan.revisions {
            let repository = &self.plan.repositories[manifest.repository].path;
            let revision = digest_path(REVISIONS, &manifest.digest);
            revisions.push(below(repository, &revision)?);
            let digests = removed.entry(repository.clone()).or_default();
            digests.insert(manifest.digest.clone());
        }

        // A repository that loses only layers is searched for orphaned entries, too.
        for link in &self.plan.layers {
            removed
                .entry(self.plan.repositories[link.repository].path.clone())
                .or_default();
        }

        let entries = TagIndexEntries::read(self.store, &removed).await?;
        self.remove(&entries.into_all()).await?;
        self.remove_links(&self.plan.revisions, &revisions).await
    }

    async fn remove(&self, directories: &[StorePath]) -> Result<(), CollectError> {
        if !self.options.dry_run {
            remove_directories(self.store, directories).await?;
        }
        Ok(())
    }
}

async fn remove_directories(
    store: &dyn Driver,
    directories: &[StorePath],
) -> Result<(), StoreError> {
    // No other process writes to the storage, so there is no lead to lose.
    let always_allowed = || std::future::ready(true).boxed();
    store.remove_fenced(directories, &always_allowed).await?;
    Ok(())
}
