//! Follows a peer's deletions: within the deletion limit, and after the journal has a note of each.
//!
//! Tags and manifests go at once, as after a client's deletion. A manifest stays while a tag or an index of this site needs it.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering;

use roadstead_content::{Cause, LinkChange, RegistryError, TagEdit, TagUpdate};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::DigestId;

use super::{ReplicationWriter, Step};
use crate::inbox::{Inbox, Stage, Work};
use crate::record::{ImageKey, Key, Record, now};
use crate::version::{Decision, State};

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
        let (name, service) = (&batch[0].image.0, &self.site.content.tags);

        // The fence comes before the decision, which must know of each push: one of the same image changes no link.
        let offered: Vec<Tag> = images
            .iter()
            .filter_map(|image| image.1.tag().cloned())
            .collect();
        let fence = Box::pin(service.fence(name, &offered)).await?;

        // A push by digest moves no link.
        Box::pin(self.record_pending()).await?;
        let (mut step, links) = self.step_with_links(&images).await?;
        let time = self.store_time().await?;
        let (mut tags, mut manifests, mut former) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (work, (seen, link)) in batch.iter().zip(links) {
            let record = step.reconcile(&work.image, link.as_ref(), now());
            if let Decision::Delete(state) = inbox.decide(&work.image, &work.offer, &record) {
                let next = Record {
                    written: Some(time),
                    ..work.offer.taken(&record, state, &inbox.peer, work.after)
                };
                former.extend(link.clone());
                if let Key::Manifest(digest) = &work.image.1 {
                    manifests.insert(digest.clone(), next);
                } else {
                    step.keep_restorable(&work.image, &record.state, time);
                    step.intend(&work.image, &next);
                    tags.push((LinkChange::new(work.image.1.reference(), link, None), seen));
                }
            }
        }
        step.save().await?;
        let origin = self
            .site
            .copier
            .origin(Cause::PeerDeletion, &inbox.peer.name);
        let mut update = TagUpdate::new(name, &origin);
        update.announced = service.any_tags().filter(|_| !tags.is_empty());
        let edit =
            TagEdit::new(move |editor| Box::pin(async move { editor.remove(&fence, tags).await }));
        let removed = service.apply(update, vec![edit]).await;
        for (image, link) in images.iter().zip(self.read_links(&images).await?) {
            if !step.has_moved(image, link.as_ref()) {
                step.reconcile(image, link.as_ref(), now());
            }
        }
        step.save().await?;
        removed?;
        // Earlier deletions may have waited for these tags and indexes.
        for digest in former {
            for part in self.site.content.manifests.reader.tree(&digest).await? {
                manifests.extend(step.followed_deletion(name, part));
            }
        }
        Box::pin(step.delete_manifests(name, manifests)).await?;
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

    /// Removes the links that have outlasted a followed deletion.
    pub(super) async fn finish_deletions(
        &self,
        name: &Name,
        manifests: Vec<Digest>,
    ) -> Result<(), RegistryError> {
        for together in manifests.chunks(BATCH) {
            Box::pin(self.record_pending()).await?;
            let mut step = self.step().await;
            let deleted = together
                .iter()
                .filter_map(|it| step.followed_deletion(name, it.clone()));
            let deleted = deleted.collect();
            Box::pin(step.delete_manifests(name, deleted)).await?;
        }
        Ok(())
    }
}

impl Step<'_> {
    fn followed_deletion(&self, name: &Name, digest: Digest) -> Option<(Digest, Record)> {
        let record = self.get(&(name.clone(), Key::Manifest(digest.clone())));
        record.is_followed_deletion().then_some((digest, record))
    }

    /// Removes the manifests that nothing here needs, and then saves these records of all. A tag that a client pushes
    /// meanwhile stops the removal.
    async fn delete_manifests(
        &mut self,
        name: &Name,
        deleted: BTreeMap<Digest, Record>,
    ) -> Result<(), RegistryError> {
        if deleted.is_empty() {
            return Ok(());
        }
        let (site, time) = (&self.writer.site, self.writer.store_time().await?);
        let images = Box::pin(site.content.image_reader().read_indexed(name)).await?;
        let (inventory, linked) = (&images.inventory, images.view.linked());
        let is_deleted = |id: &DigestId| deleted.contains_key(&inventory.digest(*id));
        let mut going: HashSet<DigestId> = images
            .view
            .without_tag()
            .map(|it| it.name)
            .filter(is_deleted)
            .collect();
        let mut staying = Vec::from_iter(&linked - &going);
        while let Some(index) = staying.pop() {
            // A list of referrers does not keep a revoked signature.
            let parts = inventory.refs(index).manifests().iter();
            staying.extend(
                parts.filter(|it| inventory.refs(**it).subjects().is_empty() && going.remove(*it)),
            );
        }
        let going: Vec<Digest> = going.into_iter().map(|it| inventory.digest(it)).collect();
        for digest in &going {
            let state = State::unversioned(digest.clone(), time.0);
            self.keep_restorable(&(name.clone(), Key::Manifest(digest.clone())), &state, time);
        }
        self.save().await?;
        for (digest, record) in deleted {
            if going.contains(&digest) {
                let origin = site.copier.origin(
                    Cause::PeerDeletion,
                    record.peer.as_deref().unwrap_or_default(),
                );
                let plan = Some((&going[..], &*images.view.tags));
                Box::pin(site.content.manifests.remove(name, &digest, &origin, plan)).await?;
            }
            self.set(&(name.clone(), Key::Manifest(digest)), record);
        }
        self.save().await
    }
}
