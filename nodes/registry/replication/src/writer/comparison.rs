//! Compares all links with their records. It finds what no node has reported: images from before the section `replication`, pushes
//! that a crash interrupted, lost links, backups, and the work of other programs.
//!
//! A bucket lists the checksum of each link, so unchanged tags cost only listings.

use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, SystemTime};

use futures::future::try_join_all;
use futures::{StreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_images::RepositoryNames;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::{TagEntry, read_revisions, read_tags};
use roadstead_storage_driver::{Optional as _, StoreError, layout};

use super::{AT_ONCE, LINES, ReplicationWriter, Step};
use crate::record::{ImageKey, Key, Record, now};
use crate::version::{LONGEST_HISTORY, State, Target};

/// Repositories that are listed at a time. That is the comparison's share of the store's requests.
const REPOSITORIES_AT_ONCE: usize = 4;

/// The clocks of a node and of the store differ by less.
const CLOCK_ERROR: Duration = Duration::from_mins(1);

/// A link that differed from its record.
struct Difference {
    image: ImageKey,
    link: Option<Digest>,
    time: Timestamp,
    /// By the journal.
    pushed: Option<Timestamp>,
    subject: Option<Digest>,
    /// See [`ReplicationWriter::seeded_history`].
    history: usize,
    /// The records had this serial before the link was listed.
    serial: u64,
}

/// A link with its digest and its time.
type ListedLink = (Key, Option<Digest>, Option<SystemTime>);

impl ReplicationWriter {
    /// A repository that fails does not keep the others from being compared.
    pub(crate) async fn compare(&self) -> Result<(), RegistryError> {
        // A tag whose deletion was interrupted would count as lost, and return from a peer.
        Box::pin(self.site.content.interrupted_changes().complete()).await;

        let backend = self.backend();
        let mut names = BTreeSet::from_iter(self.site.records.table().names());
        let mut listed = RepositoryNames::new(None, "");
        let filter = |name: &Name| !backend.is_mirrored(name);
        while let Some(name) = listed.next(&*backend.store, &filter).await? {
            names.insert(name);
        }
        let repositories = stream::iter(names).map(|name| self.differences(name));
        let mut repositories = repositories.buffer_unordered(REPOSITORIES_AT_ONCE);
        let (mut found, mut result) = (Vec::new(), Ok(()));
        while let Some(differences) = repositories.next().await {
            match differences {
                Ok(differences) => found.extend(differences),
                Err(error) => result = Err(error),
            }
            if found.len() >= LINES {
                self.record_differences(&std::mem::take(&mut found)).await?;
            }
        }
        self.record_differences(&found).await?;
        result?;
        let mut step = self.step().await;
        step.head.is_compared = true;
        step.save().await
    }

    /// The tags, the manifests without a tag, and the recorded links that are absent.
    async fn links(&self, name: &Name) -> Result<Vec<ListedLink>, RegistryError> {
        let (records, store) = (&self.site.records, &*self.backend().store);
        let manifests = read_revisions(store, name).await?;
        let tags = read_tags(store, name).await?;
        let tags = tags.into_iter().filter_map(TagEntry::valid);
        let tags = tags.map(|(tag, digest, time)| (Key::Tag(tag), Some(digest), time));
        let mut links: Vec<_> = tags.collect();
        let mut absent = BTreeSet::from_iter(records.table().keys(name));
        let tagged: HashSet<&Digest> = links.iter().filter_map(|it| it.1.as_ref()).collect();
        let manifests = manifests.into_iter().filter_map(|(digest, time)| {
            let key = Key::Manifest(digest.clone());
            (absent.contains(&key) || !tagged.contains(&digest)).then_some((
                key,
                Some(digest),
                time,
            ))
        });
        let manifests: Vec<_> = manifests.collect();
        links.splice(..0, manifests);
        for (key, ..) in &links {
            absent.remove(key);
        }
        links.extend(absent.into_iter().map(|key| (key, None, None)));
        Ok(links)
    }

    async fn differences(&self, name: Name) -> Result<Vec<Difference>, RegistryError> {
        let records = &self.site.records;
        let serial = records.table().head.serial;
        let links = self.links(&name).await?;
        let (mut differences, mut deleted) = (Vec::new(), Vec::new());
        for (at, (key, link, time)) in links.into_iter().enumerate() {
            let (record, time) = (
                records.get(&name, &key),
                time.map_or_else(now, Timestamp::from),
            );
            // Release 1.0.0 left these links to the collection. Others had a tag or an index. A younger one is from a push.
            if record.is_followed_deletion() && Some(time) <= record.written && key.tag().is_none()
            {
                deleted.extend(link.clone());
            }
            let is_equal = record.intention.is_none() && record.digest() == link.as_ref();
            if !is_equal && record.clone().reconcile(&key, link.as_ref(), "", 0) != record {
                differences.push(Difference {
                    image: (name.clone(), key),
                    link,
                    time,
                    pushed: None,
                    subject: None,
                    history: 0,
                    serial,
                });
            }
            if at % LINES == 0 {
                tokio::task::yield_now().await;
            }
        }
        Box::pin(self.finish_deletions(&name, deleted)).await?;
        if !differences.is_empty() {
            let history = Box::pin(self.site.journal.push_times(&name, None)).await;
            for it in &mut differences {
                let tag = it.image.1.tag().zip(it.link.as_ref());
                let entry = tag.and_then(|(tag, link)| history.entry_of(tag, link, it.time.into()));
                it.pushed = entry.map(|entry| entry.pushed.unwrap_or(entry.at));
            }
        }
        for together in differences.chunks_mut(AT_ONCE) {
            try_join_all(together.iter_mut().map(|it| self.read_details(it))).await?;
        }
        Ok(differences)
    }

    /// Whether this is a tag without a record at a site whose storage may have begun as a copy of a peer's: the site
    /// pulls, and still has its first log.
    fn may_be_seeded(&self, (name, key): &ImageKey) -> bool {
        let (table, mut peers) = (self.site.records.table(), self.site.peers.iter());
        key.tag().is_some()
            && table.head.first == 1
            && table.serial_of(name, key) == 0
            && peers.any(|it| !it.settings.pull.is_empty())
    }

    /// The number of images that such a tag has had; 0 for other links.
    pub(super) async fn seeded_history(
        &self,
        image: &ImageKey,
        link: Option<&Digest>,
    ) -> Result<usize, StoreError> {
        let Some(tag) = image
            .1
            .tag()
            .filter(|_| link.is_some() && self.may_be_seeded(image))
        else {
            return Ok(0);
        };
        let history = layout::tag_indexes(&image.0, tag).join(Algorithm::CANONICAL.as_str())?;
        let listed = self
            .backend()
            .store
            .list(&history, None, LONGEST_HISTORY)
            .await;
        Ok(listed.optional()?.map_or(0, |it| it.len()))
    }

    async fn read_details(&self, difference: &mut Difference) -> Result<(), RegistryError> {
        difference.history = self
            .seeded_history(&difference.image, difference.link.as_ref())
            .await?;
        if let (Key::Manifest(_), Some(digest)) = (&difference.image.1, &difference.link) {
            let reader = &self.site.content.manifests.reader;
            let found = reader.references(digest).await?;
            difference.subject = found.and_then(|it| it.subjects.into_iter().next());
        }
        Ok(())
    }

    async fn record_differences(&self, differences: &[Difference]) -> Result<(), RegistryError> {
        // A pending change tells a client's deletion from a lost link.
        if !differences.is_empty() {
            Box::pin(self.record_pending()).await?;
        }
        let mut has_lost = false;
        for together in differences.chunks(LINES) {
            let mut step = self.step().await;
            for difference in together {
                let image = &difference.image;
                // A later record may be from a later look at the link, or only have a new pull.
                let serial = self.site.records.table().serial_of(&image.0, &image.1);
                if serial > difference.serial && self.read_link(image).await? != difference.link {
                    continue;
                }
                let (link, time) = (difference.link.as_ref(), difference.time);
                has_lost |= step.record_if_restored(image, link).await?;
                step.record_if_seeded(image, link, time, difference.history);
                let mut record = step.reconcile(image, link, time);
                has_lost |= record.state.target == Target::Lost;
                if difference.subject.is_some() {
                    record.subject.clone_from(&difference.subject);
                    step.set(image, record);
                } else if difference.pushed.is_some_and(|it| it < record.push_time()) {
                    record.pushed = difference.pushed;
                    step.set(image, record);
                }
            }
            step.save().await?;
        }
        for inbox in self.inboxes.iter().filter(|_| has_lost) {
            inbox.compare_again.notify_one();
        }
        Ok(())
    }
}

impl Step<'_> {
    pub(super) fn record_if_seeded(
        &mut self,
        image: &ImageKey,
        link: Option<&Digest>,
        time: Timestamp,
        history: usize,
    ) {
        if let Some(digest) = link
            && !self.changes.contains_key(image)
            && self.writer.may_be_seeded(image)
        {
            let state = State::seeded(digest.clone(), &self.writer.id, time.0, history);
            self.set(image, Record::new(state));
        }
    }

    /// A link from a backup is no new push: its state has seen nothing, so the peers keep their image or their deletion,
    /// and this site takes that. Returns whether the link is such a one.
    pub(super) async fn record_if_restored(
        &mut self,
        image: &ImageKey,
        link: Option<&Digest>,
    ) -> Result<bool, RegistryError> {
        let (writer, name, record) = (self.writer, &image.0, self.get(image).fulfilled(link));
        let (Key::Tag(tag), Some(found)) = (&image.1, link) else {
            return Ok(false);
        };
        if record.digest() == link || record == Record::blank() {
            return Ok(false);
        }
        let time = writer.backend().store.modified(&image.1.link(name)).await?;
        let time = time.map_or_else(now, Timestamp::from);
        let changed = record.written.unwrap_or(Timestamp(record.state.time));
        let history = Box::pin(writer.site.journal.push_times(name, Some(tag))).await;
        let last = history.of(&image.1.reference()).last();
        let is_pushed = last.is_some_and(|it| it.new.as_ref() == link && changed < it.at);
        // A copy gives the link a new time, but before the registry starts. A later one may be of a push that is under way.
        let was_here = self.get(&(name.clone(), Key::Manifest(found.clone()))) != Record::blank();
        let is_old = time.plus(CLOCK_ERROR) < changed || (was_here && time <= writer.began);
        if is_pushed || !is_old {
            return Ok(false);
        }
        tracing::warn!(image = %image.1.in_repository(name), %found, recorded = record.digest().map(Digest::as_str), "replication: the storage has an earlier image of this tag, as after the restoration of a backup; peers keep the later one");
        // Any version would win against a deletion.
        let mut state = match record.state.target {
            Target::Image(_) | Target::Lost => State::restored(found.clone(), &writer.id, time.0),
            Target::Deleted | Target::Removed => State::unversioned(found.clone(), time.0),
        };
        state.change.is_found = true;
        let pushed = history.last_push(tag, found);
        self.set(
            image,
            Record {
                pushed,
                ..record.successor(state)
            },
        );
        Ok(true)
    }
}
