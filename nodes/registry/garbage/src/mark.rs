//! Finds unneeded objects while clients push.
//!
//! A mark reads the store for a while, one part earlier and another later. That is safe: content that is referenced
//! when a run settles stays referenced, is deleted, or is referenced again by a request that rescues it.

use std::collections::BTreeSet;
use std::time::SystemTime;

use roadstead_machine::GcObject;
use roadstead_repository::{CollectError, DamagedEntry, Depth, Inventory};
use roadstead_storage_driver::Driver;

use crate::extent::MarkExtent;
use crate::plan::{MarkPolicy, RemovalPlan};

#[derive(Debug, Default)]
pub struct MarkResult {
    /// Manifests, then links, then blobs. All of them may be removed at once.
    pub unneeded: Vec<UnneededObject>,
    /// The result of a [survey](MarkExtent::Survey).
    pub keys: BTreeSet<u64>,
    /// A repository stays whole for a manifest that a client seems to be pushing.
    pub has_met_push: bool,
    /// Whether more objects are unneeded than the limit.
    pub has_more: bool,
    /// Digests that are needed.
    pub needed: usize,
    /// Links and manifests whose content was read, since no earlier mark had read it.
    pub read: u64,
    pub damaged: Vec<DamagedEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnneededObject {
    pub object: GcObject,
    pub modified: Option<SystemTime>,
    /// Freed by its removal.
    pub bytes: u64,
    pub reason: GarbageReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum GarbageReason {
    /// No tag and no index references the manifest, and its subject is in no repository.
    #[display("no tag and no index references it")]
    Untagged,
    /// No manifest of the repository references the blob.
    #[display("no manifest of the repository references it")]
    UnreferencedInRepository,
    /// No manifest references the blob.
    #[display("no manifest references it")]
    Unreferenced,
}

/// After an error, no object may be taken for unneeded. With the same inventory, later marks read only new content.
pub async fn mark(
    store: &dyn Driver,
    inventory: &mut Inventory,
    policy: &MarkPolicy<'_>,
    extent: MarkExtent<'_>,
) -> Result<MarkResult, CollectError> {
    let depth = match extent {
        MarkExtent::All | MarkExtent::Within(_) => Depth::TopOnly,
        MarkExtent::Survey { .. } => Depth::WholeTrees,
    };
    let plan = RemovalPlan::new(store, inventory, policy, depth, extent).await?;
    let mut unreadable = plan.repositories.iter().flat_map(|it| &it.unreadable);
    let has_met_push = unreadable.any(|it| it.may_be_a_push(&policy.rules(Depth::TopOnly)));
    let kinds = [
        (&plan.revisions, GarbageReason::Untagged),
        (&plan.layers, GarbageReason::UnreferencedInRepository),
        (&plan.blobs, GarbageReason::Unreferenced),
    ];
    let mut unneeded = Vec::new();
    for (candidates, reason) in kinds {
        unneeded.extend(candidates.iter().filter_map(|candidate| {
            Some(UnneededObject {
                object: plan.object(candidate)?,
                modified: candidate.modified,
                bytes: candidate.bytes,
                reason,
            })
        }));
    }
    Ok(MarkResult {
        unneeded,
        keys: plan.keys,
        has_met_push,
        has_more: plan.has_more,
        needed: plan.needed,
        read: plan.read,
        damaged: plan.damaged,
    })
}
