//! Each node has its own address; some resources of a machine can be shared by nodes, others cannot.

use super::nodes::Cluster;
use crate::operations::Receiver;

const HERE: &str = "  advertise: 'node-1.example:5000'\nhttp:\n  addr: 127.0.0.1:0\n";

#[test]
fn a_second_node_with_the_same_address_is_refused_and_the_first_keeps_serving() {
    let mut cluster = Cluster::start(0);
    cluster.add_with(HERE, None);
    let lease = cluster.nodes()[0]["lease"].clone();
    let output = cluster.refused(&cluster.node_with(HERE, None));
    let holder = cluster.nodes()[0]["id"].as_str().expect("an id").to_owned();
    assert!(output.contains("node-1.example:5000"), "{output}");
    assert!(output.contains(&holder), "{output}");
    assert_eq!(cluster.nodes()[0]["lease"], lease);
    // A new process may take over the address of a killed node at once, without waiting for its lease to expire.
    cluster.kill(0);
    cluster.restart_with(0, HERE);
    let nodes = cluster.nodes();
    assert_eq!(nodes.len(), 1, "{nodes:?}");
    assert_ne!(nodes[0]["id"], holder.as_str());
}

#[test]
fn a_node_without_notification_endpoints_stores_nothing_locally() {
    let mut cluster = Cluster::start(1);
    let own = cluster.root().with_file_name("node-0");
    let kept = std::fs::read_dir(own)
        .expect("the node's directory")
        .count();
    assert_eq!(kept, 0);
    // Pending notifications are stored, and only one node may use their directory.
    let receiver = Receiver::start();
    let shared = cluster.root().with_file_name("shared");
    let keys = format!(
        "http:\n  addr: 127.0.0.1:0\nmetadata:\n  dir: {}\n{}",
        shared.display(),
        receiver.endpoint_settings()
    );
    cluster.add_with(&keys, None);
    let output = cluster.refused(&cluster.node_with(&keys, None));
    assert!(output.contains("metadata.dir:"), "{output}");
}
