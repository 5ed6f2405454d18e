//! The *survey*: records what was garbage when a collection was requested. The request ends when none of that is left.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::coordinator::Coordinator;
use super::requests::CollectRequest;
use roadstead_admin::{AdminReply, StopReason};
use roadstead_content::CollectionView;
use roadstead_metadata_client::{GcObject, SET_BACK_FROM, Timestamp, wrong_clocks};
use roadstead_util::{Age, format_size};
use tokio::sync::mpsc::WeakUnboundedSender;

use crate::{MarkExtent, MarkResult, UnneededObject};

impl Coordinator {
    /// Records which garbage each new request covers, and applies the options and outputs of all requests to this run.
    pub(super) async fn survey(&mut self, term: u64) -> Result<(), StopReason> {
        let collector = self.collector.clone();
        loop {
            let mut requests = collector.requests(term).await?;
            let new = requests.open.iter().find(|it| it.scope.is_none());
            let Some(&CollectRequest {
                at,
                untagged,
                now,
                skips_window,
                ..
            }) = new
            else {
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
            let mut marked = Box::pin(self.mark(None, extent, now)).await?;
            if skips_window {
                marked = Box::pin(self.without_young(marked)).await?;
            }
            let delay = self
                .delay(term, marked.bytes())
                .await?
                .filter(|_| !now && !skips_window);
            let mut requests = collector.requests(term).await?;
            // It may have been cancelled meanwhile.
            let new = requests.open.iter_mut().find(|it| it.scope.is_none());
            if let Some(request) = new.filter(|it| (it.at, it.untagged) == (at, untagged)) {
                request.scope = Some(marked.keys);
                if let Some((output, text)) = request
                    .output
                    .as_ref()
                    .and_then(WeakUnboundedSender::upgrade)
                    .zip(delay)
                {
                    let _reader_gone = output.send(AdminReply::Warning(text));
                }
                request.is_new &= collector.state.view().stamp.is_over;
                let _logged = collector.save(&mut requests).await;
            }
        }
    }

    /// A survey includes young layers, since those are old enough after the window. A request without that wait leaves them.
    pub(super) async fn without_young(
        &mut self,
        mut surveyed: MarkResult,
    ) -> Result<MarkResult, StopReason> {
        if surveyed.keys.is_empty() {
            return Ok(surveyed);
        }
        surveyed.unneeded = Vec::new();

        let mut old = self
            .mark(None, MarkExtent::Trees(Some(&surveyed.keys)), false)
            .await?;
        old.keys = old.unneeded.iter().map(UnneededObject::key).collect();
        Ok(old)
    }

    /// The plan of a request that has to wait for the present run.
    async fn delay(&self, term: u64, bytes: u64) -> Result<Option<String>, StopReason> {
        let now = self.collector.metadata.now().await?;
        let collection = self.collection(term).await?;
        let Some(run) = collection.run() else {
            return Ok(None);
        };
        let wait = self.settings.window.max(self.settings.grace);
        let end = run.reap_after().unwrap_or_else(|| now.plus(wait));
        let left = Duration::from_millis(end.0.saturating_sub(now.0));
        let (size, wait) = (format_size(bytes), Age(left.saturating_add(wait)));
        let text = format!("another run comes first: up to {size} will be freed after {wait}");
        Ok(Some(text))
    }

    /// Spares the condemned manifests that have lost a tag after `until`: a survey may have come too late to see the tag.
    pub(super) async fn spare_untagged_since(
        &self,
        condemned: &CollectionView,
        until: Timestamp,
    ) -> Result<(), StopReason> {
        let metadata = &self.collector.metadata;
        let are_clocks_right = wrong_clocks(&metadata.members().await).is_empty();
        let now = metadata.now_for_ages().await?;
        // Then an entry from the future was written before a clock was corrected.
        let is_misdated = |at| are_clocks_right && at > now.plus(SET_BACK_FROM);
        let (mut lost, mut spared) = (HashMap::new(), Vec::new());
        let manifests = condemned.manifests();
        for object in &manifests {
            let GcObject::Revision { repository, digest } = object else {
                continue;
            };
            if !lost.contains_key(repository) {
                let history = self
                    .collector
                    .backend
                    .journal
                    .read(repository, None)
                    .await?;
                let entries = history.entries.into_iter();
                let later = entries.filter(|it| it.at > until && !is_misdated(it.at));
                lost.insert(
                    repository,
                    later.filter_map(|it| it.old).collect::<BTreeSet<_>>(),
                );
            }
            spared.extend(lost[repository].contains(digest).then(|| object.clone()));
        }
        self.collector
            .state
            .rescue(condemned.stamp.version, &spared)
            .await?;
        Ok(())
    }

    /// Waits for `pause`, and surveys new requests at once: a later survey would also cover later garbage.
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

    /// Records the objects that the run with this version has condemned. Unless `has_more`, ends requests with none of
    /// them.
    pub(super) async fn record_run(
        &self,
        term: u64,
        (version, keys): (u64, BTreeSet<u64>),
        has_more: bool,
    ) -> Result<(), StopReason> {
        let mut requests = self.collector.requests(term).await?;
        let is_done = |request: &CollectRequest| {
            !has_more
                && !request.is_immediate()
                && request
                    .scope
                    .as_ref()
                    .is_some_and(|it| it.is_disjoint(&keys))
        };
        let results = requests.end(None, is_done);
        for request in &mut requests.open {
            request.is_new &= request.scope.is_none();
        }
        // Beyond the limit, a manifest may be condemned without its index, and needs another run.
        requests.condemned = (!has_more).then_some((version, keys));
        self.collector.succeed(&mut requests, results).await;
        Ok(())
    }
}
