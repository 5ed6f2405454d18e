//! Finds the leader of the group, and retries calls until it answers.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_machine::ClusterId;
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_client::ClusterClient;
use roadstead_proto::metadata::v1::metadata_client::MetadataClient;
use roadstead_proto::{ANSWER_BYTES, MESSAGE_BYTES};
use roadstead_util::{Backoff, jitter};
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use super::retry::{
    FailureReasons, RetryAction, SILENT, SUSPECT_FOR, admin_error, message_of, retry_action,
    timed_out,
};
use super::{AdminError, RemoteStats};
use crate::Unavailable;
use crate::transport::{Connect, InvalidAddress, MemberConnection};

/// The header with the id of the caller's cluster. A member of another group refuses the call.
pub const CLUSTER: &str = "roadstead-cluster";

/// Timeout of the first attempt. It grows with each one, for leaders with a slow disk.
const FIRST_TRY: Duration = Duration::from_secs(1);
const LONGEST_TRY: Duration = Duration::from_secs(5);

/// Redirects followed without a pause, since two members may name each other.
const FOLLOWED_AT_ONCE: u32 = 2;

/// An election takes about a second: a longer pause would add to the outage.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(150));

/// An added member has to catch up first.
const ADMINISTRATION_TRY: Duration = Duration::from_mins(1);

/// Timeout of a status call.
pub(super) const STATUS_WITHIN: Duration = Duration::from_secs(2);

pub(super) type MemberClient = MetadataClient<InterceptedService<MemberConnection, ClusterHeader>>;

/// Adds the [`CLUSTER`] header, once the cluster is known.
#[derive(Clone)]
pub(super) struct ClusterHeader(Option<MetadataValue<Ascii>>);

impl Interceptor for ClusterHeader {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(cluster) = &self.0 {
            request.metadata_mut().insert(CLUSTER, cluster.clone());
        }
        Ok(request)
    }
}

/// Calls the leader of a raft group.
pub(super) struct GroupClient {
    configured: Vec<String>,
    connector: Arc<dyn Connect>,
    cluster: OnceLock<MetadataValue<Ascii>>,
    state: Mutex<GroupClientState>,
}

#[derive(Default)]
struct GroupClientState {
    connections: HashMap<String, MemberConnection>,
    /// Addresses of the members, as the leader last reported them; empty before that.
    members: Vec<String>,
    leader: Option<String>,
    /// The last member that answered as leader.
    last_leader: Option<String>,
    stats: RemoteStats,
    /// Members that did not answer, and until when they are avoided.
    suspects: HashMap<String, Instant>,
    /// Position of the next member to ask while no leader is known.
    next: usize,
}

impl GroupClient {
    pub(super) fn new(
        configured: Vec<String>,
        connector: Arc<dyn Connect>,
    ) -> Result<Self, InvalidAddress> {
        let this = Self {
            configured,
            connector,
            cluster: OnceLock::new(),
            state: Mutex::default(),
        };
        for addr in &this.configured {
            this.connection(addr)?;
        }
        Ok(this)
    }

    pub(super) fn stats(&self) -> RemoteStats {
        self.state.lock().stats
    }

    /// From now on only members of this cluster answer.
    pub(super) fn set_cluster(&self, cluster: ClusterId) {
        if let Ok(cluster) = cluster.to_string().parse() {
            let _first = self.cluster.set(cluster);
        }
    }

    fn member_client(&self, connection: MemberConnection) -> MemberClient {
        MetadataClient::with_interceptor(connection, ClusterHeader(self.cluster.get().cloned()))
            .max_decoding_message_size(ANSWER_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }

    pub(super) fn members(&self) -> Vec<String> {
        self.configured.clone()
    }

    /// A client of each member that is configured or was reported, for calls that need no leader.
    pub(super) fn each_member(&self) -> Vec<MemberClient> {
        let connections = self.each_connection().into_iter();
        connections.map(|it| self.member_client(it)).collect()
    }

    pub(super) fn each_connection(&self) -> Vec<MemberConnection> {
        let mut all = self.state.lock().members.clone();
        all.retain(|addr| !self.configured.contains(addr));
        let connections = all.iter().chain(&self.configured);
        let connections = connections.filter_map(|addr| self.connection(addr).ok());
        connections.collect()
    }

    /// Calls the leader, which may hold the call open for `waits`, and retries until it answers or the budget is spent.
    pub(super) async fn call<T, F>(
        &self,
        budget: Duration,
        waits: Duration,
        ask: impl Fn(MemberClient) -> F,
    ) -> Result<T, Unavailable>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let ask = |connection| ask(self.member_client(connection));
        self.try_until(budget + waits, FIRST_TRY + waits, ask)
            .await
            .map_err(|status| Unavailable::because(message_of(&status)))
    }

    /// As [`Self::call`], for administration. Repeated requests are harmless.
    pub(super) async fn administer<F>(
        &self,
        budget: Duration,
        ask: impl Fn(ClusterClient<MemberConnection>) -> F,
    ) -> Result<(), AdminError>
    where
        F: Future<Output = Result<(), Status>>,
    {
        let ask = |connection| ask(ClusterClient::new(connection));
        let attempts = self.try_until(budget.max(ADMINISTRATION_TRY), ADMINISTRATION_TRY, ask);
        attempts.await.map_err(|status| admin_error(&status))
    }

    pub(super) async fn ask_status(
        &self,
        addr: &str,
        within: Duration,
    ) -> Result<wire::StatusResponse, Status> {
        let mut cluster = ClusterClient::new(self.connection(addr)?);
        let (node, with_reports) = (None, true);
        let asking = cluster.status(wire::StatusRequest { node, with_reports });
        let answer = timeout(within, asking).await;
        let answer = answer.map_err(|_elapsed| timed_out("no answer", addr))?;
        Ok(answer?.into_inner())
    }

    async fn try_until<T, F>(
        &self,
        budget: Duration,
        first: Duration,
        ask: impl Fn(MemberConnection) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let deadline = Instant::now() + budget;
        let mut reasons = FailureReasons::default();
        let (mut attempt_timeout, mut pauses, mut followed) = (first, 0, 0);
        loop {
            let addr = self.target();
            let left = deadline.saturating_duration_since(Instant::now());
            let connection = self.connection(&addr)?;
            let tried = timeout(attempt_timeout.min(left), ask(connection)).await;
            let status = match tried {
                Ok(Ok(answer)) => {
                    self.state.lock().answered(addr);
                    return Ok(answer);
                }
                Ok(Err(status)) => status,
                Err(_elapsed) => timed_out(SILENT, &addr),
            };
            let action = retry_action(&status);
            if matches!(action, RetryAction::GiveUp) {
                return Err(status);
            }
            reasons.add(&addr, &status);
            let pause = BACKOFF.delay(pauses);
            if Instant::now() + pause >= deadline {
                return Err(Status::unavailable(reasons.to_string()));
            }
            if matches!(action, RetryAction::Suspect(SUSPECT_FOR)) {
                attempt_timeout = (attempt_timeout * 3 / 2).min(LONGEST_TRY.max(first));
            }
            self.state.lock().stats.retries += 1;
            if self.record_failure(&addr, action) && followed < FOLLOWED_AT_ONCE {
                followed += 1;
            } else {
                followed = 0;
                // Spreads the retries of many nodes that lost the same leader.
                sleep(jitter(pause, 0.5..1.5)).await;
                pauses += 1;
            }
        }
    }

    /// The member to ask: the leader if known, otherwise one after the other.
    fn target(&self) -> String {
        let mut state = self.state.lock();
        if let Some(leader) = &state.leader {
            return leader.clone();
        }
        state.next = state.next.wrapping_add(1);
        // Configured members may have been replaced, and reported ones may belong to a group that was lost since.
        let state = &*state;
        let is_member = |addr: &&String| state.members.contains(addr);
        let configured = self.configured.iter().filter(|addr| !is_member(addr));
        let all: Vec<&String> = state.members.iter().chain(configured).collect();
        let (before, after) = all.split_at(state.next % all.len().max(1));
        let in_turn = || after.iter().chain(before);
        // A silent member costs a whole timeout, so it is asked only when all others are silent too.
        let responsive = in_turn().find(|addr| !state.suspects.contains_key(**addr));
        let next = responsive.or_else(|| in_turn().next());
        next.map_or_default(|addr| (*addr).clone())
    }

    /// Takes over the members that the leader reports.
    pub(super) fn set_members(&self, members: Vec<String>) {
        let mut state = self.state.lock();
        if state.members != members {
            let kept = |addr: &String| members.contains(addr) || self.configured.contains(addr);
            state.connections.retain(|addr, _| kept(addr));
            state.members = members;
        }
    }

    /// Records a failure. Returns whether to retry at once.
    fn record_failure(&self, called: &str, action: RetryAction) -> bool {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.suspects.retain(|_, until| now < *until);
        match action {
            RetryAction::Follow(leader)
                if leader != called && !state.suspects.contains_key(&leader) =>
            {
                state.leader = Some(leader);
                true
            }
            RetryAction::Suspect(period) => {
                tracing::debug!(target: "recovery", "avoiding a member that has failed");
                state.suspects.insert(called.to_owned(), now + period);
                state.leader = None;
                let mut all = state.members.iter().chain(&self.configured);
                all.any(|addr| !state.suspects.contains_key(addr))
            }
            RetryAction::Follow(_) | RetryAction::AskAnother | RetryAction::GiveUp => {
                state.leader = None;
                false
            }
        }
    }

    pub(super) fn connection(&self, addr: &str) -> Result<MemberConnection, InvalidAddress> {
        let mut state = self.state.lock();
        if let Some(connection) = state.connections.get(addr) {
            return Ok(connection.clone());
        }
        let connection = self.connector.connect(addr)?;
        state
            .connections
            .insert(addr.to_owned(), connection.clone());
        Ok(connection)
    }
}

impl GroupClientState {
    fn answered(&mut self, addr: String) {
        let before = self.last_leader.replace(addr.clone());
        if before.is_some_and(|before| before != addr) {
            self.stats.leader_changes += 1;
        }
        self.leader = Some(addr);
    }
}
