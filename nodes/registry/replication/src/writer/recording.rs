//! Turns pending changes into records. They say why a link changed; the link says what holds.

use std::collections::BTreeMap;

use roadstead_content::{
    Batch, Journal, PendingAction as Action, PendingChange, RegistryError, changes_in,
};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;

use super::{ReplicationWriter, Step, report_loss};
use crate::record::{ImageKey, Key, Record, now};
use crate::version::{State, Target};

type Actions<'a> = Vec<(&'a Action, Timestamp)>;

/// A peer, the digest that replication wrote, and that of the client.
type Loss = (String, Option<Digest>, Digest);

impl ReplicationWriter {
    /// Records all pending changes, carries out the commands among them, and compacts their batches. Returns
    /// `false` if batches remain.
    pub(crate) async fn record_pending(&self) -> Result<bool, RegistryError> {
        let _recording = self.recording.lock().await;
        loop {
            let files = self.site.journal.batches(None).await?;
            if files.is_empty() {
                return Ok(true);
            }
            self.record_changes(&files).await?;
            for (file, pending) in &files {
                let Some(pending) = pending else {
                    tracing::warn!(
                        file,
                        "replication: could not read a note of pushes and deletions, and compares all tags instead"
                    );
                    self.compare_again.notify_one();
                    continue;
                };
                for change in pending.iter() {
                    if let PendingChange::Request(request) = change
                        && let Ok(request) = serde_json::from_value(request.clone())
                    {
                        Box::pin(self.answer(file, &request)).await?;
                    }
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
        changed.retain(|image, _| !self.backend().mirrored.contains(&image.0));
        if changed.is_empty() {
            return Ok(());
        }
        let mut step = self.step().await;
        let links = self.read_links(&changed.keys().collect::<Vec<_>>()).await?;
        let mut losses = Vec::new();
        let parts = changes_in(files).flat_map(|it| &it.parts).collect();
        for ((image, actions), link) in changed.iter().zip(links) {
            if step.record_change(image, actions, link.as_ref()) {
                step.release_image(image, &parts);
                continue;
            }
            step.record_if_restored(image, link.as_ref()).await?;
            step.reconcile(image, link.as_ref(), now());
            for (action, at) in actions {
                if let Action::Pushed { digest, .. } = action
                    && link.as_ref() != Some(digest)
                {
                    let loss = step.keep_overtaken(image, digest, *at).await?;
                    losses.extend(loss.map(|it| (image, it)));
                }
            }
        }
        step.save().await?;
        for (image, (peer, winner, loser)) in losses {
            report_loss(&self.site, &peer, image, winner.as_ref(), &loser);
        }
        for inbox in &self.inboxes {
            for image in changed.keys() {
                inbox.reconsider(image);
            }
        }
        Ok(())
    }
}

fn by_image(files: &[Batch]) -> BTreeMap<ImageKey, Actions<'_>> {
    let mut changed: BTreeMap<ImageKey, Actions<'_>> = BTreeMap::new();
    for edit in changes_in(files) {
        for key in edit.keys.iter().filter_map(|it| it.parse().ok()) {
            let actions = changed.entry((edit.repository.clone(), key)).or_default();
            actions.push((&edit.action, edit.at));
        }
    }
    changed
}

impl Step<'_> {
    /// Records the last action that explains the link. Returns whether there is one.
    fn record_change(
        &mut self,
        image: &ImageKey,
        actions: &Actions<'_>,
        link: Option<&Digest>,
    ) -> bool {
        let explaining = actions.iter().filter(|(action, _)| match action {
            Action::Pushed { digest, .. } => link == Some(digest),
            Action::Deleted | Action::Removed => link.is_none(),
        });
        let Some((action, at)) = explaining.max_by_key(|(_, at)| *at) else {
            return false;
        };
        let (writer, before) = (self.writer, self.get(image).fulfilled(link));
        let agrees = before.digest() == link;
        // Replication has written what an earlier action tells, and has overtaken the later one.
        if agrees && before.peer.is_some() && actions.iter().any(|(_, other)| other > at) {
            return false;
        }
        // The former leader has recorded this change, and not removed it.
        if agrees && before.state.time == at.0 && !before.state.change.is_found {
            return true;
        }
        let changed = |record: &Record, target| {
            record.successor(State::new(target, &writer.id, at.0, [&record.state]))
        };
        let manifest = |digest: &Digest| (image.0.clone(), Key::Manifest(digest.clone()));
        match action {
            Action::Pushed {
                digest,
                subject,
                pushed,
            } => {
                let mut record = changed(&before, Target::Image(digest.clone()));
                record.pushed = *pushed;
                record.subject = subject.clone().filter(|_| image.1.tag().is_none());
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
            Action::Removed
                if image.1.tag().is_none() && before.state.target == Target::Deleted => {}
            Action::Removed => {
                let mut record = before.without_link(Target::Removed);
                let tagged = before.digest().filter(|_| image.1.tag().is_some());
                record.removed = tagged.cloned().or(record.removed);
                self.set(image, record);
            }
        }
        for (action, at) in actions {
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
        let Some(digest) = tag.removed.filter(|_| tag.state.target == Target::Removed) else {
            return;
        };
        let manifest = (image.0.clone(), Key::Manifest(digest.clone()));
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
        let (writer, mut record) = (self.writer, self.get(image));
        if !writer.site.has_manifest(&image.0, digest).await? {
            return Ok(None);
        }
        self.add_manifest(image, digest, at.0);
        let Some(peer) = record.peer.clone().filter(|_| image.1.tag().is_some()) else {
            return Ok(None);
        };
        let (loser, time) = (
            State::unversioned(digest.clone(), at.0),
            writer.store_time().await?,
        );
        self.add_loser(image, &mut record, &loser, time);
        let winner = record.digest().cloned();
        self.set(image, record);
        Ok(Some((peer, winner, digest.clone())))
    }
}
