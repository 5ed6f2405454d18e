//! Replication from each peer: its lag, its problems with their remedies, failing images and conflicts.

use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_replication::{Conflict, FailedImage, PeerReport, PeerState, SiteReport};
use roadstead_util::format_size;

use crate::format;
use crate::frame::Frame;

#[derive(Debug, Template)]
#[template(path = "replication.html")]
pub(crate) struct ReplicationView<'a> {
    frame: &'a Frame,
    /// `None` without replication, or if its status cannot be read.
    site: Option<String>,
    failure: Option<String>,
    peers: Vec<PeerSection>,
}

#[derive(Debug)]
struct PeerSection {
    name: String,
    state: &'static str,
    /// The class of the state's mark.
    mark: &'static str,
    /// Each with its class. Commands stand in backticks.
    sentences: Vec<(&'static str, String)>,
    facts: Vec<(&'static str, String)>,
    failures: Vec<FailureRow>,
    unlisted_failures: u64,
    conflicts: Vec<ConflictRow>,
}

#[derive(Debug)]
struct FailureRow {
    image: String,
    error: String,
    since: String,
}

#[derive(Debug)]
struct ConflictRow {
    image: String,
    outcome: String,
    waits: bool,
    command: Option<String>,
    at: String,
}

impl<'a> ReplicationView<'a> {
    /// `report` is `None` without replication.
    pub(crate) fn new(frame: &'a Frame, report: Option<Result<SiteReport, String>>) -> Self {
        let (report, failure) = match report.transpose() {
            Ok(report) => (report, None),
            Err(failure) => (None, Some(failure)),
        };
        let peers = report.iter().flat_map(|report| &report.peers);
        Self {
            frame,
            peers: peers.map(|it| PeerSection::new(it, frame.now)).collect(),
            site: report.map(|report| report.site),
            failure,
        }
    }
}

impl PeerSection {
    fn new(peer: &PeerReport, now: SystemTime) -> Self {
        let status = &peer.status;
        let problems = peer.problems.iter().map(|it| ("problem", it.clone()));
        let hints = peer.hints.iter().map(|it| ("note", it.clone()));
        let failure = |failed: &FailedImage| FailureRow {
            image: failed.image.clone(),
            error: failed.error.clone(),
            since: format::age(now, SystemTime::from(failed.since)),
        };
        let conflict = |conflict: &Conflict| ConflictRow {
            image: conflict.image(),
            outcome: conflict.outcome(),
            waits: conflict.waits,
            command: conflict.command(),
            at: format::age(now, SystemTime::from(conflict.at)),
        };
        Self {
            name: status.name.clone(),
            state: peer.state.label(),
            mark: match peer.state {
                PeerState::Current | PeerState::Copying => "",
                PeerState::FirstCopy => " idle",
                _ => " bad",
            },
            sentences: problems.chain(hints).collect(),
            facts: facts(peer, now),
            failures: status.failures.iter().map(failure).collect(),
            unlisted_failures: peer.unlisted_failures(),
            conflicts: peer.conflicts().map(conflict).collect(),
        }
    }
}

fn facts(peer: &PeerReport, now: SystemTime) -> Vec<(&'static str, String)> {
    let status = &peer.status;
    let seconds = |seconds| format::duration(Duration::from_secs(seconds));
    let number = |count: u64| format::number(usize::try_from(count).unwrap_or(usize::MAX));
    let age = |time: Option<SystemTime>| {
        time.map_or_else(|| "never".to_owned(), |time| format::age(now, time))
    };
    let changes = match peer.expected_lag_seconds {
        0 => peer.source_label().to_owned(),
        interval => format!("{} every {}", peer.source_label(), seconds(interval)),
    };
    let lag = peer.lag_seconds.map(seconds);
    let copied = format_size(status.copied_bytes);
    let copied = format!("{} ({copied})", number(status.copied_images));
    let mut facts = vec![
        ("Lag", lag.unwrap_or_else(|| "unknown".to_owned())),
        (
            "Missing images",
            peer.backlog().map_or_else(|| "unknown".to_owned(), number),
        ),
        ("Copied images", copied),
        ("Address", peer.url.clone()),
        ("Changes", changes),
        ("Last response", age(status.contact.map(Into::into))),
        ("Last full comparison", age(status.compared.map(Into::into))),
    ];
    if status.deleted > 0 {
        facts.insert(3, ("Followed deletions", number(status.deleted)));
    }
    if let Some(compared) = status.tokens_compared {
        facts.push(("Access tokens compared", age(Some(compared.into()))));
    }
    facts
}
