//! Starting, watching and cancelling a garbage collection at the debug address.
//!
//! Only a process on this machine may start or cancel one: the address has no login, and a removal is final. Commands
//! go through the store, so that any node accepts them, and the leading node answers.

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::IntoResponse as _;
use http::{Response, StatusCode};
use roadstead_admin::{AdminCommand, AdminError, Handler as _, post_command};
use roadstead_http_server::RequestHandle;
use roadstead_metadata_client::{CollectionRun, CollectionState, Timestamp, Unavailable};
use roadstead_repository::CollectOptions;
use serde_json::{Value, json};

use super::Debug;
use crate::query::Query;
use crate::responses::json as json_answer;

/// The progress, as recorded by the metadata service.
pub(super) async fn state(State(debug): State<Debug>) -> Response<Body> {
    let metadata = &debug.registry.content.backend.metadata;
    let reading = async {
        let collection = metadata.collection(None, Duration::ZERO).await?;
        let now = metadata.now().await?;
        let collection = collection.unwrap_or_default();
        Ok::<_, Unavailable>(document(&collection, now))
    };
    match reading.await {
        Ok(document) => json_answer(&document),
        Err(error) => collection_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}

fn document(collection: &CollectionState, now: Timestamp) -> Value {
    let phase = match collection.run() {
        None => "none",
        Some(run) if !run.reaping().is_empty() => "removes",
        Some(_) => "waits",
    };
    let left = |run: &CollectionRun| {
        let ripe = run.reap_after()?;
        Some(ripe.0.saturating_sub(now.0).div_ceil(1000))
    };
    json!({
        "phase": phase,
        "condemned": collection.run().map_or(0, CollectionRun::backlog),
        "removing": collection.run().map_or(0, |run| run.reaping().len()),
        "awaited_nodes": collection.run().map_or(0, |run| run.awaited().len()),
        "seconds_left": collection.run().and_then(left),
    })
}

/// `?untagged=true` also removes manifests without a tag.
pub(super) async fn start(State(debug): State<Debug>, request: Request) -> Response<Body> {
    if let Some(refused) = refuse(&debug, &request) {
        return refused;
    }
    if let Some(refusal) = debug.registry.config().suspects.collection() {
        return collection_response(StatusCode::CONFLICT, &refusal);
    }
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let untagged = query.get("untagged") == Some("true");
    tracing::warn!(
        untagged,
        "garbage collection requested (/debug/collect/start)"
    );
    let command = AdminCommand::Collect(CollectOptions {
        dry_run: false,
        delete_untagged: untagged,
    });
    post(&debug, command, "is asked for").await
}

pub(super) async fn end(State(debug): State<Debug>, request: Request) -> Response<Body> {
    if let Some(refused) = refuse(&debug, &request) {
        return refused;
    }
    tracing::warn!("cancellation of the garbage collection requested (/debug/collect/cancel)");
    post(&debug, AdminCommand::CancelCollection, "is to end").await
}

async fn post(debug: &Debug, command: AdminCommand, accepted: &str) -> Response<Body> {
    let backend = debug.commands.backend();
    let (status, text) = match post_command(&*backend.store, command.clone()).await {
        Err(AdminError::Store(error))
            if error.is_write_refused() && backend.collection.is_leader(&backend.lease).await =>
        {
            drop(debug.commands.start(command.into(), None));
            (StatusCode::ACCEPTED, accepted.to_owned())
        }
        Ok(()) => (StatusCode::ACCEPTED, accepted.to_owned()),
        Err(AdminError::Conflict) => (StatusCode::CONFLICT, AdminError::Conflict.to_string()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    };
    collection_response(status, &text)
}

/// Refuses requests of other machines.
fn refuse(debug: &Debug, request: &Request) -> Option<Response<Body>> {
    let peer = request.extensions().get().map(RequestHandle::connection);
    let is_loopback = |it: SocketAddr| it.ip().to_canonical().is_loopback();
    let is_local = peer.is_some_and(|it| it.address.is_none_or(is_loopback));
    if !is_local {
        let only = "only processes on this machine may start or cancel it";
        return Some(collection_response(StatusCode::FORBIDDEN, only));
    }
    if debug.registry.config().storage.read_only {
        return Some(collection_response(
            StatusCode::CONFLICT,
            "the storage is read-only",
        ));
    }
    None
}

fn collection_response(status: StatusCode, collection: &str) -> Response<Body> {
    (status, json_answer(&json!({ "collection": collection }))).into_response()
}
