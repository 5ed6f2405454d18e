//! Several nodes over one store, with one mirrored registry, or with one for each.

use roadstead_metadata_client::{
    ClusterCommand, Command, ConfigFingerprint, LeaseHooks, LeaseRenewer, NodeDescription, NodeId,
    boot_clock,
};

use super::repeating_metadata::RepeatingMetadata;
use super::*;

const MIB: usize = 1 << 20;

struct TestCluster {
    store: Arc<dyn Driver>,
    metadata: Arc<LocalMetadata>,
}

struct Node {
    mirror: TestMirror,
    id: NodeId,
    _member: LeaseRenewer,
}

impl TestCluster {
    fn new() -> Self {
        let metadata = LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap();
        Self {
            store: store(),
            metadata: Arc::new(metadata),
        }
    }

    async fn join(&self, n: u8, upstream: &Arc<FakeUpstream>) -> Node {
        let metadata = Arc::<LocalMetadata>::clone(&self.metadata);
        self.join_through(metadata, n, upstream).await
    }

    /// Adds a node that reaches the metadata service in this way.
    async fn join_through(
        &self,
        metadata: Arc<dyn Metadata>,
        n: u8,
        upstream: &Arc<FakeUpstream>,
    ) -> Node {
        let yaml = "proxy: {remoteurl: 'https://upstream.example', freshness: 1h}";
        let config = Config::load(&format!("version: 0.1\nstorage: inmemory\n{yaml}\n"), []);
        let (store, upstream) = (Arc::clone(&self.store), Arc::clone(upstream));
        let config = config.unwrap().config;
        let registry = Box::pin(Content::open(store, metadata, config))
            .await
            .unwrap();
        let hooks = LeaseHooks {
            secrets: None,
            changes: roadstead_metadata_client::ChangeHooks::default(),
            epochs: Some(Arc::new(registry.backend.collection.clone())),
            has_ended: None,
        };
        let description = NodeDescription {
            address: format!("{n}:5000"),
            version: "1".to_owned(),
            fingerprint: ConfigFingerprint {
                store: "s".to_owned(),
                secret: None,
                authentication: "none".to_owned(),
                redis: None,
            },
        };
        let (id, metadata) = (NodeId([n; 16]), Arc::<LocalMetadata>::clone(&self.metadata));
        let member = LeaseRenewer::join(metadata, id, description, boot_clock(), hooks).await;
        let member = member.unwrap();
        let registry = Content::new(registry.backend.clone().with_lease(member.lease()));
        Node {
            mirror: TestMirror::of(registry, upstream).await,
            id,
            _member: member,
        }
    }

    /// Ends the lease of a node, which does not know it.
    async fn expire(&self, node: &Node) {
        let epoch = self.metadata.cluster_view().await.unwrap().nodes[&node.id].epoch;
        let leave = Command::Cluster(ClusterCommand::Leave {
            node: node.id,
            epoch,
        });
        self.metadata.propose(leave).await.unwrap();
    }
}

fn downloads(upstream: &FakeUpstream) -> Vec<String> {
    let mut requests = upstream.requests();
    requests.retain(|request| request.starts_with("GET blob"));
    requests
}

#[tokio::test]
async fn nodes_share_the_requests_for_a_tag() {
    let (cluster, upstream) = (TestCluster::new(), Arc::new(FakeUpstream::empty()));
    let digest = upstream.tag("a/b", "v1", &index("one"));
    let (one, two) = (
        cluster.join(1, &upstream).await,
        cluster.join(2, &upstream).await,
    );
    let pulls = (0..10).flat_map(|_| [&one, &two].map(|node| node.mirror.manifest("a/b", "v1")));
    for pulled in futures::future::join_all(pulls).await {
        assert_eq!(pulled.unwrap(), digest);
    }
    assert_eq!(upstream.requests(), ["HEAD manifest", "GET manifest"]);
}

#[tokio::test]
async fn nodes_share_a_download_and_continue_that_of_a_stopped_one() {
    let (cluster, upstream) = (TestCluster::new(), Arc::new(FakeUpstream::empty()));
    let content = content(5 * MIB);
    let digest = upstream.add("a/b", content.clone());
    upstream.hold_blobs_at(MIB);
    let mut nodes = Vec::new();
    let mut clients = Vec::new();
    for n in 1..=3 {
        let node = cluster.join(n, &upstream).await;
        for _ in 0..2 {
            let mut client = node.mirror.blob("a/b", &digest).await.unwrap();
            let seen = read(&mut client, MIB / 2).await.unwrap();
            clients.push((n, client, seen));
        }
        nodes.push(node);
    }
    assert_eq!(downloads(&upstream), ["GET blob from 0"]);
    nodes[0].mirror.mirrors.stop();
    cluster.expire(&nodes[0]).await;
    upstream.hold_blobs_at(usize::MAX);
    for (n, mut client, mut seen) in clients {
        match read(&mut client, usize::MAX).await {
            Ok(rest) => {
                seen.extend(rest);
                assert!(seen == content, "node {n}");
            }
            Err(_stopped) => assert_eq!(n, 1),
        }
    }
    let continued = downloads(&upstream);
    assert!(
        matches!(continued.as_slice(), [one] if one != "GET blob from 0"),
        "{continued:?}"
    );
    assert!(nodes[2].mirror.stores_blob("a/b", &digest).await);
}

/// The first node hangs for longer than its lease, and goes on as if nothing had happened.
#[tokio::test]
async fn a_paused_node_does_not_disturb_the_one_that_continues() {
    let cluster = TestCluster::new();
    let upstreams = [(); 2].map(|()| Arc::new(FakeUpstream::empty()));
    let content = content(5 * MIB);
    let digests = upstreams
        .each_ref()
        .map(|one| one.add("a/b", content.clone()));
    upstreams[0].hold_blobs_at(MIB);
    let paused = cluster.join(1, &upstreams[0]).await;
    let mut first = paused.mirror.blob("a/b", &digests[0]).await.unwrap();
    let mut seen = read(&mut first, MIB / 2).await.unwrap();
    let other = cluster.join(2, &upstreams[1]).await;
    let mut second = other.mirror.blob("a/b", &digests[0]).await.unwrap();
    cluster.expire(&paused).await;
    assert!(read(&mut second, usize::MAX).await.unwrap() == content);
    upstreams[0].hold_blobs_at(usize::MAX);
    seen.extend(read(&mut first, usize::MAX).await.unwrap());
    assert!(seen == content);
    let continued = downloads(&upstreams[1]);
    assert!(
        matches!(continued.as_slice(), [one] if one != "GET blob from 0"),
        "{continued:?}"
    );
}

#[tokio::test]
async fn a_node_that_loses_answers_of_the_metadata_service_asks_again() {
    let (cluster, upstream) = (TestCluster::new(), Arc::new(FakeUpstream::empty()));
    let content = content(5 * MIB);
    let digest = upstream.add("a/b", content.clone());
    upstream.hold_blobs_at(MIB);
    let metadata = RepeatingMetadata(Arc::clone(&cluster.metadata));
    let node = cluster.join_through(Arc::new(metadata), 1, &upstream).await;
    let other = cluster.join(2, &upstream).await;
    let mut clients = Vec::new();
    for node in [&node, &other] {
        let mut client = node.mirror.blob("a/b", &digest).await.unwrap();
        let seen = read(&mut client, MIB / 2).await.unwrap();
        clients.push((client, seen));
    }
    upstream.hold_blobs_at(usize::MAX);
    for (client, seen) in &mut clients {
        seen.extend(read(client, usize::MAX).await.unwrap());
        assert!(*seen == content);
    }
    assert_eq!(downloads(&upstream), ["GET blob from 0"]);
    assert!(other.mirror.stores_blob("a/b", &digest).await);
}

/// Bytes that no digest proves are not joined with those of another download.
#[tokio::test]
async fn wrong_bytes_end_the_responses_of_all_nodes() {
    let (cluster, upstream) = (TestCluster::new(), Arc::new(FakeUpstream::empty()));
    let digest = upstream.add("a/b", content(5 * MIB));
    upstream.send_wrong_bytes(true);
    upstream.hold_blobs_at(MIB);
    let (one, two) = (
        cluster.join(1, &upstream).await,
        cluster.join(2, &upstream).await,
    );
    let mut clients = Vec::new();
    for node in [&one, &two] {
        let mut client = node.mirror.blob("a/b", &digest).await.unwrap();
        read(&mut client, MIB / 2).await.unwrap();
        clients.push(client);
    }
    upstream.hold_blobs_at(usize::MAX);
    for client in &mut clients {
        assert!(read(client, usize::MAX).await.is_err());
    }
    upstream.send_wrong_bytes(false);
    let mut client = two.mirror.blob("a/b", &digest).await.unwrap();
    assert!(read(&mut client, usize::MAX).await.unwrap() == content(5 * MIB));
}
