//! The differences between one peer and this site. They are only in memory: a new leader finds them again.

mod awaited;
mod queue;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::ManifestKey;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::deletion_limit::fingerprint;
use crate::feed::FeedChange;
use crate::offer::{Offer, Offered};
use crate::peer::Peer;
use crate::record::{ImageKey, Key, Record, now};
use crate::rules::TagChoice;
use crate::site::Replication;
use crate::status::{PeerStatus, SourceKind};
use crate::version::{Decision, Policy, State, Target};
pub(crate) use queue::{Queue, Stage, Work};

/// Half of it has room for two pages of a feed.
const LEAST_CAPACITY: usize = 5000;

const ROOM_POLL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) peer: Arc<Peer>,
    pub(crate) site: Arc<Replication>,
    writer: String,
    /// The [`fingerprint`] of its rules.
    pub(crate) rules: String,
    pub(crate) queue: Mutex<Queue>,
    /// There may be work in the queue.
    pub(crate) has_work: Notify,
    /// Everything is to be offered again.
    pub(crate) compare_again: Notify,
    /// No copy begins: the feed fails, or has further pages.
    pub(crate) is_paused: AtomicBool,
    /// The deletions that waited when an operator confirmed them; else 0.
    pub(crate) confirmed: AtomicU64,
    /// Why offers of the present comparison were left out.
    pub(crate) refusal: Mutex<Option<String>>,
    /// Immutable or reverted tags that an operator lets the peer replace.
    pub(crate) accepted: Mutex<HashSet<ImageKey>>,
    /// The values of [`FeedChange::kept`] that the records lack.
    pub(crate) kept: Mutex<HashMap<ImageKey, Option<Timestamp>>>,
    /// Until a comparison is complete: whether all of the peer's tags in a repository have reached the queue.
    offered_repositories: Mutex<BTreeMap<Name, bool>>,
}

impl Inbox {
    pub(crate) fn new(site: &Arc<Replication>, peer: &Arc<Peer>, writer: &str) -> Self {
        Self {
            peer: Arc::clone(peer),
            site: Arc::clone(site),
            writer: writer.to_owned(),
            rules: fingerprint(&peer.settings),
            queue: Mutex::default(),
            has_work: Notify::new(),
            compare_again: Notify::new(),
            is_paused: AtomicBool::new(false),
            confirmed: AtomicU64::new(0),
            refusal: Mutex::default(),
            accepted: Mutex::default(),
            kept: Mutex::default(),
            offered_repositories: Mutex::default(),
        }
    }

    pub(crate) fn report(&self, change: impl FnOnce(&mut PeerStatus)) {
        self.site.status.update(&self.peer.name, change);
    }

    /// Whether the peer's earlier deletions were decided under other rules.
    pub(crate) fn has_new_rules(&self) -> bool {
        let table = self.site.records.table();
        let deletion_limit = table.head.brakes.get(&self.peer.name);
        deletion_limit.is_none_or(|it| it.rules != self.rules)
    }

    pub(crate) fn source(&self) -> SourceKind {
        let known = self.site.status.update(&self.peer.name, |it| it.source);
        known.unwrap_or_default()
    }

    /// Adds the peer's pulls and marks to those of this site, whatever becomes of the change itself. Costs no request.
    pub(crate) fn offer_use(&self, change: &FeedChange) {
        let Some(selection) = self.peer.rules.of_remote(&change.repository) else {
            return;
        };
        let (site, image) = (&self.site, (selection.local, change.reference.clone()));
        if let Some(digest) = change.state.digest() {
            let key = ManifestKey::of(&image.0, digest);
            site.content.pulls.record_at_peer(key, change.used);
        }
        let recorded = site
            .records
            .get(&image.0, &image.1)
            .kept
            .remove(&self.peer.name);
        let mut kept = self.kept.lock();
        if recorded == change.kept {
            kept.remove(&image);
        } else if kept.len() < site.settings.max_records {
            kept.insert(image, change.kept);
        }
    }

    /// Queues a state of the peer if the rules select it and it differs from the record. Costs no request.
    pub(crate) fn offer(&self, offer: Offer) {
        let Some(selection) = self.peer.rules.of_remote(&offer.remote) else {
            return;
        };
        let needs_subject = match (&offer.key, &offer.change) {
            (Key::Tag(tag), _) => match selection.tag(tag) {
                TagChoice::Skip => return,
                TagChoice::Take => false,
                // It names its own image, so it is an ordinary tag.
                TagChoice::WithSubject(subject) if offer.digest() == Some(&subject) => return,
                TagChoice::WithSubject(_) => true,
            },
            (_, Offered::Recorded(_)) if !selection.has_all_tags() && offer.digest().is_some() => {
                if offer.subject().is_none() {
                    return;
                }
                true
            }
            _ => false,
        };
        let (records, image) = (&self.site.records, (selection.local, offer.key.clone()));
        if offer.digest().is_some() {
            records.table_mut().mark_offered(&image.0, &image.1);
        }
        let record = records.get(&image.0, &image.1);
        if self.decide(&image, &offer, &record) == Decision::Keep {
            self.queue.lock().remove(&image);
            self.settled(&image);
        } else {
            self.add(image, offer, needs_subject, record != Record::blank());
        }
    }

    pub(crate) fn decide(&self, image: &ImageKey, offer: &Offer, record: &Record) -> Decision {
        let (selection, tag) = (self.peer.rules.of_local(&image.0), image.1.tag());
        let tags = &self.site.content.tags;
        let policy = Policy {
            follow_deletions: selection.is_some_and(|it| it.follows_deletion(tag)),
            immutable: tag.is_some_and(|tag| tags.is_protected(&image.0, tag)),
        };
        let decision = offer.decide(record, policy, (&*self.peer, &self.writer));
        if decision != Decision::Blocked || !self.accepted.lock().contains(image) {
            return decision;
        }
        let both = [Some(&record.state), offer.state()].into_iter().flatten();
        let target = offer
            .digest()
            .cloned()
            .map_or(Target::Deleted, Target::Image);
        let winner = State::new(target, &self.writer, now().0, both);
        match (offer.digest(), record.digest().cloned()) {
            (Some(_), Some(loser)) => Decision::Lose { winner, loser },
            _ => Decision::Delete(winner),
        }
    }

    /// Ends the work on an offer; `None` if nothing is left to do.
    pub(crate) fn finish(&self, work: &Work, stage: Option<Stage>) {
        let is_current = self.queue.lock().finish(work, stage);
        if is_current && stage.is_none() {
            self.settled(&work.image);
        } else if is_current && stage != Some(Stage::Queued) {
            self.report(|it| it.image_settled(&work.image.1.in_repository(&work.image.0)));
        }
        self.has_work.notify_one();
    }

    fn settled(&self, image: &ImageKey) {
        self.accepted.lock().remove(image);
        let (name, key) = image;
        self.report(|status| {
            if !status.failures.is_empty() {
                status.image_settled(&key.in_repository(name));
            }
            let conflicts = &mut status.conflicts;
            conflicts
                .retain(|it| !(it.waits && it.repository == *name && Some(&it.tag) == key.tag()));
        });
    }

    /// The offer is tried again, after a pause that grows.
    pub(crate) fn fail(&self, work: &Work, error: &str) {
        let (peer, image) = (&self.peer.name, work.image.1.in_repository(&work.image.0));
        let mut queue = self.queue.lock();
        if queue.finish(work, Some(Stage::Failed(Instant::now()))) {
            if queue.failures(&work.image) == 1 {
                tracing::warn!(%peer, %image, error, "replication: could not copy a change from a peer, and keeps trying");
            }
            self.report(|status| status.image_failed(&image, error, now()));
        }
        self.has_work.notify_one();
    }

    /// Decides a conflict again. Returns whether the tag has one.
    pub(crate) fn reconsider(&self, image: &ImageKey) -> bool {
        let is_found = self
            .queue
            .lock()
            .requeue(image, |it| it == Stage::Conflicting);
        if is_found {
            self.has_work.notify_one();
        }
        is_found
    }

    /// All that the peer had at this time has been offered.
    pub(crate) fn reached_end(&self, as_of: SystemTime) {
        let is_complete = self.refusal.lock().is_none();
        if is_complete {
            let mut queue = self.queue.lock();
            queue.offered_until = queue.offered_until.max(Some(as_of.into()));
            self.offered_repositories.lock().clear();
        }
        self.answered();
    }

    pub(crate) fn answered(&self) {
        let refusal = self.refusal.lock().clone();
        if let Some(refusal) = refusal {
            return self.failed(refusal);
        }
        let mut has_failed = false;
        self.report(|status| {
            has_failed = status.error.is_some();
            status.answered(now());
        });
        if has_failed {
            tracing::debug!(target: "recovery", "catching up with a peer after an outage");
            tracing::info!(peer = %self.peer.name, "replication: the peer works again");
            self.queue.lock().retry(None);
            self.has_work.notify_one();
        }
    }

    /// The status shows it until the peer works again.
    pub(crate) fn failed(&self, error: String) {
        self.report(|status| {
            if status.error.is_none() {
                tracing::warn!(peer = %self.peer.name, error, "replication: could not compare with a peer, and keeps trying");
            }
            status.error = Some(error);
        });
    }

    /// Has everything offered again, and retries the failed copies.
    pub(crate) fn compare_now(&self) {
        self.queue.lock().retry(None);
        self.has_work.notify_one();
        self.compare_again.notify_one();
    }

    /// Lets no further copy begin. Running copies finish.
    pub(crate) fn pause_copies(&self) {
        self.set_paused(true);
    }

    pub(crate) fn resume_copies(&self) {
        self.set_paused(false);
    }

    fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
        self.has_work.notify_one();
    }

    /// The offers that may be in the queue. One takes thrice the memory of a record.
    fn capacity(&self) -> usize {
        LEAST_CAPACITY.max(self.site.settings.max_records / 10)
    }

    /// Lets copies run until the backlog fills less than half of the queue. The rest is for offers that fail or wait.
    pub(crate) async fn wait_for_room(&self) {
        let half = self.capacity() / 2;
        let is_full = || {
            let queue = self.queue.lock();
            let counts = (queue.len() >= half).then(|| queue.counts());
            counts.is_some_and(|it| it.backlog - it.failing >= half as u64)
        };
        while is_full() {
            self.resume_copies();
            sleep(ROOM_POLL).await;
        }
    }

    /// Queues an offer, unless it would take more memory than `maxrecords` allows.
    fn add(&self, image: ImageKey, offer: Offer, needs_subject: bool, is_recorded: bool) {
        let (records, most) = (
            self.site.records.table().len(),
            self.site.settings.max_records,
        );
        let mut queue = self.queue.lock();
        let is_new = queue.offer(&image).is_none();
        if is_new && queue.len() >= self.capacity() {
            self.refuse(|| format!("{} of the peer's images fail or wait", self.capacity()));
        } else if is_new && !is_recorded && records + queue.len() >= most {
            self.refuse(|| format!("with the peer's images, this site would have more than {most} tags and untagged manifests"));
        } else {
            queue.add(image, offer, needs_subject);
            self.has_work.notify_one();
            return;
        }
        if image.1.tag().is_some() {
            self.set_offered(&image.0, false);
        }
    }

    /// The peer counts as failing, and its state as incomplete, until it is compared anew.
    pub(crate) fn refuse(&self, cause: impl FnOnce() -> String) {
        self.refusal.lock().get_or_insert_with(|| {
            format!(
                "{}, so further ones are not copied; narrow the rules or the login's rights, or raise \
                 replication.maxrecords, which bounds the memory",
                cause()
            )
        });
    }
}
