//! The leading node fixes what a requested collection covers, and ends it when nothing of that is left.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::coordinator::Coordinator;
use super::requests::CollectRequest;
use roadstead_admin::StopReason;

use crate::MarkExtent;

impl Coordinator {
    /// Gives new requests their scope, and adopts the options and outputs of all.
    pub(super) async fn survey(&mut self, term: u64) -> Result<(), StopReason> {
        let collector = self.collector.clone();
        loop {
            let mut requests = collector.requests(term).await?;
            let new = requests.open.iter().find(|it| it.scope.is_none());
            let Some((at, untagged)) = new.map(|it| (it.at, it.untagged)) else {
                let is_requested = requests.open.iter().any(|it| it.untagged);
                self.settings.untagged = collector.settings.untagged || is_requested;
                let outputs = requests.open.iter().filter_map(|it| it.output.clone());
                self.report.copy_to(outputs.collect());
                if requests.is_unsaved {
                    let _logged = collector.save(&mut requests).await;
                }
                return Ok(());
            };
            drop(requests);
            self.settings.untagged = collector.settings.untagged || untagged;
            let extent = MarkExtent::Survey { until: at };
            let scope = Box::pin(self.mark(None, extent)).await?.keys;
            let mut requests = collector.requests(term).await?;
            // It may have been cancelled meanwhile.
            let new = requests.open.iter_mut().find(|it| it.scope.is_none());
            if let Some(request) = new.filter(|it| (it.at, it.untagged) == (at, untagged)) {
                request.scope = Some(scope);
                request.is_new &= collector.state.view().stamp.is_over;
                let _logged = collector.save(&mut requests).await;
            }
        }
    }

    /// A request does not wait for its survey: it would cover what becomes unneeded meanwhile.
    pub(super) async fn surveying_during<T>(
        &mut self,
        term: u64,
        pause: impl Future<Output = T>,
    ) -> Result<T, StopReason> {
        let (mut pause, requested) = (Box::pin(pause), Arc::clone(&self.collector.requested));
        loop {
            tokio::select! {
                ended = &mut pause => return Ok(ended),
                () = requested.notified() => self.survey(term).await?,
            }
        }
    }

    /// Records the run with this version and these objects. If they are all that could go, requests without any have
    /// ended.
    pub(super) async fn record_run(
        &self,
        term: u64,
        (version, keys): (u64, BTreeSet<u64>),
        has_more: bool,
    ) -> Result<(), StopReason> {
        let mut requests = self.collector.requests(term).await?;
        let is_done = |request: &CollectRequest| {
            !has_more
                && request
                    .scope
                    .as_ref()
                    .is_some_and(|it| it.is_disjoint(&keys))
        };
        let results = requests.end(None, is_done);
        for request in &mut requests.open {
            request.is_new &= request.scope.is_none();
        }
        requests.condemned = Some((version, keys));
        let _logged = self.collector.save(&mut requests).await;
        for result in results {
            let _requester_gone = result.send(Ok(()));
        }
        Ok(())
    }
}
