//! The feed: the records in the order of their changes, which peers long-poll at any node.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_config::Config;
use roadstead_journal::{Activity, ActivityWatch};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::{ManifestKey, ManifestUse};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_upstream::PullError;
use roadstead_util::millis;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::peer::{Peer, STAY};
use crate::record::{Key, Listed, Record, StoredUse, is_unused, now};
use crate::records::Table;
use crate::site::Replication;
use crate::status::{PeerStatus, SourceKind};
use crate::version::{State, Target};

/// Below `/v2/`.
pub const PATH: &str = "_roadstead/replication/changes";

/// A page has a thousand changes of some hundred bytes each.
const PAGE_LIMIT: usize = 16 << 20;

/// An idle feed answers this often, so that the peer's lag stays small.
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// A node that does not lead reads the log this often while a peer waits; less often at a quiet site.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Changes in a page, and records that are looked at for it.
pub(crate) const CHANGES: usize = 1000;
const EXAMINED: usize = 10_000;

/// A command waits this long for a peer that still compares its links, or records pushes.
const RECORDED_WITHIN: Duration = Duration::from_secs(30);

/// The time for which retention keeps a restored tag, at all sites.
pub fn restoration_stay(config: &Config) -> Duration {
    match &config.retention {
        Some(retention) if !retention.in_use.is_zero() => retention.in_use,
        _ => STAY,
    }
}

/// One response of the feed. Its JSON is frozen, since sites may run different releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    pub(crate) site: String,
    /// Empty until a node has led.
    pub(crate) id: String,
    /// The value of `after` for the next page.
    pub(crate) cursor: String,
    pub(crate) more: bool,
    /// Milliseconds from the request to this page.
    pub(crate) waited: u64,
    /// Milliseconds by which the records are behind the pushes. `None` until the leader has compared all links.
    pub(crate) behind: Option<u64>,
    pub(crate) changes: Vec<FeedChange>,
    /// After an idle wait: the number of repositories that the caller may pull. The caller learns from it that its rights
    /// have changed, which no record shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) repositories: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeedChange {
    pub(crate) repository: Name,
    pub(crate) reference: Key,
    pub(crate) state: State,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<Digest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listed: Option<Listed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pushed: Option<Timestamp>,
    #[serde(default, with = "StoredUse", skip_serializing_if = "is_unused")]
    pub(crate) used: ManifestUse,
    /// Until then a pull, a mark or a restoration keeps the tag at this site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept: Option<Timestamp>,
}

/// The facts about a peer's repository that its feed shows, and a listing does not.
#[derive(Debug, Default)]
pub(crate) struct KeptImages {
    /// The manifests that have a record of their own. These include the untagged ones.
    pub(crate) manifests: HashSet<Digest>,
    pub(crate) in_use: HashSet<Digest>,
    /// The tags that the peer keeps because they were pulled, marked or restored.
    pub(crate) tags: HashSet<Tag>,
    /// The digests whose copy is queued at this site.
    pub(crate) wanted: HashSet<Digest>,
}

impl KeptImages {
    fn add(&mut self, change: FeedChange) {
        if let Some(digest) = change.state.digest()
            && change.used.is_in_use(now())
        {
            self.in_use.insert(digest.clone());
        }

        match change.reference {
            Key::Manifest(digest) => {
                self.manifests.insert(digest);
            }
            Key::Tag(tag) if change.kept.is_some() => {
                self.tags.insert(tag);
            }
            Key::Tag(_) => {}
        }
    }
}

impl FeedChange {
    /// Whether its times and sizes are within bounds. A peer's state ends up in memory and in log files of limited size.
    pub(crate) fn is_plausible(&self) -> bool {
        const WRITERS: usize = 32;
        const NAME_BYTES: usize = 64;
        const YEAR_9999: u64 = 253_370_764_800_000;

        let state = &self.state;
        let writers = &state.version.0;
        let listed_names = self
            .listed
            .iter()
            .flat_map(|listed| listed.place.iter().chain([&listed.peer]));
        let mut names = writers
            .keys()
            .chain([&state.change.site])
            .chain(listed_names);

        let used = self.used;
        let times = [
            self.kept,
            used.pulled,
            used.pinned_until,
            used.marked,
            used.marked_until,
        ];

        times.into_iter().flatten().all(|time| time.0 < YEAR_9999)
            && state.time < YEAR_9999
            && writers.len() <= WRITERS
            && names.all(|name| name.len() <= NAME_BYTES)
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error(transparent)]
    Peer(#[from] PullError),
    #[error("the response is no list of changes: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error(
        "its remoteurl leads to this site itself; write the other site's own address, not a name that both share"
    )]
    ThisSite,
    #[error(
        "it is named {0} like this site, or is this site; give each site its own replication.site"
    )]
    SameName(String),
}

fn cursor(table: &Table, serial: u64) -> String {
    let head = &table.head;
    format!("{}.{serial}.{}", head.writer, u8::from(head.is_compared))
}

/// The serial number in a cursor. Another leader's cursor counts as 0, since the log may have been restored in between.
fn serial_in(cursor: &str, table: &Table) -> u64 {
    let mut parts = cursor.split('.');
    let is_current = parts.next() == Some(&table.head.writer);
    if !is_current {
        return 0;
    }

    let serial = parts.next().unwrap_or_default();
    serial.parse().unwrap_or(0)
}

impl FeedError {
    /// Whether the peer has no feed, and must be listed. Other registries answer an unknown path with many kinds of errors;
    /// for a peer that had a feed, only "not found" counts. `asks_again`: the caller will retry after a server error.
    pub(crate) fn means_no_feed(&self, source: SourceKind, asks_again: bool) -> bool {
        match self {
            Self::Peer(PullError::NotFound) => true,
            Self::Peer(PullError::RateLimited { .. }) | Self::ThisSite | Self::SameName(_) => false,
            _ if source == SourceKind::Feed => false,
            // A server error may pass, so a peer of unknown kind is listed only after the caller's last retry. A peer that is
            // listed already stays so.
            Self::Peer(PullError::Unavailable(_) | PullError::Failed(_)) => {
                source != SourceKind::Unknown || !asks_again
            }
            Self::Peer(_) | Self::Malformed(_) => true,
        }
    }
}

impl Peer {
    /// Reads the peer's changes after the cursor. An empty cursor starts at the beginning.
    pub(crate) async fn feed_page(&self, cursor: &str) -> Result<FeedPage, FeedError> {
        let is_invalid = |character: char| !character.is_ascii_alphanumeric() && character != '.';
        let cursor = cursor.replace(is_invalid, "");
        let path = format!("{PATH}?after={cursor}");
        let body = self.ask(Box::pin(self.registry.document(&path, PAGE_LIMIT)));

        let mut page: FeedPage = serde_json::from_slice(&body.await?)?;
        if !page.changes.iter().all(FeedChange::is_plausible) {
            let why = "a change has an impossible time or version";
            return Err(FeedError::Malformed(serde::de::Error::custom(why)));
        }

        // Apply this site's `inuse` to pulls by digest, since the peer may have a shorter one, or none. A pull long after the
        // end of the pin was a pull by tag, and does not extend it.
        let in_use = self.in_use();
        for FeedChange { used, .. } in &mut page.changes {
            let extended = |time: Option<Timestamp>| time.map(|time| time.plus(in_use));
            if extended(used.pinned_until) >= used.pulled {
                used.pinned_until = used.pinned_until.max(extended(used.pulled));
            }
        }
        Ok(page)
    }

    /// The site that the peer's feed names; `None` if it shows no feed.
    pub(crate) async fn reporting_site(&self) -> Option<String> {
        Some(self.feed_page("").await.ok()?.site)
    }

    /// Reads the whole feed for a command, by the peer's names of the selected repositories. `None` without a feed.
    pub(crate) async fn kept_images(
        &self,
        store: &dyn Driver,
    ) -> Result<Option<HashMap<Name, KeptImages>>, String> {
        let source = PeerStatus::saved(store, &self.name).await?.source;
        let mut kept = HashMap::<Name, KeptImages>::new();
        let mut cursor = String::new();
        // Bounds the reading of a feed that never ends. Even an empty page uses up some room.
        let mut room = self.max_records.saturating_mul(2) + EXAMINED;
        let began = Instant::now();

        while room > 0 {
            let page = match self.feed_page(&cursor).await {
                Err(error) if cursor.is_empty() && error.means_no_feed(source, false) => {
                    return Ok(None);
                }
                Err(error) => return Err(format!("could not read the peer's changes: {error}")),
                Ok(page) => page,
            };

            room = room.saturating_sub(page.changes.len().max(CHANGES / 2));
            for change in page.changes {
                let name = &change.repository;
                if self.rules.of_remote(name).is_some() && change.state.digest().is_some() {
                    kept.entry(name.clone()).or_default().add(change);
                }
            }

            if !page.more {
                // The result is complete once the peer has recorded all pushes from before the command.
                if let Some(behind) = page.behind
                    && behind <= millis(began.elapsed())
                {
                    return Ok(Some(kept));
                }
                if began.elapsed() > RECORDED_WITHIN {
                    break;
                }
            }
            cursor = page.cursor;
        }
        Err("the peer has not reported all its changes, so untagged images were not compared; repeat the command, or raise replication.maxrecords".to_owned())
    }

    /// Fails if the peer has this site's name: a site that is compared with itself would always look complete.
    pub(crate) async fn require_other_site(&self) -> Result<(), String> {
        match self.reporting_site().await {
            Some(site) if site == self.own_site => Err(format!(
                "its remoteurl leads to this site itself, or to another one named {site}; write the other site's own \
                 address, and give each site its own replication.site"
            )),
            _ => Ok(()),
        }
    }
}

impl Replication {
    /// Computes [`FeedChange::kept`]. That a peer keeps the tag does not count, or two sites would keep each other's tags for ever.
    fn kept_until(&self, name: &Name, tag: &Tag, record: &Record) -> Option<Timestamp> {
        let state = &record.state;
        let used = record.used;

        let rules = self.retention.get();
        let period = Option::as_ref(&rules).and_then(|rules| rules.pull_period(name, tag));
        let after_pull = used.pulled.zip(period).map(|(at, period)| at.plus(period));

        let is_restored =
            record.pushed.is_some() && record.peer.is_none() && !state.change.is_found;
        let stay = restoration_stay(&self.content.backend.policy.get());
        let after_restore = is_restored.then(|| Timestamp(state.time).plus(stay));

        let until = after_pull.max(used.marked_until).max(after_restore)?;
        let is_kept = state.digest().is_some() && now() < until;
        is_kept.then_some(until)
    }

    /// Makes the records current, and returns [`FeedPage::behind`].
    async fn behind(&self, is_idle: bool) -> Result<u64, StoreError> {
        let store = &*self.content.backend.store;
        let mut watch = self.feed_watch.lock().clone();

        // Do not share an earlier read of the activity file: it could hide a push that has been acknowledged since.
        let unread = Activity::default();
        if is_idle && !watch.is_due(&unread, store, ActivityWatch::ROUTINE).await {
            return Ok(0);
        }

        // Read the journal before the records, so that a push that the leader records in between is not missed.
        let oldest = self.journal.oldest_batch().await?;
        self.records.refresh().await?;

        let is_quiet = is_idle && oldest.is_none();
        *self.feed_watch.lock() = if is_quiet {
            watch
        } else {
            ActivityWatch::default()
        };
        Ok(oldest.map_or(0, |saved_at| now().0.saturating_sub(saved_at.0)))
    }

    /// The changes after a cursor, in the repositories that the caller may pull. Waits a few seconds for one.
    ///
    /// Without `shows_untagged`, only tags, referrers and deletions: an image may have lost its tag because it holds a secret.
    pub async fn feed(
        &self,
        after: &str,
        may_pull: &(dyn Fn(&Name) -> bool + Sync),
        shows_untagged: &(dyn Fn(&Name) -> bool + Sync),
        is_stopping: &(dyn Fn() -> bool + Sync),
    ) -> Result<FeedPage, StoreError> {
        let began = Instant::now();
        let mut written = self.records.watch();
        let is_at_end = || {
            let table = self.records.table();
            after == cursor(&table, table.head.serial)
        };

        self.records.follow().await?;
        while is_at_end() && began.elapsed() < LONGEST_WAIT && !is_stopping() {
            let pause = self.feed_watch.lock().pause().min(LONGEST_WAIT / 2);
            let _polled = timeout(pause.max(POLL_INTERVAL), written.changed()).await;
            self.records.follow().await?;
        }
        let waited = millis(began.elapsed());

        let behind = self.behind(is_at_end()).await?;
        let pulls = self.content.pulls.saved();
        let table = self.records.table();

        let mut last = serial_in(after, &table);
        let mut changes = Vec::new();
        for line in table.after(last).take(EXAMINED) {
            if changes.len() == CHANGES {
                break;
            }
            last = line.serial;
            let (name, _) = &line.image;
            if !may_pull(name) {
                continue;
            }

            let mut record = line.record();
            let (repository, reference) = line.image;
            let may_be_untagged = reference.tag().is_none()
                && record.subject.is_none()
                && record.state.target != Target::Deleted;
            if may_be_untagged && !shows_untagged(&repository) {
                continue;
            }

            // Add the saved pulls and marks, so that `verify` at a peer sees a mark before the leader has recorded it.
            if let Some(digest) = record.digest() {
                record.used = pulls
                    .find(ManifestKey::of(&repository, digest))
                    .merged(record.used);
            }

            let kept = reference
                .tag()
                .and_then(|tag| self.kept_until(&repository, tag, &record));
            changes.push(FeedChange {
                kept,
                used: record.used,
                repository,
                reference,
                state: record.state,
                subject: record.subject,
                listed: record.listed,
                pushed: record.pushed,
            });
        }

        let more = table.after(last).next().is_some();
        let is_idle = !more && waited >= millis(LONGEST_WAIT);
        let count_visible = || table.names().iter().filter(|name| may_pull(name)).count();
        Ok(FeedPage {
            repositories: is_idle.then(count_visible),
            site: self.settings.site.clone(),
            id: table.head.id.clone(),
            cursor: cursor(&table, if more { last } else { table.head.serial }),
            more,
            waited,
            behind: table.head.is_compared.then_some(behind),
            changes,
        })
    }
}
