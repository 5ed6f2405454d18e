//! The deadline and the retries of a request, from its headers to its response.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{HeaderMap, Response, StatusCode, header};
use roadstead_content::RegistryError;
use roadstead_http_server::{AttemptBudget, AttemptTurn, StorageFailure};
use roadstead_storage_driver::StoreError;
use roadstead_storage_driver::budget::{BudgetOptions, RequestBudget, run_request};

use crate::error::{ErrorResponse, RETRY_AFTER};
use crate::request::{ApiRequest, RequestContext};

impl ApiRequest {
    /// For how long an attempt of this request at another node may still take effect.
    pub fn pending_attempt(&self) -> Duration {
        AttemptBudget::read(&self.headers).map_or(Duration::ZERO, |budget| budget.pending)
    }
}

/// A request until its response begins, or its client leaves.
struct RunningRequest<'a> {
    request: &'a RequestContext,
    /// `None` while the request has not waited for anything.
    budget: Option<RequestBudget>,
    is_served: bool,
}

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        let Some(budget) = &self.budget else {
            return;
        };
        if let Some(at) = budget.timed_out_at() {
            self.request.storage_timed_out_at.get_or_init(|| at);
        }

        // Ends the tasks that still work for the request.
        if !self.is_served {
            budget.leave();
        }
    }
}

/// The handler's response, or 503 at the deadline.
pub(crate) async fn within_deadline(
    request: &RequestContext,
    handler: Pin<&mut impl Future<Output = Response<Body>>>,
) -> Response<Body> {
    let of_gateway = AttemptBudget::read(&request.headers);
    let AttemptBudget { deadline, turn, .. } = of_gateway.unwrap_or(AttemptBudget::WHOLE);
    let options = BudgetOptions {
        limit: deadline,
        has_retry: turn == AttemptTurn::Only,
        is_retry: turn == AttemptTurn::Second,
        has_closed: Arc::clone(request.handle.closed()),
    };

    let mut running = RunningRequest {
        request,
        budget: None,
        is_served: false,
    };
    let response = run_request(options, &mut running.budget, handler).await;
    let mut response = response.unwrap_or_else(|| {
        let cause = format!("no answer within {deadline:.0?}");
        let error = StoreError::other("waiting for the storage".to_owned(), cause);
        ErrorResponse::from(RegistryError::Store(error)).into_response()
    });

    running.is_served = !response.status().is_server_error();
    if response.status() == StatusCode::SERVICE_UNAVAILABLE
        && let Some(budget) = &running.budget
    {
        report_setback(budget, of_gateway.is_some(), response.headers_mut());
    }
    response
}

/// Passes the store's wish for a pause on, and tells a gateway whether another node may be tried.
fn report_setback(budget: &RequestBudget, is_from_gateway: bool, headers: &mut HeaderMap) {
    let Some(setback) = budget.setback() else {
        return;
    };
    if setback.pause > RETRY_AFTER {
        let seconds = setback.pause.as_secs();
        let seconds = seconds.saturating_add((setback.pause.subsec_nanos() > 0).into());
        headers.insert(header::RETRY_AFTER, seconds.into());
    }
    if is_from_gateway {
        let failure = StorageFailure {
            waited: budget.waited(),
            pause: (!setback.is_final).then_some(setback.pause),
        };
        failure.write(headers);
    }
}
