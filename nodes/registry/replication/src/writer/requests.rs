//! Commands of operators.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roadstead_commands::{Request, RequestOutcome};
use roadstead_content::{Cause, ImageRestorer, Origin, RegistryError};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::{HoldRecords, NoteKind};

use super::ReplicationWriter;
use crate::commands::Answer;
use crate::inbox::Inbox;
use crate::offer::Offer;
use crate::record::{ImageKey, Key, Record, now};

/// The arguments of [`Request::Restore`].
#[derive(Debug)]
struct Restoration<'a> {
    name: &'a Name,
    tag: &'a Tag,
    /// `None` means the last image that has lost the tag.
    digest: Option<&'a Digest>,
    user: Option<String>,
}

impl ReplicationWriter {
    /// Carries out the commands of the dispatcher, one at a time.
    pub(crate) async fn answer_commands(self: Arc<Self>) {
        while let Some(queued) = self.site.commands.next().await {
            // A command must see the pushes and deletions that were acknowledged before it.
            let recorded = Box::pin(self.record_pending()).await;
            let _recording = self.recording.lock().await;

            // The client has stopped waiting, and may repeat the command.
            if queued.answer.is_closed() {
                continue;
            }

            let answer = match recorded {
                Ok(_) => Box::pin(self.carry_out(&queued.request)).await,
                Err(error) => Err(error),
            };
            let answer = answer.unwrap_or_else(|error| Err(error.to_string()));
            let _client_gone = queued.answer.send(answer);
        }
    }

    async fn carry_out(&self, request: &Request) -> Result<Answer, RegistryError> {
        let mut previous_digest = None;
        let answer = match request {
            Request::Compare { peer } => self.compare_now(peer.as_deref()),
            Request::Confirm { peer } => self.confirm(peer),
            Request::Accept { repository, tag } => self.accept(repository, tag),
            Request::Fetch {
                repository,
                references,
            } => Ok(self.fetch(repository, references).await?),
            Request::Restore {
                repository,
                tag,
                digest,
                user,
            } => {
                let restoration = Restoration {
                    name: repository,
                    tag,
                    digest: digest.as_ref(),
                    user: user.clone(),
                };
                let restored = self.restore(restoration, &mut previous_digest).await;
                restored.unwrap_or_else(|error| Err(error.to_string()))
            }
        };

        if let Ok(done) = &answer {
            tracing::info!(
                audit = "replication",
                previous_digest = previous_digest,
                "replication: an operator's command: {done}"
            );
        }
        Ok(answer)
    }

    fn inbox(&self, peer: &str) -> Result<&Arc<Inbox>, String> {
        let found = self.inboxes.iter().find(|inbox| inbox.peer.name == peer);
        found.ok_or_else(|| format!("the running registry has no peer {peer} in replication.peers"))
    }

    fn compare_now(&self, peer: Option<&str>) -> Answer {
        let inboxes = match peer {
            Some(peer) => std::slice::from_ref(self.inbox(peer)?),
            None => &self.inboxes,
        };

        self.compare_again.notify_one();
        for inbox in inboxes {
            inbox.compare_now();
        }
        Ok(RequestOutcome::Comparing)
    }

    async fn fetch(
        &self,
        name: &Name,
        references: &[String],
    ) -> Result<RequestOutcome, RegistryError> {
        let keys = references.iter().filter_map(|text| text.parse().ok());
        let images: Vec<ImageKey> = keys.map(|key| (name.clone(), key)).collect();
        self.want_again(&images, |record| *record != Record::blank())
            .await?;

        self.site.read_through.wanted.added.send_replace(());
        for inbox in &self.inboxes {
            inbox.compare_now();
        }
        Ok(RequestOutcome::Fetching {
            repository: name.clone(),
        })
    }

    pub(super) fn confirm(&self, peer: &str) -> Answer {
        let inbox = self.inbox(peer)?;
        let waiting = inbox.queue.lock().counts().deleting;
        if waiting == 0 {
            return Err(format!("no deletions of {peer} wait for a confirmation"));
        }

        inbox.confirmed.store(waiting, Ordering::Relaxed);
        Ok(RequestOutcome::Confirmed {
            peer: peer.to_owned(),
            deletions: waiting,
        })
    }

    fn accept(&self, name: &Name, tag: &Tag) -> Answer {
        let image = (name.clone(), Key::Tag(tag.clone()));
        let is_immutable = self.site.content.tags.is_protected(name, tag);

        for inbox in &self.inboxes {
            let is_reverted = inbox
                .queue
                .lock()
                .offer(&image)
                .is_some_and(Offer::is_suspect);

            // Lock first: `reconsider` wakes the inbox, whose next decision must find the image accepted.
            let mut accepted = inbox.accepted.lock();
            if (is_immutable || is_reverted) && inbox.reconsider(&image) {
                accepted.insert(image);
                return Ok(RequestOutcome::Accepted {
                    repository: name.clone(),
                    tag: tag.clone(),
                    peer: inbox.peer.name.clone(),
                });
            }
        }

        Err(format!(
            "{name}:{tag} has no conflict that waits for an operator; `roadstead replication status` lists those"
        ))
    }

    /// An ordinary push of the loser, which peers follow. The present image becomes restorable in turn.
    /// `previous_digest` receives that image, for the audit line.
    async fn restore(
        &self,
        restoration: Restoration<'_>,
        previous_digest: &mut Option<String>,
    ) -> Result<Answer, RegistryError> {
        let Restoration {
            name,
            tag,
            digest,
            user,
        } = restoration;
        let image = (name.clone(), Key::Tag(tag.clone()));

        let mut step = self.step().await;
        let link = self.read_link(&image).await?;
        let mut record = step.reconcile(&image, link.as_ref(), now());
        let present = record.state.clone();

        let time = self.store_time().await?;
        let restorable = self.restorable_images(name, tag, time).await?;
        let loser = record.losers.iter().rfind(|loser| {
            let is_meant = digest.is_none_or(|wanted| *wanted == loser.digest);
            is_meant
                && restorable.contains_key(&loser.digest)
                && present.digest() != Some(&loser.digest)
        });
        let Some(loser) = loser.map(|loser| loser.digest.clone()) else {
            return Ok(Err(format!(
                "this site keeps no such image that lost {name}:{tag} in a conflict; run the command at the site to which the image was pushed"
            )));
        };

        if present.digest().is_some() && self.site.content.tags.is_immutable(name, tag) {
            return Ok(Err(format!(
                "{name}:{tag} is immutable; delete the tag at this site, and then repeat this command"
            )));
        }

        // If the manifest is gone, the command must fail before it changes the record.
        let manifests = &self.site.content.manifests;
        manifests
            .find(name, &Reference::Digest(loser.clone()))
            .await?;

        step.add_loser(&image, &mut record, &present, time);
        step.set(&image, record);
        step.save().await?;

        // Quiet, since the command has an audit line of its own.
        let origin = Origin::of(Cause::Restore).quiet_if(true);
        let mut restorer = ImageRestorer::new(manifests, name, origin);
        restorer.overwrites = true;
        restorer.origin.pushed = restorable.get(&loser).copied();
        restorer.origin.actor.user.name = user.unwrap_or_default();

        *previous_digest = present.digest().map(Digest::to_string);
        Box::pin(restorer.restore(&loser, Some(tag))).await?;

        for inbox in &self.inboxes {
            inbox.report(|status| status.remove_conflict(name, tag));
        }
        Ok(Ok(RequestOutcome::Restored {
            repository: name.clone(),
            tag: tag.clone(),
            digest: loser,
        }))
    }

    /// The images that have lost this tag and whose undo has not ended at `time`, with the times of their pushes.
    async fn restorable_images(
        &self,
        name: &Name,
        tag: &Tag,
        time: Timestamp,
    ) -> Result<HashMap<Digest, Timestamp>, RegistryError> {
        let backend = self.backend();
        let periods = &backend.hold_periods();
        let holds = Box::pin(HoldRecords::without_pulls(&*backend.store, periods)).await?;
        let notes = holds.with_present_ends(backend.journal.notes(name).await?);

        let restorable = notes.into_iter().filter(|note| {
            note.kind == NoteKind::Removal && note.tag.as_ref() == Some(tag) && time < note.until
        });
        Ok(restorable.map(|note| (note.digest, note.pushed)).collect())
    }
}
