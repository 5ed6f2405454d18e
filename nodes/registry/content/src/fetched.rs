//! Keeps the records of what mirrors have fetched in step with the links. The mirror's `eviction/DESIGN.md` has the reasons.

use roadstead_images::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::FetchRecord;
use roadstead_storage_driver::{Existing, FencedPut, StoreError, layout};

use crate::backend::Backend;
use crate::backend::gc_guard::GcGuard;
use crate::backend::links::{link_to, record_fetched};
use crate::tags::moves::TaggedManifest;

/// Links a fetched manifest, and records it and its tags as fetched. An existing link stays as it is and gets no record,
/// since the manifest may have been pushed.
pub(crate) async fn link_manifest(
    backend: &Backend,
    guard: &GcGuard,
    manifest: TaggedManifest<'_>,
) -> Result<(), RegistryError> {
    let TaggedManifest { name, digest, tags } = manifest;
    let mut records: Vec<_> = tags
        .iter()
        .cloned()
        .map(|tag| FetchRecord::Tag(tag, digest.clone()))
        .collect();

    let link = layout::revision_link(name, digest);
    let is_linked = backend.read_settled_link(&link).await?.as_ref() == Some(digest);
    if !is_linked {
        let existing = if backend.exists(&link).await? {
            Existing::Replace
        } else {
            let record = FetchRecord::Manifest(digest.clone());
            record_fetched(&*backend.store, name, vec![record.clone()], None).await?;
            records.push(record);
            // Keeps a link that another node has just written: a rewritten one is newer than its records, and looks pushed.
            Existing::Keep
        };

        let put = link_to(link, digest);
        backend
            .write_links(guard, vec![FencedPut { put, existing }])
            .await?;
    }

    let link_time = linked_at(backend, name, digest).await?;
    Ok(record_fetched(&*backend.store, name, records, link_time).await?)
}

/// Removes the records of an evicted manifest and its tags. They are written again if a client has fetched the
/// manifest in between.
pub async fn forget_manifest(
    backend: &Backend,
    name: &Name,
    digest: &Digest,
    tags: Vec<Tag>,
) -> Result<(), StoreError> {
    let records: Vec<_> = tags
        .into_iter()
        .map(|tag| FetchRecord::Tag(tag, digest.clone()))
        .chain([FetchRecord::Manifest(digest.clone())])
        .collect();
    for record in &records {
        record.remove(&*backend.store, name).await?;
    }

    let link_time = linked_at(backend, name, digest).await?;
    if link_time.is_none() {
        return Ok(());
    }
    record_fetched(&*backend.store, name, records, link_time).await
}

/// The time at which the link to a manifest was written. `None` if there is no link.
pub async fn linked_at(
    backend: &Backend,
    name: &Name,
    digest: &Digest,
) -> Result<Option<Timestamp>, StoreError> {
    let link = layout::revision_link(name, digest);
    let stat = backend.store.stat_optional(&link).await?;
    Ok(stat.map(|stat| stat.modified.map_or_default(Timestamp::from)))
}
