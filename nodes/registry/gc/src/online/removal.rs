//! Removes the reaped objects of a run, while this node leads.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use roadstead_admin::StopReason;
use roadstead_metadata_client::{
    CollectCommand, CollectOutcome, CollectionRun, CollectionStamp, CollectionState, GcObject,
    MAX_GC_OBJECTS,
};
use roadstead_oci::{Digest, Name};
use roadstead_repository::CollectError;
use roadstead_repository::manifests::READ_LIMIT;
use roadstead_storage_driver::StoreError;
use tokio::time::sleep;

use super::collector::Collector;
use super::coordinator::Coordinator;
use crate::notes::{DeletedManifests, NoteWriter};
use crate::remove::tell_replication;
use crate::{TagIndexEntries, UnneededObject, remove_objects};

/// Attempts to remove objects before the run fails, and the pause between them.
const ATTEMPTS: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Coordinator {
    /// Removes all reaped objects of a run that another coordinator may have led before.
    pub(super) async fn remove_reaped(
        &mut self,
        collection: &CollectionState,
        run: &CollectionRun,
    ) -> Result<(), StopReason> {
        if run.reaping().is_empty() {
            return Ok(());
        }

        tracing::debug!(target: "recovery", "finishing an interrupted removal of garbage");
        // Waits for late removals of the former coordinator.
        self.collector.state.end_epochs().await?;

        let objects: Vec<GcObject> = run.reaping().iter().cloned().collect();
        self.read_manifests_among(&objects).boxed().await?;

        let mut entries = TagIndexEntries::of_objects(&*self.store, &objects).await?;
        for objects in objects.chunks(MAX_GC_OBJECTS) {
            self.remove(objects, &mut entries, &DeletedManifests::new(), collection)
                .await?;
        }
        Ok(())
    }

    /// The note of a collected index names its platforms, which only the coordinator that marked it has read. Without them, earlier
    /// pulls of the index would count as pulls of untagged platforms, and keep those.
    async fn read_manifests_among(&mut self, objects: &[GcObject]) -> Result<(), CollectError> {
        let manifests: Vec<_> = objects
            .iter()
            .filter_map(|object| match object {
                GcObject::Revision { digest, .. } => Some(digest),
                GcObject::Layer { .. } | GcObject::Data { .. } => None,
            })
            .collect();
        self.inventory.read_unknown(&*self.store, &manifests).await
    }

    /// Removes objects until none exists. Then clients may push them again.
    pub(super) async fn remove(
        &self,
        objects: &[GcObject],
        entries: &mut TagIndexEntries,
        deleted: &DeletedManifests,
        collection: &CollectionState,
    ) -> Result<(), StopReason> {
        if objects.is_empty() {
            return Ok(());
        }

        let (blobs, links): (Vec<_>, Vec<_>) = objects
            .iter()
            .cloned()
            .partition(|object| matches!(object, GcObject::Data { .. }));
        let manifests = links.iter().filter_map(manifest_of).collect();

        self.remove_all(links, entries, collection).await?;
        // The note names an index's platforms, so it precedes the removal of the index's bytes: the next leader could not read them.
        // No client can push these objects until the removal is recorded, so each new push is later than the note.
        self.note_collected(objects, deleted).await?;
        self.remove_all(blobs, entries, collection).await?;

        // Do these before the metadata service records the removal. After a crash in between, the next leader repeats them.
        tell_replication(&*self.store, manifests).await;
        self.report.notify_removed(objects).await;
        self.record_removed(objects, collection).await
    }

    async fn remove_all(
        &self,
        mut remaining: Vec<GcObject>,
        entries: &mut TagIndexEntries,
        collection: &CollectionState,
    ) -> Result<(), StopReason> {
        let still_leads = self.lead_check(collection);
        for _ in 0..ATTEMPTS {
            let removed = remove_objects(&*self.store, &remaining, entries, &still_leads).await;
            remaining = match removed {
                Err(CollectError::Store(StoreError::Fenced)) => return Err(StopReason::NotLeading),
                remaining => remaining?,
            };

            if remaining.is_empty() {
                return Ok(());
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(StopReason::NotRemoved(remaining.len()))
    }

    pub(super) fn notes(&self) -> NoteWriter<'_> {
        NoteWriter {
            store: &*self.store,
            journal: Some(&self.collector.backend.journal),
        }
    }

    /// Finds the blobs among these objects that are deleted manifests.
    pub(super) async fn find_deleted(&self, unneeded: &[UnneededObject]) -> DeletedManifests {
        let mut repositories = BTreeSet::new();
        let mut blobs = HashSet::new();
        for UnneededObject { object, bytes, .. } in unneeded {
            match object {
                GcObject::Data { digest } => {
                    let may_be_manifest = *bytes <= READ_LIMIT as u64;
                    blobs.extend(may_be_manifest.then_some(digest));
                }
                GcObject::Layer { repository, .. } => {
                    repositories.insert(repository.clone());
                }
                GcObject::Revision { .. } => {}
            }
        }

        self.notes()
            .find_deleted(repositories, &blobs)
            .boxed()
            .await
    }

    /// Enters the manifests among these objects in the journal and the log.
    async fn note_collected(
        &self,
        objects: &[GcObject],
        deleted: &DeletedManifests,
    ) -> Result<(), StoreError> {
        let mut manifests: BTreeSet<_> = objects.iter().filter_map(manifest_of).collect();
        for object in objects {
            if let GcObject::Data { digest } = object {
                let names = deleted.get(digest).into_iter().flatten();
                manifests.extend(names.map(|name| (name.clone(), digest.clone())));
            }
        }

        for (repository, digest) in &manifests {
            tracing::info!(%repository, %digest, "garbage collection: collected a manifest");
        }
        self.notes()
            .collected(&self.inventory, &manifests)
            .boxed()
            .await
    }

    pub(super) async fn remove_orphaned(
        &self,
        entries: &mut TagIndexEntries,
        collection: &CollectionState,
    ) -> Result<(), StopReason> {
        let still_leads = self.lead_check(collection);
        match entries.remove_orphaned(&*self.store, &still_leads).await {
            Err(CollectError::Store(StoreError::Fenced)) => Err(StopReason::NotLeading),
            removed => Ok(removed?),
        }
    }

    /// The fence of a removal: the store calls it before each step, and stops if this node no longer leads.
    fn lead_check(
        &self,
        collection: &CollectionState,
    ) -> impl Fn() -> BoxFuture<'static, bool> + Send + Sync + use<> {
        let stamp = collection.stamp();
        let collector = self.collector.clone();
        move || {
            let collector = collector.clone();
            async move { collector.is_unchanged(stamp).await }.boxed()
        }
    }

    async fn record_removed(
        &self,
        objects: &[GcObject],
        collection: &CollectionState,
    ) -> Result<(), StopReason> {
        let removed = CollectCommand::Removed {
            term: collection.term(),
            version: collection.version(),
            objects: objects.to_vec(),
        };
        match self.collector.state.propose(removed).await? {
            CollectOutcome::Removed => Ok(()),
            _fenced => Err(StopReason::NotLeading),
        }
    }
}

fn manifest_of(object: &GcObject) -> Option<(Name, Digest)> {
    match object {
        GcObject::Revision { repository, digest } => Some((repository.clone(), digest.clone())),
        GcObject::Layer { .. } | GcObject::Data { .. } => None,
    }
}

impl Collector {
    /// Whether the collection has the same term and version as before: then its leader still leads.
    pub(super) async fn is_unchanged(&self, stamp: CollectionStamp) -> bool {
        let changed = self.metadata.collection(Some(stamp), Duration::ZERO).await;
        matches!(changed, Ok(None))
    }
}
