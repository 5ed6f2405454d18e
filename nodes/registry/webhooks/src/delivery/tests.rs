//! Retries, on a paused clock.

use std::collections::VecDeque;
use std::sync::Mutex;

use super::*;
use crate::options::{EventQueueLimits, QueueLocation};

/// Fails a number of times, then accepts everything. Records each attempt with its time.
#[derive(Default)]
struct Script {
    outcomes: Mutex<VecDeque<Result<StatusCode, RequestError>>>,
    asked: Mutex<Vec<(Instant, Bytes)>>,
}

#[async_trait]
impl DeliveryTarget for Script {
    async fn attempt(&self, envelope: Bytes) -> Result<StatusCode, RequestError> {
        self.asked.lock().unwrap().push((Instant::now(), envelope));
        let next = self.outcomes.lock().unwrap().pop_front();
        next.unwrap_or(Ok(StatusCode::OK))
    }
}

/// Reports its first attempt, and never responds.
struct Never(Mutex<Option<tokio::sync::oneshot::Sender<()>>>);

#[async_trait]
impl DeliveryTarget for Never {
    async fn attempt(&self, _envelope: Bytes) -> Result<StatusCode, RequestError> {
        let told = self.0.lock().unwrap().take().map(|begun| begun.send(()));
        assert_eq!(told, Some(Ok(())), "asked once");
        std::future::pending().await
    }
}

const BACKOFF: Duration = Duration::from_mins(1);

struct Fixture {
    outbox: Outbox,
    tally: Arc<EndpointCounters>,
    aside: Arc<EndpointCounters>,
    drain: CancellationToken,
}

impl Fixture {
    fn new(limits: EventQueueLimits) -> Self {
        let tally = Arc::new(EndpointCounters::new("a".to_owned()));
        let aside = Arc::new(EndpointCounters::new("aside".to_owned()));
        let keys = vec![("a".to_owned(), 0), ("aside".to_owned(), 0)];
        let opened = Outbox::open(
            QueueLocation::Memory,
            keys,
            limits,
            vec![Arc::clone(&tally), Arc::clone(&aside)],
            crate::outbox::QueueWriter::start_thread,
        );
        Self {
            outbox: opened.unwrap().0,
            tally,
            aside,
            drain: CancellationToken::new(),
        }
    }

    async fn add(&self, envelope: &'static str) {
        let added = self
            .outbox
            .add(vec![0], Bytes::from_static(envelope.as_bytes()));
        added.await.unwrap();
    }

    fn deliver(&self, endpoint: Arc<dyn DeliveryTarget>) -> tokio::task::JoinHandle<()> {
        tokio::spawn(self.deliverer(endpoint).run(self.drain.clone()))
    }

    fn retry_set_aside(&self, endpoint: Arc<dyn DeliveryTarget>) -> tokio::task::JoinHandle<()> {
        tokio::spawn(self.deliverer(endpoint).retry_set_aside(self.drain.clone()))
    }

    /// Its date is 1970-01-10.
    fn deliverer(&self, endpoint: Arc<dyn DeliveryTarget>) -> Deliverer {
        Deliverer {
            queue: 0,
            aside: 1,
            lane: Lane::pair(0)[0].clone(),
            clock: Arc::new(|| std::time::UNIX_EPOCH + Duration::from_hours(9 * 24)),
            outbox: self.outbox.clone(),
            endpoint,
            tally: Arc::clone(&self.tally),
            retries: RetrySchedule::new(3, BACKOFF),
            is_ordered: false,
            grace: Duration::from_secs(5),
        }
    }

    /// Waits for a state of the metrics. Each check advances the paused clock by a second, and takes some real time for the
    /// thread that stores events.
    async fn until(&self, sentence: &str, done: impl Fn(&crate::DeliveryCounts) -> bool) {
        for _ in 0..20_000 {
            if self.tally.update(|metrics| done(metrics)) {
                return;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            let real = || std::thread::park_timeout(Duration::from_millis(1));
            tokio::task::spawn_blocking(real).await.unwrap();
        }
        panic!("{sentence}: {:?}", self.tally);
    }
}

/// Responses before an event is accepted.
fn refusals(count: usize) -> impl Iterator<Item = Result<StatusCode, RequestError>> {
    std::iter::repeat_with(|| Ok(StatusCode::INTERNAL_SERVER_ERROR)).take(count)
}

#[tokio::test(start_paused = true)]
async fn the_backoff_lasts_from_the_threshold_to_a_success() {
    let fixture = Fixture::new(EventQueueLimits::default());
    let script = Arc::new(Script::default());
    {
        let mut outcomes = script.outcomes.lock().unwrap();
        outcomes.extend(refusals(1));
        outcomes.push_back(Err(RequestError::Timeout(Duration::ZERO)));
        outcomes.extend(refusals(2));
        outcomes.push_back(Ok(StatusCode::OK));
        outcomes.extend(refusals(1));
    }
    fixture.add("1").await;
    fixture.add("2").await;
    let running = fixture.deliver(Arc::clone(&script) as Arc<dyn DeliveryTarget>);
    fixture
        .until("both are taken", |metrics| metrics.successes == 2)
        .await;
    fixture.drain.cancel();
    running.await.unwrap();
    let asked = script.asked.lock().unwrap();
    let said: Vec<&[u8]> = asked.iter().map(|(_, envelope)| &envelope[..]).collect();
    assert_eq!(said, [b"1", b"1", b"1", b"1", b"1", b"2", b"2"]);
    let pauses: Vec<Duration> = asked.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
    for (pause, backed_off) in pauses.iter().zip([false, false, true, true, false, false]) {
        assert_eq!(*pause >= BACKOFF, backed_off, "{pauses:?}");
    }
    fixture.tally.update(|metrics| {
        assert_eq!((metrics.failures, metrics.errors), (4, 1));
        assert_eq!(metrics.statuses["500 Internal Server Error"], 4);
        assert_eq!(metrics.statuses["200 OK"], 2);
    });
}

/// Reports each attempt, and responds when the test does.
struct Asking(tokio::sync::mpsc::UnboundedSender<(Bytes, Answer)>);

type Answer = tokio::sync::oneshot::Sender<StatusCode>;

#[async_trait]
impl DeliveryTarget for Asking {
    async fn attempt(&self, envelope: Bytes) -> Result<StatusCode, RequestError> {
        let (answer, answered) = tokio::sync::oneshot::channel();
        self.0.send((envelope, answer)).unwrap();
        Ok(answered.await.unwrap())
    }
}

#[tokio::test]
async fn a_dropped_event_is_not_retried() {
    let fixture = Fixture::new(EventQueueLimits {
        events: 2,
        bytes: 1000,
    });
    let (asking, mut asked) = tokio::sync::mpsc::unbounded_channel();
    fixture.add("1").await;
    let running = fixture.deliver(Arc::new(Asking(asking)));
    let (said, refuse) = asked.recv().await.unwrap();
    assert_eq!(said, "1");
    for envelope in ["2", "3", "4"] {
        fixture.add(envelope).await;
    }
    refuse.send(StatusCode::INTERNAL_SERVER_ERROR).unwrap();
    for expected in ["3", "4"] {
        let (said, take) = asked.recv().await.unwrap();
        assert_eq!(said, expected);
        take.send(StatusCode::OK).unwrap();
    }
    fixture.drain.cancel();
    running.await.unwrap();
    fixture
        .tally
        .update(|metrics| assert_eq!(metrics.dropped, 2));
}

#[tokio::test(start_paused = true)]
async fn a_drain_ends_pauses_at_once_and_attempts_soon() {
    let fixture = Fixture::new(EventQueueLimits::default());
    let script = Arc::new(Script::default());
    script.outcomes.lock().unwrap().extend(refusals(100));
    fixture.add("1").await;
    let pausing = fixture.deliver(script);
    let sentence = "it pauses";
    fixture
        .until(sentence, |metrics| metrics.failures == 3)
        .await;
    let began = Instant::now();
    fixture.drain.cancel();
    pausing.await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(5));
    let other = Fixture::new(EventQueueLimits::default());
    other.add("1").await;
    let (begun, wait) = tokio::sync::oneshot::channel();
    let hanging = other.deliver(Arc::new(Never(Mutex::new(Some(begun)))));
    wait.await.unwrap();
    other.drain.cancel();
    hanging.await.unwrap();
    other.tally.update(|metrics| assert_eq!(metrics.pending, 1));
}

/// Refuses the envelopes that contain a text, and records the accepted ones.
struct Choosy {
    refuses: Mutex<&'static str>,
    accepted: Mutex<Vec<Bytes>>,
}

impl Choosy {
    fn refusing(text: &'static str) -> Arc<Self> {
        Arc::new(Self {
            refuses: Mutex::new(text),
            accepted: Mutex::default(),
        })
    }

    fn accepted(&self) -> Vec<Bytes> {
        self.accepted.lock().unwrap().clone()
    }
}

#[async_trait]
impl DeliveryTarget for Choosy {
    async fn attempt(&self, envelope: Bytes) -> Result<StatusCode, RequestError> {
        if String::from_utf8_lossy(&envelope).contains(*self.refuses.lock().unwrap()) {
            return Ok(StatusCode::NOT_FOUND);
        }
        self.accepted.lock().unwrap().push(envelope);
        Ok(StatusCode::OK)
    }
}

#[tokio::test(start_paused = true)]
async fn refused_events_are_set_aside_and_delivered_when_the_endpoint_accepts_them() {
    let fixture = Fixture::new(EventQueueLimits::default());
    let endpoint = Choosy::refusing("bad");
    // More in a row than one accepted event vouches for, and one at the end.
    let bad = std::iter::repeat_n("bad", 20);
    for envelope in bad.chain(["1", "bad", "2", "3", "bad"]) {
        fixture.add(envelope).await;
    }
    let running = fixture.deliver(Arc::<Choosy>::clone(&endpoint));
    fixture
        .until("only the last waits", |metrics| metrics.pending == 1)
        .await;
    fixture.add("4").await;
    fixture
        .until("nothing waits", |metrics| metrics.pending == 0)
        .await;
    let mut accepted = endpoint.accepted();
    accepted.sort();
    assert_eq!(accepted, ["1", "2", "3", "4"]);
    assert_eq!(fixture.aside.update(|metrics| metrics.pending), 22);
    let retrying = fixture.retry_set_aside(Arc::<Choosy>::clone(&endpoint));
    let before = fixture.tally.update(|metrics| metrics.failures);
    fixture
        .until("two rounds fail", |metrics| metrics.failures >= before + 44)
        .await;
    *endpoint.refuses.lock().unwrap() = "nothing";
    fixture
        .until("all are accepted", |metrics| metrics.successes == 26)
        .await;
    fixture.drain.cancel();
    running.await.unwrap();
    retrying.await.unwrap();
    let left = fixture.outbox.extent(1).await.unwrap();
    assert_eq!(left.head, left.end);
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_refuses_everything_loses_neither_events_nor_their_order() {
    let fixture = Fixture::new(EventQueueLimits::default());
    let endpoint = Choosy::refusing("");
    for envelope in ["1", "2", "3"] {
        fixture.add(envelope).await;
    }
    fixture.deliver(Arc::<Choosy>::clone(&endpoint));
    fixture
        .until("it fails for long", |metrics| metrics.failures > 40)
        .await;
    *endpoint.refuses.lock().unwrap() = "nothing";
    fixture
        .until("nothing waits", |metrics| metrics.pending == 0)
        .await;
    // A probe may have met the recovery.
    let accepted = endpoint.accepted();
    assert!(accepted.len() <= 4, "{accepted:?}");
    assert_eq!(accepted[accepted.len() - 3..], ["1", "2", "3"]);
    assert_eq!(fixture.aside.update(|metrics| metrics.events), 0);
}

#[tokio::test(start_paused = true)]
async fn a_probe_that_meets_the_recovery_is_repeated_in_its_turn() {
    let fixture = Fixture::new(EventQueueLimits::default());
    let script = Arc::new(Script::default());
    script.outcomes.lock().unwrap().extend(refusals(5));
    fixture.add("1").await;
    fixture.add("2").await;
    fixture.deliver(Arc::<Script>::clone(&script));
    fixture
        .until("nothing waits", |metrics| metrics.pending == 0)
        .await;
    let asked = script.asked.lock().unwrap();
    let sent: Vec<u8> = asked.iter().map(|(_, envelope)| envelope[0]).collect();
    assert_eq!(sent, b"11111212");
}

#[tokio::test(start_paused = true)]
async fn only_an_event_that_is_still_refused_after_a_week_is_dropped() {
    let fixture = Fixture::new(EventQueueLimits::default());
    let endpoint = Choosy::refusing("bad");
    for (id, day) in [("bad", 4), ("bad", 2), ("good", 1)] {
        let envelope =
            format!(r#"{{"events": [{{"id": "{id}", "timestamp": "1970-01-0{day}T00:00:00Z"}}]}}"#);
        fixture.outbox.add(vec![1], envelope.into()).await.unwrap();
    }
    fixture.retry_set_aside(endpoint);
    fixture
        .until("a second round has run", |metrics| metrics.failures >= 3)
        .await;
    let counts = fixture
        .tally
        .update(|metrics| (metrics.successes, metrics.dropped));
    assert_eq!(counts, (1, 1));
    assert_eq!(fixture.aside.update(|metrics| metrics.pending), 1);
}
