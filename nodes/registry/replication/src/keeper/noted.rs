//! Turns notes into records. A note says why a link changed; the link says what holds.

use std::collections::BTreeMap;

use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;

use super::{Keeper, Step, report_loss};
use crate::notes::{Action, Note, NoteFile, PAGE};
use crate::record::{ImageKey, Key, Record, now};
use crate::version::{State, Target};

type Actions<'a> = Vec<(&'a Action, Timestamp)>;

/// A peer, the digest that replication wrote, and that of the client.
type Loss = (String, Option<Digest>, Digest);

impl Keeper {
    /// Records all waiting notes, and carries out the commands among them.
    pub(crate) async fn record_notes(&self) -> Result<(), RegistryError> {
        let _noting = self.noting.lock().await;
        loop {
            let files = self.site.notes.waiting().await?;
            if files.is_empty() {
                return Ok(());
            }
            self.record_changes(&files).await?;
            for (file, notes) in &files {
                let Some(notes) = notes else {
                    tracing::warn!(
                        file,
                        "replication: could not read a note of pushes and deletions, and compares all tags instead"
                    );
                    self.compare_again.notify_one();
                    continue;
                };
                for note in notes.iter() {
                    if let Note::Request(request) = note {
                        Box::pin(self.answer(file, request)).await?;
                    }
                }
            }
            let is_last = files.len() < PAGE;
            self.site.notes.remove(files).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    async fn record_changes(&self, files: &[NoteFile]) -> Result<(), RegistryError> {
        let mut noted = by_image(files);
        let mut step = self.step().await;
        let links = self.read_links(&noted.keys().collect::<Vec<_>>()).await?;
        let mut losses = Vec::new();
        for ((image, actions), link) in noted.iter().zip(links) {
            if step.record_change(image, actions, link.as_ref()) {
                continue;
            }
            step.agree(image, link.as_ref(), now());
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
        for (inbox, image) in self
            .inboxes
            .iter()
            .flat_map(|it| noted.keys().map(move |key| (it, key)))
        {
            inbox.reconsider(image);
        }
        drop(step);
        noted.retain(|_, actions| actions.iter().any(|it| *it.0 == Action::Removed));
        let names = noted.into_keys().map(|it| it.0).collect();
        Box::pin(self.record_images_in_use(names)).await
    }
}

fn by_image(files: &[NoteFile]) -> BTreeMap<ImageKey, Actions<'_>> {
    let mut noted: BTreeMap<ImageKey, Actions<'_>> = BTreeMap::new();
    for note in files
        .iter()
        .flat_map(|file| &file.1)
        .flat_map(|it| it.iter())
    {
        if let Note::Change {
            repository,
            keys,
            action,
            at,
        } = note
        {
            for key in keys {
                let image = (repository.clone(), key.clone());
                noted.entry(image).or_default().push((action, *at));
            }
        }
    }
    noted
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
        let (keeper, before) = (self.keeper, self.get(image).fulfilled(link));
        let agrees = before.digest() == link;
        // Replication has written what an earlier action tells, and has overtaken the later one.
        if agrees && before.peer.is_some() && actions.iter().any(|(_, other)| other > at) {
            return false;
        }
        // The former leader has recorded this note, and not removed it.
        if agrees && before.state.time == at.0 && !before.state.change.is_found {
            return true;
        }
        let changed = |record: &Record, target| {
            record.successor(State::new(target, &keeper.writer, at.0, [&record.state]))
        };
        let manifest = |digest: &Digest| (image.0.clone(), Key::Manifest(digest.clone()));
        match action {
            Action::Pushed { digest, subject } => {
                let mut record = changed(&before, Target::Image(digest.clone()));
                record.subject = subject.clone().filter(|_| image.1.tag().is_none());
                self.set(image, record);
                // A push with a tag revives its manifest, too.
                let earlier = self.get(&manifest(digest));
                if matches!(earlier.state.target, Target::Deleted | Target::Removed) {
                    self.set(
                        &manifest(digest),
                        changed(&earlier, Target::Image(digest.clone())),
                    );
                }
            }
            Action::Deleted => {
                let mut record = changed(&before, Target::Deleted);
                record.written = Some(*at);
                self.set(image, record);
            }
            Action::Removed => {
                let mut record = before.without_link(Target::Removed);
                record.removed = before.digest().cloned().or(record.removed);
                self.set(image, record);
                // The image stays for the time of `undo`. Peers must not take it for an untagged one.
                if let Some(manifest) = before.digest().map(manifest)
                    && self.get(&manifest).state.target == Target::Lost
                {
                    self.set(&manifest, Record::blank().without_link(Target::Removed));
                }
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

    /// A client's push and replication may write a tag at the same time, and the store keeps either. If it kept that of
    /// replication, the push has lost a conflict.
    async fn keep_overtaken(
        &mut self,
        image: &ImageKey,
        digest: &Digest,
        at: Timestamp,
    ) -> Result<Option<Loss>, RegistryError> {
        let (keeper, mut record) = (self.keeper, self.get(image));
        if keeper
            .backend()
            .linked_manifest(&image.0, digest)
            .await?
            .is_none()
        {
            return Ok(None);
        }
        self.add_manifest(image, digest, at.0);
        let Some(peer) = record.peer.clone().filter(|_| image.1.tag().is_some()) else {
            return Ok(None);
        };
        let (loser, time) = (
            State::unversioned(digest.clone(), at.0),
            keeper.store_time().await?,
        );
        self.add_loser(image, &mut record, &loser, time);
        let winner = record.digest().cloned();
        self.set(image, record);
        Ok(Some((peer, winner, digest.clone())))
    }
}
