//! `roadstead verify --repair`: sound bytes from a peer. The digest proves them, so no further trust is needed.

use std::sync::Arc;

use roadstead_config::{Config, PeerSettings};
use roadstead_content::Content;
use roadstead_oci::{Digest, Name};
use roadstead_repository::mirror_scope;
use roadstead_verify::Finding;

use super::{Copier, CopyError, ImageWalk, Urgency};
use crate::peer::{InvalidPeer, Peer, PeerRepository};
use crate::rules::PullRules;

/// The name of a repository at a peer that may have its content. A peer without rules shares only tokens: it is a site
/// that pulls from this one.
fn name_at(peer: &PeerSettings, rules: &PullRules, local: &Name) -> Option<Name> {
    if peer.pull.is_empty() {
        return Some(local.clone());
    }
    rules.of_local(local).map(|selection| selection.remote)
}

/// Gives a repair to each finding of damaged or missing content that a peer may have.
pub fn offer_repairs(config: &Config, findings: &mut [Finding]) {
    let mirrors = mirror_scope(config);
    for peer in config.replication.iter().flat_map(|it| &it.peers) {
        let rules = PullRules::new(peer, &config.mirrors);
        for finding in &mut *findings {
            finding.offer_copy(|name| {
                !mirrors.contains(name) && name_at(peer, &rules, name).is_some()
            });
        }
    }
}

/// Carries out such repairs, not limited by `bandwidth`. They record no events.
#[derive(Debug)]
pub struct PeerRepairs {
    peers: Vec<Arc<Peer>>,
    copier: Copier,
}

impl PeerRepairs {
    /// Reads the peers' files of CA certificates. Blocks.
    pub fn new(content: &Arc<Content>) -> Result<Self, InvalidPeer> {
        Ok(Self {
            peers: Peer::all(&content.backend.config)?,
            copier: Copier {
                is_quiet: true,
                ..Copier::new(content)
            },
        })
    }

    /// Asks one peer after the other. The error names what each of them said.
    pub async fn copy(&self, local: &Name, digest: &Digest, is_blob: bool) -> Result<(), String> {
        let mut failures = Vec::new();
        for peer in &self.peers {
            let Some(remote) = name_at(&peer.settings, &peer.rules, local) else {
                continue;
            };
            let from = peer.repository(remote, local.clone());
            let copying = Box::pin(self.copy_from(&from, digest, is_blob));
            let failure = match peer.unless_frozen(copying).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(CopyError::Registry(error))) => return Err(error.to_string()),
                Ok(Err(error)) => error.to_string(),
                Err(frozen) => frozen,
            };
            failures.push(format!("peer {}: {failure}", peer.name));
        }
        if failures.is_empty() {
            return Err("no peer of the running registry has this repository".to_owned());
        }
        Err(failures.join("; "))
    }

    async fn copy_from(
        &self,
        from: &PeerRepository,
        digest: &Digest,
        is_blob: bool,
    ) -> Result<(), CopyError> {
        if is_blob {
            let copying = Box::pin(self.copier.blob(from, digest, 0, Urgency::Awaited));
            return copying.await.map(drop);
        }
        let walk = ImageWalk::new(&self.copier, from, Urgency::Awaited);
        Box::pin(walk.whole(digest)).await
    }
}

impl Drop for PeerRepairs {
    fn drop(&mut self) {
        self.copier.stop();
    }
}
