//! A site has all that is in use at any site. The records carry pulls and marks to the peers, and a removal at this site ends
//! when its image is in use, or is an attachment of an image that has returned. A use that this site has made void ends none.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use roadstead_content::RegistryError;
use roadstead_journal::ActivityWatch;
use roadstead_oci::{Digest, Name};
use roadstead_repository::{DatedEvent, ImageNote, ManifestKey, NoteKind, PullTimes};
use roadstead_tag_rules::subject_of;

use super::{LINES, ReplicationWriter};
use crate::inbox::Inbox;
use crate::record::{ImageKey, Key, Record, now};
use crate::version::Target;
use crate::wanted;

/// What the last review has seen.
#[derive(Debug, Default)]
pub(crate) struct Reviewed {
    /// Those that this process had saved. A single registry lists the stored ones only after a change.
    own: Arc<PullTimes>,
    /// For the saves of other nodes.
    watch: ActivityWatch,
    pulls: PullTimes,
    serial: u64,
}

/// A pull or a mark whose period still runs, of a removed manifest or of a manifest in it.
#[derive(Debug)]
struct RunningUse {
    manifest: Digest,
    used: DatedEvent,
}

/// A removed manifest with uses that no review has judged yet.
#[derive(Debug)]
struct UsedRemoval {
    digest: Digest,
    record: Record,
    uses: Vec<RunningUse>,
}

impl UsedRemoval {
    /// `None` without such a use.
    fn find(name: &Name, digest: &Digest, record: Record, pulls: &PullTimes) -> Option<Self> {
        let time = now();

        let mut uses = Vec::new();
        for manifest in record.parts.iter().chain([digest]) {
            let recorded = pulls.find(ManifestKey::of(name, manifest));
            for date in recorded.dates(pulls.period(), time) {
                if date.until > time && Some(date.reason.at) > record.void_use {
                    uses.push(RunningUse {
                        manifest: manifest.clone(),
                        used: date.reason,
                    });
                }
            }
        }

        (!uses.is_empty()).then(|| Self {
            digest: digest.clone(),
            record,
            uses,
        })
    }

    fn is_void(&self, notes: &[ImageNote]) -> bool {
        let applies = |note: &&ImageNote| {
            note.kind != NoteKind::Forgotten || !self.record.is_pushed_since(note)
        };
        self.uses.iter().all(|RunningUse { manifest, used }| {
            let mut notes = notes.iter().filter(applies);
            notes.any(|note| note.voids(manifest, *used) || note.voids(&self.digest, *used))
        })
    }
}

impl ReplicationWriter {
    /// Reviews the repositories whose records have changed, or all of them after new pulls.
    pub(crate) async fn review(&self, last: &mut Reviewed) -> Result<(), RegistryError> {
        let (backend, own) = (self.backend(), self.site.content.pulls.saved());
        let mut watch = std::mem::take(&mut last.watch);
        let is_node = !backend.lease.is_single_registry();
        let may_differ = !Arc::ptr_eq(&own, &last.own)
            || (is_node && self.is_due(&mut watch, ActivityWatch::ROUTINE).await);
        let in_use = backend.hold_periods().in_use;
        if may_differ && last.pulls.refresh(&*backend.store, in_use).await? {
            last.serial = 0;
        }
        let (names, serial): (BTreeSet<Name>, _) = {
            let table = self.site.records.table();
            let names = match last.serial {
                0 => table.names().into_iter().collect(),
                serial => table.after(serial).map(|it| it.image.0).collect(),
            };
            (names, table.head.serial)
        };
        for name in names {
            self.review_repository(&name, &last.pulls).await?;
        }
        (last.own, last.watch, last.serial) = (own, watch, serial);
        Ok(())
    }

    async fn review_repository(&self, name: &Name, pulls: &PullTimes) -> Result<(), RegistryError> {
        let (records, time) = (&self.site.records, now());
        let use_of = |digest: &Digest| pulls.find(ManifestKey::of(name, digest));
        let (mut here, mut outdated, mut removed) = (HashSet::new(), Vec::new(), Vec::new());
        let keys = records.table().keys(name);
        for key in keys {
            let (record, image) = (records.get(name, &key), (name.clone(), key));
            if let Some(digest) = record.digest() {
                here.insert(digest.clone());
                outdated.extend((record.used != use_of(digest)).then_some(image));
            } else if record.state.target == Target::Removed {
                removed.push((image, record));
            }
            tokio::task::consume_budget().await;
        }
        for together in outdated.chunks(LINES) {
            let mut step = self.step().await;
            for image in together {
                let record = step.get(image);
                let used = record.digest().map_or_default(use_of);
                step.set(image, Record { used, ..record });
            }
            step.save().await?;
        }

        let mut images = Vec::new();
        let mut used = Vec::new();
        for (image, record) in removed {
            match &image.1 {
                Key::Tag(tag) => {
                    let subject = subject_of(tag).filter(|it| record.removed.as_ref() != Some(it));
                    let is_wanted = subject.is_some_and(|it| here.contains(&it))
                        || record.kept.values().any(|it| time < *it);
                    images.extend(is_wanted.then_some(image));
                }
                Key::Manifest(digest) => {
                    let subject = record.subject.as_ref();
                    if here.contains(digest) || subject.is_some_and(|it| here.contains(it)) {
                        images.push(image);
                    } else {
                        used.extend(UsedRemoval::find(name, digest, record, pulls));
                    }
                }
            }
        }
        images.extend(self.without_void_uses(name, used).await?);

        let absent = self
            .want_again(&images, |it| it.state.target == Target::Removed)
            .await?;
        self.ask_peers(name, &absent).await
    }

    /// The manifests whose use ends their removal. The others get the void use into their record, which outlasts the notes.
    async fn without_void_uses(
        &self,
        name: &Name,
        removals: Vec<UsedRemoval>,
    ) -> Result<Vec<ImageKey>, RegistryError> {
        if removals.is_empty() {
            return Ok(Vec::new());
        }
        let image_of =
            |removal: &UsedRemoval| (name.clone(), Key::Manifest(removal.digest.clone()));

        let notes = self.site.journal.notes(name).await?;
        let (void, wanted): (Vec<_>, Vec<_>) = removals
            .into_iter()
            .partition(|removal| removal.is_void(&notes));

        for together in void.chunks(LINES) {
            let mut step = self.step().await;
            for removal in together {
                let image = image_of(removal);
                let record = step.get(&image);
                if record.state.target == Target::Removed {
                    let void_use = removal.uses.iter().map(|running| running.used.at).max();
                    step.set(&image, Record { void_use, ..record });
                }
            }
            step.save().await?;
        }
        Ok(wanted.iter().map(image_of).collect())
    }

    /// Ends the removal or deletion of these images, if `is_meant`. Returns those that are to be copied.
    pub(super) async fn want_again(
        &self,
        images: &[ImageKey],
        is_meant: impl Fn(&Record) -> bool,
    ) -> Result<Vec<Key>, RegistryError> {
        let mut absent = Vec::new();
        for together in images.chunks(LINES) {
            let mut step = self.step().await;
            let mut meant: Vec<&ImageKey> = together.iter().collect();
            meant.retain(|it| is_meant(&step.get(it)));
            for (image, link) in meant.iter().zip(self.read_links(&meant).await?) {
                let record = step.get(image);
                if link.is_none() {
                    step.set(image, record.without_link(Target::Lost));
                    absent.push(image.1.clone());
                } else if let (Some(digest), None) = (image.1.digest(), record.digest()) {
                    step.set(image, record.with_link(digest));
                }
            }
            step.save().await?;
        }
        Ok(absent)
    }

    /// A peer offers its tags again in a comparison. It may have a manifest only under a tag, so those are asked for.
    async fn ask_peers(&self, name: &Name, absent: &[Key]) -> Result<(), RegistryError> {
        for inbox in self
            .inboxes
            .iter()
            .filter(|it| it.peer.rules.of_local(name).is_some())
        {
            for key in absent {
                if let Key::Manifest(digest) = key {
                    let file = wanted::file(&inbox.peer.name, name, digest)?;
                    let wanted = &self.site.read_through.wanted;
                    wanted.add(self.backend(), file).await;
                } else {
                    inbox.compare_again.notify_one();
                }
            }
        }
        Ok(())
    }

    /// Records until when the peer keeps its tags because of a use. A tag that is on its way has no record yet.
    pub(crate) async fn record_kept_tags(&self, inbox: &Inbox) -> Result<(), RegistryError> {
        if inbox.kept.lock().is_empty() {
            return Ok(());
        }
        let (mut step, peer) = (self.step().await, &inbox.peer.name);
        inbox.kept.lock().retain(|image, until| {
            let mut record = step.get(image);
            if record.state.target == Target::Lost && record.written.is_none() {
                return inbox.queue.lock().is_copying(image);
            }
            record.kept.remove(peer);
            record.kept.extend(until.map(|it| (peer.clone(), it)));
            step.set(image, record);
            false
        });
        step.save().await
    }
}
