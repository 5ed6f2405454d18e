//! Joining, losing the lease, and joining again.

mod changes;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use roadstead_machine::{
    AccessTokens, CollectionStamp, CollectionState, InvalidationUpdate, Segment, SessionId,
    SessionStatus, Timestamp,
};
use roadstead_util::system_clock;

use super::*;
use crate::{ClusterView, LocalMetadata, LogLocation, MemberAnswer};
use tokio::time::Instant;

/// A metadata service that can be unavailable.
#[derive(Debug)]
struct Service {
    local: LocalMetadata,
    is_away: AtomicBool,
    renewals: AtomicU64,
    proposed: Mutex<Vec<Command>>,
    /// When each node renewed its lease; `None` as from a leader that has heard none.
    heard: Mutex<Option<BTreeMap<NodeId, Instant>>>,
}

impl Service {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            local: LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap(),
            is_away: AtomicBool::new(false),
            renewals: AtomicU64::new(0),
            proposed: Mutex::default(),
            heard: Mutex::new(Some(BTreeMap::new())),
        })
    }

    fn there(&self) -> Result<&LocalMetadata, Unavailable> {
        if self.is_away.load(Ordering::Relaxed) {
            Err(Unavailable::because("it is away"))
        } else {
            Ok(&self.local)
        }
    }

    async fn epochs(&self) -> Vec<u64> {
        let nodes = self.local.cluster_view().await.unwrap().nodes;
        nodes.values().map(|node| node.epoch).collect()
    }
}

#[async_trait]
impl Metadata for Service {
    async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        self.proposed.lock().unwrap().push(command.clone());
        self.there()?.propose(command).await
    }
    async fn session(&self, id: SessionId) -> Result<Option<SessionStatus>, Unavailable> {
        self.there()?.session(id).await
    }
    async fn segments(&self, id: SessionId) -> Result<Vec<Segment>, Unavailable> {
        self.there()?.segments(id).await
    }
    async fn open_sessions(&self) -> Result<usize, Unavailable> {
        self.there()?.open_sessions().await
    }
    async fn is_fresh(&self, opened: Timestamp) -> Result<bool, Unavailable> {
        self.there()?.is_fresh(opened).await
    }
    async fn unheld(&self, staging_keys: Vec<String>) -> Result<Vec<String>, Unavailable> {
        self.there()?.unheld(staging_keys).await
    }
    async fn renew(&self, node: NodeId, epoch: u64) -> Result<Renewal, Unavailable> {
        let renewed = self.there()?.renew(node, epoch).await;
        self.renewals.fetch_add(1, Ordering::Relaxed);
        if let Some(heard) = &mut *self.heard.lock().unwrap() {
            heard.insert(node, Instant::now());
        }
        renewed
    }
    async fn cluster_view(&self) -> Result<ClusterView, Unavailable> {
        let mut fleet = self.there()?.cluster_view().await?;
        let heard = self.heard.lock().unwrap().clone().unwrap_or_default();
        let ago = |(node, asked): (NodeId, Instant)| (node, asked.elapsed());
        fleet.last_renewed = heard.into_iter().map(ago).collect();
        Ok(fleet)
    }
    async fn members(&self) -> Vec<MemberAnswer> {
        Vec::new()
    }
    async fn secrets(&self) -> Result<SigningSecrets, Unavailable> {
        self.there()?.secrets().await
    }
    async fn collection(
        &self,
        known: Option<CollectionStamp>,
        wait: Duration,
    ) -> Result<Option<CollectionState>, Unavailable> {
        self.there()?.collection(known, wait).await
    }
    async fn invalidations(
        &self,
        reader: crate::InvalidationReader,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<InvalidationUpdate>, Unavailable> {
        self.there()?.invalidations(reader, known, wait).await
    }
    async fn access_tokens(
        &self,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<Option<AccessTokens>, Unavailable> {
        self.there()?.access_tokens(known, wait).await
    }
    async fn now(&self) -> Result<Timestamp, Unavailable> {
        self.there()?.now().await
    }
}

fn joining(store: &str) -> NodeDescription {
    NodeDescription {
        address: "a:5000".to_owned(),
        version: "1".to_owned(),
        fingerprint: ConfigFingerprint {
            store: store.to_owned(),
            secret: None,
            authentication: "none".to_owned(),
            redis: None,
        },
    }
}

/// The paused clock of the runtime.
fn elapsed() -> BootClock {
    let begun = Instant::now();
    Arc::new(move || begun.elapsed())
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let looked = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_mins(10), looked).await.expect(what);
}

async fn joined(service: &Arc<Service>) -> LeaseRenewer {
    let metadata: Arc<dyn Metadata> = Arc::<Service>::clone(service);
    LeaseRenewer::join(
        metadata,
        NodeId([1; 16]),
        joining("s"),
        elapsed(),
        LeaseHooks::default(),
    )
    .await
    .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_renewed_and_released() {
    let service = Service::new();
    let member = joined(&service).await;
    let (lease, ended) = (member.lease(), CancellationToken::new());
    assert_eq!(lease.epoch(), Some(1));
    let kept = tokio::spawn(member.keep(ended.clone()));
    until("many leases' time", || {
        assert_eq!(lease.epoch(), Some(1));
        service.renewals.load(Ordering::Relaxed) >= 20
    })
    .await;
    ended.cancel();
    kept.await.unwrap();
    assert!(!lease.is_held());
    assert_eq!(service.epochs().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_expired_lease_is_replaced_when_the_service_returns() {
    let service = Service::new();
    let member = joined(&service).await;
    let (lease, ended) = (member.lease(), CancellationToken::new());
    let kept = tokio::spawn(member.keep(ended.clone()));
    service.is_away.store(true, Ordering::Relaxed);
    until("it ran out", || !lease.is_held()).await;
    // Meanwhile the leader ends the lease.
    let node = NodeId([1; 16]);
    let expire = ClusterCommand::Leave { node, epoch: 1 };
    service
        .local
        .propose(Command::Cluster(expire))
        .await
        .unwrap();
    service.is_away.store(false, Ordering::Relaxed);
    until("it is back", || lease.is_held()).await;
    assert_eq!(lease.epoch(), Some(2));
    assert_eq!(service.epochs().await, [2]);
    ended.cancel();
    kept.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_drain_reaches_the_node() {
    let service = Service::new();
    let member = joined(&service).await;
    let (lease, ended) = (member.lease(), CancellationToken::new());
    let kept = tokio::spawn(member.keep(ended.clone()));
    for on in [true, false] {
        let drain = ClusterCommand::Drain {
            address: "a:5000".to_owned(),
            on,
        };
        service
            .local
            .propose(Command::Cluster(drain))
            .await
            .unwrap();
        until("it knows", || lease.is_draining() == on).await;
        assert!(lease.is_held());
    }
    ended.cancel();
    kept.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_refused_node_names_the_setting_that_differs() {
    let service = Service::new();
    let _first = joined(&service).await;
    let metadata: Arc<dyn Metadata> = Arc::<Service>::clone(&service);
    let other = NodeDescription {
        address: "b:5000".to_owned(),
        ..joining("another")
    };
    let refused = LeaseRenewer::join(
        metadata,
        NodeId([2; 16]),
        other,
        elapsed(),
        LeaseHooks::default(),
    )
    .await;
    let told = refused.unwrap_err().to_string();
    assert!(told.contains(": storage must be the same"), "{told}");
}

/// A killed process may have a proposal in flight, which is applied after the next process has joined at its address.
#[tokio::test(start_paused = true)]
async fn a_late_join_of_a_killed_process_ends_no_lease() {
    let service = Service::new();
    let before = service.proposed.lock().unwrap().len();
    drop(joined(&service).await);
    let joins = service.proposed.lock().unwrap().split_off(before);
    let metadata: Arc<dyn Metadata> = Arc::<Service>::clone(&service);
    let node = NodeId([2; 16]);
    let next = LeaseRenewer::join(
        metadata,
        node,
        joining("s"),
        elapsed(),
        LeaseHooks::default(),
    )
    .await;
    let (lease, ended) = (next.as_ref().unwrap().lease(), CancellationToken::new());
    let kept = tokio::spawn(next.unwrap().keep(ended.clone()));
    assert_eq!(joins.len(), 1, "{joins:?}");
    for late in joins {
        service.local.propose(late).await.unwrap();
    }
    let renewed = service.renewals.load(Ordering::Relaxed);
    until("it asked again", || {
        service.renewals.load(Ordering::Relaxed) > renewed + 1
    })
    .await;
    assert_eq!(lease.epoch(), Some(2));
    assert_eq!(service.epochs().await, [2]);
    ended.cancel();
    kept.await.unwrap();
}

/// Joins at the address of [`joined`]. `has_ended`: the first process is known to have ended.
async fn join_beside(service: &Arc<Service>, has_ended: bool) -> Result<LeaseRenewer, JoinError> {
    let metadata: Arc<dyn Metadata> = Arc::<Service>::clone(service);
    let hearing = LeaseHooks {
        has_ended: Some(Arc::new(move |_node| has_ended)),
        ..LeaseHooks::default()
    };
    let node = NodeId([2; 16]);
    LeaseRenewer::join(metadata, node, joining("s"), elapsed(), hearing).await
}

#[tokio::test(start_paused = true)]
async fn a_serving_node_keeps_its_address() {
    for is_heard in [true, false] {
        let service = Service::new();
        if !is_heard {
            *service.heard.lock().unwrap() = None;
        }
        let member = joined(&service).await;
        let (lease, ended) = (member.lease(), CancellationToken::new());
        let kept = tokio::spawn(member.keep(ended.clone()));
        let refused = join_beside(&service, false).await.unwrap_err();
        assert!(matches!(refused, JoinError::Taken { .. }), "{refused}");
        let (told, first) = (refused.to_string(), NodeId([1; 16]).to_string());
        assert!(told.contains("a:5000") && told.contains(&first), "{told}");
        assert_eq!(lease.epoch(), Some(1));
        ended.cancel();
        kept.await.unwrap();
        join_beside(&service, false).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_address_of_an_ended_process_is_free_at_once() {
    let service = Service::new();
    drop(joined(&service).await);
    let begun = Instant::now();
    join_beside(&service, true).await.unwrap();
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert_eq!(service.epochs().await, [2]);
}

#[tokio::test(start_paused = true)]
async fn the_address_of_a_silent_node_becomes_free() {
    let service = Service::new();
    drop(joined(&service).await);
    service.renew(NodeId([1; 16]), 1).await.unwrap();
    let begun = Instant::now();
    join_beside(&service, false).await.unwrap();
    assert!(begun.elapsed() < LEASE, "{:?}", begun.elapsed());
    assert_eq!(service.epochs().await, [2]);
}
