//! The only writer and remover of tags.
//!
//! [`Tags::apply`] lends a [`TagEditor`] to edits. Nothing else can create one, and the editor records each change before it touches
//! the link: so no change misses a cache, the journal, a listener, a webhook or the audit log.

use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_cache::TagChange;
use roadstead_images::RegistryError;
use roadstead_journal::{ChangeContext, Intent, LinkChange, ManifestSummary, Recording};
use roadstead_metadata_client::{Timestamp, relay_tags};
use roadstead_oci::{Algorithm, Digest, Name, Reference, Tag};
use roadstead_webhooks::Actor;

use super::Tags;
use super::editor::TagEditor;
use crate::backend::gc_guard::revision;
use crate::backend::removal::end_announced_removal;
use crate::changes::report::Report;
use crate::changes::{ContentChange, Origin, TagUpdate};

/// The audit log pauses after this many lines, which limits it to 10,000 lines a second. Its queue would otherwise drop the
/// lines that the output does not take in time.
const AUDIT_BURST: usize = 500;
const AUDIT_PAUSE: Duration = Duration::from_millis(50);

type Editing<'e> = BoxFuture<'e, Result<(), RegistryError>>;

/// Writes or removes tags, with the checks, locks and repetitions that its cause needs.
#[derive(derive_more::Debug)]
#[debug("TagEdit")]
pub struct TagEdit<'a>(Box<dyn for<'e> FnOnce(&'e mut TagEditor<'a>) -> Editing<'e> + Send + 'a>);

impl<'a> TagEdit<'a> {
    pub fn new(
        edit: impl for<'e> FnOnce(&'e mut TagEditor<'a>) -> Editing<'e> + Send + 'a,
    ) -> Self {
        Self(Box::new(edit))
    }
}

impl Tags {
    /// Carries out edits one after the other, until one fails. Each is reported before the next begins, also after its
    /// failure. Returns the confirmed changes.
    pub async fn apply<'a>(
        &'a self,
        update: TagUpdate<'a>,
        edits: Vec<TagEdit<'a>>,
    ) -> Result<Vec<LinkChange>, RegistryError> {
        let backend = &self.backend;
        let name = update.name;
        let epoch = update.epoch.or_else(|| backend.lease.epoch());

        // 1. The notes for an undo. A garbage collection reads the tags first and the notes second, so it finds an image that
        //    loses its tag in one of the two, and keeps it.
        Box::pin(backend.write_notes(update.undo)).await?;

        // 2. The announcement of a removal. From here on no node serves these tags from its cache, so a push that finds
        //    one missing need not wait for other nodes.
        let mut announced = match &update.announced {
            Some(digest) => {
                Box::pin(backend.announce_removal(vec![revision(name, digest)])).await?
            }
            None => None,
        };

        let mut confirmed = Vec::new();
        let mut result = Ok(());
        for TagEdit(edit) in edits {
            // 3. The intent, and then the links.
            let mut editor = TagEditor::new(backend, name, self.begin(&update));
            editor.announced = announced.take();
            editor.epoch = epoch;
            result = edit(&mut editor).await;
            announced = editor.announced.take();
            let (mut intent, changes, are_new) = editor.end();

            // 4. The caches. Afterwards no node answers with the former digests.
            Box::pin(self.invalidate(name, update.announced.as_ref(), &changes, are_new)).await;

            // 5. The listeners, the webhooks, the audit log and the history.
            let (happened, doubt): (Vec<_>, _) = changes
                .iter()
                .cloned()
                .partition(|change| change.is_confirmed);
            let context = intent.context.clone();
            let report = Report {
                context: &context,
                manifest: update.pushed.map_or_default(|(_manifest, bytes)| bytes),
                happened_at: None,
            };
            let reporting = async {
                let at = match &update.origin.turn {
                    Some(turn) => turn.take(|| backend.journal.now()).await,
                    None => backend.journal.now(),
                };
                self.report(report, &mut intent, &happened, at).await;
                backend.journal.close(intent, doubt).await;
            };
            let listening = backend
                .listeners
                .notify(ContentChange::Tags(&context, &changes));
            tokio::join!(listening, Box::pin(reporting));
            confirmed.extend(happened);

            if let Err(error) = &result {
                backend.write_failed(error);
                break;
            }
        }

        // 6. The end of the removal, for listeners that save many at once, and for the other nodes.
        if update.origin.ends_removals {
            backend.notify_removals_ended().await;
        }
        Box::pin(end_announced_removal(announced, result)).await?;
        Ok(confirmed)
    }

    fn begin(&self, update: &TagUpdate<'_>) -> Intent {
        let TagUpdate { name, origin, .. } = update;

        // A mirror can fetch its images again.
        let is_mirrored = self.backend.is_mirrored(name);
        let has_undo = !is_mirrored && update.undo.is_empty();
        let mut reporting = origin.reporting;
        reporting.is_local |= is_mirrored;

        let actor = Actor::clone(&origin.actor);
        let journal = &self.backend.journal;
        let mut intent = journal.begin(name, origin.cause, actor, reporting, has_undo);
        intent.context.pushed = origin.pushed;
        intent.context.manifest = update.pushed.map(|(manifest, bytes)| ManifestSummary {
            media_type: manifest.media_type.as_str().to_owned(),
            size: bytes.len() as u64,
            subject: manifest
                .subject
                .as_ref()
                .map(|subject| subject.digest.clone()),
        });
        intent
    }

    /// Sends the event and the audit line of a blob's deletion. They are the same as for a manifest.
    pub async fn report_deleted_blob(&self, name: &Name, digest: &Digest, origin: &Origin) {
        let intent = self.begin(&TagUpdate::new(name, origin));
        let report = Report {
            context: &intent.context,
            manifest: &[],
            happened_at: None,
        };

        let change = LinkChange::new(Reference::Digest(digest.clone()), None, None);
        report.audit(&change);
        report
            .send_webhooks(self.backend.notifier(), &[change])
            .await;
    }

    /// Reports changes that have happened by this time. The entries come last: they end the record, so a crash before them
    /// repeats the rest.
    pub(crate) async fn report(
        &self,
        report: Report<'_>,
        intent: &mut Intent,
        changes: &[LinkChange],
        at: Timestamp,
    ) {
        Box::pin(report.send_webhooks(self.backend.notifier(), changes)).await;

        for (index, change) in changes.iter().enumerate() {
            if index > 0 && index % AUDIT_BURST == 0 {
                Box::pin(tokio::time::sleep(AUDIT_PAUSE)).await;
            }
            report.audit(change);
        }

        let has_entry = |change: &LinkChange| self.has_entry(report.context, change);
        self.backend.journal.add(intent, changes, at, has_entry);
    }

    /// Whether a change gets an entry in the history.
    fn has_entry(&self, context: &ChangeContext, change: &LinkChange) -> bool {
        let has_all_entries = context.reporting.recording != Recording::BestEffort;
        let Some(tag) = change.tag() else {
            return has_all_entries;
        };
        if change.old != change.new {
            return true;
        }

        // The same image was pushed again. The entry gives retention the tag's new push time.
        has_all_entries && !self.is_immutable(&context.repository, &tag)
    }

    /// Drops the tags from all nodes' caches, even unchanged ones: an earlier attempt may have ended before this step.
    pub(crate) async fn invalidate(
        &self,
        name: &Name,
        announced: Option<&Digest>,
        changes: &[LinkChange],
        are_new: bool,
    ) {
        let backend = &self.backend;
        let tags: Vec<Tag> = changes.iter().filter_map(LinkChange::tag).collect();
        let is_removal = changes.iter().all(|change| change.new.is_none());
        let change = if is_removal {
            TagChange::Removed
        } else {
            TagChange::Written
        };
        for tag in &tags {
            backend.caches.lookups.drop_tag(name, tag, change);
        }

        if tags.is_empty()
            || !backend.caches.lookups.has_leases()
            || backend.lease.is_single_registry()
        {
            return;
        }

        // The announcement of a manifest has taken its tags from all caches. A job announces no real manifest, and last-known
        // content learns of that only at the end of a long batch, so its tags are still relayed.
        if is_removal && announced.is_some_and(|digest| *digest != Self::any_manifest()) {
            return;
        }

        // No node has a new tag in its cache, unless the store lacks conditional writes: then two pushes may create it.
        let are_uncached = are_new && self.creates_once().await.unwrap_or(false);
        if !are_uncached {
            relay_tags(&*backend.metadata, name, &tags, is_removal).await;
        }
    }

    /// A digest that no manifest has. Announcing its removal tells other nodes that any tag of the repository may be removed.
    pub fn any_manifest() -> Digest {
        Digest::of(Algorithm::Sha256, b"")
    }

    /// The digest to announce before a job removes tags. `None` if nodes cache no tags.
    pub fn any_tags(&self) -> Option<Digest> {
        self.backend
            .caches
            .lookups
            .has_leases()
            .then(Self::any_manifest)
    }
}
