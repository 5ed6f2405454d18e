//! The saved status as an operator reads it. The command line, the web UI and the metrics all show this report.

use std::time::Duration;

use roadstead_config::{PeerSettings, ReplicationSettings};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;
use roadstead_util::{Problem, counted};
use serde::Serialize;

use crate::status::{Conflict, PeerStatus, SiteStatus, SourceKind};

/// Longer than a change of the leader, or the restart of a single registry after a crash.
const STOPPED_AFTER: Duration = Duration::from_mins(1);

/// Longer than a poll and the saving of its result take together.
const BEHIND_AFTER: Duration = Duration::from_mins(1);

/// An operator sees an alert of this length also after a night.
const RECENT: Duration = Duration::from_hours(24);

/// Held deletions in a sentence.
const NAMED: usize = 5;

#[derive(Debug, Clone, Serialize)]
pub struct SiteReport {
    pub site: String,
    pub saved: Option<Timestamp>,
    pub peers: Vec<PeerReport>,
}

#[derive(Debug, Clone, Serialize)]
pub struct PeerReport {
    #[serde(flatten)]
    pub status: PeerStatus,
    /// Without a login.
    pub url: String,
    pub state: PeerState,
    pub lag_seconds: Option<u64>,
    /// The lag that is normal, since the peer is asked only so often.
    pub expected_lag_seconds: u64,
    /// Conflicts of the last day that replication has decided.
    pub recent_conflicts: usize,
    pub waiting_conflicts: usize,
    /// Sentences with cause and remedy.
    pub problems: Vec<String>,
    pub hints: Vec<String>,
}

/// The gravest fact about a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PeerState {
    Stopped,
    Failing,
    NeedsDecision,
    ImagesFail,
    FirstCopy,
    Behind,
    Copying,
    Current,
}

impl PeerState {
    pub fn label(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Failing => "failing",
            Self::NeedsDecision => "needs a decision",
            Self::ImagesFail => "images fail",
            Self::FirstCopy => "first copy",
            Self::Behind => "behind",
            Self::Copying => "copying",
            Self::Current => "current",
        }
    }
}

impl SiteReport {
    pub fn new(settings: &ReplicationSettings, status: &SiteStatus, now: Timestamp) -> Self {
        let is_running = status.saved.is_some_and(|at| now < at.plus(STOPPED_AFTER));
        Self::of(settings, status, is_running, now)
    }

    /// For a caller that knows that no node replicates, however recent the status is.
    pub fn stopped(settings: &ReplicationSettings, status: &SiteStatus, now: Timestamp) -> Self {
        Self::of(settings, status, false, now)
    }

    fn of(
        settings: &ReplicationSettings,
        status: &SiteStatus,
        is_running: bool,
        now: Timestamp,
    ) -> Self {
        let peers = settings.peers.iter().map(|peer| {
            let saved = status.peers.iter().find(|it| it.name == peer.name);
            let mut status = saved.cloned().unwrap_or_default();
            status.name.clone_from(&peer.name);
            for conflict in &mut status.conflicts {
                conflict.restorable_until.take_if(|until| *until <= now);
            }
            // Without rules, the access tokens are all that arrives.
            if peer.pull.is_empty() {
                (status.complete, status.loss) = (status.tokens_compared, None);
            }
            PeerReport::new(peer, status, is_running, now)
        });
        Self {
            site: settings.site.clone(),
            saved: status.saved,
            peers: peers.collect(),
        }
    }

    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        self.peers.iter().flat_map(|peer| {
            peer.problems.iter().map(|problem| {
                Problem::warning(
                    "peer",
                    format!("Replication from {}: {problem}", peer.status.name),
                )
            })
        })
    }

    pub fn has_problems(&self) -> bool {
        self.peers.iter().any(|peer| !peer.problems.is_empty())
    }
}

impl PeerReport {
    fn new(peer: &PeerSettings, status: PeerStatus, is_running: bool, now: Timestamp) -> Self {
        let (lag, expected) = (status.lag(now), status.expected_lag(peer));
        let count = |waits: bool| {
            let conflicts = status.conflicts.iter().filter(|it| it.waits == waits);
            conflicts
                .filter(|it| waits || now < it.at.plus(RECENT))
                .count()
        };
        let state = if !is_running || status.since.is_none() {
            PeerState::Stopped
        } else if status.error.is_some() || status.tokens_error.is_some() {
            PeerState::Failing
        } else if status.held_deletions > 0 || count(true) > 0 {
            PeerState::NeedsDecision
        } else if status.failing > 0 || status.loss.is_some() {
            PeerState::ImagesFail
        } else if status.complete.is_none() {
            PeerState::FirstCopy
        } else if lag > Some(expected.saturating_add(BEHIND_AFTER)) {
            PeerState::Behind
        } else if status.backlog > 0 {
            PeerState::Copying
        } else {
            PeerState::Current
        };
        let mut report = Self {
            url: peer.remote.remote_url.to_string(),
            state,
            lag_seconds: lag.as_ref().map(Duration::as_secs),
            expected_lag_seconds: expected.as_secs(),
            recent_conflicts: count(false),
            waiting_conflicts: count(true),
            problems: Vec::new(),
            hints: hints(&status),
            status,
        };
        report.problems = report.find_problems();
        report
    }

    /// Whether a node replicates, and the peer responds.
    pub fn is_up(&self) -> bool {
        !matches!(self.state, PeerState::Stopped | PeerState::Failing)
    }

    /// How the peer's changes are found.
    pub fn source_label(&self) -> &'static str {
        match self.status.source {
            SourceKind::Feed => "reported by the peer",
            SourceKind::Listed | SourceKind::ListedRoadstead => "listed",
            SourceKind::Unknown => "not known yet",
        }
    }

    /// Those that wait first, and then the latest first.
    pub fn conflicts(&self) -> impl Iterator<Item = &Conflict> {
        let all = self.status.conflicts.iter().rev();
        all.clone()
            .filter(|it| it.waits)
            .chain(all.filter(|it| !it.waits))
    }

    /// `None` while the peer cannot tell what is missing.
    pub fn backlog(&self) -> Option<u64> {
        let backlog = self.status.backlog;
        let is_silent = self.state == PeerState::Stopped || self.status.error.is_some();
        (backlog > 0 || !is_silent).then_some(backlog)
    }

    /// Failing images beyond the bounded list.
    pub fn unlisted_failures(&self) -> u64 {
        let listed = self.status.failures.len() as u64;
        self.status.failing.saturating_sub(listed)
    }

    fn find_problems(&self) -> Vec<String> {
        let (status, name) = (&self.status, &self.status.name);
        let mut problems = Vec::new();
        if self.state == PeerState::Stopped {
            problems.push(format!(
                "no node pulls from {name}; start the registry with this configuration, and check that it is not read-only \
                 and can write to its storage"
            ));
        }
        problems.extend(status.error.iter().map(|error| {
            // The client is the mirrors' one. Errors of replication itself have their remedy after a semicolon.
            let error = error.replace("the upstream registry", "the peer");
            if error.contains("; ") {
                return error;
            }
            format!("{error}; this site keeps trying, and `roadstead check --connect` tests the address and the login")
        }));
        let tokens = status.tokens_error.iter();
        problems.extend(tokens.map(|error| format!("access tokens are not copied: {error}")));
        if status.held_deletions > 0 {
            let cause = cause_of_held_deletions(status);
            problems.push(format!(
                "{} back, since {name} {cause}; if the tags are to go, run \
                 `roadstead replication confirm {name}`",
                counted(
                    status.held_deletions,
                    "deletion is held",
                    "deletions are held"
                )
            ));
        }
        if self.waiting_conflicts > 0 {
            let (one, several) = if status.conflicts.iter().any(|it| it.is_reverted) {
                ("tag differs", "tags differ")
            } else {
                ("immutable tag differs", "immutable tags differ")
            };
            problems.push(format!(
                "{} between this site and {name}; run `roadstead replication accept IMAGE` at the site whose image is wrong",
                counted(self.waiting_conflicts, one, several)
            ));
        }
        if status.failing > 0 {
            problems.push(format!(
                "{} could not be copied; this site keeps trying, and copies the other images",
                counted(status.failing, "image", "images")
            ));
        }
        problems.extend(status.loss.iter().map(|loss| {
            format!("the last `roadstead replication verify` found a loss: {loss}; run `roadstead replication fetch` for each lost image, and verify again")
        }));
        if self.state == PeerState::Behind {
            problems.push(match status.backlog {
                0 => format!(
                    "the comparison with {name} is overdue; check the link to it, and the log"
                ),
                _ => "images arrive late; check the link and bandwidth".to_owned(),
            });
        }
        problems
    }
}

impl Conflict {
    pub fn image(&self) -> String {
        format!("{}:{}", self.repository, self.tag)
    }

    pub fn outcome(&self) -> String {
        let short = |digest: &Digest| digest.hex().chars().take(12).collect::<String>();
        let kept = short(&self.kept);
        match (self.other.as_ref().map(short), self.waits) {
            (Some(other), true) if self.is_reverted => {
                format!("{kept} here; the peer has lost it, and has {other} again")
            }
            (Some(other), true) => format!("immutable: {kept} here, {other} at the peer"),
            (None, true) => format!("immutable: {kept} here, deleted at the peer"),
            (Some(other), false) => format!("{kept} has won over {other}"),
            (None, false) => format!("{kept} has won over a deletion"),
        }
    }

    /// The command that gives the tag its other image, while that works at this site.
    pub fn command(&self) -> Option<String> {
        let image = self.image();
        if self.waits {
            return Some(format!("roadstead replication accept {image}"));
        }
        let other = self.restorable_until.and(self.other.as_ref())?;
        Some(format!("roadstead replication restore {image}@{other}"))
    }
}

fn cause_of_held_deletions(status: &PeerStatus) -> &'static str {
    match status.source {
        _ if status.held_for_new_rules => "has deleted images before the pull rules changed",
        SourceKind::Feed | SourceKind::Unknown => "has deleted unusually much",
        SourceKind::Listed | SourceKind::ListedRoadstead => {
            "has deleted unusually much or may have been restored from a backup"
        }
    }
}

fn hints(status: &PeerStatus) -> Vec<String> {
    let mut hints = Vec::from_iter(status.notice.clone());
    let named = &status.held_images[..status.held_images.len().min(NAMED)];
    if !named.is_empty() {
        let rest = match status.held_deletions.saturating_sub(named.len() as u64) {
            0 => String::new(),
            more => format!(
                " and {more} more; `roadstead replication status --json` lists the first 100"
            ),
        };
        hints.push(format!("`confirm` would delete {}{rest}", named.join(", ")));
    }
    if status.source == SourceKind::ListedRoadstead {
        hints.push(format!(
            "the peer is a Roadstead that does not report its changes; add `replication: {{site: {}}}` to its configuration, and \
             pushes arrive within seconds",
            status.name
        ));
    }
    if !status.tokens_without_owner.is_empty() {
        hints.push(format!(
            "the access tokens of these users do not work here until the users exist at this site: {}",
            status.tokens_without_owner.join(", ")
        ));
    }
    hints
}

#[cfg(test)]
mod tests;
