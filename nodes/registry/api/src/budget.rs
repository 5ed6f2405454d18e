//! The deadline and the retries of a request, from its headers to its response.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use http::{HeaderMap, Response, StatusCode, header};
use roadstead_content::RegistryError;
use roadstead_http_server::{AttemptBudget, AttemptTurn, StorageFailure};
use roadstead_storage_driver::StoreError;
use roadstead_storage_driver::budget::{BudgetOptions, RequestBudget, run_request};

use crate::error::{ErrorResponse, RETRY_AFTER};
use crate::request::RequestContext;

/// The budget of a request that is not served yet. When this is dropped, tasks that still work for the request end.
struct Unserved(Option<RequestBudget>);

impl Drop for Unserved {
    fn drop(&mut self) {
        if let Some(budget) = &self.0 {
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
    let AttemptBudget { deadline, turn } = of_gateway.unwrap_or(AttemptBudget::WHOLE);
    let options = BudgetOptions {
        limit: deadline,
        has_retry: turn == AttemptTurn::Only,
        is_retry: turn == AttemptTurn::Second,
        has_closed: Arc::clone(request.handle.closed()),
    };
    let mut unserved = Unserved(None);
    let response = run_request(options, &mut unserved.0, handler).await;
    let mut response = response.unwrap_or_else(|| {
        let cause = format!("no answer within {deadline:.0?}");
        let error = StoreError::other("waiting for the storage".to_owned(), cause);
        ErrorResponse::from(RegistryError::Store(error)).into_response()
    });
    if !response.status().is_server_error() {
        unserved.0 = None;
    } else if let (StatusCode::SERVICE_UNAVAILABLE, Some(budget)) = (response.status(), &unserved.0)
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
