//! A site that returns from an outage has old tags and revoked tokens. It is not ready until it has heard from its peers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use tokio::time::{Instant, timeout_at};

use super::Replication;
use crate::peer::Peer;
use crate::record::now;
use crate::status::{IN_CONTACT_FOR, SiteStatus, SourceKind};

/// A peer that neither responds nor fails must not keep this site out of service.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The wait of one process, from its start.
#[derive(Debug)]
pub(super) struct CatchUp {
    started: Timestamp,
    deadline: Instant,
    is_over: AtomicBool,
}

impl CatchUp {
    pub(super) fn begin() -> Self {
        Self {
            started: now(),
            deadline: Instant::now() + LONGEST_WAIT,
            is_over: AtomicBool::new(false),
        }
    }
}

impl Replication {
    /// Whether this process has just started, and the site has yet to learn what has changed at its peers.
    pub async fn is_catching_up(&self) -> bool {
        let wait = &self.catch_up;
        // A read-only server does not replicate, so it has nothing to wait for.
        let is_read_only = self.content.backend.config.storage.read_only;
        if is_read_only || wait.is_over.load(Ordering::Relaxed) || Instant::now() >= wait.deadline {
            return false;
        }

        let is_behind =
            |status: &SiteStatus| self.peers.iter().any(|peer| self.awaits(peer, status));
        let is_catching_up = if self.records.is_leading() {
            self.status.look(is_behind)
        } else {
            let reading = Box::pin(SiteStatus::read(&*self.content.backend.store));
            let saved = timeout_at(wait.deadline, reading).await;
            matches!(saved, Ok(Ok(status)) if is_behind(&status))
        };
        wait.is_over.fetch_or(!is_catching_up, Ordering::Relaxed);
        is_catching_up
    }

    /// Only a peer with a feed counts: a listed peer is asked for each tag, and a new one has changed nothing here.
    fn awaits(&self, peer: &Peer, site: &SiteStatus) -> bool {
        let status = site.peers.iter().find(|status| status.name == peer.name);
        let Some(status) = status.filter(|status| status.source == SourceKind::Feed) else {
            return false;
        };

        // A node that joins a running site finds a status that the leader has saved some seconds ago.
        let is_leading = self.records.is_leading();
        let since = if is_leading || self.content.backend.lease.is_single_registry() {
            Some(self.catch_up.started)
        } else {
            Some(self.catch_up.started.minus(IN_CONTACT_FOR))
        };

        // The status may still have an error from before the outage.
        let is_error_recent = if is_leading {
            !peer.failing_for().is_zero()
        } else {
            site.saved >= since
        };
        if status.error.is_some() && is_error_recent {
            return false;
        }

        let knows_tags = status.contact >= since && !site.backlog(&peer.name).is_open;
        let knows_tokens = status.tokens_compared >= since || status.tokens_error.is_some();
        (!peer.settings.pull.is_empty() && !knows_tags) || (peer.settings.tokens && !knows_tokens)
    }
}
