//! The deadline and the retries of a request, from its headers to its response.

use std::sync::Arc;

use axum::body::Body;
use http::{Response, StatusCode, header};
use roadstead_content::RegistryError;
use roadstead_http_server::{AttemptBudget, AttemptTurn, ClientClosed, StorageFailure};
use roadstead_storage_driver::StoreError;
use roadstead_storage_driver::budget::{BudgetOptions, RequestBudget};

use crate::error::{ErrorResponse, RETRY_AFTER};
use crate::request::ApiRequest;

/// The budget of a request until its response begins. If it is dropped before, the client has left.
pub(crate) struct PendingRequest {
    budget: RequestBudget,
    is_from_gateway: bool,
    /// Otherwise tasks that still work for the request end with it.
    is_served: bool,
}

impl PendingRequest {
    pub(crate) fn new(request: &ApiRequest, closed: Option<ClientClosed>) -> Self {
        let given = AttemptBudget::read(&request.headers);
        let AttemptBudget { deadline, turn } = given.unwrap_or(AttemptBudget::WHOLE);
        Self {
            budget: RequestBudget::new(BudgetOptions {
                limit: deadline,
                has_retry: turn == AttemptTurn::Only,
                is_retry: turn == AttemptTurn::Second,
                has_closed: closed.map_or_else(Arc::default, |closed| closed.0),
            }),
            is_from_gateway: given.is_some(),
            is_served: false,
        }
    }

    /// The handler's response, or 503 at the deadline.
    pub(crate) async fn respond(
        mut self,
        handler: impl Future<Output = Response<Body>>,
    ) -> Response<Body> {
        let mut response = tokio::select! {
            biased;
            response = RequestBudget::scope(Some(self.budget.clone()), handler) => {
                self.is_served = !response.status().is_server_error();
                response
            }
            () = self.budget.expired() => self.past_deadline(),
        };
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            self.report_setback(&mut response);
        }
        response
    }

    fn past_deadline(&self) -> Response<Body> {
        let cause = format!("no answer within {:.0?}", self.budget.options().limit);
        let error = StoreError::other("waiting for the storage".to_owned(), cause);
        ErrorResponse::from(RegistryError::Store(error)).into_response()
    }

    /// Passes the store's wish for a pause on, and tells a gateway whether another node may be tried.
    fn report_setback(&self, response: &mut Response<Body>) {
        let Some(setback) = self.budget.setback() else {
            return;
        };
        let headers = response.headers_mut();
        if setback.pause > RETRY_AFTER {
            let seconds = setback.pause.as_secs();
            let seconds = seconds.saturating_add((setback.pause.subsec_nanos() > 0).into());
            headers.insert(header::RETRY_AFTER, seconds.into());
        }
        if self.is_from_gateway {
            let failure = StorageFailure {
                waited: self.budget.waited(),
                pause: (!setback.is_final).then_some(setback.pause),
            };
            failure.write(headers);
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if !self.is_served {
            self.budget.leave();
        }
    }
}
