//! Pulls while the store fails: last-known content, or 503.

use std::pin::Pin;
use std::time::Duration;

use http::{HeaderName, StatusCode};
use roadstead_last_known::Stale;
use roadstead_storage_driver::budget::RequestBudget;
use tokio::time::timeout;

use crate::error::{self, ErrorResponse, HandlerResult};
use crate::request::ApiRequest;
use crate::state::Api;

/// The seconds since the store confirmed the answer.
const STALE: HeaderName = HeaderName::from_static("roadstead-stale");

/// As long as a client of a cached tag waits for the mirrored registry at other times.
const UPSTREAM_WITHIN: Duration = Duration::from_secs(4);

/// Whether the store fails as a whole, or has failed this request. A missing file is no failure.
pub(crate) fn has_store_failed(api: &Api) -> bool {
    let known = &api.registry.last_known;
    let has_setback = || RequestBudget::current().is_some_and(|it| it.setback().is_some());
    known.is_enabled() && (known.is_outage() || has_setback())
}

/// The `fresh` response, or else the last-known response that `fallback` makes. In an outage that comes first, except for a tag
/// or a list, which `may_change`, of a mirror whose upstream works.
pub(crate) async fn answer<F: Future<Output = Option<Stale<HandlerResult>>>>(
    api: &Api,
    request: &ApiRequest,
    may_change: bool,
    mut fresh: Pin<&mut impl Future<Output = HandlerResult>>,
    fallback: impl Fn() -> F,
) -> HandlerResult {
    let mut is_asked = false;
    let answered = 'answered: {
        if api.registry.last_known.is_outage() {
            let mirrored = request.mirrored.as_ref().filter(|_| may_change);
            if let Some(mirrored) = mirrored.filter(|it| it.repository.may_ask_upstream()) {
                match timeout(UPSTREAM_WITHIN, &mut fresh).await {
                    Ok(answered) => break 'answered answered,
                    Err(_elapsed) => mirrored.repository.record_delay(),
                }
            }
            if let Some(stale) = Box::pin(fallback()).await {
                return marked(api, stale);
            }
            is_asked = true;
        }
        fresh.await
    };
    let Err(error) = answered else {
        return answered;
    };
    // A mirror asks its upstream after a failure of the store, and reports what that says.
    let is_caused = request.mirrored.is_some() || error.status() == StatusCode::SERVICE_UNAVAILABLE;
    // This request may have found that the store calls all objects missing.
    let is_false_miss =
        error.status() == StatusCode::NOT_FOUND && !is_asked && api.registry.last_known.is_outage();
    if !((is_caused || is_false_miss) && has_store_failed(api)) {
        return Err(error);
    }
    if !is_asked && let Some(stale) = Box::pin(fallback()).await {
        return marked(api, stale);
    }
    Err(never_missing(api, error))
}

/// A mirror whose store fails may have content that its upstream lacks.
pub(crate) fn never_missing(api: &Api, error: ErrorResponse) -> ErrorResponse {
    if error.status() == StatusCode::NOT_FOUND && has_store_failed(api) {
        return error::store_outage();
    }
    error
}

fn marked(api: &Api, stale: Stale<HandlerResult>) -> HandlerResult {
    let mut response = stale.found?;
    response.headers_mut().insert(STALE, stale.age.into());
    api.registry.last_known.count_stale();
    Ok(response)
}
