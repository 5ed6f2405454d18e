//! The states of a node.

use super::*;

fn up() -> Arc<UpstreamNode> {
    let node = UpstreamNode::new(NodeInfo::at("a", 1));
    assert!(!node.is_available(false), "not checked yet");
    assert!(node.mark_up());
    node
}

#[tokio::test(start_paused = true)]
async fn a_suspect_node_gets_no_requests_until_a_check() {
    let node = up();
    assert!(!node.record_failure());
    assert!(!node.record_failure(), "simultaneous failures count once");
    assert_eq!(node.state(), NodeState::Suspect);
    assert!(!node.is_available(false));
    node.check_now.notified().await;
    assert!(!node.mark_up(), "it was never down");
    assert!(node.is_available(false));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_fails_requests_is_ejected_for_longer_each_time() {
    let node = up();
    for waits in [0.5, 1.0, 2.0] {
        while !node.record_failure() {
            node.mark_up();
        }
        assert_eq!(node.state(), NodeState::Down);
        let start = Instant::now();
        while !node.mark_up() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let waited = start.elapsed().as_secs_f64();
        assert!(
            (waited - waits).abs() < 0.15,
            "{waited} s instead of {waits}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn successful_requests_reset_the_failures() {
    let node = up();
    for _ in 0..10 {
        assert!(!node.record_failure());
        node.mark_up();
        node.record_success();
    }
}

#[tokio::test(start_paused = true)]
async fn the_share_of_a_new_node_grows() {
    let slow = Duration::from_secs(10);
    let node = up();
    let first = node.load(slow);
    assert!((first - 10.0).abs() < 0.01, "{first}");
    tokio::time::sleep(slow / 2).await;
    assert!((node.load(slow) - 2.0).abs() < 0.01);
    tokio::time::sleep(slow / 2).await;
    let _one = node.select();
    assert!(
        (node.load(slow) - 2.0).abs() < 0.01,
        "one in flight, and the next one"
    );
}
