use std::cell::Cell;
use std::future::pending;

use roadstead_http_client::TlsTrust;
use roadstead_storage_driver::budget::{self, BudgetOptions};

use super::*;
use crate::fence::RETRIES;
use crate::retries::without_retries;
use crate::{StoreAttempts, StoreConnection};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// This share of the requests gets this status.
    Refuses(u64, u16),
    Hangs,
    Takes(Duration),
}

struct Store {
    connection: StoreConnection,
    fault: Cell<Fault>,
    random: Cell<u64>,
    requests: Cell<u32>,
}

impl Store {
    fn with(fault: Fault) -> Self {
        Self {
            connection: StoreConnection::new(TlsTrust::unverified(), None, MINUTE),
            fault: Cell::new(fault),
            random: Cell::new(1),
            requests: Cell::new(0),
        }
    }

    fn breaker(&self) -> &CircuitBreaker {
        &self.connection.breaker
    }

    async fn respond(&self, fault: Fault) -> Result<(), Failure> {
        self.requests.set(self.requests.get() + 1);
        let next = self.random.get().wrapping_mul(6_364_136_223_846_793_005);
        self.random.set(next.wrapping_add(1));
        match fault {
            Fault::Refuses(percent, status) if (next >> 33) % 100 < percent => {
                return Err(Failure::refused("get", status, "", ""));
            }
            Fault::None | Fault::Refuses(..) => {}
            Fault::Hangs => pending().await,
            Fault::Takes(time) => sleep(time).await,
        }
        Ok(())
    }

    /// `of_key` replaces the fault of the store.
    async fn request(&self, of_key: Option<Fault>) -> bool {
        let attempts = StoreAttempts::new(&self.connection, RETRIES);
        let send = || self.respond(of_key.unwrap_or_else(|| self.fault.get()));
        attempts.repeat("get", send).await.is_ok()
    }

    async fn probe(&self) {
        without_retries(self.request(None)).await;
    }

    async fn read(&self, of_key: Option<Fault>) -> bool {
        let read = self.breaker().read(|| self.probe(), self.request(of_key));
        matches!(as_client(read).await, Ok(true))
    }

    async fn watched(&self, test: impl Future<Output = ()>) {
        tokio::select! {
            () = self.breaker().watch(|| self.probe()) => {}
            () = test => {}
        }
    }

    async fn assert_stays_closed(&self, test: impl Future<Output = ()>) {
        tokio::select! {
            outage = self.breaker().health.until_failing() => panic!("{outage:?}"),
            () = self.watched(test) => {}
        }
    }
}

fn as_client<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let budget = RequestBudget::new(BudgetOptions {
        limit: SECOND * 25,
        has_retry: true,
        ..BudgetOptions::default()
    });
    RequestBudget::scope(Some(budget), work)
}

#[tokio::test(start_paused = true)]
async fn a_hanging_store_ends_waiting_reads_and_later_ones_fail_at_once() {
    let store = Store::with(Fault::None);
    let test = async {
        assert!(store.read(None).await);
        store.fault.set(Fault::Hangs);
        let began = Instant::now();
        assert!(!store.read(None).await);
        assert_eq!(began.elapsed().as_secs(), 4);
        let health = &store.breaker().health;
        assert!(health.outage().unwrap().last_success.is_some());
        store.requests.take();
        for _ in 0..600 {
            let began = Instant::now();
            assert!(!store.read(None).await && began.elapsed().is_zero());
            sleep(STEP).await;
        }
        assert!(store.requests.get() <= 61, "one probe a second");
        store.fault.set(Fault::None);
        timeout(SECOND * 2, health.until_working()).await.unwrap();
        assert!(store.read(None).await);
    };
    Box::pin(store.watched(test)).await;
}

#[tokio::test(start_paused = true)]
async fn a_refusing_store_gets_few_requests_and_the_first_read_after_it_succeeds() {
    for (status, within) in [(500, 3), (403, 3), (503, 13)] {
        let store = Store::with(Fault::Refuses(100, status));
        let test = async {
            assert!(!store.read(None).await);
            let failing = store.breaker().health.until_failing();
            let outage = timeout(SECOND * within, failing).await.unwrap();
            assert_eq!(outage.last_success, None);
            store.requests.take();
            let began = Instant::now();
            for _ in 0..1000 {
                assert!(!store.read(None).await);
            }
            assert!(began.elapsed().is_zero() && store.requests.get() < 10);
            sleep(TRIAL_EVERY).await;
            store.fault.set(Fault::None);
            assert!(store.read(None).await);
        };
        Box::pin(store.watched(test)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_bad_key_is_no_outage() {
    for fault in [
        Fault::Refuses(100, 403),
        Fault::Refuses(100, 500),
        Fault::Hangs,
    ] {
        let store = Store::with(Fault::None);
        let test = async {
            for _ in 0..100 {
                assert!(!store.read(Some(fault)).await);
            }
            sleep(MINUTE).await;
        };
        Box::pin(store.assert_stays_closed(test)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_slows_down_a_part_of_the_requests_has_no_outage() {
    for percent in [10, 50, 80] {
        let store = Store::with(Fault::Refuses(percent, 503));
        let test = async {
            for _ in 0..1000 {
                store.read(None).await;
            }
        };
        Box::pin(store.assert_stays_closed(test)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_and_a_paused_process_have_no_outage() {
    let store = Store::with(Fault::None);
    let test = async {
        for seconds in [3, 6, 9, 9] {
            store.fault.set(Fault::Takes(SECOND * seconds));
            assert!(store.read(None).await);
        }
    };
    Box::pin(store.assert_stays_closed(test)).await;

    let store = Store::with(Fault::Takes(SECOND * 9));
    let stuttering = async {
        for _ in 0..9 {
            tokio::time::advance(SECOND).await;
        }
    };
    let test = async { assert!(tokio::join!(store.read(None), stuttering).0) };
    Box::pin(store.assert_stays_closed(test)).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_that_has_begun_to_write_outlasts_a_short_outage() {
    let store = Store::with(Fault::Hangs);
    store.breaker().health.begin_outage("test");
    let writing = async {
        budget::commit();
        let slow = store.request(Some(Fault::Takes(SECOND * 8)));
        store.breaker().read(|| store.probe(), slow).await
    };
    assert!(as_client(writing).await.unwrap());
    assert!(!store.breaker().health.is_failing());
}
