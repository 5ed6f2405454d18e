//! The writers of a node, and checks of the answers that they get.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use roadstead_machine::{
    CertificateCommand, ClusterCommand, Command, InvalidationCommand, Outcome, Segment, SessionId,
    SessionOrigin, SessionStatus, Timestamp,
};
use roadstead_metadata_client::{Metadata as _, RemoteMetadata};
use roadstead_oci::{Algorithm, Digest, Hasher};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::truth::SessionRecord;
use super::{chance, truth};

/// Few concurrent sessions, so that writers compete.
const SESSIONS: usize = 3;

/// The sessions that all writers share.
#[derive(Debug, Clone, Default)]
pub(super) struct Sessions(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    open: Vec<SessionOrigin>,
    /// Staging keys of all proposed segments.
    staging_keys: Vec<String>,
    pub(super) served: u64,
}

impl Sessions {
    /// Adds an existing session.
    pub(super) fn begins_with(&self, origin: SessionOrigin) {
        self.lock().open.push(origin);
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock()
    }

    /// Number of answered proposals.
    pub(super) fn served(&self) -> u64 {
        self.lock().served
    }
}

/// Why no simulated process proposes a command; `None` if one does. A new command has to be listed here.
fn exclusion(command: &Command) -> Option<&'static str> {
    match command {
        Command::Append { .. }
        | Command::Seal { .. }
        | Command::Finish { .. }
        | Command::Cancel { .. }
        | Command::CancelOnce { .. }
        | Command::AdoptSecret { .. }
        | Command::Renounce { .. } => None,
        Command::Open { .. } | Command::Abandon { .. } | Command::Purge { .. } => {
            Some("follows the same rules as other commands of uploads")
        }
        Command::Cluster(command) => match command {
            ClusterCommand::JoinOver { .. }
            | ClusterCommand::Leave { .. }
            | ClusterCommand::Identify { .. }
            | ClusterCommand::ReplaceSecret { .. } => None,
            ClusterCommand::Join { .. } | ClusterCommand::RotateSecret { .. } => {
                Some("only logs from before 1.0.0 have it")
            }
            ClusterCommand::Drain { .. } => Some("only sets a flag"),
            ClusterCommand::JoinChanging { .. }
            | ClusterCommand::EnforceAuth { .. }
            | ClusterCommand::AllowAuth { .. } => Some(
                "leases follow the rules of JoinOver, and the machine's tests explore the settings",
            ),
        },
        Command::Invalidation(command) => match command {
            InvalidationCommand::Announce { .. }
            | InvalidationCommand::Invalidate { .. }
            | InvalidationCommand::Settle { .. }
            | InvalidationCommand::Acknowledge { .. } => {
                Some("the real nodes of tests/simulation propose it")
            }
            InvalidationCommand::Distrust { .. } => Some("the simulated nodes have no Redis"),
        },
        Command::SetTimeBack { .. } => {
            Some("concerns no lease, and the machine's tests move the clocks")
        }
        Command::Collect(_) => Some("explored by the models"),
        Command::AccessTokens(_) => Some("concerns no lease and no other command"),
        Command::Certificates(command) => match command {
            CertificateCommand::Follow { .. }
            | CertificateCommand::Write { .. }
            | CertificateCommand::Leave { .. } => Some("tested without a network"),
        },
    }
}

/// Proposes a command, and checks its outcome. `None`: the outcome is unknown.
pub(super) async fn propose(remote: &RemoteMetadata, command: Command) -> Option<Outcome> {
    assert_eq!(exclusion(&command), None, "{command:?}");
    truth::look(|truth| truth.proposed(&command));
    match remote.propose(command.clone()).await {
        Ok(outcome) => {
            truth::look(|truth| truth.acknowledged(&command, &outcome));
            Some(outcome)
        }
        Err(error) => {
            truth::event(format_args!("{command:?}: {error}"));
            None
        }
    }
}

pub(super) struct Worker {
    remote: Arc<RemoteMetadata>,
    sessions: Sessions,
}

impl Worker {
    pub(super) fn new(remote: Arc<RemoteMetadata>, sessions: Sessions) -> Self {
        Self { remote, sessions }
    }

    pub(super) async fn run(self, ended: &CancellationToken) {
        while !ended.is_cancelled() {
            sleep(chance::millis(20..900)).await;
            if self.step().await.is_some() {
                self.sessions.lock().served += 1;
            }
        }
    }

    async fn step(&self) -> Option<()> {
        match chance::within(0..100) {
            0..2 => self.rotate().await,
            2..8 => self.give_up().await,
            8..12 => self.remote.cluster_view().await.ok().map(|_fleet| ()),
            _ => {
                let origin = self.session().await?;
                self.go_on_with(origin).await
            }
        }
    }

    async fn session(&self) -> Option<SessionOrigin> {
        let known = {
            let shared = self.sessions.lock();
            (shared.open.len() >= SESSIONS || chance::one_in(2)).then(|| chance::pick(&shared.open))
        };
        if let Some(Some(origin)) = known {
            return Some(origin);
        }
        let opened = self.remote.now().await.ok()?;
        let origin = origin(SessionId(chance::bytes()), opened);
        let mut shared = self.sessions.lock();
        if shared.open.len() < SESSIONS {
            shared.open.push(origin.clone());
        }
        Some(origin)
    }

    /// Reads the session's status, and takes the next step.
    async fn go_on_with(&self, origin: SessionOrigin) -> Option<()> {
        let id = origin.session;
        let at_least = truth::look(|truth| truth.record(id));
        let status = self.remote.session(id).await.ok()?;
        check_status(id, &at_least, status.as_ref());
        match status {
            None => self.append(origin, 0).await,
            Some(SessionStatus::Receiving { offset, .. }) => match chance::within(0..20) {
                0 => self.cancel(origin).await,
                1 => self.seal(origin, offset).await,
                2 => {
                    let segments = self.remote.segments(id).await.ok()?;
                    check_segments(id, &at_least, &segments);
                    Some(())
                }
                _ => self.append(origin, offset).await,
            },
            Some(SessionStatus::Sealed { .. }) => {
                let finished = propose(&self.remote, Command::Finish { session: id }).await;
                self.forget(id);
                finished.map(|_outcome| ())
            }
            Some(SessionStatus::Completed { .. } | SessionStatus::Cancelled { .. }) => {
                self.forget(id);
                Some(())
            }
        }
    }

    async fn append(&self, origin: SessionOrigin, from: u64) -> Option<()> {
        let id = origin.session;
        let command = Command::Append {
            origin,
            from,
            segment: self.segment(),
            state: Hasher::new(Algorithm::Sha256).save(),
        };
        let outcome = propose(&self.remote, command).await?;
        if matches!(outcome, Outcome::UnknownSession) {
            self.forget(id);
        }
        Some(())
    }

    async fn seal(&self, origin: SessionOrigin, at: u64) -> Option<()> {
        let seal = Command::Seal {
            origin,
            at,
            tail: chance::one_in(2).then(|| self.segment()),
            digest: Digest::of(Algorithm::Sha256, b"content"),
        };
        propose(&self.remote, seal).await.map(|_outcome| ())
    }

    async fn cancel(&self, origin: SessionOrigin) -> Option<()> {
        let id = origin.session;
        let cancelled = propose(&self.remote, Command::Cancel { origin }).await?;
        if matches!(cancelled, Outcome::Discarded { .. })
            && !truth::look(|truth| truth.record(id).is_over)
        {
            truth::violated(format_args!("{id} was cancelled, and is not"));
        }
        Some(())
    }

    /// Renounces recent staging keys, some of which are in proposals.
    async fn give_up(&self) -> Option<()> {
        let staging_keys = {
            let shared = self.sessions.lock();
            let last = shared.staging_keys.iter().rev().take(12);
            last.filter(|_| chance::one_in(2)).cloned().collect()
        };
        let renounced = propose(&self.remote, Command::Renounce { staging_keys }).await;
        renounced.map(|_outcome| ())
    }

    async fn rotate(&self) -> Option<()> {
        let secret = chance::bytes::<16>().to_vec();
        let since = self.remote.secrets().await.ok()?.since;
        let rotate = Command::Cluster(ClusterCommand::ReplaceSecret { since, secret });
        propose(&self.remote, rotate).await.map(|_outcome| ())
    }

    /// A segment with a unique staging key.
    fn segment(&self) -> Segment {
        let mut shared = self.sessions.lock();
        let staging_key = format!("place-{}", shared.staging_keys.len());
        shared.staging_keys.push(staging_key.clone());
        let length = chance::within(1..100);
        Segment {
            staging_key,
            length,
        }
    }

    fn forget(&self, id: SessionId) {
        self.sessions.lock().open.retain(|open| open.session != id);
    }
}

pub(super) fn origin(session: SessionId, opened: Timestamp) -> SessionOrigin {
    SessionOrigin {
        session,
        repository: "a/b".parse().expect("a name"),
        opened,
    }
}

/// A read must include everything that was acknowledged before it began.
fn check_status(id: SessionId, at_least: &SessionRecord, status: Option<&SessionStatus>) {
    let is_behind = match status {
        // The end of a session is forgotten after a while. With wrong clocks the log's time can jump by hours, so the
        // session may end and be forgotten during the read.
        None => {
            let is_over = truth::look(|truth| !truth.clocks_are_right && truth.record(id).is_over);
            let is_known = at_least.is_sealed || at_least.offset() > 0;
            is_known && !at_least.is_over && !is_over
        }
        Some(SessionStatus::Receiving { offset, .. }) => {
            *offset < at_least.offset() || at_least.is_sealed || at_least.is_over
        }
        Some(SessionStatus::Sealed { .. }) => at_least.is_over,
        Some(SessionStatus::Completed { .. } | SessionStatus::Cancelled { .. }) => false,
    };
    if is_behind {
        truth::violated(format_args!(
            "{id} is read as {status:?}; it had {at_least:?}"
        ));
    }
}

fn check_segments(id: SessionId, at_least: &SessionRecord, segments: &[Segment]) {
    let now = truth::look(|truth| truth.record(id));
    let is_whole = segments.starts_with(&at_least.segments) && now.segments.starts_with(segments);
    if !is_whole && !now.is_over {
        truth::violated(format_args!(
            "{id} is read as {segments:?}; it had {at_least:?}"
        ));
    }
}
