//! Notifications with real endpoints, connections and files.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failing helper fails its test"
)]

mod endpoints;
mod handover;
mod killed;
mod pulls;
mod receiver;
mod redirects;
mod restarts;

use std::path::Path;
use std::time::Duration;

use roadstead_config::{Endpoint, NotificationSettings, Secret};
use roadstead_mock_http::{Request, Response};
use roadstead_webhooks::{
    EndpointStats, EnvelopeType, Event, EventActor, EventKind, EventQueueLimits, EventRequest,
    EventSource, EventTarget, Events, NotificationOptions, NotificationService, QueueLocation,
};
use time::macros::datetime;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use receiver::{Receiver, number, redirect, reply, soon};

fn event(number: u64) -> Event {
    Event {
        id: Uuid::new_v4(),
        timestamp: datetime!(2026-02-03 04:05:06 UTC),
        action: EventKind::Push,
        target: EventTarget {
            media_type: "application/octet-stream".to_owned(),
            size: 2,
            ..EventTarget::in_repository("a/b".parse().unwrap())
        },
        request: EventRequest {
            user_agent: number.to_string(),
            ..EventRequest::default()
        },
        actor: EventActor::default(),
        source: EventSource::default(),
    }
}

fn pull(number: u64) -> Event {
    Event {
        action: EventKind::Pull,
        ..event(number)
    }
}

/// With fast retries, and a long timeout for busy machines.
fn endpoint(name: &str, url: impl Into<String>) -> Endpoint {
    Endpoint {
        name: name.to_owned(),
        url: url.into().parse().unwrap(),
        timeout: Duration::from_secs(30),
        threshold: 1,
        backoff: Duration::from_millis(1),
        ordered: false,
        headers: Vec::new(),
        header_files: Vec::new(),
        ignored_media_types: Vec::new(),
        ignored_actions: Vec::new(),
    }
}

fn options(home: QueueLocation, endpoints: impl Into<Vec<Endpoint>>) -> NotificationOptions {
    NotificationOptions {
        settings: NotificationSettings {
            endpoints: endpoints.into(),
            ..NotificationSettings::default()
        },
        envelope_type: EnvelopeType::default(),
        home,
        limits: EventQueueLimits::default(),
    }
}

fn header(name: &str, values: &[&str]) -> (String, Vec<Secret>) {
    (
        name.to_owned(),
        values
            .iter()
            .map(|value| (*value).to_owned().into())
            .collect(),
    )
}

fn on_disk(directory: &Path) -> QueueLocation {
    QueueLocation::File(directory.join("roadstead/events.redb"))
}

/// A running notification service.
struct Running {
    events: Events,
    drain: CancellationToken,
    service: tokio::task::JoinHandle<()>,
}

impl Running {
    fn start(options: NotificationOptions) -> Self {
        let (service, events) = options.build().unwrap();
        Self::run(service, events)
    }

    fn run(service: NotificationService, events: Events) -> Self {
        let drain = CancellationToken::new();
        Self {
            events,
            service: tokio::spawn(service.run(drain.clone())),
            drain,
        }
    }

    async fn record(&self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            self.events.record(&event(number)).await.unwrap();
        }
    }

    async fn stop(self) {
        self.drain.cancel();
        soon("the end", self.service).await.unwrap();
    }

    fn stats(&self, name: &str) -> EndpointStats {
        let mut all = self.events.stats().into_iter();
        all.find(|endpoint| endpoint.name == name).unwrap()
    }

    async fn until(&self, name: &str, sentence: &str, done: impl Fn(&EndpointStats) -> bool) {
        let look = async {
            while !done(&self.stats(name)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        soon(sentence, look).await;
    }
}
