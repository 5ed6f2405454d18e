//! The *survey*: records what was garbage when a collection was requested. The request ends when none of that is left.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::coordinator::{Coordinator, time_until};
use super::requests::CollectRequest;
use roadstead_admin::{AdminReply, StopReason};
use roadstead_content::CollectionView;
use roadstead_metadata_client::{GcObject, SET_BACK_FROM, Timestamp, wrong_clocks};
use roadstead_util::{Age, format_size};
use tokio::sync::mpsc::WeakUnboundedSender;

use crate::{MarkExtent, MarkResult, UnneededObject};

impl Coordinator {
    /// Records which garbage each new request covers, and applies the options and outputs of those requests to this run.
    ///
    /// Requests that arrive meanwhile wait for the next call. They may come faster than a survey takes, and no run would end.
    pub(super) async fn survey(&mut self, term: u64) -> Result<(), StopReason> {
        let collector = self.collector.clone();
        let requests = collector.requests(term).await?;
        let new = requests
            .open
            .iter()
            .filter(|request| request.scope.is_none())
            .count();
        drop(requests);

        for _ in 0..new {
            self.survey_oldest(term).await?;
        }

        let mut requests = collector.requests(term).await?;
        let surveyed: Vec<_> = requests
            .open
            .iter()
            .filter(|request| request.scope.is_some())
            .collect();
        let is_requested = surveyed.iter().any(|request| request.untagged);
        self.settings.untagged = collector.settings.untagged || is_requested;
        let outputs = surveyed.iter().filter_map(|request| request.output.clone());
        self.report.copy_to(outputs.collect());

        if requests.is_unsaved {
            let _logged = collector.save(&mut requests).await;
        }
        Ok(())
    }

    /// Gives the oldest request without a scope its scope.
    async fn survey_oldest(&mut self, term: u64) -> Result<(), StopReason> {
        let collector = self.collector.clone();
        let requests = collector.requests(term).await?;
        let new = requests.open.iter().find(|request| request.scope.is_none());
        let Some(&CollectRequest {
            at,
            untagged,
            now,
            skips_window,
            ..
        }) = new
        else {
            return Ok(());
        };
        drop(requests);

        self.settings.untagged = collector.settings.untagged || untagged;
        let extent = MarkExtent::Survey { until: at };
        let mut marked = Box::pin(self.mark(None, extent, now)).await?;
        // A request that finds no garbage begins no run.
        Box::pin(self.notes().missing_tags(&marked)).await;
        if skips_window {
            marked = Box::pin(self.without_young(marked)).await?;
        }

        let delay_warning = self.delay_warning(term, marked.bytes()).await?;
        let is_immediate = now || skips_window;

        let mut requests = collector.requests(term).await?;
        // The request may have been cancelled during the mark, and another one must not get its scope.
        let new = requests
            .open
            .iter_mut()
            .find(|request| request.scope.is_none());
        if let Some(request) = new
            && request.at == at
            && request.untagged == untagged
        {
            request.scope = Some(marked.keys);
            if let Some(output) = request
                .output
                .as_ref()
                .and_then(WeakUnboundedSender::upgrade)
                && let Some(text) = delay_warning
                && !is_immediate
            {
                let _reader_gone = output.send(AdminReply::Warning(text));
            }
            request.is_new &= collector.state.view().stamp.is_over;
            let _logged = collector.save(&mut requests).await;
        }
        Ok(())
    }

    /// Takes the objects that are younger than `gc.grace` out of a survey, for a request that skips the window. A survey
    /// includes young layers, since those are old enough after an ordinary wait.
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

    /// If a request has to wait for an open run, the warning that tells the operator when space will be freed.
    async fn delay_warning(&self, term: u64, bytes: u64) -> Result<Option<String>, StopReason> {
        let now = self.collector.metadata.now().await?;
        let collection = self.collection(term).await?;
        let Some(run) = collection.run() else {
            return Ok(None);
        };

        let wait = self.settings.window.max(self.settings.grace);
        let end = run.reap_after().unwrap_or_else(|| now.plus(wait));
        let total_wait = Age(time_until(end, now).saturating_add(wait));
        let size = format_size(bytes);
        let text =
            format!("another run comes first: up to {size} will be freed after {total_wait}");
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
        // If all clocks are right now, an entry from the future was written before one was corrected, and spares nothing.
        let is_misdated = |at| are_clocks_right && at > now.plus(SET_BACK_FROM);

        let mut lost = HashMap::new();
        let mut spared = Vec::new();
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
                let former_targets: BTreeSet<_> = history
                    .entries
                    .into_iter()
                    .filter(|entry| entry.at > until && !is_misdated(entry.at))
                    .filter_map(|entry| entry.old)
                    .collect();
                lost.insert(repository, former_targets);
            }
            if lost[repository].contains(digest) {
                spared.push(object.clone());
            }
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
        let mut pause = Box::pin(pause);
        let requested = Arc::clone(&self.collector.requested);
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
        version: u64,
        keys: BTreeSet<u64>,
        has_more: bool,
    ) -> Result<(), StopReason> {
        let mut requests = self.collector.requests(term).await?;
        let is_done = |request: &CollectRequest| {
            !has_more
                && !request.is_immediate()
                && request
                    .scope
                    .as_ref()
                    .is_some_and(|scope| scope.is_disjoint(&keys))
        };
        let results = requests.end(None, is_done);

        // A surveyed request now waits for a run, so a failure no longer ends it.
        for request in &mut requests.open {
            request.is_new &= request.scope.is_none();
        }

        // Recorded keys leave the scopes. A run that reached the limit records none: it may have condemned a manifest without
        // its index, and that manifest needs another run.
        requests.condemned = if has_more {
            None
        } else {
            Some((version, keys))
        };
        self.collector.succeed(&mut requests, results).await;
        Ok(())
    }
}
