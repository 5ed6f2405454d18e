//! The state of replication, for visitors who may do everything.

use std::time::Duration;

use roadstead_api::{Api, Viewer};
use roadstead_replication::{SiteReport, SiteStatus};

use super::Visit;
use crate::render;
use crate::views::replication::ReplicationView;

/// A storage that hangs must not hold the page.
const WITHIN: Duration = Duration::from_secs(3);

/// `None` without the section `replication`.
async fn report(api: &Api, viewer: &Viewer) -> Option<Result<SiteReport, String>> {
    let settings = api.registry.config().replication.as_ref()?;
    let loading = SiteStatus::load(settings, &*api.registry.content.backend.store);
    Some(match tokio::time::timeout(WITHIN, loading).await {
        Ok(Ok(mut status)) => {
            hide_images(&mut status, viewer);
            let now = api.options.telemetry.now().into();
            Ok(SiteReport::new(settings, &status, now))
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "could not read the status of replication");
            Err("the storage fails; the log has the reason".to_owned())
        }
        Err(_elapsed) => Err("the storage does not respond".to_owned()),
    })
}

fn hide_images(status: &mut SiteStatus, viewer: &Viewer) {
    let is_shown = |image: &str| {
        let name = image
            .split([':', '@'])
            .next()
            .and_then(|it| it.parse().ok());
        name.is_none_or(|name| viewer.may_read(Some(&name)))
    };
    for peer in &mut status.peers {
        peer.conflicts.retain(|it| is_shown(&it.image()));
        peer.failures.retain(|it| is_shown(&it.image));
        peer.held_images.retain(|it| is_shown(it));
    }
}

pub(super) async fn replication(visit: &Visit) -> String {
    let report = report(&visit.api, &visit.viewer()).await.transpose();
    render(&ReplicationView {
        frame: &visit.frame,
        failure: report.as_ref().err().cloned(),
        report: report.ok().flatten(),
    })
}
