//! Reports the progress of a collection: log lines, metrics, events, and the output of `garbage-collect`.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_admin::AdminReply::{self, Collect};
use roadstead_metadata_client::GcObject;
use roadstead_oci::Reference;
use roadstead_repository::{CollectEvent, DamagedEntry, HeldManifests};
use roadstead_telemetry::metrics::{CollectionMetrics, Phase};
use roadstead_util::Problems;
use roadstead_webhooks::{Actor, EventKind, EventTarget, Notifier};
use tokio::sync::mpsc::WeakUnboundedSender;

use crate::{MarkResult, UnneededObject};

/// Damaged entries logged in one mark.
const LOGGED: usize = 20;

/// Damaged entries remembered, so that each is logged once.
const REMEMBERED: usize = 10_000;

/// Objects of each kind that a command prints. Its lines wait in memory until it reads them.
const PRINTED: usize = 100_000;

#[derive(Debug)]
pub(super) struct CollectReport {
    metrics: CollectionMetrics,
    notifier: Option<Notifier>,
    problems: Problems,
    /// Objects of the present run, and the bytes that it freed.
    condemned: usize,
    pub(super) removed: usize,
    pub(super) freed: u64,
    /// The paths of the damaged entries in the last mark.
    damaged: HashSet<String>,
    /// Of the requests that are being carried out. Weak, since a command ends when its output is closed.
    outputs: Vec<WeakUnboundedSender<AdminReply>>,
}

fn freed_by(objects: &[GcObject], unneeded: &[UnneededObject]) -> u64 {
    let bytes: HashMap<&GcObject, u64> = unneeded
        .iter()
        .map(|unneeded| (&unneeded.object, unneeded.bytes))
        .collect();
    objects.iter().filter_map(|object| bytes.get(object)).sum()
}

fn line_of(unneeded: &UnneededObject) -> CollectEvent {
    let reason = Some(unneeded.reason.to_string());
    match unneeded.object.clone() {
        GcObject::Revision { repository, digest } => {
            CollectEvent::UnneededManifest(repository.to_string(), digest, reason)
        }
        GcObject::Layer { repository, digest } => {
            CollectEvent::UnneededLink(repository.to_string(), digest, reason)
        }
        GcObject::Data { digest } => CollectEvent::UnneededBlob(digest, reason),
    }
}

impl CollectReport {
    pub(super) fn new(
        metrics: CollectionMetrics,
        notifier: Option<&Notifier>,
        problems: &Problems,
    ) -> Self {
        Self {
            metrics,
            notifier: notifier.cloned(),
            problems: problems.clone(),
            condemned: 0,
            removed: 0,
            freed: 0,
            damaged: HashSet::new(),
            outputs: Vec::new(),
        }
    }

    pub(super) fn copy_to(&mut self, outputs: Vec<WeakUnboundedSender<AdminReply>>) {
        self.outputs = outputs;
    }

    pub(super) fn event(&self, event: &CollectEvent) {
        self.print(|| Collect(event.clone()));
    }

    /// Tells the waiting commands how many images stay because they can be restored or are in use.
    pub(super) fn held(&self, held: HeldManifests) {
        if held.restorable + held.in_use > 0 {
            self.event(&CollectEvent::Held(held));
        }
    }

    fn print(&self, reply: impl Fn() -> AdminReply) {
        for output in self.outputs.iter().filter_map(WeakUnboundedSender::upgrade) {
            let _reader_gone = output.send(reply());
        }
    }

    pub(super) fn marking(&self) {
        self.metrics.set_phase(Phase::Marking);
        tracing::debug!("garbage collection: looking for unneeded objects");
    }

    pub(super) fn marked(&mut self, marked: &MarkResult) {
        self.condemned = 0;
        self.removed = 0;
        self.freed = 0;

        self.log_damaged(&marked.damaged);
        self.print_marked(marked);

        let unneeded = marked.unneeded.len();
        let needed = marked.needed;
        tracing::debug!(unneeded, needed, "garbage collection: marked");
    }

    pub(super) fn set_backlog(&self, has_more: bool) {
        let sentence = "The storage has more garbage than the present collection covers. Further runs follow, and `roadstead garbage-collect --now` needs no wait";
        self.problems
            .set("garbage backlog", usize::from(has_more), sentence);
    }

    pub(super) fn log_damaged(&mut self, damaged: &[DamagedEntry]) {
        let count = damaged
            .iter()
            .filter(|entry| entry.repair.is_none())
            .count();
        let sentence = format!(
            "The last garbage collection kept content because of damaged entries ({count}), which `roadstead garbage-collect --dry-run` names"
        );
        self.problems.set("damaged entries", count, sentence);

        let is_new = |entry: &&DamagedEntry| !self.damaged.contains(&entry.path);
        let new: Vec<&DamagedEntry> = damaged.iter().filter(is_new).collect();
        for entry in new.iter().take(LOGGED) {
            tracing::warn!("garbage collection: {entry}");
        }
        if new.len() > LOGGED {
            let others = new.len() - LOGGED;
            tracing::warn!(
                others,
                "garbage collection: more entries are damaged; list them with `roadstead garbage-collect --dry-run`"
            );
        }

        let remembered = damaged.iter().take(REMEMBERED);
        self.damaged = remembered.map(|entry| entry.path.clone()).collect();
    }

    fn print_marked(&self, marked: &MarkResult) {
        for entry in &marked.damaged {
            self.print(|| AdminReply::Warning(entry.to_string()));
        }

        let mut blobs = 0;
        let mut manifests = 0;
        for kind in marked
            .unneeded
            .chunk_by(|one, next| one.reason == next.reason)
        {
            match kind[0].object {
                GcObject::Revision { .. } => manifests += kind.len(),
                GcObject::Data { .. } => blobs += kind.len(),
                GcObject::Layer { .. } => {}
            }

            for unneeded in kind.iter().take(PRINTED) {
                self.print(|| Collect(line_of(unneeded)));
            }
            if kind.len() > PRINTED {
                let text = format!(
                    "only the first {PRINTED} of these {} objects are listed",
                    kind.len()
                );
                self.print(|| AdminReply::Warning(text.clone()));
            }
        }

        self.event(&CollectEvent::Marked {
            needed: marked.needed,
            blobs,
            manifests,
            bytes: Some(marked.bytes()),
        });
    }

    pub(super) fn condemned(&mut self, objects: usize, wait: Duration) {
        let seconds = wait.as_secs();
        self.print(|| Collect(CollectEvent::Waiting { seconds }));

        self.condemned = objects;
        self.removed = 0;
        self.freed = 0;

        self.metrics.condemned(objects);
        self.metrics.set_phase(Phase::Waiting);
        tracing::info!(
            objects,
            seconds,
            "garbage collection: condemned unneeded objects; removing them after the push window"
        );
    }

    pub(super) fn marked_again(&mut self, condemned: usize, marked: &MarkResult) {
        // A node that took over the run knows only the objects that are still condemned.
        let before = self.condemned.max(condemned);
        let unneeded = marked.unneeded.len();
        // While a mark finds objects, the other condemned ones may be their parts, and do not count as spared yet.
        let left = if unneeded == 0 { 0 } else { condemned };
        let spared = before - left;
        self.condemned = left;

        self.metrics.spared(spared);
        self.metrics.set_phase(Phase::Removing);
        self.print(|| Collect(CollectEvent::Removing { unneeded, spared }));
        tracing::info!(unneeded, spared, "garbage collection: removing");
    }

    /// Sends a webhook event for each removed link. Blobs belong to no repository, and cause no event.
    pub(super) async fn notify_removed(&self, objects: &[GcObject]) {
        let Some(notifier) = &self.notifier else {
            return;
        };

        let links = objects.iter().filter_map(|object| match object {
            GcObject::Revision { repository, digest } | GcObject::Layer { repository, digest } => {
                Some(EventTarget::of(
                    repository,
                    &Reference::Digest(digest.clone()),
                ))
            }
            GcObject::Data { .. } => None,
        });
        let actor = Actor::default();
        let links: Vec<_> = links.collect();
        notifier.record(&actor, EventKind::Delete, &links).await;
    }

    pub(super) fn removed(&mut self, objects: &[GcObject], unneeded: &[UnneededObject]) {
        let freed = freed_by(objects, unneeded);
        self.removed += objects.len();
        self.condemned = self.condemned.saturating_sub(objects.len());
        self.freed += freed;
        self.metrics.reaped(objects.len(), freed);
    }

    /// Data of mirrors, removed outside of a run.
    pub(super) fn evicted(&self, objects: &[GcObject], unneeded: &[UnneededObject]) {
        let bytes = freed_by(objects, unneeded);
        self.metrics.reaped(objects.len(), bytes);
        tracing::info!(
            blobs = objects.len(),
            bytes,
            "removed evicted content of mirrors"
        );
    }

    pub(super) fn finished(&self) {
        self.set_backlog(false);
        self.metrics.finished();
        self.metrics.set_phase(Phase::Idle);

        let removed = self.removed;
        let bytes = self.freed;
        tracing::info!(removed, bytes, "garbage collection: run finished");
        self.print(|| Collect(CollectEvent::Removed { removed, bytes }));
    }

    pub(super) fn nothing_to_collect(&self) {
        self.metrics.set_phase(Phase::Idle);
        tracing::debug!("garbage collection: nothing to remove");
    }

    pub(super) fn cancelled(&self) {
        self.set_backlog(false);
        self.metrics.cancelled();
        self.metrics.set_phase(Phase::Idle);
        tracing::info!("garbage collection: cancelled");
    }

    pub(super) fn stopped_leading(&self) {
        self.metrics.set_phase(Phase::Idle);
    }

    pub(super) fn failed(&self) {
        self.metrics.failed();
        self.metrics.set_phase(Phase::Idle);
    }
}
