//! Turns pending changes into records. The link decides the state of a tag; a pending change explains why it changed.

use std::collections::BTreeMap;

use roadstead_content::RegistryError;
use roadstead_journal::{Batch, Journal, PendingAction as Action, changes_in};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;

use super::{ReplicationWriter, Step, report_loss};
use crate::record::{ImageKey, Key, Record, now};
use crate::version::{State, Target};

/// An action from the journal, with its time.
#[derive(Clone, Copy)]
struct TimedAction<'a> {
    action: &'a Action,
    at: Timestamp,
}

/// A client's push that has lost against a simultaneous write of replication.
struct Loss {
    peer: String,
    /// The digest that replication wrote.
    winner: Option<Digest>,
    /// The digest that the client pushed.
    loser: Digest,
}

impl ReplicationWriter {
    /// Records all pending changes, and compacts their batches. Returns `false` if batches remain.
    pub(crate) async fn record_pending(&self) -> Result<bool, RegistryError> {
        let _recording = self.recording.lock().await;
        loop {
            let files = self.site.journal.batches(None).await?;
            if files.is_empty() {
                return Ok(true);
            }
            self.record_changes(&files).await?;

            for (file, pending) in &files {
                if pending.is_none() {
                    tracing::warn!(
                        file,
                        "replication: could not read a note of pushes and deletions, and compares all tags instead"
                    );
                    self.compare_again.notify_one();
                }
            }

            let is_last = files.len() < Journal::PAGE;
            let is_compacted = Box::pin(self.site.journal.compact(files)).await?;
            if !is_compacted || is_last {
                return Ok(is_compacted);
            }
        }
    }

    async fn record_changes(&self, files: &[Batch]) -> Result<(), RegistryError> {
        let mut changed = by_image(files);
        // The garbage collection also notes what it removes for a mirror.
        changed.retain(|(name, _), _| !self.backend().is_mirrored(name));
        if changed.is_empty() {
            return Ok(());
        }

        let mut step = self.step().await;
        let links = self.read_links(&changed.keys().collect::<Vec<_>>()).await?;
        let mut losses = Vec::new();
        let parts = changes_in(files).flat_map(|edit| &edit.parts).collect();
        for ((image, actions), link) in changed.iter().zip(links) {
            if step.record_change(image, actions, link.as_ref()) {
                step.release_image(image, &parts);
                continue;
            }

            // No action explains the link: a backup may have set it back, or replication may have overwritten a push.
            step.record_if_restored(image, link.as_ref()).await?;
            step.reconcile(image, link.as_ref(), now());
            for TimedAction { action, at } in actions {
                if let Action::Pushed { digest, .. } = action
                    && link.as_ref() != Some(digest)
                    && let Some(loss) = step.keep_overtaken(image, digest, *at).await?
                {
                    losses.push((image, loss));
                }
            }
        }
        step.save().await?;

        for (image, loss) in losses {
            let winner = loss.winner.as_ref();
            report_loss(&self.site, &loss.peer, image, winner, &loss.loser);
        }
        for inbox in &self.inboxes {
            for image in changed.keys() {
                inbox.reconsider(image);
            }
        }
        Ok(())
    }
}

fn by_image(files: &[Batch]) -> BTreeMap<ImageKey, Vec<TimedAction<'_>>> {
    let mut changed: BTreeMap<ImageKey, Vec<TimedAction<'_>>> = BTreeMap::new();
    for edit in changes_in(files) {
        for key in edit.keys.iter().filter_map(|key| key.parse().ok()) {
            let actions = changed.entry((edit.repository.clone(), key)).or_default();
            actions.push(TimedAction {
                action: &edit.action,
                at: edit.at,
            });
        }
    }
    changed
}

impl Step<'_> {
    /// Records the last action that explains the link. Returns whether there is one.
    fn record_change(
        &mut self,
        image: &ImageKey,
        actions: &[TimedAction<'_>],
        link: Option<&Digest>,
    ) -> bool {
        let explaining = actions.iter().filter(|timed| match timed.action {
            Action::Pushed { digest, .. } => link == Some(digest),
            Action::Deleted | Action::Removed => link.is_none(),
        });
        let Some(TimedAction { action, at }) = explaining.max_by_key(|timed| timed.at) else {
            return false;
        };

        let writer = self.writer;
        let before = self.get(image).fulfilled(link);
        let agrees = before.digest() == link;

        // The link matches this action only because replication wrote the same, over a client's later action.
        if agrees && before.peer.is_some() && actions.iter().any(|other| other.at > *at) {
            return false;
        }

        // The former leader has recorded this change already, but has not removed it from the journal.
        if agrees && before.state.time == at.0 && !before.state.change.is_found {
            return true;
        }

        let (name, key) = image;
        let is_tag = key.tag().is_some();
        let changed = |record: &Record, target| {
            record.successor(State::new(target, &writer.id, at.0, [&record.state]))
        };
        let manifest = |digest: &Digest| (name.clone(), Key::Manifest(digest.clone()));
        match action {
            Action::Pushed {
                digest,
                subject,
                pushed,
            } => {
                let mut record = changed(&before, Target::Image(digest.clone()));
                record.pushed = *pushed;
                record.subject = if is_tag { None } else { subject.clone() };
                self.set(image, record);

                // A push with a tag revives its manifest, too.
                let earlier = self.get(&manifest(digest));
                if matches!(earlier.state.target, Target::Deleted | Target::Removed) {
                    let revived = changed(&earlier, Target::Image(digest.clone()));
                    self.set(&manifest(digest), revived);
                }
            }
            Action::Deleted => {
                let mut record = changed(&before, Target::Deleted);
                record.written = Some(*at);
                self.set(image, record);
            }
            // A deleted manifest stays recorded as deleted: peers follow a deletion, but not a removal.
            Action::Removed if !is_tag && before.state.target == Target::Deleted => {}
            Action::Removed => {
                let mut record = before.without_link(Target::Removed);
                if is_tag && let Some(digest) = before.digest() {
                    record.removed = Some(digest.clone());
                }
                self.set(image, record);
            }
        }

        // The images that other pushes gave the tag in between are still stored, so they get records, too.
        for TimedAction { action, at } in actions {
            if let (Action::Pushed { digest, .. }, Some(current)) = (action, link)
                && digest != current
            {
                self.add_manifest(image, digest, at.0);
            }
        }
        true
    }

    /// The image of a tag that retention has removed stays for the time of `undo`. Peers must not take it for an untagged
    /// one. The next review finds it again if it has further tags, or is in use.
    fn release_image(&mut self, image: &ImageKey, parts: &BTreeMap<&Digest, &Vec<Digest>>) {
        let tag = self.get(image);
        if tag.state.target != Target::Removed {
            return;
        }
        let Some(digest) = tag.removed else {
            return;
        };

        let (name, _) = image;
        let manifest = (name.clone(), Key::Manifest(digest.clone()));
        let record = self.get(&manifest);
        if record.state.target != Target::Deleted {
            let mut record = record.without_link(Target::Removed);
            if let Some(&parts) = parts.get(&digest) {
                record.parts.clone_from(parts);
            }
            self.set(&manifest, record);
        }
    }

    /// A client's push and replication may write a tag at the same time, and the store keeps either. If it kept that of
    /// replication, the push has lost a conflict.
    async fn keep_overtaken(
        &mut self,
        image: &ImageKey,
        digest: &Digest,
        at: Timestamp,
    ) -> Result<Option<Loss>, RegistryError> {
        let (name, key) = image;
        let writer = self.writer;
        let mut record = self.get(image);

        if !writer.site.has_manifest(name, digest).await? {
            return Ok(None);
        }
        self.add_manifest(image, digest, at.0);

        // There is a conflict only for a tag whose state came from a peer.
        if key.tag().is_none() {
            return Ok(None);
        }
        let Some(peer) = record.peer.clone() else {
            return Ok(None);
        };

        let loser = State::unversioned(digest.clone(), at.0);
        let time = writer.store_time().await?;
        self.add_loser(image, &mut record, &loser, time);
        let winner = record.digest().cloned();
        self.set(image, record);
        Ok(Some(Loss {
            peer,
            winner,
            loser: digest.clone(),
        }))
    }
}
