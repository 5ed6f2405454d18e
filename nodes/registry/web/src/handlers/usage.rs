//! Where the space is: in the whole registry, or in the repositories that the visitor administers.

use std::time::Duration;

use roadstead_quotas::QuotaStatus;

use super::{Visit, Web};
use crate::browse::ROWS;
use crate::render;
use crate::views::usage::{SpaceSummary, UsageView};

/// The visitor came for these numbers, so the page waits longer for them than a list does.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Blobs are only listed, which costs less than reading a tag or a manifest.
const BLOBS_FOR_ONE_READ: usize = 10;

pub(super) async fn usage(visit: &Visit, web: &Web) -> String {
    let administered = visit.frame.administered.as_ref();
    let counter = web.browser.counter.within(administered.cloned());
    let policy = visit.api.registry.policy();
    let viewer = visit.viewer();
    let audience = visit.audience();
    let count = async move {
        let usage = counter.count().await?;
        let untagged = counter.count_untagged(&policy).await?;
        let reads = untagged.blobs / BLOBS_FOR_ONE_READ;
        let objects = usage.total.tags + usage.total.manifests.max(reads);
        let summary = SpaceSummary::of(&usage, &untagged, ROWS, |it| viewer.may_read(Some(it)));
        Ok((summary, objects))
    };
    let (space, quotas, disk) = tokio::join!(
        web.space.get(audience, visit.frame.now, Box::pin(count)),
        visit.content().quotas.status(TIMEOUT),
        visit.backend().store.disk_space(),
    );

    let rows = space.iter().flat_map(|space| space.value.names());
    let may_end_undo = rows
        .filter(|name| visit.may_end_undo(name))
        .cloned()
        .collect();
    render(&UsageView {
        frame: &visit.frame,
        space,
        may_end_undo,
        quotas: QuotaStatus::within(quotas, administered, &visit.api.registry.policy()),
        disk: disk.filter(|_| administered.is_none()),
        may_collect: visit.is_removal_on() && visit.administers_registry(),
        needs_administrator: !visit.administers_registry(),
        collects_untagged: visit.config().gc.untagged,
    })
}
