//! Clients beside each other, with a paused clock.

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt as _, StreamExt as _};
use roadstead_http_server::RequestHandle;

use super::*;
use crate::slots::STALLED_AFTER;
use RequestKind::{BegunUpload, HealthCheck, List, Other, Transfer};

const SECOND: Duration = Duration::from_secs(1);

struct Process {
    admission: Admission,
    capacity: usize,
}

fn process(capacity: usize, limits: &ClientLimits) -> Process {
    Process {
        admission: Admission::new(limits, AdmissionMetrics::default()),
        capacity,
    }
}

fn user(name: &str) -> Client {
    Client::verified(Some(name), None, None)
}

impl Process {
    fn arrival<'a>(
        &self,
        client: &'a Client,
        kind: RequestKind,
        handle: &'a RequestHandle,
    ) -> Arrival<'a> {
        Arrival {
            client,
            address: Some([192, 0, 2, 1].into()),
            kind,
            handle,
            capacity: self.capacity,
        }
    }

    fn ask(&self, client: &Client, kind: RequestKind) -> BoxFuture<'_, Result<Permit, Refusal>> {
        let (client, handle) = (client.clone(), RequestHandle::default());
        async move {
            self.admission
                .admit(&self.arrival(&client, kind, &handle))
                .await
        }
        .boxed()
    }

    /// The slots that a client gets at once, up to a hundred.
    async fn fill(&self, client: &Client, kind: RequestKind) -> Vec<(Permit, RequestHandle)> {
        let mut all = Vec::new();
        while all.len() < 100 {
            let handle = RequestHandle::default();
            let arrival = self.arrival(client, kind, &handle);
            let at_once =
                tokio::time::timeout(Duration::from_micros(1), self.admission.admit(&arrival));
            let Ok(Ok(permit)) = at_once.await else { break };
            all.push((permit, handle));
        }
        all
    }
}

fn stall(all: &[(Permit, RequestHandle)]) {
    for (_, handle) in all {
        let mut body = handle.watch(futures::stream::pending());
        assert!(body.next().now_or_never().is_none());
    }
}

fn ended(all: &[(Permit, RequestHandle)]) -> usize {
    all.iter().filter(|(_, handle)| handle.is_ended()).count()
}

#[tokio::test(start_paused = true)]
async fn no_client_takes_all_slots_and_a_request_waits_before_it_is_refused() {
    let (process, greedy) = (process(40, &ClientLimits::default()), user("greedy"));
    let transfers = process.fill(&greedy, Transfer).await;
    let others = process.fill(&greedy, Other).await;
    assert_eq!((transfers.len(), others.len()), (30, 5));
    stall(&transfers);
    let begun = Instant::now();
    drop(process.ask(&user("ada"), Transfer).await.unwrap());
    drop(process.ask(&greedy, HealthCheck).await.unwrap());
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert_eq!(
        process.ask(&greedy, Transfer).await.unwrap_err(),
        Refusal::Overload
    );
    assert_eq!(begun.elapsed(), WAIT);
    assert_eq!(ended(&transfers), 0, "no other client needed the room");
    drop((transfers, others));
    assert_eq!(process.fill(&greedy, Transfer).await.len(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_free_slot_goes_to_the_client_with_the_fewest() {
    let process = process(4, &ClientLimits::default());
    let mut greedy = process.fill(&user("greedy"), Transfer).await;
    let _last = process.ask(&user("bob"), Other).await.unwrap();
    let (mut first, mut second) = (
        process.ask(&user("greedy"), Other),
        process.ask(&user("ada"), Other),
    );
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    drop(greedy.pop().unwrap());
    assert!((&mut first).now_or_never().is_none());
    assert!(second.now_or_never().unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn stalled_transfers_of_the_client_with_the_most_make_room() {
    let process = process(40, &ClientLimits::default());
    let modest = process.fill(&user("modest"), Transfer).await.split_off(28);
    let greedy = process.fill(&user("greedy"), Transfer).await;
    stall(&modest);
    stall(&greedy[5..]);
    let begun = Instant::now();
    let wanted = (0..12).map(|_| process.ask(&user("ada"), Transfer));
    assert!(join_all(wanted).await.iter().all(Result::is_ok));
    assert!((STALLED_AFTER..STALLED_AFTER + SECOND).contains(&begun.elapsed()));
    assert_eq!((ended(&modest), ended(&greedy[..5])), (0, 0));
    assert!((1..=12).contains(&ended(&greedy)), "{}", ended(&greedy));
}

#[tokio::test(start_paused = true)]
async fn a_begun_upload_is_not_refused_and_displaces_stalled_ones_of_its_client() {
    let (process, client) = (process(8, &ClientLimits::default()), user("ada"));
    let uploads = process.fill(&client, BegunUpload).await;
    assert_eq!(uploads.len(), 7);
    let mut next = process.ask(&client, BegunUpload);
    assert!(tokio::time::timeout(10 * WAIT, &mut next).await.is_err());
    stall(&uploads);
    assert!(next.await.is_ok());
    assert_eq!(ended(&uploads), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_makes_few_lists_at_a_time() {
    let (process, greedy) = (process(1000, &ClientLimits::default()), user("greedy"));
    let lists = process.fill(&greedy, List).await;
    assert_eq!(lists.len(), 6);
    assert_eq!(process.fill(&greedy, Other).await.len(), 100);
    assert_eq!(process.fill(&user("ada"), List).await.len(), 6);
    lists[0].0.answered();
    assert_eq!(process.fill(&greedy, List).await.len(), 1);
}

fn limits() -> ClientLimits {
    ClientLimits {
        interval: Some(SECOND),
        burst: Some(5),
        transfers: Some(2),
        exempt_users: vec!["exempt".to_owned()],
        ..ClientLimits::default()
    }
}

#[tokio::test(start_paused = true)]
async fn requests_above_the_rate_wait_and_then_are_refused() {
    let (process, begun) = (process(1000, &limits()), Instant::now());
    let asked = (0..17).map(|_| {
        let admitted = process.ask(&user("ada"), Other);
        admitted.map(|admitted| admitted.map(|_| begun.elapsed().as_secs()))
    });
    let answers = join_all(asked).await;
    let expected: Vec<_> = [0; 4].into_iter().chain(0..=10).map(Ok).collect();
    assert_eq!(answers[..15], expected);
    assert_eq!(answers[15..], [Err(Refusal::Rate(11 * SECOND)); 2]);
    assert_eq!(process.fill(&user("bob"), Other).await.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn transfers_above_the_limit_are_refused_unless_they_are_exempt() {
    let (process, ada) = (process(1000, &limits()), user("ada"));
    let held = process.fill(&ada, Transfer).await;
    assert_eq!(held.len(), 2);
    assert_eq!(
        process.ask(&ada, Transfer).await.unwrap_err(),
        Refusal::Transfers
    );
    assert_eq!(process.fill(&ada, BegunUpload).await.len(), 100);
    assert_eq!(process.fill(&user("exempt"), Transfer).await.len(), 100);
    let dry_run = ClientLimits {
        dry_run: true,
        ..limits()
    };
    let network = ClientLimits {
        exempt_networks: vec!["192.0.2.0/24".parse().unwrap()],
        ..limits()
    };
    for limits in [dry_run, network] {
        assert_eq!(
            self::process(1000, &limits)
                .fill(&ada, Transfer)
                .await
                .len(),
            100
        );
    }
}

#[tokio::test(start_paused = true)]
async fn fresh_credentials_gain_no_share() {
    let (process, handle) = (process(1000, &limits()), RequestHandle::default());
    let (unverified, anonymous) = (Client::unverified(None), Client::anonymous(None));
    let permits = process.fill(&unverified, Transfer).await;
    assert_eq!(permits.len(), 100);
    let arrival = process.arrival(&anonymous, Transfer, &handle);
    let moved = permits
        .into_iter()
        .filter_map(|(permit, _)| process.admission.reassign(permit, &arrival));
    let moved: Vec<Permit> = moved.collect();
    assert_eq!(moved.len(), 2);
    drop(moved);
}

/// Requests of a client over this many connections, each one after the other. Returns whether any was delayed.
async fn is_paced(process: &Arc<Process>, connections: usize) -> bool {
    let connection = |_| {
        let process = Arc::clone(process);
        tokio::spawn(async move {
            for _ in 0..1024 / connections {
                // The response is sent, and the next request arrives.
                tokio::time::advance(Duration::from_micros(1)).await;
                drop(process.ask(&user("greedy"), Other).await.unwrap());
            }
        })
    };
    let begun = Instant::now();
    join_all((0..connections).map(connection)).await;
    begun.elapsed() > Duration::from_millis(2)
}

#[tokio::test(start_paused = true)]
async fn only_a_loop_over_many_connections_beside_another_client_is_paced() {
    let process = Arc::new(process(1000, &ClientLimits::default()));
    drop(process.ask(&Client::unverified(None), HealthCheck).await);
    assert!(!is_paced(&process, 32).await, "alone");
    drop(process.ask(&user("ada"), Other).await);
    assert!(!is_paced(&process, 2).await, "few connections");
    assert!(is_paced(&process, 32).await);
    assert!(process.ask(&user("ada"), Other).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn few_small_requests_run_outside_of_the_shares() {
    let process = process(2 * SPARE_FROM, &ClientLimits::default());
    for _ in 0..2 {
        let held = process.fill(&user("ann"), Other).await;
        let free = process.admission.0.state.lock().slots.free();
        assert_eq!(2 * SPARE_FROM - free, held.len() - SPARE);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unloaded_process_admits_most_small_requests_without_its_lock() {
    for (capacity, expected) in [(3000, 15), (100, 0)] {
        let (process, client) = (process(capacity, &ClientLimits::default()), user("a"));
        for _ in 0..3 * SAMPLE_EVERY {
            process.ask(&client, Other).await.unwrap();
        }
        let (shared, handle) = (&process.admission.0, RequestHandle::default());
        let passes = |client: &Client, kind| {
            let arrival = process.arrival(client, kind, &handle);
            std::iter::from_fn(|| shared.pass(&shared.entry(&arrival))).count()
        };
        let _locked = shared.state.lock();
        assert_eq!(passes(&user("b"), Other), 0);
        assert_eq!(passes(&client, Transfer), 0);
        assert_eq!(passes(&client, Other), expected);
    }
}
