//! Quotas and the largest repositories, for visitors who may do everything.

use std::time::Duration;

use roadstead_ui::{Frame, ROWS, UsageRow, UsageView, render};

use crate::state::Api;

/// The visitor came for these numbers, so the page waits longer for them than a list does.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn usage(api: &Api, frame: &Frame) -> String {
    let (report, quotas) = tokio::join!(
        api.registry.browser.usage.recent(TIMEOUT),
        api.registry.content.quotas.status(TIMEOUT),
    );
    let largest = report.iter().flat_map(|report| report.largest_first());
    let largest = largest.take(ROWS).map(|(name, usage)| UsageRow {
        name: name.clone(),
        bytes: usage.bytes,
        tags: usage.tags,
        manifests: usage.manifests,
    });
    render(&UsageView {
        frame,
        total: report.as_ref().map(|report| report.total.bytes),
        quotas,
        largest: largest.collect(),
    })
}
