//! The encrypted ACME state of the cluster, for a gateway that starts while no member of the metadata service answers.

use axum::body::Body;
use http::header::ACCEPT;
use http::{Response, StatusCode};
use roadstead_http_server::ACME_STATE_TYPE;
use roadstead_metadata_client::SealedRecords;
use roadstead_storage_driver::layout::own;

use crate::request::ApiRequest;
use crate::responses;
use crate::state::Api;

pub(crate) fn is_requested(request: &ApiRequest) -> bool {
    let accepted = request.headers.get(ACCEPT);
    accepted.is_some_and(|accepted| accepted == ACME_STATE_TYPE)
}

/// The copy in the storage. Only for a request with the signed report of a gateway.
pub(crate) async fn answer(api: &Api) -> Response<Body> {
    let store = &api.backend().store;
    let limit = SealedRecords::MAX_BYTES;
    match store.get_lenient(&own::CERTIFICATES, limit).await {
        Ok(Some(copy)) => {
            let length = copy.len() as u64;
            responses::with_content(Body::from(copy), ACME_STATE_TYPE.into(), length)
        }
        Ok(None) => responses::empty(StatusCode::NO_CONTENT),
        Err(error) => {
            tracing::warn!(%error, "could not read the copy of the ACME state for a gateway");
            responses::empty(StatusCode::SERVICE_UNAVAILABLE)
        }
    }
}
