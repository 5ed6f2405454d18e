//! Keeps the records of what mirrors have fetched in step with the links. The mirror's `eviction/DESIGN.md` has the reasons.

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::FetchRecord;
use roadstead_storage_driver::{Existing, FencedPut, StoreError, layout};

use crate::backend::Backend;
use crate::backend::gc_guard::GcGuard;
use crate::backend::links::{link_to, record_fetched};
use crate::error::RegistryError;

/// Links a fetched manifest, and records it and its tags as fetched. An existing link stays as it is and gets no record,
/// since the manifest may have been pushed.
pub async fn link_manifest(
    backend: &Backend,
    guard: &GcGuard,
    (name, digest, tags): (&Name, &Digest, &[Tag]),
) -> Result<(), RegistryError> {
    let tags = tags.iter().cloned();
    let mut records: Vec<_> = tags
        .map(|tag| FetchRecord::Tag(tag, digest.clone()))
        .collect();
    let link = layout::revision_link(name, digest);
    if backend.read_settled_link(&link).await?.as_ref() != Some(digest) {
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
    let linked = linked_at(backend, name, digest).await?;
    Ok(record_fetched(&*backend.store, name, records, linked).await?)
}

/// Removes the records of an evicted manifest and its tags. They are written again if a client has fetched the
/// manifest in between.
pub async fn forget_manifest(
    backend: &Backend,
    name: &Name,
    digest: &Digest,
    tags: Vec<Tag>,
) -> Result<(), StoreError> {
    let tags = tags.into_iter();
    let tags = tags.map(|tag| FetchRecord::Tag(tag, digest.clone()));
    let records: Vec<_> = tags
        .chain([FetchRecord::Manifest(digest.clone())])
        .collect();
    for record in &records {
        record.remove(&*backend.store, name).await?;
    }
    match linked_at(backend, name, digest).await? {
        None => Ok(()),
        linked => record_fetched(&*backend.store, name, records, linked).await,
    }
}

/// The time of the link to a manifest. `None` if there is none.
pub async fn linked_at(
    backend: &Backend,
    name: &Name,
    digest: &Digest,
) -> Result<Option<Timestamp>, StoreError> {
    let link = layout::revision_link(name, digest);
    let stat = backend.store.stat_optional(&link).await?;
    Ok(stat.map(|stat| stat.modified.map(Timestamp::from).unwrap_or_default()))
}
