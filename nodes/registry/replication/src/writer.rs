//! The leader's writes: records, and the links that follow a peer. One step runs at a time, so each sees the records of the last.

mod apply;
mod comparison;
mod deletions;
mod in_use;
mod recording;
mod requests;
mod signatures;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::try_join_all;
use roadstead_config::RetentionSettings;
use roadstead_content::{Backend, RegistryError};
use roadstead_metadata_client::{Timestamp, Unavailable};
use roadstead_oci::Digest;
use roadstead_repository::{ImageNote, NoteKind, store_time};
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio_util::sync::CancellationToken;

use crate::inbox::Inbox;
use crate::record::{ImageKey, Key, Loser, Record, now};
use crate::records::{Head, Line};
use crate::site::Replication;
use crate::status::Conflict;
use crate::version::{State, Target};
pub(crate) use apply::Prepared;
pub(crate) use in_use::Reviewed;

/// Records in a file of the log: less than a megabyte.
const LINES: usize = 2000;

/// The log is rewritten when it has this many files more than twice those that its records need.
const SPARE_FILES: u64 = 200;

/// The record of a removed link stays this long, and as long as a peer has an image there.
const REMEMBERED: Duration = Duration::from_hours(90 * 24);

/// Losers in the record of a tag. The journal's notes keep the images of all.
const LOSERS: usize = 100;

/// Requests to the store at a time.
const AT_ONCE: usize = 32;

#[derive(Debug)]
pub(crate) struct ReplicationWriter {
    pub(crate) site: Arc<Replication>,
    pub(crate) inboxes: Vec<Arc<Inbox>>,
    /// Its identity in versions.
    id: String,
    began: Timestamp,
    turn: Mutex<()>,
    /// Held while pending changes are recorded and removed, and while a command is carried out.
    recording: Mutex<()>,
    /// All links are to be compared with their records.
    pub(crate) compare_again: Notify,
    /// Cancelled when this leadership must end, with the reason in `failure`.
    pub(crate) ended: CancellationToken,
    pub(crate) failure: OnceLock<String>,
}

/// Changes that are saved together. Only one exists at a time.
struct Step<'a> {
    writer: &'a ReplicationWriter,
    head: Head,
    changes: BTreeMap<ImageKey, Record>,
    undo: Vec<ImageNote>,
    _turn: MutexGuard<'a, ()>,
}

impl ReplicationWriter {
    /// Call it once the log has the new writer.
    pub(crate) fn new(site: &Arc<Replication>) -> Self {
        let id = site.records.table().head.writer.clone();
        report_losers(site);
        let inboxes = site.peers.iter().map(|it| Inbox::new(site, it, &id));
        Self {
            site: Arc::clone(site),
            inboxes: inboxes.map(Arc::new).collect(),
            id,
            began: now(),
            turn: Mutex::default(),
            recording: Mutex::default(),
            compare_again: Notify::new(),
            ended: CancellationToken::new(),
            failure: OnceLock::new(),
        }
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.site.content.backend
    }

    async fn step(&self) -> Step<'_> {
        let turn = self.turn.lock().await;
        Step {
            writer: self,
            head: self.site.records.table().head.clone(),
            changes: BTreeMap::new(),
            undo: Vec::new(),
            _turn: turn,
        }
    }

    fn end(&self, reason: String) {
        self.failure.get_or_init(|| reason);
        self.ended.cancel();
    }

    /// Any failure ends the leadership: the file may exist or not.
    async fn append(&self, head: Head, lines: Vec<Line>) -> Result<(), RegistryError> {
        if self.ended.is_cancelled() {
            return Err(Unavailable::because("this node no longer replicates").into());
        }
        let appended = self.site.records.append(self.backend(), head, lines).await;
        appended.inspect_err(|error| self.end(format!("could not save its records: {error}")))
    }

    /// The digests of these links. A manifest's link counts by its name.
    async fn read_links(&self, images: &[&ImageKey]) -> Result<Vec<Option<Digest>>, RegistryError> {
        let mut links = Vec::new();
        for together in images.chunks(AT_ONCE) {
            let reads = together.iter().map(|image| self.read_link(image));
            links.extend(try_join_all(reads).await?);
        }
        Ok(links)
    }

    pub(crate) async fn read_link(
        &self,
        (name, key): &ImageKey,
    ) -> Result<Option<Digest>, RegistryError> {
        let link = self.backend().read_link(&key.link(name)).await?;
        Ok(match key {
            Key::Manifest(digest) => link.map(|_| digest.clone()),
            Key::Tag(_) => link,
        })
    }

    async fn store_time(&self) -> Result<Timestamp, RegistryError> {
        Ok(store_time(&*self.backend().store).await?.into())
    }

    /// Ends the leadership if the log was changed under it, and rewrites a log that has grown long.
    pub(crate) async fn maintain(&self) -> Result<(), RegistryError> {
        let (records, step) = (&self.site.records, self.step().await);
        if !records.is_intact().await? {
            self.end(
                "its records in the storage were restored, removed, or continued by another node"
                    .to_owned(),
            );
            return Ok(());
        }
        let (number, count) = {
            let table = records.table();
            (table.number, table.len())
        };
        let (former, end) = (step.head.first, step.head.serial);
        if number - former < SPARE_FILES + 2 * (count / LINES) as u64 {
            return Ok(());
        }
        drop(step);
        let is_complete = |it: &Arc<Inbox>| {
            it.peer.settings.pull.is_empty() || it.queue.lock().offered_until.is_some()
        };
        let may_forget = self.inboxes.iter().all(is_complete);
        let (mut last, old) = (0, now().minus(REMEMBERED));
        // A record that changes meanwhile is in a later file anyway.
        while last < end {
            let step = self.step().await;
            let mut lines: Vec<Line> = records.table().after(last).take(LINES).collect();
            last = lines.last().map_or(end, |it| it.serial);
            lines.retain(|line| {
                let record = line.record();
                let is_old = record.digest().is_none() && record.written.is_some_and(|it| it < old);
                let is_obsolete = may_forget && is_old && record.intention.is_none();
                !(is_obsolete && records.table_mut().forget(&line.image))
            });
            self.append(step.head.clone(), lines).await?;
        }
        let mut step = self.step().await;
        step.head.first = number + 1;
        step.save().await?;
        drop(step);
        // The former files stay for a node that is reading them, and so that a late leader finds its next number taken.
        Ok(records.remove_before(former).await?)
    }
}

impl Step<'_> {
    fn get(&self, image: &ImageKey) -> Record {
        let changed = self.changes.get(image).cloned();
        changed.unwrap_or_else(|| self.writer.site.records.get(&image.0, &image.1))
    }

    fn set(&mut self, image: &ImageKey, record: Record) {
        let before = self.get(image);
        if record == before {
            return;
        }
        // The former image of a tag is an untagged manifest now.
        if let (Key::Tag(_), Some(digest)) = (&image.1, before.digest())
            && (record.digest().is_some_and(|it| it != digest)
                || record.state.target == Target::Deleted)
        {
            self.add_manifest(image, digest, before.state.time);
        }
        self.changes.insert(image.clone(), record);
    }

    fn add_manifest(&mut self, (name, _): &ImageKey, digest: &Digest, time: u64) {
        let manifest = (name.clone(), Key::Manifest(digest.clone()));
        if self.get(&manifest).state.target == Target::Lost {
            let state = State::unversioned(digest.clone(), time);
            self.changes.insert(manifest, Record::new(state));
        }
    }

    /// Whether a client may have changed this tag since its record was saved.
    fn has_moved(&self, image: &ImageKey, link: Option<&Digest>) -> bool {
        image.1.tag().is_some() && self.get(image).fulfilled(link).digest() != link
    }

    /// Reconciles a record with its link, and returns it.
    fn reconcile(&mut self, image: &ImageKey, link: Option<&Digest>, time: Timestamp) -> Record {
        let intention = self.get(image).intention;
        if intention.is_some_and(|intended| intended.digest() == link) {
            tracing::debug!(target: "recovery", "completed the record of an interrupted copy");
        }

        self.record_if_seeded(image, link, time, 0);
        let record = self
            .get(image)
            .reconcile(&image.1, link, &self.writer.id, time.0);
        self.set(image, record.clone());
        record
    }

    /// Keeps the image of this state from the garbage collection for the time of `undo`, and returns the end of that time.
    fn keep_restorable(
        &mut self,
        (name, key): &ImageKey,
        state: &State,
        time: Timestamp,
    ) -> Timestamp {
        let config = self.writer.backend().policy.get();
        let undo = config
            .retention
            .as_ref()
            .map(|it| it.undo)
            .or(config.history.undo);
        let until = time.plus(undo.unwrap_or(RetentionSettings::DEFAULT_UNDO));
        self.undo.extend(state.digest().map(|digest| ImageNote {
            tag: key.tag().cloned(),
            pushed: Timestamp(state.time),
            until,
            ..ImageNote::new(NoteKind::Removal, name, digest, time)
        }));
        until
    }

    /// Adds the image of `loser` to those that `winner` can restore.
    fn add_loser(&mut self, image: &ImageKey, winner: &mut Record, loser: &State, time: Timestamp) {
        let Some(digest) = loser.digest().cloned() else {
            return;
        };
        let until = self.keep_restorable(image, loser, time);
        winner.losers.retain(|it| it.digest != digest);
        winner.losers.push(Loser { digest, until });
        let excess = winner.losers.len().saturating_sub(LOSERS);
        winner.losers.drain(..excess);
    }

    /// Writes the notes for the undo, and then the records.
    async fn save(&mut self) -> Result<(), RegistryError> {
        let (writer, undo) = (self.writer, std::mem::take(&mut self.undo));
        Box::pin(writer.backend().write_notes(&undo)).await?;
        // Manifests come before tags, so that a peer learns of referrers before it writes their image's tag.
        let mut changes = std::mem::take(&mut self.changes).into_iter();
        loop {
            let mut lines = Vec::new();
            for (image, record) in changes.by_ref().take(LINES) {
                self.head.serial += 1;
                lines.push(Line::new(self.head.serial, image, &record));
            }
            if writer.site.records.table().head == self.head {
                return Ok(());
            }
            writer.append(self.head.clone(), lines).await?;
        }
    }
}

/// A leader that was killed may not have saved its last conflicts in the status.
fn report_losers(site: &Replication) {
    let lines: Vec<Line> = site
        .records
        .table()
        .after(0)
        .filter(Line::has_losers)
        .collect();
    for line in lines {
        let (record, (repository, key)) = (line.record(), line.image);
        let loser = record.losers.last().filter(|it| now() < it.until);
        let (Some(peer), Some(kept), Some(loser), Key::Tag(tag)) =
            (&record.peer, record.digest(), loser, key)
        else {
            continue;
        };
        let is_immutable = site.content.tags.is_immutable(&repository, &tag);
        let conflict = Conflict {
            at: record.written.unwrap_or_else(now),
            restorable_until: (!is_immutable).then_some(loser.until),
            ..Conflict::new(&repository, &tag, kept, Some(&loser.digest))
        };
        site.status.update(peer, |status| {
            let is_listed =
                |it: &Conflict| it.other == conflict.other || (it.waits && it.tag == conflict.tag);
            if !status.conflicts.iter().any(is_listed) {
                status.add_conflict(conflict);
            }
        });
    }
    // The period may have changed since a conflict was saved.
    if let Some(undo) = site.content.backend.hold_periods().undo.duration() {
        for peer in &site.peers {
            site.status.update(&peer.name, |status| {
                for it in &mut status.conflicts {
                    it.restorable_until = it.restorable_until.map(|_| it.at.plus(undo));
                }
            });
        }
    }
}

/// Reports that this site's image has lost its tag.
fn report_loss(
    site: &Replication,
    peer: &str,
    (name, key): &ImageKey,
    winner: Option<&Digest>,
    loser: &Digest,
) {
    let image = key.in_repository(name);
    let tags = &site.content.tags;
    let is_immutable = key.tag().is_some_and(|tag| tags.is_immutable(name, tag));
    let condition = if is_immutable {
        "after a deletion of this immutable tag, "
    } else {
        ""
    };
    tracing::warn!(
        audit = "replication", peer, %image, %loser, previous_digest = %loser,
        "replication: the tag changed here and at a peer at the same time, and the peer's change wins; {condition}`roadstead replication restore {image}` gives it back to this site's image"
    );
    if let Some((tag, winner)) = key.tag().zip(winner) {
        let losers = site.records.get(name, key).losers;
        let kept = losers.iter().find(|it| it.digest == *loser);
        let mut conflict = Conflict::new(name, tag, winner, Some(loser));
        conflict.restorable_until = kept.filter(|_| !is_immutable).map(|it| it.until);
        site.status.update(peer, |it| it.add_conflict(conflict));
    }
}

#[cfg(test)]
mod tests;
