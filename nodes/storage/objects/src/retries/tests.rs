use std::cell::Cell;
use std::future::{pending, ready};
use std::sync::atomic::Ordering;

use roadstead_http_client::TlsTrust;

use super::*;

const LIMIT: Duration = Duration::from_secs(25);
const POLICY: RetryPolicy = RetryPolicy {
    retries: 5,
    backoff: Backoff::new(Duration::from_millis(250), Duration::from_secs(2)),
    total: Duration::MAX,
};

/// A store that refuses a share of its requests, by a seeded sequence.
struct FlakyStore {
    connection: StoreConnection,
    percent: Cell<u64>,
    random: Cell<u64>,
    requests: Cell<u32>,
    retry_after: Option<&'static str>,
}

impl FlakyStore {
    fn failing(percent: u64) -> Self {
        Self {
            connection: StoreConnection::new(TlsTrust::unverified(), None, LIMIT),
            percent: Cell::new(percent),
            random: Cell::new(1),
            requests: Cell::new(0),
            retry_after: None,
        }
    }

    fn respond(&self) -> Result<(), Failure> {
        self.requests.set(self.requests.get() + 1);
        let next = self.random.get().wrapping_mul(6_364_136_223_846_793_005);
        self.random.set(next.wrapping_add(1));
        if (next >> 33) % 100 < self.percent.get() {
            let refused = Failure::refused("get", 503, "SlowDown", "");
            return Err(refused.with_retry_after(self.retry_after));
        }
        Ok(())
    }

    async fn get(&self, budget: Option<RequestBudget>) -> bool {
        let getting = async {
            let attempts = StoreAttempts::new(&self.connection, POLICY);
            attempts.repeat("get", || async { self.respond() }).await
        };
        RequestBudget::scope(budget, getting).await.is_ok()
    }

    /// The successes of so many clients' requests, and the requests that the store got for them.
    async fn serve(&self, clients: u32) -> (u32, u32) {
        let mut successes = 0;
        for _ in 0..clients {
            successes += u32::from(self.get(Some(RequestBudget::new(direct()))).await);
        }
        (successes, self.requests.take())
    }
}

fn direct() -> BudgetOptions {
    BudgetOptions {
        limit: LIMIT,
        has_retry: true,
        ..BudgetOptions::default()
    }
}

#[tokio::test(start_paused = true)]
async fn each_outage_costs_two_attempts_and_the_first_request_after_it_succeeds() {
    let store = FlakyStore::failing(0);
    for clients in [1, 1, 100] {
        store.percent.set(0);
        assert_eq!(store.serve(50).await, (50, 50));
        store.percent.set(100);
        assert_eq!(store.serve(clients).await, (0, 2 * clients));
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_in_part_serves_most_clients_with_twice_the_requests() {
    for (percent, least) in [(10, 995), (50, 930), (80, 300)] {
        let (successes, requests) = FlakyStore::failing(percent).serve(1000).await;
        assert!(successes >= least, "{successes} at {percent} %");
        assert!(requests <= 2000 + MOST_SAVED, "{requests} at {percent} %");
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_spend_the_savings_and_then_get_one_retry() {
    let store = FlakyStore::failing(100);
    for _ in 0..100 {
        assert!(!store.get(None).await);
    }
    assert_eq!(store.requests.get(), 200 + MOST_SAVED);
}

#[tokio::test(start_paused = true)]
async fn the_retry_is_left_to_a_gateway_that_keeps_it() {
    let store = FlakyStore::failing(100);
    let budget = RequestBudget::new(BudgetOptions {
        has_retry: false,
        ..direct()
    });
    assert!(!store.get(Some(budget.clone())).await);
    assert_eq!(store.requests.get(), 1);
    let setback = budget.setback().unwrap();
    assert!(!setback.is_final && !setback.pause.is_zero(), "{setback:?}");
}

#[tokio::test(start_paused = true)]
async fn retry_after_delays_the_retry_or_is_passed_on() {
    for (asked, requests, took) in [("3", 2, 3), ("40", 1, 0)] {
        let mut store = FlakyStore::failing(100);
        store.retry_after = Some(asked);
        let (budget, began) = (RequestBudget::new(direct()), Instant::now());
        assert!(!store.get(Some(budget.clone())).await);
        let seen = (store.requests.get(), began.elapsed().as_secs());
        assert_eq!(seen, (requests, took));
        assert_eq!(budget.setback().unwrap().pause.as_secs().to_string(), asked);
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_ends_the_retries_and_a_client_that_left_all_attempts() {
    let store = FlakyStore::failing(100);
    let budget = RequestBudget::new(direct());
    let closing = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        budget.options().has_closed.store(true, Ordering::Relaxed);
    };
    tokio::join!(store.get(Some(budget.clone())), closing);
    assert_eq!(store.requests.take(), 1);
    budget.leave();
    assert!(!store.get(Some(budget)).await);
    assert_eq!(store.requests.take(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_ends_an_attempt_and_all_later_ones() {
    let (store, began) = (FlakyStore::failing(0), Instant::now());
    let attempts = || StoreAttempts::new(&store.connection, POLICY);
    let request = async {
        let hung = attempts().repeat::<(), _>("get", pending).await;
        assert_eq!(hung.unwrap_err().kind, io::ErrorKind::TimedOut);
        assert!(attempts().repeat("get", || ready(Ok(()))).await.is_err());
    };
    RequestBudget::scope(Some(RequestBudget::new(direct())), request).await;
    assert_eq!(began.elapsed(), LIMIT);
}
