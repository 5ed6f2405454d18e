//! A start without a quorum: serves the certificate in a copy of the state, until the store answers. The copy is not
//! adopted, so no order and no write depends on it.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use roadstead_util::Backoff;
use tokio::time::sleep;

use super::AcmeService;
use crate::document::IssuedCertificate;
use crate::{AcmeStorage, CopySource};

/// A metadata service with a quorum answers sooner.
const COPIES_AFTER: Duration = Duration::from_millis(500);

/// Short at first, since a gateway is still finding its nodes.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Ends when the store has answered, or a copy has a valid certificate.
pub(super) async fn refresh_or_serve(service: &AcmeService) {
    let sources = sources(service);
    let refreshed = async {
        if service.refresh().await.is_none() && !sources.is_empty() {
            pending::<()>().await;
        }
    };
    let copied = async {
        sleep(COPIES_AFTER).await;
        let each = sources.iter().map(|source| serve_from(service, &**source));
        each.collect::<FuturesUnordered<_>>().next().await;
        // The store has begun to answer, or there are no copies.
        if !has_valid_copy(service).await {
            pending::<()>().await;
        }
    };
    tokio::select! {
        () = refreshed => {}
        () = copied => {}
    }
}

/// Asks each source at least once, unless the store has answered: the fastest may have the oldest certificate.
pub(super) async fn serve(service: &AcmeService) {
    let sources = sources(service).iter();
    join_all(sources.map(|source| serve_from(service, &**source))).await;
}

fn sources(service: &AcmeService) -> &[Arc<dyn CopySource>] {
    match &service.options.storage {
        AcmeStorage::Cluster { copies, .. } => copies,
        AcmeStorage::Path(_) => &[],
    }
}

async fn serve_from(service: &AcmeService, source: &dyn CopySource) {
    let mut backoff = BACKOFF;
    while !service.has_refreshed.load(Ordering::Relaxed) {
        for copy in source.read().await {
            if let Some(certificate) = service.store.certificate_in(&copy) {
                serve_if_newer(service, &certificate, source.name()).await;
            }
        }
        if has_valid_copy(service).await {
            return;
        }
        sleep(backoff.next_delay()).await;
    }
}

async fn has_valid_copy(service: &AcmeService) -> bool {
    *service.served_until.lock().await > Some(service.now())
}

async fn serve_if_newer(service: &AcmeService, certificate: &IssuedCertificate, source: &str) {
    let mut served_until = service.served_until.lock().await;
    // Checked under the lock, so that a copy never replaces the certificate of the store.
    if service.has_refreshed.load(Ordering::Relaxed) || *served_until >= Some(certificate.not_after)
    {
        return;
    }
    service.serve(certificate, &mut served_until).await;
    if *served_until == Some(certificate.not_after) {
        tracing::info!(
            "{}: no quorum of the metadata service has answered yet; serving the last certificate from {source}",
            service.options.setting
        );
    }
}
