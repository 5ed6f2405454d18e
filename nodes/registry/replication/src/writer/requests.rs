//! Commands of operators.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roadstead_content::{Cause, ImageRestorer, Origin, RegistryError, hold_periods};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::{HoldRecords, NoteKind};

use super::ReplicationWriter;
use crate::commands::{Answer, Request, RequestOutcome};
use crate::inbox::{Inbox, Offer};
use crate::pending::answer_to;
use crate::record::{ImageKey, Key, Record, now};

impl ReplicationWriter {
    /// Carries out the commands of the dispatcher, one at a time.
    pub(crate) async fn answer_commands(self: Arc<Self>) {
        while let Some(queued) = self.site.commands.next().await {
            // A command must see the pushes and deletions that were acknowledged before it.
            let recorded = Box::pin(self.record_pending()).await;
            let _recording = self.recording.lock().await;
            if queued.answer.is_closed() {
                continue;
            }

            let answer = match recorded {
                Ok(_) => Box::pin(self.carry_out(&queued.request)).await,
                Err(error) => Err(error),
            };
            let _client_gone = queued
                .answer
                .send(answer.unwrap_or_else(|error| Err(error.to_string())));
        }
    }

    /// Carries out a command in the journal's batch `file`.
    pub(super) async fn answer(&self, file: &str, request: &Request) -> Result<(), RegistryError> {
        let store = &*self.backend().store;
        let saved = answer_to(file)?;
        // A command is read again if its removal has failed. A second `restore` would undo the first.
        if saved.load_lenient(store).await?.is_some() {
            return Ok(());
        }

        let answer = Box::pin(self.carry_out(request)).await?;
        Ok(saved
            .save(store, &answer.map(|outcome| outcome.to_string()))
            .await?)
    }

    async fn carry_out(&self, request: &Request) -> Result<Answer, RegistryError> {
        let mut previous = None;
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
                let (image, user) = ((repository, tag, digest.as_ref()), user.clone());
                let restored = self.restore(image, user, &mut previous).await;
                restored.unwrap_or_else(|error| Err(error.to_string()))
            }
        };
        if let Ok(done) = &answer {
            tracing::info!(
                audit = "replication",
                previous_digest = previous,
                "replication: an operator's command: {done}"
            );
        }
        Ok(answer)
    }

    fn inbox(&self, peer: &str) -> Result<&Arc<Inbox>, String> {
        let found = self.inboxes.iter().find(|it| it.peer.name == peer);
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
        let keys = references.iter().filter_map(|it| it.parse().ok());
        let images: Vec<ImageKey> = keys.map(|key| (name.clone(), key)).collect();
        self.want_again(&images, |it| *it != Record::blank())
            .await?;
        self.site.read_through.wanted.added.send_replace(());
        for inbox in &self.inboxes {
            inbox.compare_now();
        }
        Ok(RequestOutcome::Fetching {
            repository: name.clone(),
        })
    }

    fn confirm(&self, peer: &str) -> Answer {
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
    async fn restore(
        &self,
        (name, tag, digest): (&Name, &Tag, Option<&Digest>),
        user: Option<String>,
        previous: &mut Option<String>,
    ) -> Result<Answer, RegistryError> {
        let (image, mut step) = ((name.clone(), Key::Tag(tag.clone())), self.step().await);
        let mut record = step.reconcile(&image, self.read_link(&image).await?.as_ref(), now());
        let (present, time) = (record.state.clone(), self.store_time().await?);
        let backend = self.backend();
        let records = Box::pin(HoldRecords::without_pulls(
            &*backend.store,
            hold_periods(&backend.config),
        ))
        .await?;
        let notes = records
            .complete(name, backend.journal.notes(name).await?)
            .into_iter();
        let kept = notes.filter(|note| {
            note.kind == NoteKind::Removal && note.tag.as_ref() == Some(tag) && time < note.until
        });
        let kept: HashMap<_, _> = kept.map(|it| (it.digest, it.pushed)).collect();
        let loser = record.losers.iter().rfind(|it| {
            let is_meant = digest.is_none_or(|wanted| *wanted == it.digest);
            is_meant && kept.contains_key(&it.digest) && present.digest() != Some(&it.digest)
        });
        let Some(loser) = loser.map(|it| it.digest.clone()) else {
            return Ok(Err(format!(
                "this site keeps no such image that lost {name}:{tag} in a conflict; run the command at the site to which the image was pushed"
            )));
        };
        if present.digest().is_some() && self.site.content.tags.is_immutable(name, tag) {
            return Ok(Err(format!(
                "{name}:{tag} is immutable; delete the tag at this site, and then repeat this command"
            )));
        }
        let manifests = &self.site.content.manifests;
        manifests
            .find(name, &Reference::Digest(loser.clone()))
            .await?;
        step.add_loser(&image, &mut record, &present, time);
        step.set(&image, record);
        step.save().await?;
        // The command has an audit line of its own.
        let mut restorer =
            ImageRestorer::new(manifests, name, Origin::of(Cause::Restore).quiet_if(true));
        (restorer.overwrites, restorer.origin.pushed) = (true, kept.get(&loser).copied());
        restorer.origin.actor.user.name = user.unwrap_or_default();
        *previous = present.digest().map(Digest::to_string);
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
}
