//! The leader's work for one peer:
//!
//! ```text
//! feed or listing ──▶ inbox ──▶ copies, side by side ──▶ the writer writes the tags
//! ```

mod by_digest;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_upstream::PullError;
use roadstead_util::Backoff;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::copy::CopyError;
use crate::feed::{CHANGES, FeedError, FeedPage};
use crate::inbox::{Inbox, Stage, Work};
use crate::offer::{Offer, Offered};
use crate::record::{Key, Record, now};
use crate::status::SourceKind;
use crate::writer::{Prepared, ReplicationWriter};

/// Between two listings, a Roadstead is asked this often whether it has a feed by now.
const ROADSTEAD_PROBE: Duration = Duration::from_secs(5);
/// The same for any other registry.
const OTHER_PROBE: Duration = Duration::from_mins(1);

/// Pauses after a failure. They stay short, since only a retry shows that the peer is back.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// A peer that has never shown a feed is listed after so many server errors at its path.
const PROBES: u32 = 3;

/// Between requests to a feed: a burst of pushes then shares a page.
const PACE: Duration = Duration::from_millis(50);

/// The same for a feed that has had more pages in a row than twice `maxrecords` would fill.
const ENDLESS_PACE: Duration = Duration::from_secs(1);

/// A feed is read anew this often while images are left out for lack of room.
const REFUSED_AGAIN: Duration = Duration::from_mins(10);

/// The most repositories of a feed that are counted. Their names take some megabytes.
const COUNTED: usize = 100_000;

/// Changes that share the writes of their records.
const BATCH: usize = 32;

/// Interval of retries, deletions and the status.
const TICK: Duration = Duration::from_millis(500);

/// A long queue is searched for the backlog less often, so that this takes a small share of the time.
const BACKLOG_SHARE: u32 = 20;

/// Runs all loops that replicate from one peer. Never returns.
pub(crate) async fn pull(writer: Arc<ReplicationWriter>, inbox: Arc<Inbox>) {
    let (sender, mut receiver) = mpsc::channel(BATCH);
    let applying = async {
        let mut batch = Vec::new();
        while receiver.recv_many(&mut batch, BATCH).await > 0 {
            writer.apply(&inbox, std::mem::take(&mut batch)).await;
        }
    };

    tokio::join!(
        Box::pin(find_changes(&inbox)),
        Box::pin(copy(&inbox, sender)),
        Box::pin(by_digest::follow(&writer, &inbox)),
        Box::pin(applying),
        Box::pin(tend(&writer, &inbox))
    );
}

/// Fills the inbox with the peer's changes: from its feed if it has one, and from listings otherwise. Never returns.
async fn find_changes(inbox: &Inbox) {
    let settings = &inbox.peer.settings;
    let mut retries = RETRIES;
    let mut failures = 0;
    let mut relisting = Backoff::new(Duration::from_secs(1), settings.listing_interval());
    let mut position = FeedPosition::new(inbox);
    let mut had_feed = false;

    loop {
        if position.began.elapsed() > settings.comparison_interval() {
            position = FeedPosition::new(inbox);
        }

        let read = tokio::select! {
            read = position.read(inbox) => read,
            () = inbox.compare_again.notified() => {
                position = FeedPosition::new(inbox);
                continue;
            }
        };
        let Err(error) = read else {
            retries = RETRIES;
            failures = 0;
            had_feed = true;
            continue;
        };

        failures += 1;
        let pause = if error.means_no_feed(inbox.source(), failures <= PROBES) {
            inbox.resume_copies();
            position = FeedPosition::new(inbox);

            let is_listing_complete = Box::pin(list(inbox)).await;
            if is_listing_complete {
                relisting.reset();
                tokio::select! {
                    () = sleep(settings.listing_interval()) => {}
                    () = inbox.compare_again.notified() => {}
                    () = feed_appears(inbox, had_feed) => {}
                }
                continue;
            }
            relisting.next_delay()
        } else {
            inbox.pause_copies();
            inbox.failed(error.to_string());
            retries.next_delay()
        };

        let is_comparison_requested = timeout(pause, inbox.compare_again.notified()).await.is_ok();
        if is_comparison_requested {
            position = FeedPosition::new(inbox);
        }
    }
}

/// Waits until a listed peer has a feed. It lacks one while it is read-only, or until it gets the section `replication`.
async fn feed_appears(inbox: &Inbox, had_feed: bool) {
    let is_roadstead = had_feed || inbox.source() == SourceKind::ListedRoadstead;
    let pause = if is_roadstead {
        ROADSTEAD_PROBE
    } else {
        OTHER_PROBE
    };

    loop {
        sleep(pause).await;
        if inbox.peer.reporting_site().await.is_some() {
            return;
        }
    }
}

/// Returns whether the listing was complete.
async fn list(inbox: &Inbox) -> bool {
    crate::listed_offers::list(inbox).await;

    let mut is_complete = false;
    inbox.report(|status| {
        is_complete = status.error.is_none();
        if is_complete {
            status.compared = Some(now());
        }
    });
    is_complete
}

struct FeedPosition {
    cursor: String,
    /// When this comparison began to read the feed from its first record.
    began: Instant,
    is_compared: bool,
    /// The repositories of all changes that this comparison has read.
    repositories: HashSet<Name>,
    /// Pages since the last one that ended the feed.
    pages: usize,
}

impl FeedPosition {
    /// Begins a comparison.
    fn new(inbox: &Inbox) -> Self {
        *inbox.refusal.lock() = None;
        Self {
            pages: 0,
            cursor: String::new(),
            began: Instant::now(),
            is_compared: false,
            repositories: HashSet::new(),
        }
    }

    /// Reads the next page, and offers its changes to the inbox.
    async fn read(&mut self, inbox: &Inbox) -> Result<(), FeedError> {
        let peer = &inbox.peer;
        let site = &inbox.site;

        let asked = now();
        let mut page = peer.feed_page(&self.cursor).await?;
        if page.id == site.records.table().head.id {
            return Err(FeedError::ThisSite);
        }
        if page.site == site.settings.site {
            return Err(FeedError::SameName(page.site));
        }

        inbox.pause_copies();
        for change in std::mem::take(&mut page.changes) {
            if self.repositories.len() < COUNTED {
                self.repositories.insert(change.repository.clone());
            }
            inbox.offer_use(&change);

            let record = Record {
                subject: change.subject,
                listed: change.listed,
                pushed: change.pushed,
                ..Record::new(change.state)
            };
            let has_wrong_digest = match (&change.reference, record.digest()) {
                (Key::Manifest(named), Some(recorded)) => named != recorded,
                _ => false,
            };
            if !has_wrong_digest {
                inbox.offer(Offer {
                    remote: change.repository,
                    key: change.reference,
                    change: Offered::Recorded(Box::new(record)),
                });
            }
        }

        self.advance(inbox, &page, asked).await;
        Ok(())
    }

    /// Moves on to the next page, once that is due.
    async fn advance(&mut self, inbox: &Inbox, page: &FeedPage, asked: Timestamp) {
        self.pages = if page.more { self.pages + 1 } else { 0 };
        let is_endless = self.pages > 10 + inbox.site.settings.max_records / (CHANGES / 2);
        if is_endless {
            inbox.refuse(|| {
                format!(
                    "the peer's list of changes has not ended after {} pages of images",
                    self.pages
                )
            });
        }

        self.cursor.clone_from(&page.cursor);
        let knows_all = !page.more && page.behind.is_some() && self.repositories.len() < COUNTED;
        let shown = knows_all.then_some(&self.repositories);
        let advice = inbox.peer.rules.advice(shown);
        inbox.report(|status| {
            status.source = SourceKind::Feed;
            status.notice = advice;
        });
        inbox.answered();

        if page.more {
            if is_endless {
                inbox.resume_copies();
                sleep(ENDLESS_PACE).await;
            }
            return inbox.wait_for_room().await;
        }

        // Read the feed anew if this site's rights at the peer have changed, or to retry the images that found no room.
        let peer_count = page.repositories.map(|count| count.min(COUNTED));
        let has_other_rights = peer_count.is_some_and(|count| count != self.repositories.len());
        if has_other_rights
            || (self.began.elapsed() > REFUSED_AGAIN && inbox.refusal.lock().is_some())
        {
            *self = Self::new(inbox);
            return;
        }

        if let Some(behind) = page.behind {
            let answered = asked.plus(Duration::from_millis(page.waited)).min(now());
            inbox.reached_end(answered.minus(Duration::from_millis(behind)).into());
            if !self.is_compared {
                self.is_compared = true;
                inbox.report(|status| status.compared = Some(now()));
            }
        }

        inbox.resume_copies();
        sleep(PACE).await;
    }
}

/// Starts copies while there are slots for them.
async fn copy(inbox: &Arc<Inbox>, sender: mpsc::Sender<Prepared>) {
    let backend = &inbox.site.content.backend;
    let mut running = JoinSet::new();

    loop {
        while !inbox.is_paused.load(Ordering::Relaxed) && !backend.is_read_only() {
            let Some(work) = inbox.queue.lock().next(running.len()) else {
                break;
            };

            let inbox = Arc::clone(inbox);
            let sender = sender.clone();
            running.spawn(async move {
                match Box::pin(prepare(&inbox, &work)).await {
                    Ok(Ok(prepared)) => drop(sender.send(prepared).await),
                    Ok(Err(stage)) => inbox.finish(&work, stage),
                    Err(error) => inbox.fail(&work, &error.to_string()),
                }
            });
        }

        tokio::select! {
            Some(_ended) = running.join_next() => {}
            () = inbox.has_work.notified() => {}
        }
    }
}

/// Copies all but the image's own manifest, if the decision needs the image.
///
/// `Ok(Err(stage))` means that there is nothing to write: the offer moves to that stage, or ends if it is `None`.
async fn prepare(inbox: &Inbox, work: &Work) -> Result<Result<Prepared, Option<Stage>>, CopyError> {
    let site = &inbox.site;
    let (name, key) = &work.image;

    // A signature or other referrer waits until its subject is here.
    if let Some(subject) = &work.needs
        && !site.has_manifest(name, subject).await?
    {
        return Ok(Err(Some(Stage::Parked)));
    }

    let decision = inbox.decide(&work.image, &work.offer, &site.records.get(name, key));
    let mut prepared = Prepared {
        work: work.clone(),
        image: None,
    };
    if let Some(digest) = work.offer.digest()
        && work.needs_image(&decision)
    {
        let remote = work.offer.remote.clone();
        let from = inbox.peer.repository(remote, name.clone());
        let image = match site.copier.parts(&from, digest).await {
            // The peer's garbage collection has removed it, and its next comparison records that.
            Err(CopyError::Peer(PullError::NotFound)) if key.tag().is_none() => {
                return Ok(Err(None));
            }
            image => image?,
        };
        inbox.report(|status| {
            status.copied_bytes = status.copied_bytes.saturating_add(image.downloaded);
        });
        prepared.image = Some(image);
    }
    Ok(Ok(prepared))
}

/// Retries failed copies, follows deletions, and keeps the status current.
async fn tend(writer: &ReplicationWriter, inbox: &Inbox) {
    // The number of deletions that the deletion limit holds; unknown at first.
    let mut held = None;
    let board = &inbox.site.status;
    let peer = &inbox.peer.name;
    let former = board.look(|status| status.backlog(peer).clone());
    let mut backlog_due = Instant::now();

    loop {
        sleep(TICK).await;
        // The error needs no handling here: a failed write of the records ends the leadership.
        let _failed = Box::pin(writer.record_kept_tags(inbox)).await;

        let (counts, has_offers) = {
            let mut queue = inbox.queue.lock();
            queue.retry(Some(Instant::now()));
            (queue.counts(), queue.offered_until.is_some())
        };
        inbox.has_work.notify_one();

        let began = Instant::now();
        if began >= backlog_due {
            board.set_backlog(peer, inbox.backlog(&former));
            backlog_due = began + began.elapsed() * BACKLOG_SHARE;
        }
        inbox.report(|status| {
            status.backlog = counts.backlog;
            status.failing = counts.failing;
            status.complete = status.complete.max(counts.complete);
            if has_offers && counts.failing == 0 {
                status.failures.clear();
            }
        });

        // Wait until all offers are decided, so that the deletion limit counts a burst of deletions as a whole.
        let is_settled = !counts.has_undecided && !inbox.is_paused.load(Ordering::Relaxed);
        let is_due = match held {
            None => counts.deleting > 0 || counts.complete.is_some(),
            Some(0) if counts.complete.is_some() && inbox.has_new_rules() => true,
            Some(held) => counts.deleting != held || inbox.confirmed.load(Ordering::Relaxed) > 0,
        };
        if is_settled
            && is_due
            && !writer.backend().is_read_only()
            && let Ok(count) = Box::pin(writer.follow_deletions(inbox)).await
        {
            held = Some(count as u64);
            inbox.report(|status| status.held_deletions = count as u64);
        }
    }
}
