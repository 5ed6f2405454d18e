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

/// How long a mirror waits for its upstream during an outage of the store: as long as it does for a cached tag at other times.
const UPSTREAM_WITHIN: Duration = Duration::from_secs(4);

/// Whether the store fails as a whole, or has failed this request. A missing file is no failure.
pub(crate) fn has_store_failed(api: &Api) -> bool {
    let last_known = &api.registry.last_known;
    if !last_known.is_enabled() {
        return false;
    }
    last_known.is_outage()
        || RequestBudget::current().is_some_and(|budget| budget.setback().is_some())
}

/// Answers with `fresh`. If that fails because of the store, answers with the last-known response that `fallback` makes.
///
/// During a known outage, `fallback` is tried first. The exception is a mirror's tag or list, which `may_change`: if the
/// upstream works, `fresh` first gets a short time to ask it.
pub(crate) async fn answer<F: Future<Output = Option<Stale<HandlerResult>>>>(
    api: &Api,
    request: &ApiRequest,
    may_change: bool,
    mut fresh: Pin<&mut impl Future<Output = HandlerResult>>,
    fallback: impl Fn() -> F,
) -> HandlerResult {
    let mut has_tried_fallback = false;
    let answered = 'answered: {
        if api.registry.last_known.is_outage() {
            if may_change
                && let Some(mirrored) = &request.mirrored
                && mirrored.repository.may_ask_upstream()
            {
                match timeout(UPSTREAM_WITHIN, &mut fresh).await {
                    Ok(answered) => break 'answered answered,
                    Err(_elapsed) => mirrored.repository.record_delay(),
                }
            }

            if let Some(stale) = Box::pin(fallback()).await {
                return marked(api, stale);
            }
            has_tried_fallback = true;
        }
        fresh.await
    };
    let Err(error) = answered else {
        return answered;
    };

    // A mirror asks its upstream after a failure of the store, and reports the upstream's error. So any of its errors may
    // hide such a failure.
    let may_be_store_error =
        request.mirrored.is_some() || error.status() == StatusCode::SERVICE_UNAVAILABLE;
    // A failing store may report all objects as missing. If the outage was detected during this request, its 404 is unreliable.
    let is_false_miss = error.status() == StatusCode::NOT_FOUND
        && !has_tried_fallback
        && api.registry.last_known.is_outage();
    let is_caused_by_store = (may_be_store_error || is_false_miss) && has_store_failed(api);
    if !is_caused_by_store {
        return Err(error);
    }

    if !has_tried_fallback && let Some(stale) = Box::pin(fallback()).await {
        return marked(api, stale);
    }
    Err(never_missing(api, error))
}

/// Turns 404 into 503 while the store fails: the store may have the content, even if a mirror's upstream lacks it.
pub(crate) fn never_missing(api: &Api, error: ErrorResponse) -> ErrorResponse {
    if error.status() == StatusCode::NOT_FOUND && has_store_failed(api) {
        return error::store_outage();
    }
    error
}

/// Adds the header that marks a response as last-known, and counts the response.
fn marked(api: &Api, stale: Stale<HandlerResult>) -> HandlerResult {
    let mut response = stale.found?;
    response.headers_mut().insert(STALE, stale.age.into());
    tracing::debug!(target: "recovery", "served last-known content in an outage");
    api.registry.last_known.count_stale();
    Ok(response)
}
