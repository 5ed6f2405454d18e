//! Protects images whose pulls only this node knows, because a full bucket refused to save them.

use std::collections::HashSet;

use roadstead_content::{CollectionView, Content};
use roadstead_metadata_client::GcObject;
use roadstead_oci::{Digest, Name};
use roadstead_repository::ManifestKey;

/// The condemned manifests that are in use, and the indexes above them. The second mark keeps their layers and referrers.
pub(super) async fn vetoes(content: &Content, view: &CollectionView) -> Vec<GcObject> {
    // The marks of a single registry know all its pulls.
    if view.stamp.is_over || content.backend.lease.is_unlimited() {
        return Vec::new();
    }

    // A veto does not know whether a pull came before the deletion of its index. The second mark does, if the store has it.
    content.pulls.save_for_collection().await;
    let used: HashSet<_> = content
        .pulls
        .unsaved_uses()
        .iter()
        .map(|unsaved| unsaved.key)
        .collect();
    if used.is_empty() {
        return Vec::new();
    }

    let condemned = view.manifests();
    let is_used = |name: &Name, digest: &Digest| used.contains(&ManifestKey::of(name, digest));
    let manifests = condemned.iter().filter_map(|object| match object {
        GcObject::Revision { repository, digest } => Some((object, repository, digest)),
        GcObject::Layer { .. } | GcObject::Data { .. } => None,
    });
    let manifests: Vec<_> = manifests.collect();
    let affected = manifests.iter().filter(|it| is_used(it.1, it.2));
    let affected: HashSet<&Name> = affected.map(|it| it.1).collect();
    let mut vetoes = Vec::new();
    for (object, name, digest) in manifests {
        if affected.contains(name) {
            let tree = content.manifests.reader.tree(digest).await.ok();
            if tree.is_none_or(|tree| tree.iter().any(|it| is_used(name, it))) {
                vetoes.push(object.clone());
            }
        }
    }
    vetoes
}
