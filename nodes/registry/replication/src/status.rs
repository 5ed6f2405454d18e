//! The state of each peer, in `/roadstead/replication/status`. The leading node writes it; all nodes and the command line read it.
//!
//! It holds times, not ages, so the lag grows when the peer is silent and when no node leads. No write depends on it, and a late
//! write of a former leader is replaced within seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::{PeerSettings, ReplicationSettings};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use serde::{Deserialize, Serialize};

use crate::backlog::Backlog;
use crate::peer::Peer;
use crate::record::{ImageKey, now};
use crate::wanted;

/// Far more than the full lists of a hundred peers.
const LIMIT: usize = 32 << 20;
const RECORD: JsonRecord<SiteStatus> = JsonRecord::new(own::REPLICATION_STATUS, LIMIT);

/// An idle site writes this often. The lag that others see is up to this much too large.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// A bucket charges for each write, and may keep it as a version. `replication status` waits 15 s for one.
const BUCKET_SAVE_INTERVAL: Duration = Duration::from_secs(12);

/// A feed answers every few seconds, and the saved status may be older by [`BUCKET_SAVE_INTERVAL`].
pub(crate) const IN_CONTACT_FOR: Duration = Duration::from_secs(20);

/// The backlog of a peer for which no leader has published one.
static UNKNOWN_BACKLOG: Backlog = Backlog {
    images: BTreeMap::new(),
    partial: BTreeSet::new(),
    is_open: true,
};

/// The lists are for people, and are written every few seconds.
const LISTED_FAILURES: usize = 100;
const LISTED_CONFLICTS: usize = 200;
const ERROR_CHARS: usize = 600;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteStatus {
    pub site: String,
    /// `None` until a node has led.
    pub saved: Option<Timestamp>,
    pub peers: Vec<PeerStatus>,
    /// By the names of the peers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) backlogs: BTreeMap<String, Backlog>,
}

/// All times are by this site's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    pub name: String,
    pub source: SourceKind,
    /// The start of the first copy.
    pub since: Option<Timestamp>,
    /// The last good response.
    pub contact: Option<Timestamp>,
    /// Everything that the peer had at this time has arrived.
    pub complete: Option<Timestamp>,
    /// The end of the last full comparison.
    pub compared: Option<Timestamp>,
    /// The present failure of the peer as a whole.
    pub error: Option<String>,
    /// Images that are known to be missing, failing ones included.
    pub backlog: u64,
    pub copied_images: u64,
    pub copied_bytes: u64,
    /// Followed deletions.
    pub deleted: u64,
    /// Images whose last copy failed.
    pub failing: u64,
    /// The first of them.
    pub failures: Vec<FailedImage>,
    /// The latest conflicts, the oldest first.
    pub conflicts: Vec<Conflict>,
    /// Deletions that wait for an operator because of their number, of signs of a restored backup, or of new rules.
    pub held_deletions: u64,
    /// The first of them, tags before manifests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held_images: Vec<String>,
    /// Some of them are from before the present rules.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub held_for_new_rules: bool,
    pub tokens_compared: Option<Timestamp>,
    pub tokens_error: Option<String>,
    /// Owners of the peer's access tokens that are not users here.
    pub tokens_without_owner: Vec<String>,
    /// Advice about the peer that is no failure.
    pub notice: Option<String>,
    /// An image that had arrived, and that the last `verify` has found lost. That command saves it, not the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
}

/// The way in which a peer's changes are found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SourceKind {
    /// A Roadstead that reports its changes.
    Feed,
    /// Another registry, which is listed.
    Listed,
    /// A Roadstead without a `replication` section, which is listed, too.
    ListedRoadstead,
    /// The peer has not responded yet.
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedImage {
    /// `name:tag` or `name@digest`, with the name at this site.
    pub image: String,
    pub error: String,
    pub since: Timestamp,
    pub attempts: u32,
}

/// A tag that changed at two sites at the same time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    pub repository: Name,
    pub tag: Tag,
    /// The image that the tag has at this site.
    pub kept: Digest,
    /// The other image; `None` if the other change was a deletion.
    pub other: Option<Digest>,
    pub at: Timestamp,
    /// The tag is immutable or reverted, so the sites differ until an operator decides.
    pub waits: bool,
    /// A listed peer has a former image under the tag, and nothing of the later one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reverted: bool,
    /// This site keeps the other image until then. `None` where it was not pushed, and for an immutable tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_until: Option<Timestamp>,
}

impl Conflict {
    pub(crate) fn new(name: &Name, tag: &Tag, kept: &Digest, other: Option<&Digest>) -> Self {
        Self {
            repository: name.clone(),
            tag: tag.clone(),
            kept: kept.clone(),
            other: other.cloned(),
            at: now(),
            waits: false,
            is_reverted: false,
            restorable_until: None,
        }
    }
}

/// The file of [`PeerStatus::loss`].
pub fn loss_record(peer: &str) -> Result<JsonRecord<Option<String>>, StoreError> {
    Ok(JsonRecord::new(own::REPLICATION_LOSSES.join(peer)?, LIMIT))
}

impl SiteStatus {
    pub(crate) async fn read(store: &dyn Driver) -> Result<Self, StoreError> {
        Ok(RECORD.load_lenient(store).await?.unwrap_or_default())
    }

    pub(crate) fn backlog(&self, peer: &str) -> &Backlog {
        self.backlogs.get(peer).unwrap_or(&UNKNOWN_BACKLOG)
    }

    /// Whether the peer is known to have no feed.
    pub(crate) fn is_listed(&self, peer: &str) -> bool {
        let status = self.peers.iter().find(|status| status.name == peer);
        let source = status.map(|status| status.source);
        matches!(
            source,
            Some(SourceKind::Listed | SourceKind::ListedRoadstead)
        )
    }

    /// Whether the peer has worked until a moment ago, and the leader has not found it failing.
    pub(crate) fn is_in_contact(&self, peer: &Peer, now: Timestamp) -> bool {
        let Some(status) = self.peers.iter().find(|status| status.name == peer.name) else {
            return false;
        };

        let has_just_worked = match status.source {
            // Listings are minutes apart, so the age of the last one says nothing.
            SourceKind::Listed | SourceKind::ListedRoadstead => peer.failing_for() < IN_CONTACT_FOR,
            SourceKind::Feed | SourceKind::Unknown => {
                status.contact > Some(now.minus(IN_CONTACT_FOR))
            }
        };
        has_just_worked && status.error.is_none()
    }

    /// The saved status of exactly the configured peers. It costs no listing.
    pub async fn saved(
        settings: &ReplicationSettings,
        store: &dyn Driver,
    ) -> Result<Self, StoreError> {
        let saved = Self::read(store).await?;
        let names = settings.peers.iter().map(|peer| &peer.name);
        let mut status = saved.for_peers(&settings.site, names);

        for peer in &mut status.peers {
            let loss = loss_record(&peer.name)?.load_lenient(store).await?;
            peer.loss = loss.flatten();
        }
        Ok(status)
    }

    /// The same, but a digest that was read through counts before the leader knows of it.
    pub async fn load(
        settings: &ReplicationSettings,
        store: &dyn Driver,
    ) -> Result<Self, StoreError> {
        let mut status = Self::saved(settings, store).await?;
        for (peer, settings) in status.peers.iter_mut().zip(&settings.peers) {
            if peer.backlog == 0 && !settings.pull.is_empty() {
                peer.backlog = wanted::paths(store, &peer.name).await?.len() as u64;
            }
        }
        Ok(status)
    }

    /// Has exactly these peers, in this order. A new peer gets an empty status.
    fn for_peers(self, site: &str, names: impl Iterator<Item = impl AsRef<str>>) -> Self {
        let peers = names.map(|name| {
            let saved = self.peers.iter().find(|peer| peer.name == name.as_ref());
            saved.cloned().unwrap_or_else(|| PeerStatus {
                name: name.as_ref().to_owned(),
                ..PeerStatus::default()
            })
        });
        let peers: Vec<PeerStatus> = peers.collect();

        let mut backlogs = self.backlogs;
        backlogs.retain(|name, _| peers.iter().any(|peer| peer.name == *name));

        Self {
            site: site.to_owned(),
            saved: self.saved,
            peers,
            backlogs,
        }
    }

    /// For comparisons: of the times that advance at an idle site, it keeps only whether they are set.
    fn peers_without_idle_times(&self) -> Vec<PeerStatus> {
        let zeroed = |time: Option<Timestamp>| time.map(|_| Timestamp::default());
        let peers = self.peers.iter().map(|peer| PeerStatus {
            contact: zeroed(peer.contact),
            complete: zeroed(peer.complete),
            tokens_compared: zeroed(peer.tokens_compared),
            ..peer.clone()
        });
        peers.collect()
    }
}

impl PeerStatus {
    /// As the leader last saved it.
    pub(crate) async fn saved(store: &dyn Driver, peer: &str) -> Result<Self, String> {
        let failed = |error| format!("could not read the status of replication: {error}");
        let saved = RECORD.load_lenient(store).await.map_err(failed)?;

        let mut peers = saved.unwrap_or_default().peers.into_iter();
        Ok(peers.find(|status| status.name == peer).unwrap_or_default())
    }

    /// The age of the peer's newest state that has arrived completely; before there is one, that of the first copy.
    pub fn lag(&self, now: Timestamp) -> Option<Duration> {
        let base = self.complete.or(self.since)?;
        Some(Duration::from_millis(now.0.saturating_sub(base.0)))
    }

    /// The lag that is normal, since the peer is asked only so often.
    pub fn expected_lag(&self, settings: &PeerSettings) -> Duration {
        match self.source {
            SourceKind::Listed | SourceKind::ListedRoadstead => settings.listing_interval(),
            SourceKind::Feed | SourceKind::Unknown => Duration::ZERO,
        }
    }

    pub fn answered(&mut self, now: Timestamp) {
        self.contact = Some(now);
        self.error = None;
    }

    pub fn image_failed(&mut self, image: &str, error: &str, now: Timestamp) {
        let error = error.chars().take(ERROR_CHARS).collect();

        let known = self
            .failures
            .iter_mut()
            .find(|failure| failure.image == image);
        if let Some(known) = known {
            known.error = error;
            known.attempts = known.attempts.saturating_add(1);
        } else if self.failures.len() < LISTED_FAILURES {
            self.failures.push(FailedImage {
                image: image.to_owned(),
                error,
                since: now,
                attempts: 1,
            });
        }
    }

    pub(crate) fn list_held(&mut self, mut images: Vec<&ImageKey>) {
        images.sort_unstable_by_key(|&image| {
            let (_name, key) = image;
            let is_manifest = key.tag().is_none();
            (is_manifest, image)
        });

        let first = images.into_iter().take(LISTED_FAILURES);
        self.held_images = first.map(|(name, key)| key.in_repository(name)).collect();
    }

    /// The image has arrived, or is no longer wanted.
    pub fn image_settled(&mut self, image: &str) {
        self.failures.retain(|failure| failure.image != image);
    }

    /// Replaces an earlier conflict of the tag. A full list drops the oldest conflict that needs no operator.
    pub fn add_conflict(&mut self, conflict: Conflict) {
        self.remove_conflict(&conflict.repository, &conflict.tag);
        self.conflicts.push(conflict);

        if self.conflicts.len() > LISTED_CONFLICTS {
            let oldest_settled = self.conflicts.iter().position(|listed| !listed.waits);
            // If all wait for an operator, the oldest of them goes.
            self.conflicts.remove(oldest_settled.unwrap_or(0));
        }
    }

    pub fn remove_conflict(&mut self, repository: &Name, tag: &Tag) {
        self.conflicts
            .retain(|conflict| conflict.repository != *repository || conflict.tag != *tag);
    }
}

/// The status in the memory of the leading node.
#[derive(Debug)]
pub struct StatusBoard {
    store: Arc<dyn Driver>,
    current: Mutex<SiteStatus>,
    /// The status as this node last saved it.
    written: Mutex<SiteStatus>,
}

impl StatusBoard {
    pub fn new(settings: &ReplicationSettings, store: Arc<dyn Driver>) -> Self {
        let names = settings.peers.iter().map(|peer| &peer.name);
        Self {
            store,
            current: Mutex::new(SiteStatus::default().for_peers(&settings.site, names)),
            written: Mutex::default(),
        }
    }

    /// Continues the former leader's status.
    pub async fn resume(&self) -> Result<(), StoreError> {
        let saved = SiteStatus::read(&*self.store).await?;

        let mut current = self.current.lock();
        let names = current.peers.iter().map(|peer| &peer.name);
        *current = saved.for_peers(&current.site, names);

        // Until this leader's first comparison has ended, any repository may lack tags.
        for backlog in current.backlogs.values_mut() {
            backlog.is_open = true;
        }
        Ok(())
    }

    pub(crate) fn look<T>(&self, look: impl FnOnce(&SiteStatus) -> T) -> T {
        look(&self.current.lock())
    }

    pub(crate) fn set_backlog(&self, peer: &str, backlog: Backlog) {
        let mut current = self.current.lock();
        current.backlogs.insert(peer.to_owned(), backlog);
    }

    pub(crate) fn saved_backlogs(&self) -> BTreeMap<String, Backlog> {
        self.written.lock().backlogs.clone()
    }

    pub fn update<T>(&self, peer: &str, change: impl FnOnce(&mut PeerStatus) -> T) -> Option<T> {
        let mut current = self.current.lock();
        let status = current.peers.iter_mut().find(|status| status.name == peer);
        status.map(change)
    }

    /// Writes the status if more than its times has changed, or if the last write is some seconds old.
    pub async fn save(&self, now: Timestamp) -> Result<(), StoreError> {
        let status = self.stamp(now);
        if self.is_written_recently(&status, now) || status.peers.is_empty() {
            return Ok(());
        }

        RECORD.save(&*self.store, &status).await?;
        *self.written.lock() = status;
        Ok(())
    }

    /// Enters the time of a save, and returns a copy of the status.
    fn stamp(&self, now: Timestamp) -> SiteStatus {
        let mut current = self.current.lock();
        for peer in &mut current.peers {
            peer.since.get_or_insert(now);
        }
        current.saved = Some(now);
        current.clone()
    }

    /// Whether the last write is recent, and differs from `status` only in the times that advance at an idle site.
    fn is_written_recently(&self, status: &SiteStatus, now: Timestamp) -> bool {
        let written = self.written.lock();
        let interval = if self.store.kind().is_directory() {
            SAVE_INTERVAL
        } else {
            BUCKET_SAVE_INTERVAL
        };
        let is_recent = |at: Timestamp| (at..at.plus(interval)).contains(&now);

        written.saved.is_some_and(is_recent)
            && written.peers_without_idle_times() == status.peers_without_idle_times()
            && written.backlogs == status.backlogs
    }
}

#[cfg(test)]
mod tests;
