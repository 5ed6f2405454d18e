//! Where the space is, for visitors who may do everything.

use std::sync::Arc;
use std::time::Duration;

use roadstead_api::{Api, Viewer};

use super::Web;
use crate::browse::ROWS;
use crate::frame::Frame;
use crate::render;
use crate::views::usage::{SpaceSummary, UsageView};

/// The visitor came for these numbers, so the page waits longer for them than a list does.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Blobs are only listed, which costs less than reading a tag or a manifest.
const BLOBS_FOR_ONE_READ: usize = 10;

pub(super) async fn usage(api: &Api, web: &Web, viewer: Viewer, frame: &Frame) -> String {
    let counter = Arc::clone(&web.browser.counter);
    let registry = Arc::clone(&api.registry);
    let audience = viewer.audience();
    let count = async move {
        let usage = counter.count().await?;
        let untagged = counter.count_untagged(registry.config()).await?;
        let objects = usage.total.tags
            + usage
                .total
                .manifests
                .max(untagged.blobs / BLOBS_FOR_ONE_READ);
        let summary = SpaceSummary::of(&usage, &untagged, ROWS, |it| viewer.may_read(Some(it)));
        Ok((summary, objects))
    };
    let (space, quotas, disk) = tokio::join!(
        web.space.get(audience, frame.now, Box::pin(count)),
        api.registry.content.quotas.status(TIMEOUT),
        api.registry.content.backend.store.disk_space(),
    );
    render(&UsageView {
        frame,
        space,
        quotas,
        disk,
        may_collect: super::retention::may_run(api),
        collects_untagged: api.registry.config().gc.untagged,
    })
}
