//! A paused leader: the others continue, and when it resumes it returns nothing stale.

use roadstead_metadata_client::{Metadata as _, SessionStatus};
use rustix::process::Signal;

use super::group::{Group, SESSION, Stream, remote_of};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_returns_nothing_stale_after_a_pause() {
    let mut group = Group::new(1..=3);
    group.start_all();
    let stream = Stream::start(group.remote()).await;
    stream.goes_on("the start").await;
    let leader = group.leader(1, None);
    // The connection is opened before the pause, so that the request below is the first thing that the leader reads.
    let asking = remote_of(vec![group.peers[&leader].clone()]);
    asking
        .session(SESSION)
        .await
        .expect("an answer of the leader");
    group
        .running
        .get_mut(&leader)
        .expect("the leader")
        .signal(Signal::STOP);
    stream.goes_on("a SIGSTOP of the leader").await;
    let acknowledged = stream.acknowledged();
    let asked = tokio::spawn(async move { asking.session(SESSION).await });
    group
        .running
        .get_mut(&leader)
        .expect("the leader")
        .signal(Signal::CONT);
    let status = asked.await.expect("a task").expect("an answer");
    let Some(SessionStatus::Receiving { offset, .. }) = status else {
        panic!("{status:?}");
    };
    assert!(
        offset >= acknowledged,
        "{offset} was read after {acknowledged} was acknowledged"
    );
    stream.goes_on("its waking up").await;
    stream.check().await;
}
