//! The peers of replication: the connection, the login, and the way in which their images are found.

use std::time::Duration;

use futures::future::join_all;
use roadstead_config::{Config, PeerSettings, ReplicationSettings};
use roadstead_replication::{FEED_PATH, PullRules, TOKENS_PATH};
use roadstead_upstream::{PullError, UpstreamRegistry, within};
use serde_json::Value;

use crate::finding::{Checked, Finding, Outcome, failed, warning};
use crate::servers::try_upstream;

/// More than a page of changes has.
const PAGE_BYTES: usize = 16 << 20;

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    let Some(site) = &config.replication else {
        return Vec::new();
    };
    let peers = site.peers.iter();
    let checks = peers.map(|settings| Box::pin(peer(site, settings, limit)));
    join_all(checks).await.concat()
}

async fn peer(site: &ReplicationSettings, peer: &PeerSettings, limit: Duration) -> Vec<Finding> {
    let name = format!("peer {}", peer.name);
    let login = Finding::of(&name, try_upstream("peer", &peer.remote, limit).await);
    let registry = match UpstreamRegistry::new(&peer.remote) {
        Ok(registry) if login.outcome != Outcome::Failed => registry,
        _ => return vec![login],
    };
    let page = within(limit, Box::pin(registry.document(FEED_PATH, PAGE_BYTES))).await;
    let page: Option<Value> = page.ok().and_then(|it| serde_json::from_slice(&it).ok());
    let changes = match page.as_ref().and_then(|page| page["site"].as_str()) {
        Some(other) if other == site.site => failed(
            format!("the peer is named {other}, like this site"),
            "write the other site's own address as remoteurl, and give each site its own replication.site",
        ),
        Some(other) => Ok(format!("the site {other} reports its changes")),
        None if peer.tokens => failed(
            "tokens is set, but the peer does not respond as a Roadstead that replicates",
            "give the peer a section replication with this site as its peer, or remove tokens",
        ),
        None => listing(peer, &registry, limit).await,
    };
    let changes = Finding::of(format!("{name}: changes"), changes);
    let has_tokens = peer.tokens && changes.outcome != Outcome::Failed;
    let mut findings = vec![login, changes];
    if has_tokens {
        let remedy = "set tokens: true at both sites, and log in as the account that the peer has for this site";
        let read = within(limit, Box::pin(registry.document(TOKENS_PATH, PAGE_BYTES))).await;
        let checked = match read {
            Ok(_) => Ok("the peer gives them to this login".to_owned()),
            Err(error) => failed(error, remedy),
        };
        findings.push(Finding::of(format!("{name}: access tokens"), checked));
    }
    findings
}

async fn listing(peer: &PeerSettings, registry: &UpstreamRegistry, limit: Duration) -> Checked {
    const REMEDY: &str = "use a login that may read the catalog and pull, or write the repositories' names without stars";
    let rules = PullRules::new(peer, &[]);
    let listed = format!("listed every {} s", peer.listing_interval().as_secs());
    if !rules.needs_catalog() {
        return Ok(format!("{listed}; the rules need no catalog"));
    }
    let error = match within(limit, Box::pin(registry.catalog())).await {
        Ok(all) => {
            let selected = all.iter().filter_map(|it| rules.of_remote(it)).count();
            let detail = format!(
                "{listed}; the rules select {selected} of the {} repositories in its catalog",
                all.len()
            );
            return match selected {
                0 => warning(detail, "check the rules, and the rights of the login"),
                _ => Ok(detail),
            };
        }
        Err(error) => error,
    };
    let detail = format!("the catalog cannot be read: {error}");
    match error {
        PullError::Unavailable(_) | PullError::RateLimited { .. } => warning(
            detail,
            "try again later; a large catalog needs a longer --timeout",
        ),
        _ => failed(detail, REMEDY),
    }
}
