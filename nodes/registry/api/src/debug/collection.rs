//! Watching and cancelling a garbage collection at the debug address. It starts none: it has no login, and a removal is final.
//!
//! A cancellation goes through the store, so that any node accepts it, and the leading node carries it out.

use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse as _;
use http::{Response, StatusCode};
use roadstead_admin::{AdminCommand, AdminError, Handler as _, post_command};
use roadstead_metadata_client::{CollectionRun, CollectionState, Timestamp, Unavailable};
use serde_json::{Value, json};

use super::Debug;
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

pub(super) async fn cancel(State(debug): State<Debug>) -> Response<Body> {
    if debug.registry.config().storage.read_only {
        return collection_response(StatusCode::CONFLICT, "the storage is read-only");
    }
    tracing::warn!("cancellation of the garbage collection requested (/debug/collect/cancel)");

    let command = AdminCommand::CancelCollection;
    let accepted = "is to end";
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

fn collection_response(status: StatusCode, collection: &str) -> Response<Body> {
    (status, json_answer(&json!({ "collection": collection }))).into_response()
}
