//! cosign keeps all signatures of an image under one tag. An import adds to such a tag, and never replaces it.

use std::borrow::Cow;

use bytes::Bytes;
use roadstead_content::{Content, Origin, PushRules, TagMoves};
use roadstead_oci::{Algorithm, Digest, Name, Tag, merge_entries};
use roadstead_storage_driver::layout;
use roadstead_tag_rules::cosign_subject_of;

use crate::error::{ArchiveError, found, refuse};
use crate::layout::stored_manifest;

/// Writes of one tag. Each after the first follows a client's push at the same moment.
const ATTEMPTS: usize = 3;

/// Whether cosign adds entries to this tag. It replaces an SBOM instead, and refuses one with two layers.
pub(super) fn is_list(tag: &Tag) -> bool {
    let kind = tag.as_str().rsplit('.').next();
    cosign_subject_of(tag).is_some() && kind != Some("sbom")
}

/// Whether the manifest `current` is known to have all entries of `imported`.
pub(super) async fn includes(
    content: &Content,
    name: &Name,
    current: &Digest,
    imported: &Digest,
) -> Result<bool, ArchiveError> {
    let Some(imported) = found(stored_manifest(content, name, imported).await)? else {
        return Ok(false);
    };
    let Some(current) = found(stored_manifest(content, name, current).await)? else {
        return Ok(false);
    };

    let merged = merge_entries(&current.content.bytes, &imported.content.bytes);
    Ok(matches!(merged, Some(Cow::Borrowed(_))))
}

/// Gives the tag the entries of the stored manifest `imported`, beside those that it has.
pub(super) async fn add(
    content: &Content,
    (name, tag): (&Name, &Tag),
    imported: &Digest,
    origin: &Origin,
) -> Result<(), ArchiveError> {
    let imported_bytes = stored_manifest(content, name, imported)
        .await?
        .content
        .bytes;
    let link = [layout::tag_current(name, tag)];

    for _ in 0..ATTEMPTS {
        // Read before the tag. The write is dropped if a client has added a signature since, and is then repeated.
        let version = content.backend.store.versions(&link).await?.pop();
        let current = content.backend.read_tag(name, tag).await?;
        let own = match &current {
            Some(current) => found(stored_manifest(content, name, current).await)?,
            None => None,
        };
        let own_bytes = own.map(|own| own.content.bytes);

        let (digest, bytes) = match &own_bytes {
            None => (imported.clone(), imported_bytes.clone()),
            Some(own) => match merge_entries(own, &imported_bytes) {
                Some(Cow::Borrowed(_)) => return Ok(()),
                Some(Cow::Owned(both)) => complete_manifest(both, own, (imported, &imported_bytes)),
                None => {
                    return refuse(format!(
                        "tag {tag} of {name} has another kind of manifest, so its signatures cannot be merged; delete the tag first"
                    ));
                }
            },
        };

        let moves = version.map(|version| TagMoves::from_version(version).replacing(current));
        let manifests = &content.manifests;
        Box::pin(manifests.push_digest(
            (name, &digest, Some(tag)),
            bytes,
            origin,
            PushRules::default(),
            moves,
        ))
        .await?;
        if content.backend.read_tag(name, tag).await? == Some(digest) {
            return Ok(());
        }
    }
    refuse(format!(
        "clients keep changing tag {tag} of {name}; repeat the import"
    ))
}

/// The imported manifest if it lacks no entry of `own`, so that the tag has the digest of its source. Otherwise `both`.
fn complete_manifest(
    both: Vec<u8>,
    own: &[u8],
    (digest, imported): (&Digest, &Bytes),
) -> (Digest, Bytes) {
    if matches!(merge_entries(imported, own), Some(Cow::Borrowed(_))) {
        return (digest.clone(), imported.clone());
    }
    (Digest::of(Algorithm::CANONICAL, &both), both.into())
}
