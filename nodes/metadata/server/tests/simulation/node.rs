//! The group's clients: each keeps a lease by a node's real `LeaseRenewer`, and proposes commands that compete with those of
//! the others. They have no storage, and imitate no protocol of a registry.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use roadstead_machine::{
    ClusterCommand, ClusterId, ClusterOutcome, Command, ConfigFingerprint, NodeId, Outcome,
};
use roadstead_metadata_client::{
    LEASE, Lease, LeaseHooks, LeaseRenewer, Metadata, NodeDescription, RemoteMetadata, SecretsHook,
    SigningSecrets,
};
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::CancellationToken;

use super::member::elapsed;
use super::net::{Net, Process};
use super::work::{Sessions, Worker, propose};
use super::{chance, truth};

const WRITERS: u64 = 2;

/// Budget of a call: shorter than the longest delay of a message.
pub(super) const BUDGET: Duration = Duration::from_secs(3);

/// Time until every node has read a new secret, with clocks of different speed.
const HEARD_WITHIN: Duration = LEASE.saturating_add(Duration::from_secs(1));

pub(super) struct Node {
    name: String,
    members: Vec<String>,
    running: Option<Running>,
}

struct Running {
    process: Process,
    ended: CancellationToken,
    pause: Pause,
    held: Arc<Mutex<Option<HeldLease>>>,
    task: JoinHandle<()>,
}

/// The lease and secrets that a node holds.
struct HeldLease {
    id: NodeId,
    lease: Lease,
    heard: Arc<Mutex<Vec<u8>>>,
}

impl Node {
    pub(super) fn new(number: u64, members: Vec<String>) -> Self {
        Self {
            name: format!("n{number}:1"),
            members,
            running: None,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn start(&mut self, net: &Net, sessions: &Sessions) {
        let (process, elapsed) = (Process::new(&self.name), elapsed());
        let remote = RemoteMetadata::over(
            net.from(&process),
            self.members.clone(),
            BUDGET,
            Arc::clone(&elapsed),
        );
        let remote = Arc::new(remote.expect("a client"));
        let node = NodeTask {
            id: NodeId(chance::bytes()),
            name: self.name.clone(),
            remote,
            sessions: sessions.clone(),
            ended: CancellationToken::new(),
            held: Arc::default(),
        };
        truth::event(format_args!("{} starts as {}", self.name, node.id));
        let (pause, ended, held) = (Pause::default(), node.ended.clone(), Arc::clone(&node.held));
        let lived = pause.clone().over(node.run(elapsed));
        let task = tokio::spawn(lived);
        self.running = Some(Running {
            process,
            ended,
            pause,
            held,
            task,
        });
    }

    pub(super) fn crash(&mut self) {
        if let Some(running) = self.running.take() {
            truth::event(format_args!("{} crashes", self.name));
            running.process.crashed.cancel();
            running.task.abort();
        }
    }

    /// Stops the node in order.
    pub(super) fn end(&self) {
        if let Some(running) = &self.running {
            truth::event(format_args!("{} ends", self.name));
            running.ended.cancel();
        }
    }

    pub(super) fn is_ending(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| running.ended.is_cancelled())
    }

    pub(super) fn has_ended(&self) -> bool {
        self.running
            .as_ref()
            .is_none_or(|running| running.task.is_finished())
    }

    pub(super) fn pause(&self, period: Duration) {
        if let Some(running) = &self.running {
            truth::event(format_args!("{} is paused for {period:?}", self.name));
            running.pause.begin(period);
        }
    }

    /// A node that holds its lease must be in the log, and must know the current secret.
    pub(super) fn check(&self) {
        let Some(running) = &self.running else {
            return;
        };
        let held = running.held.lock();
        let Some(HeldLease { id, lease, heard }) = &*held else {
            return;
        };
        let Some(epoch) = lease.epoch() else {
            return;
        };
        truth::look(|truth| {
            match truth.nodes.get(id) {
                Some(node) if node.epoch >= epoch => {}
                other => {
                    let known = other.map(|node| node.epoch);
                    let name = &self.name;
                    truth.violated(format_args!(
                        "{name} holds epoch {epoch}; the log has {known:?}"
                    ));
                }
            }
            let heard = heard.lock();
            if truth.now() > truth.secret.1 + HEARD_WITHIN && *heard != truth.secret.0 {
                let name = &self.name;
                truth.violated(format_args!(
                    "{name} holds its lease and does not know the secret"
                ));
            }
        });
    }

    /// Whether the node holds its lease and will renew it.
    pub(super) fn renews(&self) -> bool {
        let runs = |running: &Running| *running.pause.0.lock() < Some(Instant::now());
        self.holds() && !self.is_ending() && self.running.as_ref().is_some_and(runs)
    }

    pub(super) fn holds(&self) -> bool {
        let Some(running) = &self.running else {
            return false;
        };
        let held = running.held.lock();
        held.as_ref().is_some_and(|held| held.lease.is_held())
    }
}

struct NodeTask {
    id: NodeId,
    name: String,
    remote: Arc<RemoteMetadata>,
    sessions: Sessions,
    ended: CancellationToken,
    held: Arc<Mutex<Option<HeldLease>>>,
}

impl NodeTask {
    async fn run(self, elapsed: roadstead_metadata_client::BootClock) {
        self.begin().await;
        let heard: Arc<Mutex<Vec<u8>>> = Arc::default();
        let renewer = loop {
            let known = Arc::clone(&heard);
            let hook: SecretsHook = Arc::new(move |secrets: &SigningSecrets| {
                let newest = secrets.all.last().map(|one| one.bytes.clone());
                *known.lock() = newest.unwrap_or_default();
            });
            let metadata: Arc<dyn Metadata> = Arc::<RemoteMetadata>::clone(&self.remote);
            let joined = LeaseRenewer::join(
                metadata,
                self.id,
                self.description(),
                Arc::clone(&elapsed),
                LeaseHooks {
                    has_ended: None,
                    secrets: Some(hook),
                    changes: roadstead_metadata_client::ChangeHooks::default(),
                    epochs: None,
                },
            );
            match joined.await {
                Ok(renewer) => break renewer,
                Err(error) => truth::event(format_args!("{} cannot join: {error}", self.name)),
            }
            sleep(Duration::from_millis(200)).await;
        };
        truth::event(format_args!("{} has joined", self.name));
        *self.held.lock() = Some(HeldLease {
            id: self.id,
            lease: renewer.lease(),
            heard,
        });
        let writers = (0..WRITERS).map(|_| {
            let (remote, sessions) = (Arc::clone(&self.remote), self.sessions.clone());
            Worker::new(remote, sessions).run(&self.ended)
        });
        tokio::join!(renewer.keep(self.ended.clone()), join_all(writers));
        truth::event(format_args!("{} has ended", self.name));
    }

    /// Every node proposes the cluster's id and secret; the first proposals win.
    async fn begin(&self) {
        let secret = chance::bytes::<16>().to_vec();
        let id = ClusterId(chance::bytes());
        let proposals = [
            Command::AdoptSecret { secret },
            Command::Cluster(ClusterCommand::Identify { id }),
        ];
        for command in proposals {
            let outcome = loop {
                match propose(&self.remote, command.clone()).await {
                    Some(outcome) => break outcome,
                    None => sleep(Duration::from_millis(200)).await,
                }
            };
            if let Outcome::Cluster(ClusterOutcome::Identified { id }) = outcome {
                self.remote.set_cluster(id);
            }
        }
    }

    fn description(&self) -> NodeDescription {
        NodeDescription {
            address: self.name.clone(),
            version: "1".to_owned(),
            fingerprint: ConfigFingerprint {
                store: "store".to_owned(),
                secret: None,
                authentication: "none".to_owned(),
                redis: None,
            },
        }
    }
}

/// Pauses a process while its clocks continue.
#[derive(Debug, Clone, Default)]
struct Pause(Arc<Mutex<Option<Instant>>>);

impl Pause {
    fn begin(&self, period: Duration) {
        *self.0.lock() = Some(Instant::now() + period);
    }

    fn over<F: Future<Output = ()>>(self, future: F) -> Paused<F> {
        Paused {
            pause: self,
            until: None,
            future: Box::pin(future),
        }
    }
}

struct Paused<F> {
    pause: Pause,
    until: Option<Pin<Box<Sleep>>>,
    future: Pin<Box<F>>,
}

impl<F: Future<Output = ()>> Future for Paused<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let paused = *self.pause.0.lock();
        if let Some(until) = paused.filter(|until| Instant::now() < *until) {
            let mut wakes = Box::pin(tokio::time::sleep_until(until));
            if wakes.as_mut().poll(context).is_pending() {
                self.until = Some(wakes);
                return Poll::Pending;
            }
        }
        self.until = None;
        self.future.as_mut().poll(context)
    }
}
