//! Follows a peer's deletions: within the deletion limit, and after the undo list has their images.
//!
//! A tag is removed at once. A manifest is only released, and the garbage collection removes it after `undo`, unless a tag or
//! an index of this site leads to it.

use std::sync::atomic::Ordering;

use roadstead_content::{Cause, LinkChange, RegistryError, TagEdit, TagUpdate};

use super::ReplicationWriter;
use crate::inbox::{Inbox, Stage, Work};
use crate::record::{ImageKey, Record, now};
use crate::version::Decision;

/// Deletions of one step. Pushes of other peers wait for it.
const BATCH: usize = 64;

impl ReplicationWriter {
    /// Follows all waiting deletions of the peer, or none. Returns the number that the deletion limit holds.
    pub(crate) async fn follow_deletions(&self, inbox: &Inbox) -> Result<usize, RegistryError> {
        let (peer, (mut all, counts)) = (&inbox.peer.name, {
            let queue = inbox.queue.lock();
            (queue.deletions(), queue.counts())
        });
        // A confirmation waits while the peer fails, and the peer may return with far more deletions.
        let confirmed = inbox.confirmed.swap(0, Ordering::Relaxed);
        let is_confirmed = (1..=confirmed.saturating_mul(2)).contains(&(all.len() as u64));
        let tags = all.iter().filter(|it| it.image.1.tag().is_some()).count();
        let mut step = self.step().await;
        let deletion_limit = step.head.brakes.entry(peer.clone()).or_default();
        // A deletion limit that holds nothing any more is released: the images were pushed again at the peer.
        deletion_limit.is_engaged &= !all.is_empty();
        let (was_engaged, limit) = (deletion_limit.is_engaged, deletion_limit.limit());
        let is_suspect = all.iter().any(|it| it.offer.is_suspect());
        let predates_rules = counts.has_earlier_deletion && deletion_limit.rules != inbox.rules;
        deletion_limit.is_engaged |= is_suspect || predates_rules;
        let is_admitted = deletion_limit.admit((tags, all.len() - tags), is_confirmed, now());
        if is_admitted && (is_confirmed || counts.complete.is_some()) {
            deletion_limit.rules.clone_from(&inbox.rules);
        }
        step.save().await?;
        drop(step);
        inbox.report(|status| {
            let held = all.iter().filter(|_| !is_admitted);
            status.list_held(held.map(|it| &it.image).collect());
            status.held_for_new_rules = predates_rules && !is_admitted;
        });
        if !is_admitted {
            if !was_engaged && predates_rules {
                tracing::warn!(%peer, waiting = all.len(), "replication: the pull rules have changed, and would remove images that the peer deleted before, so these stay here; `roadstead replication confirm {peer}` deletes them");
            } else if !was_engaged && is_suspect {
                tracing::warn!(%peer, waiting = all.len(), "replication: tags are gone at a peer that may have been restored from a backup, so they stay here; `roadstead replication confirm {peer}` deletes them");
            } else if !was_engaged {
                tracing::warn!(%peer, waiting = all.len(), limit, "replication: a peer has deleted unusually many images today, so its further deletions wait; `roadstead replication confirm {peer}` follows them");
            }
            return Ok(all.len());
        }
        all.sort_unstable_by(|one, other| one.image.cmp(&other.image));
        for repository in all.chunk_by(|one, next| one.image.0 == next.image.0) {
            for batch in repository.chunks(BATCH) {
                if let Err(error) = Box::pin(self.delete(inbox, batch)).await {
                    for work in batch {
                        inbox.fail(work, &error.to_string());
                    }
                }
            }
        }
        Ok(0)
    }

    /// Deletions in one repository.
    async fn delete(&self, inbox: &Inbox, batch: &[Work]) -> Result<(), RegistryError> {
        let images: Vec<&ImageKey> = batch.iter().map(|it| &it.image).collect();
        let (mut step, links) = self.step_with_links(&images).await?;
        let (name, time) = (&batch[0].image.0, self.store_time().await?);
        let (mut tags, mut released) = (Vec::new(), Vec::new());
        for (work, (seen, link)) in batch.iter().zip(links) {
            let record = step.reconcile(&work.image, link.as_ref(), now());
            if let Decision::Delete(state) = inbox.decide(&work.image, &work.offer, &record) {
                step.keep_restorable(&work.image, &record.state, time);
                let next = Record {
                    written: Some(time),
                    ..work.offer.taken(&record, state, &inbox.peer, work.after)
                };
                let reference = work.image.1.reference();
                if work.image.1.tag().is_some() {
                    step.intend(&work.image, &next);
                    tags.push((LinkChange::new(reference, link, None), seen));
                } else {
                    step.set(&work.image, next);
                    released.push(LinkChange::new(reference, None, None));
                }
            }
        }
        // With the undo list: a record alone releases its manifest.
        step.save().await?;
        let origin = self.site.copier.origin(Cause::PeerDeletion, &inbox.peer);
        let (service, mut update) = (&self.site.content.tags, TagUpdate::new(name, &origin));
        update.announced = service.any_tags().filter(|_| !tags.is_empty());
        let edit = TagEdit::new(move |editor| {
            for change in released {
                editor.report(change);
            }
            Box::pin(editor.remove(tags))
        });
        let removed = service.apply(update, vec![edit]).await;
        for (image, link) in images.iter().zip(self.read_links(&images).await?) {
            if !step.has_moved(image, link.as_ref()) {
                step.reconcile(image, link.as_ref(), now());
            }
        }
        step.save().await?;
        removed?;
        let records: Vec<Record> = images.iter().map(|image| step.get(image)).collect();
        drop(step);
        for (work, record) in batch.iter().zip(records) {
            let is_deleted = record.digest().is_none() && record.written == Some(time);
            if is_deleted {
                inbox.report(|status| status.deleted += 1);
            }
            inbox.finish(work, (!is_deleted).then_some(Stage::Queued));
        }
        Ok(())
    }
}
