//! The feed: the records in the order of their changes, which peers long-poll at any node.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_config::Config;
use roadstead_content::{Activity, ActivityWatch};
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
use crate::version::State;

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
    let stay = config.retention.as_ref().map(|it| it.in_use);
    stay.filter(|it| !it.is_zero()).unwrap_or(STAY)
}

/// Its JSON is frozen: sites may be of different releases.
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
    /// After an idle wait: the number of repositories that the caller may pull. Wider rights change no record.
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

/// What a listing does not show of a peer's repository.
#[derive(Debug, Default)]
pub(crate) struct KeptImages {
    /// Those without a tag, and some others.
    pub(crate) manifests: HashSet<Digest>,
    pub(crate) in_use: HashSet<Digest>,
    /// The tags that a use keeps.
    pub(crate) tags: HashSet<Tag>,
    /// The digests whose copy is queued at this site.
    pub(crate) wanted: HashSet<Digest>,
}

impl KeptImages {
    fn add(&mut self, change: FeedChange) {
        let digest = change
            .state
            .digest()
            .filter(|_| change.used.is_in_use(now()));
        self.in_use.extend(digest.cloned());
        match change.reference {
            Key::Manifest(digest) => self.manifests.extend([digest]),
            Key::Tag(tag) => self.tags.extend(change.kept.map(|_| tag)),
        }
    }
}

impl FeedChange {
    /// A taken state is kept in memory and in the log, whose files have a limit.
    pub(crate) fn is_plausible(&self) -> bool {
        const WRITERS: usize = 32;
        const NAME_BYTES: usize = 64;
        const YEAR_9999: u64 = 253_370_764_800_000;
        let (state, writers) = (&self.state, &self.state.version.0);
        let listed = self
            .listed
            .iter()
            .flat_map(|it| it.place.iter().chain([&it.peer]));
        let mut names = writers.keys().chain([&state.change.site]).chain(listed);
        let used = self.used;
        let times = [self.kept, used.pulled, used.pinned_until, used.marked_until];
        let mut times = times
            .into_iter()
            .flatten()
            .map(|it| it.0)
            .chain([state.time]);
        times.all(|it| it < YEAR_9999)
            && writers.len() <= WRITERS
            && names.all(|it| it.len() <= NAME_BYTES)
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

/// The cursor of another leader begins anew: the log may have been restored in between.
fn serial_in(cursor: &str, table: &Table) -> u64 {
    let mut parts = cursor.split('.');
    let is_current = parts.next() == Some(&table.head.writer);
    let serial = parts.next().filter(|_| is_current);
    serial.and_then(|it| it.parse().ok()).unwrap_or(0)
}

impl FeedError {
    /// Other registries answer an unknown path in many ways. A peer that had a feed has lost it only if it says so.
    pub(crate) fn means_no_feed(&self, source: SourceKind, asks_again: bool) -> bool {
        match self {
            Self::Peer(PullError::NotFound) => true,
            Self::Peer(PullError::RateLimited { .. }) | Self::ThisSite | Self::SameName(_) => false,
            _ if source == SourceKind::Feed => false,
            Self::Peer(PullError::Unavailable(_) | PullError::Failed(_)) => {
                source != SourceKind::Unknown || !asks_again
            }
            Self::Peer(_) | Self::Malformed(_) => true,
        }
    }
}

impl Peer {
    pub(crate) async fn feed_page(&self, cursor: &str) -> Result<FeedPage, FeedError> {
        let cursor = cursor.replace(|it: char| !it.is_ascii_alphanumeric() && it != '.', "");
        let path = format!("{PATH}?after={cursor}");
        let body = self.ask(Box::pin(self.registry.document(&path, PAGE_LIMIT)));
        let mut page: FeedPage = serde_json::from_slice(&body.await?)?;
        if !page.changes.iter().all(FeedChange::is_plausible) {
            let why = "a change has an impossible time or version";
            return Err(FeedError::Malformed(serde::de::Error::custom(why)));
        }
        // The peer may have a shorter `inuse`, or none. Its last pull may also have been one by tag.
        for FeedChange { used, .. } in &mut page.changes {
            let extended = |time: Option<Timestamp>| time.map(|it| it.plus(self.in_use));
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
        let (mut kept, mut cursor) = (HashMap::<Name, KeptImages>::new(), String::new());
        let (mut room, began) = (
            self.max_records.saturating_mul(2) + EXAMINED,
            Instant::now(),
        );
        while room > 0 {
            let page = match self.feed_page(&cursor).await {
                Err(error) if cursor.is_empty() && error.means_no_feed(source, false) => {
                    return Ok(None);
                }
                page => page.map_err(|it| format!("could not read the peer's changes: {it}"))?,
            };
            room = room.saturating_sub(page.changes.len().max(CHANGES / 2));
            for change in page.changes {
                let name = &change.repository;
                if self.rules.of_remote(name).is_some() && change.state.digest().is_some() {
                    kept.entry(name.clone()).or_default().add(change);
                }
            }
            // All that was pushed before the command must be recorded.
            if !page.more && page.behind.is_some_and(|it| it <= millis(began.elapsed())) {
                return Ok(Some(kept));
            } else if !page.more && began.elapsed() > RECORDED_WITHIN {
                break;
            }
            cursor = page.cursor;
        }
        Err("the peer has not reported all its changes, so untagged images were not compared; repeat the command, or raise replication.maxrecords".to_owned())
    }

    /// A comparison of a site with itself finds no difference, and proves nothing.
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
    /// The peers' own reasons do not count, or two sites would keep each other's tags for ever.
    fn kept_until(&self, name: &Name, tag: &Tag, record: &Record) -> Option<Timestamp> {
        let (state, used) = (&record.state, record.used);
        let period = self
            .retention
            .as_ref()
            .and_then(|it| it.pull_period(name, tag));
        let pulled = used.pulled.zip(period).map(|(at, period)| at.plus(period));
        let is_restored =
            record.pushed.is_some() && record.peer.is_none() && !state.change.is_found;
        let stay = restoration_stay(&self.content.backend.config);
        let restored = is_restored.then(|| Timestamp(state.time).plus(stay));
        let until = pulled.max(used.marked_until).max(restored);
        until.filter(|it| state.digest().is_some() && now() < *it)
    }

    /// Makes the records current, and returns [`FeedPage::behind`].
    async fn behind(&self, is_idle: bool) -> Result<u64, StoreError> {
        let (store, mut watch) = (&*self.content.backend.store, self.feed_watch.lock().clone());
        // An earlier read could hide a push that has been acknowledged since.
        let unread = Activity::default();
        if is_idle && !watch.is_due(&unread, store, ActivityWatch::ROUTINE).await {
            return Ok(0);
        }
        // In this order, each acknowledged push is pending or in the records.
        let oldest = self.journal.oldest_batch().await?;
        self.records.refresh().await?;
        let quiet = (is_idle && oldest.is_none()).then_some(watch);
        *self.feed_watch.lock() = quiet.unwrap_or_default();
        Ok(oldest.map_or(0, |it| now().0.saturating_sub(it.0)))
    }

    /// The changes after a cursor, in the repositories that the caller may pull. Waits a few seconds for one.
    pub async fn feed(
        &self,
        after: &str,
        may_pull: &(dyn Fn(&Name) -> bool + Sync),
        is_stopping: &(dyn Fn() -> bool + Sync),
    ) -> Result<FeedPage, StoreError> {
        let (began, mut written) = (Instant::now(), self.records.watch());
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
        let (pulls, table) = (self.content.pulls.saved(), self.records.table());
        let (mut last, mut changes) = (serial_in(after, &table), Vec::new());
        for line in table.after(last).take(EXAMINED) {
            if changes.len() == CHANGES {
                break;
            }
            last = line.serial;
            if may_pull(&line.image.0) {
                let (mut record, (repository, reference)) = (line.record(), line.image);
                // `verify` at a peer knows of a mark at once, before it is in the record.
                if let Some(digest) = record.digest() {
                    record.used = pulls
                        .find(ManifestKey::of(&repository, digest))
                        .merged(record.used);
                }
                changes.push(FeedChange {
                    kept: reference
                        .tag()
                        .and_then(|tag| self.kept_until(&repository, tag, &record)),
                    used: record.used,
                    repository,
                    reference,
                    state: record.state,
                    subject: record.subject,
                    listed: record.listed,
                    pushed: record.pushed,
                });
            }
        }
        let more = table.after(last).next().is_some();
        let is_idle = !more && waited >= millis(LONGEST_WAIT);
        let visible = || table.names().iter().filter(|it| may_pull(it)).count();
        Ok(FeedPage {
            repositories: is_idle.then(visible),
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
