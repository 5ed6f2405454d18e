//! Two servers and one store. Tokio's time is paused, while the store dates files by the machine's clock, so no claim looks
//! old.

mod idle;

use super::*;
use crate::{FileStore as _, MemoryDriver, Put, UploadStore as _};

fn claimant(owner: Option<&str>, instance: &str) -> Claimant {
    Claimant {
        owner: owner.map(str::to_owned),
        instance: instance.to_owned(),
        host: format!("host-of-{instance}"),
        liveness: Liveness::Renews,
        is_command: false,
    }
}

/// A claimant of a bucket.
fn answering(owner: Option<&str>, instance: &str) -> Claimant {
    Claimant {
        liveness: Liveness::Answers,
        ..claimant(owner, instance)
    }
}

fn store() -> Arc<dyn Driver> {
    Arc::new(MemoryDriver::new())
}

async fn take(
    store: &Arc<dyn Driver>,
    owner: Option<&str>,
    instance: &str,
) -> Result<Claim, ClaimError> {
    Claim::take(Arc::clone(store), claimant(owner, instance)).await
}

fn put(content: &'static str) -> Vec<Put> {
    vec![Put {
        path: "/x".parse().unwrap(),
        content: content.into(),
    }]
}

#[tokio::test(start_paused = true)]
async fn a_server_waits_for_a_living_command() {
    for claimant in [claimant, answering] {
        let store = store();
        let command = Claimant {
            host: format!("elsewhere{RUNS_COMMAND}`roadstead restore`"),
            is_command: true,
            ..claimant(None, "1")
        };
        let held = Claim::take(Arc::clone(&store), command).await.unwrap();

        let server = tokio::spawn(Claim::take(store, claimant(Some("b"), "2")));
        let lost = timeout(DEAD_AFTER * 3, held.keep()).await;
        assert!(lost.is_err() && !server.is_finished());

        held.release().await.unwrap();
        assert!(server.await.unwrap().unwrap().lease().is_held());
    }
}

#[tokio::test(start_paused = true)]
async fn a_living_server_keeps_others_out() {
    let store = store();
    let first = take(&store, Some("a"), "1").await.unwrap();
    let (kept, second) = tokio::select! {
        lost = first.keep() => (Some(lost), None),
        second = take(&store, Some("b"), "2") => (None, Some(second)),
    };
    assert!(kept.is_none(), "{kept:?}");
    let refused = second.unwrap().unwrap_err();
    assert_eq!(
        refused.to_string(),
        "is in use by another roadstead on host-of-1"
    );
    assert!(first.lease().is_held());
}

#[tokio::test(start_paused = true)]
async fn a_released_claim_is_free_at_once() {
    let store = store();
    take(&store, None, "1")
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let began = Instant::now();
    take(&store, None, "2").await.unwrap();
    assert!(began.elapsed() < POLL_INTERVAL);
}

#[tokio::test(start_paused = true)]
async fn a_killed_server_restarts_at_once_and_others_wait() {
    let store = store();
    let killed = take(&store, Some("a"), "1").await.unwrap();
    let began = Instant::now();
    let back = take(&store, Some("a"), "2").await.unwrap();
    assert!(began.elapsed() < POLL_INTERVAL);
    let lost = killed.keep().await;
    assert_eq!(
        lost.to_string(),
        "is in use by another roadstead on host-of-2"
    );
    assert!(!killed.lease().is_held());
    drop(back);
    let began = Instant::now();
    take(&store, Some("b"), "3").await.unwrap();
    let waited = began.elapsed();
    assert!(
        waited + POLL_INTERVAL >= DEAD_AFTER && waited < DEAD_AFTER * 2,
        "{waited:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_paused_server_writes_only_after_checking_its_claim() {
    let store = store();
    let claim = take(&store, Some("a"), "1").await.unwrap();
    let held = ClaimedDriver::new(Arc::clone(&store), claim.lease());
    held.put(put("before")).await.unwrap();
    sleep(HELD_FOR).await;
    let refused = held.put(put("late")).await.unwrap_err();
    assert!(refused.to_string().contains("has lapsed"), "{refused}");
    assert!(held.stage("x").await.is_err());
    assert!(held.ensure(put("late")).await.is_err());
    assert!(held.remove(&"/x".parse().unwrap()).await.is_err());
    assert!(held.discard(&[]).await.is_err());
    let path = "/x".parse().unwrap();
    assert_eq!(held.get(&path, 10).await.unwrap(), "before", "reads go on");
    let kept = timeout(BEAT * 2, claim.keep()).await;
    assert!(kept.is_err(), "the check found no other server's claim");
    held.put(put("after")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_first_write_of_a_client_after_an_outage_waits_for_the_claim() {
    use crate::budget::{BudgetOptions, RequestBudget};
    let store = store();
    let claim = take(&store, Some("a"), "1").await.unwrap();
    let held = ClaimedDriver::new(Arc::clone(&store), claim.lease());
    let budget = RequestBudget::new(BudgetOptions::default());
    let write = || RequestBudget::scope(Some(budget.clone()), held.put(put("x")));
    sleep(HELD_FOR).await;
    write().await.expect_err("no beat confirms the claim");
    tokio::spawn(async move { claim.keep().await });
    write().await.unwrap();
}

/// After an outage that outlasts the claim, a write brings the next beat forward.
#[tokio::test(start_paused = true)]
async fn a_refused_write_brings_the_next_beat_forward() {
    // It takes no writes while this is over.
    let there = ClaimLease::begun(Instant::now());
    let store: Arc<dyn Driver> = Arc::new(ClaimedDriver::new(store(), there.clone()));
    let claim = take(&store, Some("a"), "1").await.unwrap();
    let held = ClaimedDriver::new(Arc::clone(&store), claim.lease());
    let kept = tokio::spawn(async move { claim.keep().await });
    there.set(None);
    sleep(HELD_FOR + AGAIN / 2).await;
    held.put(put("no claim")).await.unwrap_err();
    there.set(Some(Instant::now()));
    let back = Instant::now();
    while held.put(put("again")).await.is_err() {
        sleep(SOON / 10).await;
    }
    assert!(back.elapsed() <= SOON * 2, "{:?}", back.elapsed());
    kept.abort();
}

/// Of two servers that found no claim, the one whose name stays wins.
#[tokio::test(start_paused = true)]
async fn of_two_concurrent_claims_one_stays() {
    let store = store();
    let other = ClaimRecord {
        owner: "b".to_owned(),
        instance: "2".to_owned(),
        host: "elsewhere".to_owned(),
        beat: 0,
        answers: false,
    };
    let overwrite = async {
        sleep(SETTLE / 2).await;
        record::write(&*store, &other).await.unwrap();
    };
    let (one, ()) = tokio::join!(take(&store, Some("a"), "1"), overwrite);
    let refused = one.unwrap_err();
    assert!(matches!(refused, ClaimError::InUse { host } if host == "elsewhere"));
    let found = record::read(&*store).await.unwrap();
    assert_eq!(found, Some(other), "the other claim stays");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_claim_is_written_again() {
    let store = store();
    let claim = take(&store, None, "1").await.unwrap();
    store.remove(&own::SERVER).await.unwrap();
    let kept = timeout(BEAT * 2, claim.keep()).await;
    assert!(kept.is_err());
    assert!(record::read(&*store).await.unwrap().is_some());
}

/// Without probes, the claim is never rewritten.
#[tokio::test(start_paused = true)]
async fn a_claim_in_a_bucket_is_not_rewritten_and_keeps_others_out() {
    let store = store();
    let first = Claim::take(Arc::clone(&store), answering(Some("a"), "1"));
    let first = first.await.unwrap();
    let written = record::read(&*store).await.unwrap();
    let kept = tokio::spawn({
        let first = first.clone();
        async move { first.keep().await }
    });
    sleep(DEAD_AFTER * 100).await;
    assert_eq!(record::read(&*store).await.unwrap(), written);
    let began = Instant::now();
    for other in [claimant(Some("b"), "2"), answering(None, "3")] {
        let refused = Claim::take(Arc::clone(&store), other).await.unwrap_err();
        assert!(matches!(refused, ClaimError::InUse { host } if host == "host-of-1"));
    }
    assert!(
        began.elapsed() < (BEAT + POLL_INTERVAL) * 2,
        "{:?}",
        began.elapsed()
    );
    assert!(first.lease().is_held() && !kept.is_finished());
    kept.abort();
}

#[tokio::test(start_paused = true)]
async fn a_paused_server_is_replaced_and_ends_when_it_wakes_up() {
    let store = store();
    let paused = Claim::take(Arc::clone(&store), answering(Some("a"), "1"));
    let paused = paused.await.unwrap();
    let began = Instant::now();
    let next = Claim::take(Arc::clone(&store), answering(Some("b"), "2"));
    next.await.unwrap();
    assert!(began.elapsed() >= DEAD_AFTER, "{:?}", began.elapsed());
    assert!(!paused.lease().is_held(), "the paused lease expired");
    let lost = paused.keep().await;
    assert!(matches!(lost, ClaimError::InUse { host } if host == "host-of-2"));
}

/// The paused owner wakes up after the other server has waited, and before that one serves.
#[tokio::test(start_paused = true)]
async fn an_answer_in_the_last_moment_keeps_the_claim() {
    let store = store();
    let first = Claim::take(Arc::clone(&store), answering(Some("a"), "1"));
    let first = first.await.unwrap();
    let next = Claim::take(Arc::clone(&store), answering(Some("b"), "2"));
    let wakes_up = async {
        while record::read(&*store).await.unwrap().unwrap().instance == "1" {
            sleep(SETTLE / 10).await;
        }
        liveness_probe::answer(&*store, false).await.unwrap();
    };
    let (refused, ()) = tokio::join!(next, wakes_up);
    assert!(matches!(refused, Err(ClaimError::InUse { host }) if host == "host-of-1"));
    assert!(timeout(BEAT * 2, first.keep()).await.is_err(), "still held");
}

/// The nodes begin to wait at different times, so the first takes over while the others wait.
#[tokio::test(start_paused = true)]
async fn nodes_that_wait_for_an_old_claim_all_get_the_new_one() {
    for liveness in [Liveness::Renews, Liveness::Answers] {
        let store = store();
        let node = async |cluster: &str, delay: u64| {
            sleep(Duration::from_secs(delay)).await;
            let claimant = Claimant {
                liveness,
                ..claimant(Some(cluster), cluster)
            };
            Claim::take(Arc::clone(&store), claimant).await
        };
        node("old", 0).await.unwrap();
        let (first, second, third, stranger) = tokio::join!(
            node("new", 0),
            node("new", 1),
            node("new", 20),
            node("other", 20)
        );
        for claim in [first, second, third] {
            assert!(claim.unwrap().lease().is_held());
        }
        assert!(matches!(stranger, Err(ClaimError::InUse { host }) if host == "host-of-new"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pending_lease_admits_writes_once_a_claim_renews_it() {
    let (store, lease) = (store(), ClaimLease::pending());
    let guarded = ClaimedDriver::new(Arc::clone(&store), lease.clone());
    let refused = guarded.put(put("early")).await.unwrap_err();
    assert!(refused.to_string().contains("has no claim"), "{refused}");
    assert!(!Claim::is_made_by(&*store, "a").await.unwrap());

    let claim = take(&store, Some("a"), "1").await.unwrap();
    let claim = claim.with_lease(lease);
    guarded.put(put("claimed")).await.unwrap();
    timeout(HELD_FOR * 2, claim.keep()).await.unwrap_err();
    guarded.put(put("renewed")).await.unwrap();

    let other = claimant(Some("b"), "2");
    Claim::wait_until_free(&*store, &other).await.unwrap();
    assert!(Claim::is_made_by(&*store, "a").await.unwrap());
    Claim::is_made_by(&*store, "b").await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn an_unknown_claim_file_is_an_error() {
    let store = store();
    let strange = Put {
        path: own::SERVER,
        content: "something else".into(),
    };
    store.put(vec![strange]).await.unwrap();
    let refused = take(&store, None, "1").await.unwrap_err();
    assert!(
        matches!(refused, ClaimError::Unreadable { .. }),
        "{refused}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_claimed_driver_keeps_the_contract() {
    let make = || {
        let lease = ClaimLease::begun(Instant::now());
        Box::new(ClaimedDriver::new(store(), lease)) as Box<dyn Driver>
    };
    crate::contract::check(&make).await;
}

#[tokio::test(start_paused = true)]
async fn a_process_without_room_for_a_claim_removes_until_another_has_one() {
    let (store, lease) = (store(), ClaimLease::pending());
    lease.admit_removals(&*store, "1").await.unwrap();
    let guarded = ClaimedDriver::new(Arc::clone(&store), lease.clone());
    let path = "/x".parse().unwrap();
    store.put(put("a")).await.unwrap();
    assert!(guarded.put(put("b")).await.unwrap_err().is_full());
    guarded.remove(&path).await.unwrap();
    let fence = || crate::Interceptor::fence(guarded.interceptor(), Box::pin(async { true }));
    assert!(fence().await && !lease.is_held());
    take(&store, None, "2").await.unwrap();
    assert!(guarded.remove(&path).await.unwrap_err().is_full());
    assert!(!fence().await);
}

#[tokio::test(start_paused = true)]
async fn a_process_that_may_not_write_removes_only_if_it_can_warn_other_writers() {
    for has_flags in [false, true] {
        let store = store();
        store.put(put("a")).await.unwrap();
        if has_flags {
            UnclaimedRemovals::end(&*store).await.unwrap();
        }

        let lease = ClaimLease::pending();
        lease.set_refusal(&StoreError::ReadOnly(std::io::Error::other("denied")));
        lease.admit_removals(&*store, "1").await.unwrap();
        let removed = ClaimedDriver::new(store, lease)
            .remove(&"/x".parse().unwrap())
            .await;
        assert_eq!(removed.is_ok(), has_flags);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_claim_outlasts_and_ends_removals_without_one() {
    let (store, lease) = (store(), ClaimLease::pending());
    let serve = async |instance| {
        let began = Instant::now();
        let claim = Claim::take(Arc::clone(&store), answering(None, instance));
        claim.await.unwrap().release().await.unwrap();
        began.elapsed()
    };
    assert!(serve("1").await < POLL_INTERVAL);
    lease.admit_removals(&*store, "2").await.unwrap();
    let guarded = ClaimedDriver::new(Arc::clone(&store), lease);
    let fence = || crate::Interceptor::fence(guarded.interceptor(), Box::pin(async { true }));
    assert!(fence().await);
    assert!(serve("3").await >= DEAD_AFTER);
    assert!(!fence().await, "its mark does not know the pushes");
    assert!(serve("4").await < POLL_INTERVAL);
}
