//! `/v2/_roadstead/replication/<part>`: the documents that other sites read.

use std::time::Duration;

use axum::body::Body;
use http::{Response, StatusCode, header};
use roadstead_config::AuthSettings;
use roadstead_content::RegistryError;
use roadstead_oci::{Digest, ErrorCode, Name};
use roadstead_replication::{PRODUCT, Replication, TOKENS_WAIT, tokens_refusal};
use serde_json::Value;

use crate::error::{ErrorResponse, HandlerResult};
use crate::request::ApiRequest;
use crate::responses;
use crate::state::Api;
use crate::visibility::Viewer;

/// A waiting request delays a shutdown by this much.
const STOP_CHECK: Duration = Duration::from_millis(100);

pub(crate) async fn answer(api: &Api, request: &ApiRequest, part: &str) -> HandlerResult {
    match (part, &api.registry.replication) {
        ("changes", Some(replication)) if has_feed(api) => changes(api, request, replication).await,
        ("tokens", Some(replication)) => tokens(api, request, replication).await,
        ("product", None) if has_feed(api) => Ok(document(PRODUCT.into(), "text/plain")),
        _ => Ok(responses::page_not_found()),
    }
}

/// Without a feed, peers list this site. A read-only registry keeps no records, and the token of another token server does
/// not tell which repositories its owner may pull.
fn has_feed(api: &Api) -> bool {
    let config = api.registry.config();
    !config.storage.read_only && !matches!(config.auth, AuthSettings::Token(_))
}

async fn changes(api: &Api, request: &ApiRequest, replication: &Replication) -> HandlerResult {
    let after = request.query.get("after").unwrap_or_default();
    let viewer = Viewer::of(api, request);
    let may_pull = |name: &Name| viewer.may_read(Some(name));
    // A peer has to copy untagged images, and its login may only pull.
    let shows_untagged = |name: &Name| {
        let client = request.granted.as_ref();
        client.is_some_and(|client| client.user().is_some() || client.may_push(name))
    };
    let is_stopping = || api.options.readiness.is_stopping();

    let page = replication
        .feed(after, &may_pull, &shows_untagged, &is_stopping)
        .await;
    Ok(responses::json(&page.map_err(RegistryError::from)?))
}

/// The access tokens and revocations, or 204 if they stay as in the document with the digest `known`.
async fn tokens(api: &Api, request: &ApiRequest, replication: &Replication) -> HandlerResult {
    if let Some(refusal) = tokens_refusal(&replication.settings, request.granted.as_ref()) {
        return Err(ErrorResponse::new(ErrorCode::Denied, Value::Null).with_message(&refusal));
    }
    let known: Option<Digest> = request.query.get("known").and_then(|it| it.parse().ok());
    let read = |wait| Box::pin(replication.tokens.for_site(known.as_ref(), wait));
    let stopping = async {
        while !api.options.readiness.is_stopping() {
            tokio::time::sleep(STOP_CHECK).await;
        }
    };
    let changed = tokio::select! {
        changed = read(TOKENS_WAIT) => changed,
        () = stopping => read(Duration::ZERO).await,
    };
    let changed = changed.map_err(|error| {
        ErrorResponse::new(ErrorCode::Unavailable, Value::Null).with_message(&error.to_string())
    })?;
    let mut response = changed.map_or_else(
        || responses::empty(StatusCode::NO_CONTENT),
        |changed| document(changed, "application/json"),
    );
    responses::set(&mut response, header::CACHE_CONTROL, "no-store");
    Ok(response)
}

fn document(bytes: Vec<u8>, media_type: &'static str) -> Response<Body> {
    let length = bytes.len() as u64;
    responses::with_content(bytes.into(), media_type.into(), length)
}
