//! The *mark*: finds unneeded objects while clients push.
//!
//! A mark sees no snapshot, but reads the store part by part. That is safe: content that is referenced when a run's
//! wait ends stays referenced, is deleted, or is referenced again by a request that rescues it.

use roadstead_repository::{CollectError, Depth, Inventory};
use roadstead_storage_driver::Driver;

use crate::extent::MarkExtent;
use crate::plan::{MarkPolicy, MarkResult, RemovalPlan, UnneededObject};

/// Finds the garbage. After an error, nothing may be removed. Later marks with the same inventory read only new
/// content.
pub async fn mark(
    store: &dyn Driver,
    inventory: &mut Inventory,
    policy: &MarkPolicy<'_>,
    extent: MarkExtent<'_>,
) -> Result<MarkResult, CollectError> {
    let depth = match extent {
        MarkExtent::All | MarkExtent::Within(_) => Depth::TopOnly,
        MarkExtent::Trees(_) | MarkExtent::Survey { .. } => Depth::WholeTrees,
    };
    inventory.read = 0;
    let mut plan = RemovalPlan::new(store, inventory, policy, depth, extent).await?;

    // There may be millions, so each kind is freed as soon as it is converted.
    let kinds = [&mut plan.revisions, &mut plan.layers, &mut plan.blobs].map(std::mem::take);
    let mut unneeded = Vec::with_capacity(kinds.iter().map(Vec::len).sum());
    unneeded.extend(kinds.into_iter().flatten().filter_map(|candidate| {
        Some(UnneededObject {
            object: plan.object(&candidate)?,
            modified: candidate.modified,
            bytes: candidate.bytes,
            reason: candidate.reason,
        })
    }));
    Ok(MarkResult {
        unneeded,
        read: inventory.read,
        ..plan.result
    })
}
