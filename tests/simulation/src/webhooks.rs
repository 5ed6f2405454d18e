//! The endpoint of webhooks, and the events that it has to get.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use http::{Response, StatusCode};
use http_body_util::Collected;
use roadstead_oci::Digest;
use serde::Deserialize;
use tokio::time::sleep;

use crate::cluster::wait_until;
use crate::counts::count;
use crate::image::Tag;
use crate::model::{Attempt, Change, Model};
use crate::site::Site;
use crate::world::clock::{self, Time};
use crate::world::network::{self, Incoming};
use crate::world::{Address, trace};

/// The longest pause between two attempts, and the time for the takeover from a lost node.
const ARRIVES_WITHIN: Duration = Duration::from_mins(2);

#[derive(Default)]
pub(crate) struct Endpoint {
    outages: Cell<u32>,
    accepted: RefCell<Vec<(Time, Event)>>,
}

#[derive(Deserialize)]
struct Envelope {
    events: Vec<Event>,
}

#[derive(Deserialize)]
struct Event {
    id: String,
    action: String,
    target: Target,
}

#[derive(Deserialize)]
struct Target {
    repository: String,
    digest: Option<String>,
    tag: Option<String>,
    #[serde(rename = "previousDigest")]
    previous_digest: Option<Digest>,
}

impl Endpoint {
    /// Never ends.
    pub(crate) async fn serve(&self) {
        let mut port = network::listen(Address::Endpoint);
        while let Some(Incoming { request, reply, .. }) = port.recv().await {
            let mut response = Response::new(Collected::default());
            if self.outages.get() > 0 {
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            } else {
                self.accept(request.body());
            }
            reply.send(Ok(response));
        }
    }

    fn accept(&self, envelope: &[u8]) {
        let envelope: Envelope = serde_json::from_slice(envelope).expect("an envelope of events");
        for event in envelope.events {
            count(&format!("webhook: {}", event.action));
            self.accepted.borrow_mut().push((clock::now(), event));
        }
    }

    /// Answers 503 during `work`.
    pub(crate) async fn fail_during<T>(&self, work: impl Future<Output = T>) -> T {
        self.outages.update(|outages| outages + 1);
        let result = work.await;
        self.outages.update(|outages| outages - 1);
        result
    }

    pub(crate) async fn fail_for(&self, time: Duration) {
        self.fail_during(sleep(time)).await;
    }

    fn has_event_of(&self, attempt: &Attempt, model: &Model) -> bool {
        let (action, image) = match attempt.change {
            Change::Push { image, .. } => ("push", Some(&model.images[image.0])),
            Change::DeleteImage(image) => ("delete", Some(&model.images[image.0])),
            Change::DeleteTag(_) => ("delete", None),
        };
        let tag = attempt.tag();

        let is_its_event = |Event {
                                action: sent,
                                target,
                                ..
                            }: &Event| {
            sent == action
                && image
                    .is_none_or(|image| target.digest.as_deref() == Some(image.top.digest.as_str()))
                && tag.is_none_or(|tag| {
                    target.repository == tag.repository.to_string()
                        && target.tag.as_ref() == Some(&tag.name)
                })
        };
        let accepted = self.accepted.borrow();
        accepted
            .iter()
            .any(|(at, event)| *at >= attempt.span.began && is_its_event(event))
    }
}

/// Call it after the last fault: each acknowledged change has to arrive.
pub(crate) async fn check_events(site: &Site) {
    let Some(endpoint) = &site.endpoint else {
        return;
    };
    let first_missing = || {
        let model = site.model.borrow();
        let mut promised = model.changes_with_event();
        let missing = promised.find(|attempt| !endpoint.has_event_of(attempt, &model))?;
        Some((missing.change.clone(), missing.span.ended))
    };

    wait_until(ARRIVES_WITHIN, || first_missing().is_none()).await;
    if let Some((change, at)) = first_missing() {
        let subject = match &change {
            Change::Push { image, .. } | Change::DeleteImage(image) => image.to_string(),
            Change::DeleteTag(tag) => tag.to_string(),
        };
        let problem = format!("no event has arrived for {change:?}, acknowledged at {at:?}");
        trace::violated(&[subject], problem);
    }
}

/// Since `began`, the endpoint has to have got one event of this change. It may arrive twice.
pub(crate) fn check_change(
    site: &Site,
    began: Time,
    tag: &Tag,
    former: Option<&Digest>,
    new: Option<&Digest>,
) {
    let endpoint = site.endpoint.as_ref().expect("a history with webhooks");
    let action = if new.is_some() { "push" } else { "delete" };
    let is_of_change = |event: &Event| {
        event.action == action
            && event.target.tag.as_ref() == Some(&tag.name)
            && event.target.digest.as_deref() == new.map(Digest::as_str)
            && event.target.previous_digest.as_ref() == former
    };

    let accepted = endpoint.accepted.borrow();
    let events = accepted
        .iter()
        .filter(|(at, event)| *at >= began && is_of_change(event));
    let ids: BTreeSet<_> = events.map(|(_, event)| &event.id).collect();

    // The repeated push of a new tag has an event of its own, which looks the same.
    if ids.is_empty() || (ids.len() > 1 && former.is_some()) {
        let problem = format!("{} events tell of the change", ids.len());
        trace::violated(&[tag.to_string()], problem);
    }
}
