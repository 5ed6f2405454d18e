//! Notifications (webhooks): events in the registry, delivered to HTTP endpoints.
//!
//! [`NotificationOptions`] build a [`NotificationService`] and a handle, [`Events`]. [`Events::record`] returns when the event is on the
//! disk; [`NotificationService::run`] delivers the events to each endpoint, in order and at least once, until the drain.
//! Undelivered events wait in the endpoint's queue, also over restarts, up to a limit. With [`HandoverOptions`] they also
//! outlive the node's disk.

mod alarms;
mod delivery;
mod endpoint;
mod event;
mod handover;
mod header;
mod notifier;
mod options;
mod outbox;
mod service;
mod stats;

pub use event::{Event, EventActor, EventKind, EventRequest, EventSource, EventTarget};
pub use handover::{HandoverOptions, LiveNodes, Roster};
pub use notifier::{Actor, Notifier};
pub use options::{EnvelopeType, EventQueueLimits, NotificationOptions, QueueLocation};
pub use outbox::QueueOpenError;
pub use service::{Events, NotificationBuildError, NotificationService, RecordError};
pub use stats::{DeliveryCounts, EndpointStats};
