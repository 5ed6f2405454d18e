//! Takes a peer's changes, several at a time:
//!
//! ```text
//! read the links ──▶ decide ──▶ list the losers ──▶ save the intentions ──▶ write the links ──▶ read them ──▶ save the records
//! ```
//! A link is written only if it has the version that was read. After a crash, an intention tells a copy from a push.

use futures::future::{join_all, try_join_all};
use roadstead_content::{Cause, Immutability, PushRules, RegistryError, TagMoves};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::FileVersion;

use super::{AT_ONCE, ReplicationWriter, Step, report_loss, signatures};
use crate::copy::CopiedImage;
use crate::inbox::{Inbox, Stage, Work};
use crate::record::{ImageKey, Key, Record, WRITE_TIME, now};
use crate::status::Conflict;
use crate::version::{Decision, State, Target};

/// An offer, with its image if the decision needed that.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) work: Work,
    pub(crate) image: Option<CopiedImage>,
}

enum Plan {
    /// No link is written. The offer moves to this stage, or ends if it is `None`.
    Finish(Option<Stage>),
    Write(Box<LinkWrite>),
}

struct LinkWrite {
    image: CopiedImage,
    record: Record,
    loser: Option<Digest>,
}

/// A write with its offer, and with the link on which it was decided.
struct PlannedWrite {
    work: Work,
    write: Box<LinkWrite>,
    seen_version: FileVersion,
    seen_digest: Option<Digest>,
}

impl ReplicationWriter {
    pub(crate) async fn apply(&self, inbox: &Inbox, batch: Vec<Prepared>) {
        let all: Vec<Work> = batch.iter().map(|prepared| prepared.work.clone()).collect();
        if let Err(error) = Box::pin(self.apply_all(inbox, batch)).await {
            for work in &all {
                inbox.fail(work, &error.to_string());
            }
        }
    }

    /// Begins a step, and reads these links. If one has moved, pending changes come first: otherwise a client's deletion
    /// would look like a lost link, and a push would be recorded twice.
    pub(super) async fn step_with_links(
        &self,
        images: &[&ImageKey],
    ) -> Result<(Step<'_>, Vec<(FileVersion, Option<Digest>)>), RegistryError> {
        let step = self.step().await;
        let links = self.read_versions(images).await?;
        let has_moved = images
            .iter()
            .zip(&links)
            .any(|(image, (_, link))| step.has_moved(image, link.as_ref()));
        if !has_moved {
            return Ok((step, links));
        }

        drop(step);
        Box::pin(self.record_pending()).await?;

        let mut step = self.step().await;
        let links = self.read_versions(images).await?;
        for (image, (_, link)) in images.iter().zip(&links) {
            step.record_if_restored(image, link.as_ref()).await?;
            let history = self.seeded_history(image, link.as_ref()).await?;
            step.record_if_seeded(image, link.as_ref(), now(), history);
        }
        Ok((step, links))
    }

    /// Reads the version of each link before its content, so that the later write fails if the link moves in between.
    pub(super) async fn read_versions(
        &self,
        images: &[&ImageKey],
    ) -> Result<Vec<(FileVersion, Option<Digest>)>, RegistryError> {
        let paths: Vec<_> = images.iter().map(|(name, key)| key.link(name)).collect();
        let versions = self.backend().store.versions(&paths).await?;

        let mut links = Vec::new();
        for (images, versions) in images.chunks(AT_ONCE).zip(versions.chunks(AT_ONCE)) {
            let reads = images
                .iter()
                .zip(versions)
                .map(|(image, version)| async move {
                    if version.exists() {
                        self.read_link(image).await
                    } else {
                        Ok(None)
                    }
                });
            links.extend(try_join_all(reads).await?);
        }
        Ok(versions.into_iter().zip(links).collect())
    }

    async fn apply_all(&self, inbox: &Inbox, batch: Vec<Prepared>) -> Result<(), RegistryError> {
        let images: Vec<&ImageKey> = batch.iter().map(|prepared| &prepared.work.image).collect();
        let (mut step, links) = self.step_with_links(&images).await?;
        let time = self.store_time().await?;

        // The intentions are saved before any link is written: after a crash, they tell a copy from a client's push.
        let mut finished = Vec::new();
        let mut writes = Vec::new();
        for (Prepared { work, image }, (seen, link)) in batch.into_iter().zip(links) {
            let record = step.reconcile(&work.image, link.as_ref(), now());
            match step.plan(inbox, &work, image, record, time).await? {
                Plan::Finish(stage) => finished.push((work, stage)),
                Plan::Write(write) => writes.push(PlannedWrite {
                    work,
                    write,
                    seen_version: seen,
                    seen_digest: link,
                }),
            }
        }
        step.save().await?;

        let writing = writes.iter().map(|planned| self.write(inbox, planned));
        let results = join_all(writing.collect::<Vec<_>>()).await;

        // Read the links back: a client may have written one at the same time.
        let images: Vec<&ImageKey> = writes.iter().map(|planned| &planned.work.image).collect();
        let links = self.read_links(&images).await?;
        let time = self.store_time().await?;
        for (PlannedWrite { work, write, .. }, link) in writes.iter().zip(&links) {
            if link.as_ref() == Some(&write.image.digest) {
                let mut record = write.record.clone();
                record.written = Some(time);
                step.set(&work.image, record);

                let (name, _) = &work.image;
                step.revive(name, &write.image);
            }
        }
        step.save().await?;

        // Finish these offers before the step ends, so that the next change of a tag finds its conflict in the inbox.
        for (work, stage) in &finished {
            inbox.finish(work, *stage);
        }
        drop(step);

        for ((planned, link), result) in writes.iter().zip(links).zip(results) {
            let PlannedWrite { work, write, .. } = planned;
            if link.as_ref() == Some(&write.image.digest) {
                self.arrived(inbox, work, write);
                continue;
            }

            match result {
                // A client has changed the tag meanwhile, so the offer is decided again.
                Ok(()) | Err(RegistryError::TagImmutable { .. }) => {
                    inbox.finish(work, Some(Stage::Queued));
                }
                Err(error) => inbox.fail(work, &error.to_string()),
            }
        }
        Ok(())
    }

    /// Stores a copied manifest, and moves its tag unless that has changed since the write was planned.
    async fn write(&self, inbox: &Inbox, planned: &PlannedWrite) -> Result<(), RegistryError> {
        let LinkWrite {
            image,
            record,
            loser,
        } = &*planned.write;
        let (name, key) = &planned.work.image;
        let tag = key.tag();

        let origin = self.site.copier.origin(Cause::Replica, &inbox.peer.name);
        // If no tag moves and the manifest was here already, there is no change for a webhook or the audit log.
        let mut origin = origin.quiet_if(tag.is_none() && image.was_here);
        // If this site's image loses its tag in a conflict, the report of that loss has the audit line.
        origin.reporting.has_own_audit = loser.is_some();
        // A listing does not show when an image was pushed.
        origin.pushed = if record.listed.is_some() {
            None
        } else {
            Some(record.push_time().min(now()))
        };

        let moves = if tag.is_some() {
            let moves = TagMoves::from_version(planned.seen_version.clone());
            Some(moves.replacing(planned.seen_digest.clone()))
        } else {
            None
        };
        let rules = replica_rules(planned.seen_version.exists());
        let manifests = &self.site.content.manifests;
        let bytes = image.bytes.clone();
        manifests
            .push_digest((name, &image.digest, tag), bytes, &origin, rules, moves)
            .await
    }

    fn arrived(&self, inbox: &Inbox, work: &Work, write: &LinkWrite) {
        let image = &write.image;
        let (name, key) = &work.image;

        tracing::debug!(peer = %inbox.peer.name, image = %key.in_repository(name), digest = %image.digest, "replication: copied an image");
        if key.tag().is_some() || !image.was_here {
            inbox.report(|status| status.copied_images += 1);
        }

        for digest in image.digests() {
            inbox.queue.lock().admit_referrers(name, digest, None);
        }
        inbox.finish(work, None);

        if let Some(loser) = &write.loser {
            report_loss(
                &self.site,
                &inbox.peer.name,
                &work.image,
                Some(&image.digest),
                loser,
            );
        }
    }
}

/// Replication has already decided to replace the tag that it read, even an immutable one. It repeats the push only if a client has
/// moved the tag meanwhile.
pub(super) fn replica_rules(replaces_tag: bool) -> PushRules {
    let mut rules = PushRules {
        is_judged_by_link: true,
        ..PushRules::default()
    };
    if replaces_tag {
        rules.immutability = Immutability::Ignored;
    }
    rules
}

impl Step<'_> {
    /// Decides an offer against the current record. If a tag must be written, adds the intention to this step.
    async fn plan(
        &mut self,
        inbox: &Inbox,
        work: &Work,
        image: Option<CopiedImage>,
        record: Record,
        time: Timestamp,
    ) -> Result<Plan, RegistryError> {
        let writer = self.writer;
        let offer = &work.offer;
        let decision = inbox.decide(&work.image, offer, &record);
        let taken = |state| Record {
            written: Some(time),
            ..offer.taken(&record, state, &inbox.peer, work.after)
        };

        if work.is_withdrawn(inbox) || (work.needs_image(&decision) && image.is_none()) {
            return Ok(Plan::Finish(Some(Stage::Queued)));
        }

        // If both sites have added signatures, the tag gets a manifest with those of both.
        let union = match (&image, record.digest()) {
            (Some(image), Some(own)) if work.may_merge(&decision) => {
                let own = writer.site.content.manifests.reader.peek(own).await?;
                let own_wins = matches!(decision, Decision::Win { .. });
                own.and_then(|own| signatures::merged(image, &own, own_wins))
            }
            _ => None,
        };

        let (image, mut next, loser) = match (decision, union, image) {
            (_, Some(union), _) => {
                let both = [Some(&record.state), offer.state()].into_iter().flatten();
                let target = Target::Image(union.digest.clone());
                let state = State::new(target, &writer.id, now().0, both);
                (union, taken(state), None)
            }
            (Decision::Take(state), _, Some(image)) => (image, taken(state), None),
            (Decision::Lose { winner, loser }, _, Some(image)) => {
                (image, taken(winner), Some(loser))
            }
            (Decision::Record(state), ..) => {
                self.set(&work.image, taken(state));
                return Ok(Plan::Finish(None));
            }
            (Decision::Delete(_), ..) => return Ok(Plan::Finish(Some(Stage::Deleting))),
            (decision @ (Decision::Win { .. } | Decision::Blocked), ..) => {
                report_kept(inbox, work, &record, decision == Decision::Blocked);
                return Ok(Plan::Finish(Some(Stage::Conflicting)));
            }
            (Decision::Keep | Decision::Take(_) | Decision::Lose { .. }, ..) => {
                return Ok(Plan::Finish(None));
            }
        };

        if loser.is_some() {
            self.add_loser(&work.image, &mut next, &record.state, time);
        }
        // This estimate stays in the record if the node stops before it has recorded the real time of the write.
        next.written = Some(time.plus(WRITE_TIME));
        self.intend(&work.image, &next);
        Ok(Plan::Write(Box::new(LinkWrite {
            image,
            record: next,
            loser,
        })))
    }

    /// The manifests of an image that has arrived are no longer removed. As in any conflict, its push beats their deletion.
    fn revive(&mut self, name: &Name, image: &CopiedImage) {
        for digest in image.digests() {
            let manifest = (name.clone(), Key::Manifest(digest.clone()));
            let record = self.get(&manifest);
            let target = Target::Image(digest.clone());
            match record.state.target {
                Target::Removed => self.set(&manifest, record.with_link(digest)),
                Target::Deleted => {
                    let pushed = State::new(target, &self.writer.id, now().0, [&record.state]);
                    self.set(&manifest, record.successor(pushed));
                }
                Target::Image(_) | Target::Lost => {}
            }
        }
    }

    /// Notes the record that a tag will have once its link is written. A manifest needs no such intention: without a
    /// record it has no version, and takes the peer's.
    pub(super) fn intend(&mut self, image: &ImageKey, next: &Record) {
        let (_, key) = image;
        if key.tag().is_some() {
            let mut record = self.get(image);
            record.intention = Some(Box::new(next.clone()));
            self.set(image, record);
        }
    }
}

impl Work {
    /// Whether the peer has deleted the image during its copy. The arrival would revive the manifest.
    fn is_withdrawn(&self, inbox: &Inbox) -> bool {
        let queue = inbox.queue.lock();
        let latest = queue.offer(&self.image);
        self.offer.digest().is_some() && latest.is_some_and(|offer| offer.digest().is_none())
    }

    /// Whether signatures were added at both sites.
    fn may_merge(&self, decision: &Decision) -> bool {
        matches!(decision, Decision::Win { .. } | Decision::Lose { .. })
            && self.offer.subject().is_some()
    }

    pub(crate) fn needs_image(&self, decision: &Decision) -> bool {
        matches!(decision, Decision::Take(_) | Decision::Lose { .. }) || self.may_merge(decision)
    }
}

/// Reports a conflict in which the tag stays as it is.
fn report_kept(inbox: &Inbox, work: &Work, record: &Record, waits: bool) {
    let (name, Key::Tag(tag)) = &work.image else {
        return;
    };
    let Some(kept) = record.digest() else {
        return;
    };

    let peer = &inbox.peer.name;
    let image = format!("{name}:{tag}");
    let other = work.offer.digest();
    let is_reverted = other.is_some() && work.offer.is_suspect();
    let is_known = |conflict: &Conflict| {
        conflict.repository == *name
            && conflict.tag == *tag
            && conflict.kept == *kept
            && conflict.other.as_ref() == other
            && conflict.waits == waits
    };

    inbox.report(|status| {
        if status.conflicts.iter().any(is_known) {
            return;
        }
        if is_reverted {
            tracing::warn!(%peer, %image, "replication: a peer has a former image under this tag and nothing of the later one, as after the restoration of a backup, so the tag stays; `roadstead replication accept {image}` takes the peer's image");
        } else if waits {
            tracing::warn!(%peer, %image, "replication: a peer has replaced or deleted a tag that is immutable here, so the tag stays; `roadstead replication accept {image}` takes the peer's change");
        } else {
            tracing::warn!(%peer, %image, "replication: the tag changed here and at a peer at the same time, and this site's push wins");
        }
        status.add_conflict(Conflict {
            waits,
            is_reverted,
            ..Conflict::new(name, tag, kept, other)
        });
    });
}
