//! `roadstead replication status` as text.

use roadstead_metadata_client::Timestamp;
use roadstead_replication::{PeerReport, SiteReport};

use crate::table::{Table, or, period, size};

/// Failing images, and conflicts, of one peer. `--json` has more.
const LISTED: usize = 10;

pub(super) fn text(report: &SiteReport, now: Timestamp) -> String {
    let site = &report.site;
    if report.peers.is_empty() {
        return format!(
            "Site {site} pulls from no peer. It reports its changes to the sites that pull from it."
        );
    }
    let table = Table::of(&report.peers)
        .left("PEER", |it| &it.status.name)
        .left("STATE", |it| it.state.label())
        .right("LAG", |it| or(it.lag_seconds.map(period), "?"))
        .right("MISSING", |it| or(it.backlog(), "?"))
        .right("COPIED", |PeerReport { status, .. }| {
            format!("{} ({})", status.copied_images, size(status.copied_bytes))
        })
        .left("LAST RESPONSE", |it| {
            or(it.status.contact.map(|time| ago(time, now)), "never")
        })
        .left("CHANGES", |it| match it.expected_lag_seconds {
            0 => it.source_label().to_owned(),
            interval => format!("{} every {}", it.source_label(), period(interval)),
        });
    let mut parts = vec![format!("Site {site} pulls from:"), table.text()];
    parts.extend(report.peers.iter().filter_map(|peer| details(peer, now)));
    parts.join("\n\n")
}

fn ago(time: Timestamp, now: Timestamp) -> String {
    format!("{} ago", period(now.0.saturating_sub(time.0) / 1000))
}

fn details(peer: &PeerReport, now: Timestamp) -> Option<String> {
    let status = &peer.status;
    let mut lines: Vec<String> = Vec::new();
    lines.extend(peer.problems.iter().map(|it| format!("problem: {it}")));
    lines.extend(peer.hints.iter().map(|it| format!("hint: {it}")));
    for failed in status.failures.iter().take(LISTED) {
        let (image, error, since) = (&failed.image, &failed.error, ago(failed.since, now));
        lines.push(format!("failing: {image} (first {since}): {error}"));
    }
    for conflict in peer.conflicts().take(LISTED) {
        let (image, at, outcome) = (conflict.image(), ago(conflict.at, now), conflict.outcome());
        lines.push(format!("conflict: {image} ({at}): {outcome}"));
        lines.extend(conflict.command().map(|command| format!("  {command}")));
    }
    if status.failures.len().max(status.conflicts.len()) > LISTED {
        lines.push("--json and the web UI list more".to_owned());
    }
    let lines = lines.join("\n  ");
    (!lines.is_empty()).then(|| format!("{} ({})\n  {lines}", status.name, peer.url))
}
