//! The notification service: the handle for events, and the task that delivers them.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use roadstead_config::Endpoint;
use roadstead_http_client::{NoSystemCertificates, ServerUrl, TlsTrust};
use roadstead_util::{Supervisor, system_clock};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::alarms::QueueAlarms;
use crate::delivery::{Deliverer, Lane, RetrySchedule};
use crate::endpoint::{self, HttpEndpoint};
use crate::event::{Event, EventKind};
use crate::handover::{Handover, HandoverOptions};
use crate::options::{NotificationOptions, QueueLocation, destination, wants};
use crate::outbox::{
    MAX_ENVELOPE, Outbox, QueueKey, QueueLayout, QueueOpenError, QueueStoreError, QueueWriter,
    RunningWriter, StartWriter, shown_name,
};
use crate::stats::{EndpointCounters, EndpointStats};

/// Events without a waiting request are synced within this time.
const TICK: Duration = Duration::from_secs(1);

/// Time limit for running deliveries after the drain has begun. Interrupted ones are repeated after the next start.
const GRACE: Duration = Duration::from_secs(5);

/// An event was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The event has no valid envelope, or one above 16 MiB. It is counted and logged.
    #[error("the event cannot be encoded")]
    Malformed,
    /// Unknown: the disk fails, or the service has stopped.
    #[error("the event may not have been stored")]
    Unavailable,
}

/// Records events. Cheap to clone.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Events({:?})", self.stats())]
pub struct Events(Arc<EndpointQueues>);

#[derive(Default)]
struct EndpointQueues {
    /// The enabled endpoints. In the layout, the disabled ones follow.
    endpoints: Vec<Endpoint>,
    layout: QueueLayout,
    /// Of each queue.
    tallies: Vec<Arc<EndpointCounters>>,
    /// `None` without endpoints and without a file, so that such a registry starts no thread and opens no database.
    outbox: Option<Outbox>,
    orphaned: Arc<AtomicU64>,
}

impl Events {
    /// Whether any endpoint receives such events. If not, the caller need not create one.
    pub fn is_wanted(&self, action: EventKind, media_type: &str) -> bool {
        let mut endpoints = self.0.endpoints.iter();
        endpoints.any(|endpoint| wants(endpoint, action, media_type))
    }

    /// Stores an event for each endpoint that receives it. After `Ok`, the event is on the disk: it survives a crash and a
    /// power cut, and is delivered when the endpoint accepts it, unless the queue overflows before.
    ///
    /// Waits for one sync, shared with concurrent events, and never for an endpoint.
    pub async fn record(&self, event: &Event) -> Result<(), RecordError> {
        let (Some(outbox), Some((queues, envelope))) = (&self.0.outbox, self.prepare(event)?)
        else {
            return Ok(());
        };
        let added = outbox.add(queues, envelope).await;
        added.map_err(|_failed| RecordError::Unavailable)
    }

    /// Stores an event without waiting: it is on the disk within about a second, and a crash before loses it. If the disk is too
    /// slow to accept it, the event is lost, which is counted and logged.
    pub fn record_later(&self, event: &Event) {
        let (Some(outbox), Ok(Some((queues, envelope)))) = (&self.0.outbox, self.prepare(event))
        else {
            return;
        };
        if outbox.try_add(queues.clone(), envelope).is_err() {
            self.lose(&queues, "the disk is behind");
        }
    }

    /// The metrics of all enabled endpoints.
    pub fn stats(&self) -> Vec<EndpointStats> {
        let EndpointQueues {
            endpoints,
            layout,
            tallies,
            ..
        } = &*self.0;
        let counts = |queue: usize| tallies[queue].snapshot(&tallies[layout.aside(queue)]);
        endpoints
            .iter()
            .enumerate()
            .map(|(index, endpoint)| {
                EndpointStats::new(endpoint, counts(index), counts(layout.pulls(index)))
            })
            .collect()
    }

    /// The number of events that wait in the storage for an endpoint that this node does not have.
    pub fn orphaned(&self) -> u64 {
        self.0.orphaned.load(Ordering::Relaxed)
    }

    /// The queues for an event, and its envelope; `None` if no endpoint receives it.
    fn prepare(&self, event: &Event) -> Result<Option<(Vec<usize>, Bytes)>, RecordError> {
        let endpoints = self.0.endpoints.iter().enumerate();
        let queues: Vec<usize> = endpoints
            .filter(|(_, endpoint)| wants(endpoint, event.action, &event.target.media_type))
            .map(|(index, _)| match event.action {
                EventKind::Pull => self.0.layout.pulls(index),
                EventKind::Push | EventKind::Mount | EventKind::Delete => index,
            })
            .collect();
        if queues.is_empty() {
            return Ok(None);
        }
        match event.envelope() {
            Ok(envelope) if envelope.len() <= MAX_ENVELOPE => return Ok(Some((queues, envelope))),
            Ok(_too_large) => self.lose(&queues, "its envelope is larger than 16 MiB"),
            Err(error) => self.lose(&queues, error),
        }
        Err(RecordError::Malformed)
    }

    /// Counts lost events. Logs each power of two.
    fn lose(&self, queues: &[usize], reason: impl fmt::Display) {
        for &queue in queues {
            let tally = &self.0.tallies[queue];
            let lost = tally.update(|metrics| {
                metrics.lost += 1;
                metrics.lost
            });
            if lost.is_power_of_two() {
                tracing::error!(endpoint = tally.name, lost, %reason, "notifications: events lost");
            }
        }
    }
}

/// Delivers events. Those recorded before it runs wait in the queues.
#[derive(Default, derive_more::Debug)]
#[debug("NotificationService")]
pub struct NotificationService {
    deliverers: Vec<Deliverer>,
    events: Events,
    writer: Option<RunningWriter>,
    keys: Vec<QueueKey>,
    handover: Option<Handover>,
}

impl NotificationOptions {
    /// Validates all settings, opens the queues, and creates the clients. Blocks.
    pub fn build(self) -> Result<(NotificationService, Events), NotificationBuildError> {
        self.build_with(QueueWriter::start_thread)
    }

    /// For a simulation, which no thread may disturb: a task writes the queues.
    pub fn build_without_thread(
        self,
    ) -> Result<(NotificationService, Events), NotificationBuildError> {
        self.build_with(|writer| Ok(writer.start_task()))
    }

    fn build_with(
        self,
        start: StartWriter,
    ) -> Result<(NotificationService, Events), NotificationBuildError> {
        let (endpoints, home) = (self.settings.endpoints, self.home);
        let destinations = destinations(&endpoints)?;
        let mut needed = destinations.iter();
        let trust = TlsTrust::system();
        if needed.any(|(url, _)| url.is_https()) {
            trust.load()?;
        }
        let enabled = endpoints.iter().map(|endpoint| &endpoint.name);
        let names: Vec<&str> = enabled
            .chain(&self.settings.disabled)
            .map(String::as_str)
            .collect();
        let (layout, keys) = QueueLayout::of(&names);
        let mut service = NotificationService {
            keys: keys.clone(),
            ..NotificationService::default()
        };
        if endpoints.is_empty() && !has_file(&home) {
            let events = service.events.clone();
            return Ok((service, events));
        }
        let tally = |key: &QueueKey| Arc::new(EndpointCounters::new(shown_name(&key.0)));
        let tallies: Vec<Arc<EndpointCounters>> = keys.iter().map(tally).collect();
        let limits = self.limits.at(&home);
        let (outbox, writer) = Outbox::open(home, keys, limits, tallies.clone(), start)?;
        for (index, (url, headers)) in destinations.into_iter().enumerate() {
            let options = &endpoints[index];
            let endpoint = Arc::new(HttpEndpoint {
                client: endpoint::client(&trust),
                url,
                envelope_type: self.envelope_type.into(),
                headers,
                header_files: options.header_files.clone(),
                timeout: options.timeout,
                tally: Arc::clone(&tallies[index]),
            });
            let queues = [index, layout.pulls(index)];
            for (queue, lane) in queues.into_iter().zip(Lane::pair(index)) {
                service.deliverers.push(Deliverer {
                    queue,
                    aside: layout.aside(queue),
                    lane,
                    outbox: outbox.clone(),
                    endpoint: Arc::<HttpEndpoint>::clone(&endpoint),
                    tally: Arc::clone(&tallies[queue]),
                    retries: RetrySchedule::new(options.threshold, options.backoff),
                    is_ordered: options.ordered,
                    grace: GRACE,
                    clock: system_clock(),
                });
            }
        }
        let events = Events(Arc::new(EndpointQueues {
            endpoints,
            layout,
            tallies,
            outbox: Some(outbox),
            orphaned: Arc::default(),
        }));
        (service.events, service.writer) = (events.clone(), Some(writer));
        Ok((service, events))
    }
}

/// URL and headers of each endpoint.
fn destinations(
    endpoints: &[Endpoint],
) -> Result<Vec<(ServerUrl, HeaderMap)>, NotificationBuildError> {
    let (mut mistakes, mut found) = (Vec::new(), Vec::new());
    for (index, endpoint) in endpoints.iter().enumerate() {
        match destination(endpoint, index) {
            Ok(destination) => found.push(destination),
            Err(mistake) => mistakes.push(mistake),
        }
    }
    if mistakes.is_empty() {
        Ok(found)
    } else {
        Err(NotificationBuildError::Mistakes(mistakes))
    }
}

/// Without endpoints, no file is created. An existing one is opened, to log and drop its events.
fn has_file(home: &QueueLocation) -> bool {
    matches!(home, QueueLocation::File(path) if path.try_exists().unwrap_or(true))
}

impl NotificationService {
    /// Copies waiting events to the storage, and delivers those that other nodes have left there. To be called before events
    /// are recorded.
    pub async fn hand_over_through(&mut self, options: HandoverOptions) {
        let outbox = self.events.0.outbox.as_ref();
        let tallies = self.events.0.tallies.clone();
        let orphaned = Arc::clone(&self.events.0.orphaned);
        self.handover = Handover::new(options, outbox, &self.keys, tallies, orphaned).await;
    }

    /// Delivers until the drain. Then no delivery begins, running ones have five seconds, and the rest is handed over or stays
    /// on the disk. Events are accepted and stored until `run` returns: begin the drain after the last request.
    pub async fn run(self, drain: CancellationToken) {
        let outbox = self.events.0.outbox.as_ref();
        let delivering = deliver(self.deliverers, &self.events.0, &drain);
        if let Some(handover) = &self.handover {
            tokio::select! {
                () = delivering => {}
                () = Box::pin(handover.run(&drain)) => {}
            }
            handover.finish().await;
        } else {
            delivering.await;
        }
        let Some((outbox, writer)) = outbox.zip(self.writer) else {
            return;
        };
        outbox.close().await;
        if writer.has_panicked().await {
            tracing::error!("notifications: the thread that stores events panicked");
        }
    }
}

/// Returns after the drain, when the last attempt has ended.
async fn deliver(deliverers: Vec<Deliverer>, queues: &EndpointQueues, drain: &CancellationToken) {
    let Some(outbox) = &queues.outbox else {
        return drain.cancelled().await;
    };
    let workers = Supervisor::default();
    let alarms = queues.tallies.iter().enumerate().map(|(queue, tally)| {
        let is_enabled = deliverers.iter().any(|deliverer| deliverer.queue == queue);
        QueueAlarms::new(Arc::clone(tally), is_enabled)
    });
    let watching = workers.spawn_graceful("notifications", watch(alarms.collect(), drain.clone()));

    let mut running = vec![AbortOnDropHandle::new(watching)];
    for deliverer in deliverers {
        let retrying = workers.spawn_graceful(
            "notifications",
            deliverer.clone().retry_set_aside(drain.clone()),
        );
        let delivering = workers.spawn_graceful("notifications", deliverer.run(drain.clone()));
        running.extend([retrying, delivering].map(AbortOnDropHandle::new));
    }

    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while drain.run_until_cancelled(ticks.tick()).await.is_some() {
        outbox.tick().await;
    }
    futures::future::join_all(running).await;
}

/// Has its own timer, since a tick of the outbox waits for the disk.
async fn watch(mut alarms: Vec<QueueAlarms>, drain: CancellationToken) {
    let clock = system_clock();
    while drain
        .run_until_cancelled(tokio::time::sleep(TICK))
        .await
        .is_some()
    {
        for queue in &mut alarms {
            queue.update(clock());
        }
    }
}

/// The reason why notifications cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NotificationBuildError {
    /// Mistakes in settings, each with its key.
    #[error("{}", .0.join("; "))]
    Mistakes(Vec<String>),
    /// The file cannot be opened.
    #[error(transparent)]
    Open(#[from] QueueOpenError),
    /// The certificate of an `https` endpoint cannot be verified.
    #[error("notifications: cannot verify https endpoints: {0}")]
    Trust(#[from] NoSystemCertificates),
}

impl NotificationBuildError {
    /// Whether another process has the file open.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Open(error) if matches!(error.source, QueueStoreError::InUse))
    }
}
