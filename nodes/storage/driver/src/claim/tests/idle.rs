//! The claim of an idle server on a bucket, and its wake-up files.

use std::sync::atomic::AtomicUsize;

use super::*;
use crate::{DriverMeter, FencedWrites as _, MeteredDriver};

/// A kept claim with its guarded driver, and the number of its requests.
async fn kept(store: &Arc<dyn Driver>, owner: &str) -> (Wakeup, ClaimedDriver, Arc<AtomicUsize>) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let count: DriverMeter = Arc::new(move |_, _, _| {
        counted.fetch_add(1, Ordering::Relaxed);
    });
    let store: Arc<dyn Driver> = Arc::new(MeteredDriver::new(Arc::clone(store), count));
    let claim = Claim::take(Arc::clone(&store), answering(Some(owner), owner));
    let claim = claim.await.unwrap();
    let lease = claim.lease();
    tokio::spawn(async move { claim.keep().await });
    let guarded = ClaimedDriver::new(store, lease.clone());
    (Wakeup::of(lease), guarded, requests)
}

#[tokio::test(start_paused = true)]
async fn an_idle_claim_costs_one_request_for_each_beat() {
    let (_wakeup, guarded, requests) = kept(&store(), "a").await;
    sleep(Duration::from_hours(1)).await;
    let hourly = requests.load(Ordering::Relaxed);
    assert!((360..380).contains(&hourly), "{hourly}");
    sleep(Duration::from_mins(1)).await;
    guarded.put(put("by a job")).await.unwrap();
}

/// A server takes over without a probe if it has the same owner, or if an operator has removed the name.
#[tokio::test(start_paused = true)]
async fn an_idle_server_reads_the_name_before_it_writes() {
    let store = store();
    let (_wakeup, guarded, _) = kept(&store, "a").await;
    sleep(BEAT * 2).await;
    store.remove(&own::SERVER).await.unwrap();
    let _other = kept(&store, "b").await;
    sleep(HELD_FOR).await;
    guarded.put(put("late")).await.unwrap_err();
    sleep(BEAT).await;
    let refused = guarded.put(put("later")).await.unwrap_err();
    assert!(refused.to_string().contains("has no claim"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_takes_a_wakeup_for_the_leader() {
    let store = store();
    let (follower, ..) = kept(&store, "cluster").await;
    let (leader, ..) = kept(&store, "cluster").await;
    follower.set_leading(Some(false));
    let (at_follower, mut at_leader) = (follower.subscribe(), leader.subscribe());
    Wakeup::send(&*store, Addressee::Leader).await;
    sleep(BEAT * 3).await;
    leader.set_leading(Some(true));
    timeout(SOON * 2, at_leader.changed())
        .await
        .unwrap()
        .unwrap();
    Wakeup::send(&*store, Addressee::Leader).await;
    let woken = timeout(LEADER_BEAT + SOON, at_leader.changed()).await;
    woken.unwrap().unwrap();
    assert!(!at_follower.has_changed().unwrap());

    leader.set_leading(None);
    Wakeup::send(&*store, Addressee::AnyServer).await;
    sleep(BEAT + SOON).await;
    assert!(at_follower.has_changed().unwrap() || at_leader.has_changed().unwrap());
}

/// The write of a wake-up file may fail, or another server may take the file.
#[tokio::test(start_paused = true)]
async fn an_idle_server_answers_a_probe_without_a_wakeup_before_its_lease_ends() {
    let (store, probe) = (store(), own::LIVENESS_PROBES.join("old").unwrap());
    let _idle = kept(&store, "a").await;
    for _ in 0..20 {
        store.put_one(&probe, "asked".into()).await.unwrap();
        sleep(IDLE_BEAT + POLL_INTERVAL).await;
        assert_eq!(store.stat_optional(&probe).await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_skips_routine_checks_only_while_it_is_idle() {
    let ((wakeup, guarded, _), checked) = (kept(&store(), "a").await, Instant::now());
    assert!(!wakeup.may_skip_check(checked), "there may be no quorum");
    wakeup.set_leading(Some(true));
    guarded.put(put("a job's record")).await.unwrap();
    guarded.prove_fences().await.unwrap();
    sleep(HELD_FOR).await;
    assert!(wakeup.may_skip_check(checked));
    guarded.ensure(put("a link")).await.unwrap();
    sleep(IDLE_BEAT).await;
    assert!(!wakeup.may_skip_check(checked));
}
