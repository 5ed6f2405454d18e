use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use proptest::prelude::*;
use roadstead_storage_driver::budget::{BudgetOptions, RequestBudget, StoreSetback};
use roadstead_storage_driver::{StoreError, StorePath};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::{LATENCY, Site};
use crate::SharedCalls;
use crate::calls::{FOUND_LASTS, PATIENCE};
use crate::observer::Observer;

fn link() -> StorePath {
    "/a/link".parse().unwrap()
}

fn table() -> SharedCalls<(), u64> {
    SharedCalls::new(&Observer::default())
}

async fn after(seconds: u64, answer: u64) -> Result<u64, StoreError> {
    sleep(Duration::from_secs(seconds)).await;
    Ok(answer)
}

fn budget(seconds: u64) -> RequestBudget {
    RequestBudget::new(BudgetOptions {
        limit: Duration::from_secs(seconds),
        ..BudgetOptions::default()
    })
}

#[tokio::test(start_paused = true)]
async fn readers_that_arrive_during_a_read_share_the_next() {
    let (site, link) = (Site::new(), link());
    let missed = join_all((0..200).map(|_| site.reads.link(&link, Some(1)))).await;
    let is_miss = |answer| matches!(answer, Err(StoreError::NotFound(_)));
    assert!(missed.into_iter().all(is_miss));
    assert_eq!(
        site.calls(),
        2,
        "no generation lets a reader take an old miss"
    );

    site.put(&link, b"old").await;
    let later = async {
        sleep(LATENCY / 2).await;
        site.put(&link, b"new").await;
        join_all((0..200).map(|_| site.reads.link(&link, None))).await
    };
    let (first, later) = tokio::join!(site.reads.link(&link, None), later);
    assert_eq!(first.unwrap(), "old");
    assert!(later.into_iter().all(|answer| answer.unwrap() == "new"));
    assert_eq!(site.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn only_an_equal_generation_takes_what_a_running_read_finds() {
    let (site, link) = (Site::new(), link());
    site.put(&link, b"found").await;
    for (first, second, calls) in [
        (Some(1), Some(1), 1),
        (Some(1), Some(2), 2),
        (None, Some(1), 2),
        (Some(1), None, 2),
    ] {
        let found =
            join_all([first, second].map(|generation| site.reads.link(&link, generation))).await;
        assert!(found.iter().all(Result::is_ok));
        assert_eq!(site.calls(), calls, "{first:?} and {second:?}");
        sleep(FOUND_LASTS + LATENCY).await;
    }
    for (generation, calls) in [
        (Some(1), 1),
        (Some(1), 0),
        (Some(2), 1),
        (None, 1),
        (None, 1),
    ] {
        site.reads.link(&link, generation).await.unwrap();
        assert_eq!(
            site.calls(),
            calls,
            "{generation:?} after the end of a read"
        );
    }
    let digest = site.put_blob(b"manifest", b"manifest").await;
    join_all((0..200).map(|_| site.reads.content(&digest, 100))).await;
    assert_eq!(site.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_outlives_its_first_caller_and_ends_with_its_last() {
    let calls = table();
    let impatient = timeout(Duration::from_millis(1500), calls.next((), after(1, 2)));
    let patient = calls.next((), after(1, 3));
    let (first, impatient, patient) = tokio::join!(
        biased;
        calls.next((), after(1, 1)),
        impatient,
        patient
    );
    assert!(impatient.is_err());
    assert_eq!((first.unwrap(), patient.unwrap()), (1, 2));

    let (alive, ended) = oneshot::channel::<()>();
    let hanging = async move {
        let _until_dropped = alive;
        pending().await
    };
    assert!(timeout(LATENCY, calls.next((), hanging)).await.is_err());
    assert!(timeout(LATENCY, ended).await.is_ok(), "the call is dropped");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_hangs_or_panics_does_not_stop_later_callers() {
    let (calls, began) = (table(), Instant::now());
    let later = async { (calls.next((), after(0, 2)).await, began.elapsed()) };
    let (_, (answer, took)) = tokio::join!(biased; calls.next((), after(60, 1)), later);
    assert_eq!(answer.unwrap(), 2);
    assert!(took < PATIENCE + LATENCY);

    let panicking = calls.next((), async { panic!("in the call") });
    let (failed, later) = tokio::join!(biased; panicking, calls.next((), after(0, 3)));
    assert!(failed.is_err());
    assert_eq!(later.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn each_caller_keeps_its_deadline_and_learns_of_the_stores_setback() {
    let calls = table();
    let setback = StoreSetback {
        pause: Duration::from_secs(40),
        is_final: true,
    };
    let slow = move || async move {
        let shared = RequestBudget::current().unwrap();
        let waited = shared.wait(after(8, 0)).await;
        assert!(waited.is_some() && !shared.has_closed());
        shared.failed(setback);
        Err(StoreError::Damaged)
    };
    let (short, long) = (budget(3), budget(20));
    let hurried = async {
        let answer = RequestBudget::scope(Some(short.clone()), calls.next((), slow())).await;
        short.leave();
        answer
    };
    let (_, hurried, patient) = tokio::join!(
        biased;
        RequestBudget::scope(Some(budget(20)), calls.next((), after(1, 0))),
        hurried,
        RequestBudget::scope(Some(long.clone()), calls.next((), slow())),
    );
    assert!(hurried.unwrap_err().to_string().contains("deadline"));
    assert!(matches!(patient, Err(StoreError::Damaged)));
    assert_eq!(long.setback(), Some(setback));
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_an_earlier_call_ends_at_the_callers_deadline() {
    let (calls, began) = (table(), Instant::now());
    let hurried = async {
        let answer = RequestBudget::scope(Some(budget(1)), calls.next((), after(30, 1))).await;
        (answer, began.elapsed())
    };
    let (_, (answer, took)) = tokio::join!(
        biased;
        RequestBudget::scope(Some(budget(20)), calls.next((), after(10, 0))),
        hurried,
    );
    assert!(answer.unwrap_err().to_string().contains("deadline"));
    assert_eq!(took, Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn answers_within_a_call_extend_the_deadline_of_its_callers() {
    let pages = async {
        for _ in 0..10 {
            after(2, 0).await?;
            RequestBudget::current().unwrap().succeeded();
        }
        Ok(1)
    };
    let answer = RequestBudget::scope(Some(budget(3)), table().next((), pages)).await;
    assert_eq!(answer.unwrap(), 1);
}

proptest! {
    /// Each caller writes, and must then read its write or a later one. Times are in milliseconds.
    #[test]
    fn no_caller_gets_an_answer_from_before_its_arrival(
        callers in prop::collection::vec((0..5000_u64, 0..3000_u64, 0..6000_u64), 1..30),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let (calls, stored) = (table(), Arc::new(AtomicU64::new(0)));
        let caller = |(arrival, latency, patience): (u64, u64, u64)| {
            let (calls, stored) = (calls.clone(), Arc::clone(&stored));
            async move {
                sleep(Duration::from_millis(arrival)).await;
                let written = stored.fetch_add(1, Ordering::SeqCst) + 1;
                let read = async move {
                    let found = stored.load(Ordering::SeqCst);
                    sleep(Duration::from_millis(latency)).await;
                    Ok(found)
                };
                match timeout(Duration::from_millis(patience), calls.next((), read)).await {
                    Ok(found) => assert!(found.unwrap() >= written),
                    Err(_left) => assert!(patience <= 5010, "it waited for more than one call"),
                }
            }
        };
        runtime.block_on(join_all(callers.into_iter().map(caller)));
    }
}
