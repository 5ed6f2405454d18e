//! Replication from each peer: its lag, its problems with their remedies, failing images and conflicts.

use std::borrow::Borrow;
use std::time::{Duration, SystemTime};

use askama::Template;
use roadstead_metadata_client::Timestamp;
use roadstead_replication::{PeerReport, PeerState, SiteReport};
use roadstead_util::format_size;

use crate::format;
use crate::frame::Frame;

#[derive(Debug, Template)]
#[template(path = "replication.html")]
pub(crate) struct ReplicationView<'a> {
    pub frame: &'a Frame,
    /// `None` without replication, or if its status cannot be read.
    pub report: Option<SiteReport>,
    pub failure: Option<String>,
}

impl ReplicationView<'_> {
    fn peers(&self) -> &[PeerReport] {
        self.report.as_ref().map_or(&[], |it| &it.peers)
    }

    fn age(&self, time: impl Borrow<Timestamp>) -> String {
        format::age(self.frame.now, SystemTime::from(*time.borrow()))
    }
}

/// The class of the state's mark.
fn mark(peer: &PeerReport) -> &'static str {
    match peer.state {
        PeerState::Current | PeerState::Copying => "",
        PeerState::FirstCopy => " idle",
        _ => " bad",
    }
}

/// The problems and hints of a peer, each with its CSS class. Commands stand in backticks.
fn sentences(peer: &PeerReport) -> Vec<(&'static str, &String)> {
    let problems = peer.problems.iter().map(|it| ("problem", it));
    let hints = peer.hints.iter().map(|it| ("note", it));
    problems.chain(hints).collect()
}

fn facts(peer: &PeerReport, frame: &Frame) -> Vec<(&'static str, String)> {
    let (status, now) = (&peer.status, frame.now);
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
