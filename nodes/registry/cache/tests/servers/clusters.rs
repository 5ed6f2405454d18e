//! Sentinels and clusters.

use std::sync::{Arc, Mutex};

use roadstead_config::{RedisCredentials, RedisServers};

use super::security::{allow_documented_user, documented_user};
use super::server::{Server, free_port, wait_for};
use super::{addr, cache, down, insert, key, redis, seven, up};

/// A failover to a replica that has missed the last writes.
#[tokio::test]
async fn sentinels_lead_to_the_new_master() {
    let mut master = Server::start(&[]).await;
    let port = master.port;
    let replica = Server::start(&["--replicaof", "127.0.0.1", &port.to_string()]).await;
    let sentinel = Server::sentinel(&format!(
        "sentinel monitor main 127.0.0.1 {port} 1\n\
         sentinel down-after-milliseconds main 1000\n\
         sentinel failover-timeout main 5000"
    ))
    .await;
    for server in [&master, &replica] {
        allow_documented_user(server, &["+role"]);
    }
    let mut options = redis(RedisServers::Sentinel {
        master: "main".to_owned(),
        sentinels: vec![addr(free_port()), addr(sentinel.port)],
        credentials: RedisCredentials::default(),
    });
    options.settings.credentials = documented_user();
    let cache = cache(options).await;
    up(&cache).await;
    let blob = key("a blob");
    insert(&cache, &blob).await;
    wait_for(
        "the replica has the entry, and the sentinel knows it",
        || async {
            let keys = replica.says(&["DBSIZE"]) == "3";
            let known = sentinel.says(&["SENTINEL", "REPLICAS", "main"]);
            (keys && known.contains(&replica.port.to_string())).then_some(())
        },
    )
    .await;
    master.kill();
    assert_eq!(cache.describe(&blob).await, None);
    down(&cache).await;
    wait_for("the replica is the master", || async {
        replica.says(&["ROLE"]).starts_with("master").then_some(())
    })
    .await;
    up(&cache).await;
    insert(&cache, &key("after the failover")).await;
}

/// A cluster of three nodes.
async fn cluster_of_three() -> Vec<Server> {
    let arguments = ["--cluster-enabled", "yes", "--cluster-config-file", "nodes"];
    // The default port for traffic between the nodes is 10000 higher, perhaps above 65535.
    let buses: [String; 3] = [(); 3].map(|()| free_port().to_string());
    let mut nodes = Vec::new();
    for bus in &buses {
        let arguments = [&arguments[..], &["--cluster-port", bus]].concat();
        nodes.push(Server::start(&arguments).await);
    }
    let named = nodes.iter().zip(&buses);
    let addrs: Vec<String> = named
        .map(|(node, bus)| format!("127.0.0.1:{}@{bus}", node.port))
        .collect();
    let addrs: Vec<&str> = addrs.iter().map(String::as_str).collect();
    let create = [&["--cluster", "create"], &addrs[..], &["--cluster-yes"]].concat();
    let made = nodes[0].says(&create);
    assert!(made.contains("All 16384 slots covered"), "{made}");
    for node in &nodes {
        wait_for("the cluster is complete", || async {
            node.says(&["CLUSTER", "INFO"])
                .contains("cluster_state:ok")
                .then_some(())
        })
        .await;
    }
    nodes
}

/// The keys of an entry are on several nodes, and prove no existence. The address of one node leads to all.
#[tokio::test]
async fn a_cluster_provides_sizes() {
    let nodes = cluster_of_three().await;
    let all = RedisServers::Cluster(nodes.iter().map(|node| addr(node.port)).collect());
    for servers in [all, super::at(nodes[0].port)] {
        check_sizes(&nodes, servers).await;
    }
}

async fn check_sizes(nodes: &[Server], servers: RedisServers) {
    for node in nodes {
        allow_documented_user(node, &["+cluster|slots"]);
    }
    let mut options = redis(servers);
    options.settings.credentials = documented_user();
    let cache = cache(options).await;
    up(&cache).await;
    let blobs: Vec<_> = (0..8)
        .map(|number| key(&format!("blob {number}")))
        .collect();
    for blob in &blobs {
        cache.insert(cache.read_generation(), blob, &seven());
        let described = wait_for("the size is known", || cache.describe(blob)).await;
        assert_eq!(described, seven());
        assert_eq!(cache.find(blob), None, "no proof");
    }
    let held = nodes.iter().filter(|node| node.says(&["DBSIZE"]) != "0");
    assert!(held.count() > 1, "the keys lie on several nodes");
    for blob in &blobs {
        cache.begin_removal(blob).await.end().await;
        assert_eq!(cache.describe(blob).await, None);
    }
}

/// Collects the log lines of this thread.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("the log").extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The warning about these servers.
async fn warned(servers: RedisServers) -> String {
    let log = Log::default();
    let kept = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || kept.clone());
    let _guard = tracing::subscriber::set_default(subscriber.with_ansi(false).finish());
    let cache = cache(redis(servers)).await;
    let said = || String::from_utf8_lossy(&log.0.lock().expect("the log")).into_owned();
    wait_for("the reason is logged", || async {
        Some(said()).filter(|log| log.contains("cannot be used"))
    })
    .await;
    assert_eq!(cache.redis_is_up(), Some(false));
    said()
}

#[tokio::test]
async fn a_server_of_the_wrong_kind_is_logged_with_the_setting_to_change() {
    let server = Server::start(&[]).await;
    let port = server.port;
    let monitor = format!("sentinel monitor main 127.0.0.1 {port} 1");
    let sentinel = Server::sentinel(&monitor).await;
    let named = |master: &str, port: u16| RedisServers::Sentinel {
        master: master.to_owned(),
        sentinels: vec![addr(port)],
        credentials: RedisCredentials::default(),
    };
    let twice = |port: u16| RedisServers::Cluster(vec![addr(port), addr(port)]);
    for (servers, said) in [
        (
            super::at(sentinel.port),
            "is a sentinel: set redis.mastername: main",
        ),
        (
            twice(sentinel.port),
            "is a sentinel: set redis.mastername: main",
        ),
        (
            named("other", sentinel.port),
            "watches no master \"other\": set redis.mastername: main",
        ),
        (
            named("main", port),
            "is a server, not a sentinel: remove redis.mastername",
        ),
        (twice(port), "is a single server, not a node of a cluster"),
    ] {
        let log = warned(servers.clone()).await;
        assert!(log.contains(said), "{servers:?}: {log}");
    }
}
