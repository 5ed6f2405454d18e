//! A member of the group, independent of its network and disk. Its tasks and gRPC services share this state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::rt::WatchReceiver as _;
use roadstead_machine::Machine;
use roadstead_metadata_client::transport::Connect;
use roadstead_metadata_client::{BootClock, CLUSTER};
use roadstead_proto::metadata::v1::IdentifyRequest;
use roadstead_proto::metadata::v1::cluster_server::ClusterServer;
use roadstead_proto::metadata::v1::metadata_server::MetadataServer;
use roadstead_proto::metadata::v1::peer_server::PeerServer;
use roadstead_proto::{MESSAGE_BYTES, PEER_MESSAGE_BYTES};
use roadstead_telemetry::metrics::MemberMetrics;
use roadstead_util::{Clock, Problems, Supervisor};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use crate::bootstrap::{Admission, MemberList};
use crate::callers::Callers;
use crate::hand_over::hand_over;
use crate::leases::Leases;
use crate::lost_nodes::LostNodes;
use crate::membership::MembershipAdmin;
use crate::peer_network::PeerNetwork;
use crate::propose::Proposer;
use crate::raft_config::raft_config;
use crate::read_barrier::ReadBarrier;
use crate::server::{MemberFailure, MemberStartError};
use crate::services::LastKnownState;
use crate::store::MemberStore;
use crate::tag_relay::TagRelay;
use crate::types::{Raft, RaftMetrics};

/// A silent member delays each start by this time, and a machine must serve within five seconds.
const COPY_ANSWERS_WITHIN: Duration = Duration::from_millis(1500);

/// Addresses, clocks and initial state of a member.
pub(crate) struct MemberSettings {
    pub(crate) list: MemberList,
    pub(crate) clock: Clock,
    pub(crate) elapsed: BootClock,
    pub(crate) import: Option<Vec<u8>>,
}

/// Raft on an open disk.
pub(crate) struct RaftMember {
    pub(crate) settings: MemberSettings,
    pub(crate) store: MemberStore,
    pub(crate) raft: Raft,
    pub(crate) network: PeerNetwork,
    /// Cancelled when an operator has given up the group.
    pub(crate) retired: CancellationToken,
    pub(crate) admission: Admission,
    pub(crate) callers: Callers,
    pub(crate) last_known: LastKnownState,
    pub(crate) proposer: Proposer,
    pub(crate) reads: ReadBarrier,
    pub(crate) leases: Leases,
    pub(crate) lost_nodes: LostNodes,
    pub(crate) tags: TagRelay,
    /// How often a client has asked this member to wake the nodes.
    pub(crate) wakeups: watch::Sender<u64>,
    pub(crate) group: MembershipAdmin,
    pub(crate) metrics: MemberMetrics,
    pub(crate) started: Instant,
    /// Its workers that have crashed.
    pub(crate) problems: Problems,
}

impl RaftMember {
    pub(crate) async fn start(
        settings: MemberSettings,
        store: MemberStore,
        connector: Arc<dyn Connect>,
    ) -> Result<Self, MemberStartError> {
        let begun = (settings.clock)();
        let metrics = MemberMetrics::new(roadstead_telemetry::program_version(), begun);
        store.measure(metrics.clone());
        let network = PeerNetwork::new(connector, store.clone(), metrics.clone());
        let (logs, states) = (store.logs(), store.states());
        let config = Arc::new(raft_config()?);
        let raft = Raft::new(store.id(), config, network.clone(), logs, states).await;
        let raft = raft.map_err(|error| MemberStartError::Raft(error.to_string()))?;

        let problems = Problems::default();
        let reads = problems
            .clone()
            .in_scope(|| ReadBarrier::start(raft.clone()));
        let proposer = problems
            .clone()
            .in_scope(|| Proposer::start(raft.clone(), &settings, metrics.clone()));
        Ok(Self {
            proposer,
            problems,
            leases: Leases::new(Arc::clone(&settings.elapsed)),
            tags: TagRelay::new(raft.clone(), reads.clone(), store.clone()),
            wakeups: watch::Sender::default(),
            group: MembershipAdmin::new(raft.clone(), network.clone(), reads.clone()),
            reads,
            settings,
            lost_nodes: LostNodes::default(),
            last_known: LastKnownState::default(),
            store,
            raft,
            network,
            retired: CancellationToken::new(),
            admission: Admission::default(),
            callers: Callers::default(),
            metrics,
            started: Instant::now(),
        })
    }

    /// Another address at which this member's disk answers: two copies of a disk would vote twice. If this is the copy that a
    /// move has left behind, only the other members know that address.
    pub(crate) async fn original(&self) -> Option<String> {
        let group = self
            .raft
            .with_raft_state(|it| Arc::clone(it.membership_state.effective()));
        let group = group.await.ok()?;
        let mut asked = BTreeSet::from([self.settings.list.own.clone()]);
        let mut next: Vec<_> = group.nodes().map(|(_, it)| it.addr.clone()).collect();
        while !next.is_empty() {
            let new = std::mem::take(&mut next).into_iter();
            let questions = new
                .filter(|it| asked.insert(it.clone()))
                .map(|addr| async move {
                    let asking = self.network.identify(&addr, IdentifyRequest::default());
                    let found = timeout(COPY_ANSWERS_WITHIN, asking).await.ok()?.ok()?;
                    Some((addr, found))
                });
            let questions: Vec<_> = questions.collect();
            for (addr, found) in join_all(questions).await.into_iter().flatten() {
                if found.incarnation == self.store.incarnation() {
                    return Some(addr);
                }
                next.extend(found.addresses);
            }
        }
        None
    }

    /// Starts the member's background tasks, until `stop`.
    pub(crate) fn start_helpers(self: &Arc<Self>, stop: &CancellationToken) {
        let workers = self.problems.clone().in_scope(|| Supervisor::until(stop));
        workers.spawn("bootstrap", Arc::clone(self).keep_in_group());
        let snapshots = take_snapshots(self.raft.clone(), self.store.clone());
        workers.spawn("snapshots", snapshots);
        workers.spawn("leader changes", log_leader_changes(self.raft.clone()));
        if !self.store.is_blank() {
            workers.spawn("first election", elect_single_voter(self.raft.clone()));
        }
        workers.spawn("import", Arc::clone(self).import());
        workers.spawn("elections", Arc::clone(self).time_elections());
        workers.spawn("step-down", Arc::clone(self).watch_leadership());
        workers.spawn("leases", Arc::clone(self).expire_leases());
    }

    /// The gRPC services.
    pub(crate) fn routes(self: &Arc<Self>) -> Routes {
        let peer = PeerServer::from_arc(Arc::clone(self))
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES);
        let metadata = MetadataServer::from_arc(Arc::clone(self))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let (check, callers) = (check_cluster(self.store.clone()), self.callers.clone());
        let admit = move |request| check(request).inspect(|_| callers.record_call());
        Routes::new(peer)
            .add_service(InterceptedService::new(metadata, admit))
            .add_service(ClusterServer::from_arc(Arc::clone(self)))
    }

    /// Hands over leadership, while the member keeps serving.
    pub(crate) async fn drained(&self, drain: &CancellationToken) {
        drain.cancelled().await;
        hand_over(self, |_any| true).await;
    }

    pub(crate) async fn fails(&self) -> MemberFailure {
        let mut disk = self.store.failure();
        tokio::select! {
            // A failed disk stops raft, too.
            biased;
            Ok(reason) = disk.wait_for(Option::is_some) => {
                MemberFailure::Disk(reason.clone().unwrap_or_default())
            }
            reason = stop_reason(&self.raft) => MemberFailure::Raft(reason),
        }
    }
}

/// Waits until raft has stopped, also by a panic.
///
/// Tasks that run as long as the member wait for `server_metrics`, which change with the role and with a leader's calls.
/// `metrics` change several times with each log entry, and would wake another thread each time.
async fn stop_reason(raft: &Raft) -> String {
    let mut running = raft.server_metrics();
    while running.changed().await.is_ok() {}
    match &raft.metrics().borrow_watched().running_state {
        Err(stopped) => stopped.to_string(),
        Ok(()) => "it has stopped".to_owned(),
    }
}

/// Takes a snapshot whenever the log has grown long.
async fn take_snapshots(raft: Raft, store: MemberStore) {
    loop {
        store.snapshot_due().await;
        if let Err(error) = raft.trigger().snapshot().await {
            tracing::debug!(%error, "no snapshot");
        }
    }
}

/// Refuses callers of another cluster. A member that lost its disk and is configured alone forms a new group, which has
/// none of the acknowledged data.
fn check_cluster(
    store: MemberStore,
) -> impl Fn(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |request: Request<()>| {
        let Some(meant) = request.metadata().get(CLUSTER) else {
            return Ok(request);
        };
        let own = store.read(Machine::cluster).map(|id| id.to_string());
        if own.as_ref().is_some_and(|own| meant == own.as_str()) {
            return Ok(request);
        }
        let own = own.unwrap_or_else(|| "a new one".to_owned());
        let why = format!(
            "this member belongs to another cluster ({own}, not {meant:?}): does cluster.metadata name members of \
             two clusters, or did this member lose its disk and form a new group?"
        );
        Err(Status::failed_precondition(why))
    }
}

/// Starts an election at once if this member is the only voter.
async fn elect_single_voter(raft: Raft) {
    let mut seen = raft.metrics();
    let has_voters = |metrics: &RaftMetrics| metrics.membership_config.voter_ids().next().is_some();
    let is_alone = match seen.wait_until(has_voters).await {
        Ok(metrics) => metrics.membership_config.voter_ids().eq([metrics.id]),
        Err(_ended) => false,
    };
    if is_alone && let Err(error) = raft.trigger().elect(false).await {
        tracing::debug!(%error, "could not start an election");
    }
}

/// Logs changes of the leader and of this member's role.
pub(crate) async fn log_leader_changes(raft: Raft) {
    let mut seen = raft.server_metrics();
    let mut logged = None;
    loop {
        let (role, leader, term) = {
            let metrics = seen.borrow_and_update();
            let term = metrics.vote.leader_id.term;
            (metrics.state, metrics.current_leader, term)
        };
        if logged != Some((role, leader)) {
            logged = Some((role, leader));
            if let Some(leader) = leader {
                tracing::info!(?role, leader, term, "the group has a leader");
            } else {
                tracing::info!(?role, term, "the group has no leader");
            }
        }
        if seen.changed().await.is_err() {
            return;
        }
    }
}
