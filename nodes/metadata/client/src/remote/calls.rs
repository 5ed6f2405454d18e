//! Calls whose request or response can exceed one message, and is streamed.

use std::sync::Arc;
use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use roadstead_machine::{
    AccessTokens, CollectionStamp, CollectionState, FormatError, InvalidationReader,
    InvalidationUpdate, Segment, SessionId, decode_access_tokens, decode_collection,
    decode_invalidated,
};
use roadstead_proto::metadata::v1 as wire;
use roadstead_util::millis;
use tonic::{Response, Status, Streaming};

use super::group_client::MemberClient;

/// Staging keys in one message: even with 4 KiB each, more than any driver uses, they take a quarter of its limit.
const KEYS_PER_MESSAGE: usize = 256;

pub(super) async fn segments(
    mut member: MemberClient,
    id: SessionId,
) -> Result<Vec<Segment>, Status> {
    let session = id.0.to_vec();
    let reply = member.segments(wire::SegmentsRequest { session }).await?;
    let segments = joined(reply, |piece| piece.segments).await?.into_iter();
    let segments = segments.map(|it| Segment {
        staging_key: it.place,
        length: it.length,
    });
    Ok(segments.collect())
}

pub(super) async fn unheld(
    mut member: MemberClient,
    staging_keys: Arc<Vec<String>>,
) -> Result<Vec<String>, Status> {
    let starts = (0..staging_keys.len()).step_by(KEYS_PER_MESSAGE);
    let question = stream::iter(starts.map(move |start| {
        let end = staging_keys.len().min(start + KEYS_PER_MESSAGE);
        let places = staging_keys[start..end].to_vec();
        wire::UnheldPiece { places }
    }));
    joined(member.unheld(question).await?, |piece| piece.places).await
}

/// The content of all messages of a response.
pub(super) async fn joined<P, T>(
    response: Response<Streaming<P>>,
    content: fn(P) -> Vec<T>,
) -> Result<Vec<T>, Status> {
    response.into_inner().map_ok(content).try_concat().await
}

/// Joins and decodes a streamed response; `None` if it is empty.
async fn decoded<P, T>(
    response: Response<Streaming<P>>,
    content: fn(P) -> Vec<u8>,
    decode: fn(&[u8]) -> Result<T, FormatError>,
) -> Result<Option<T>, Status> {
    let whole = joined(response, content).await?;
    let decoded = (!whole.is_empty()).then(|| decode(&whole)).transpose();
    decoded.map_err(|error| Status::internal(error.to_string()))
}

pub(super) async fn collection(
    mut member: MemberClient,
    known: Option<CollectionStamp>,
    wait: Duration,
) -> Result<Option<CollectionState>, Status> {
    let known = known.map(|stamp| wire::CollectionStamp {
        version: stamp.version,
        is_over: stamp.is_over,
        term: stamp.term,
    });
    let wait = millis(wait);
    let request = wire::CollectionRequest { known, wait };
    let response = member.collection(request).await?;
    decoded(response, |piece| piece.content, decode_collection).await
}

pub(super) async fn invalidations(
    mut member: MemberClient,
    reader: InvalidationReader,
    known: Option<u64>,
    wait: Duration,
) -> Result<Option<InvalidationUpdate>, Status> {
    let request = wire::InvalidationsRequest {
        known,
        wait: millis(wait),
        epoch: match reader {
            InvalidationReader::Node(epoch) => Some(epoch),
            InvalidationReader::Any | InvalidationReader::Observer => None,
        },
        observes: reader == InvalidationReader::Observer,
    };
    let response = member.invalidations(request).await?;
    decoded(response, |piece| piece.content, decode_invalidated).await
}

pub(super) async fn access_tokens(
    mut member: MemberClient,
    known: Option<u64>,
    wait: Duration,
) -> Result<Option<AccessTokens>, Status> {
    let wait = millis(wait);
    let request = wire::AccessTokensRequest { known, wait };
    let response = member.access_tokens(request).await?;
    decoded(response, |piece| piece.content, decode_access_tokens).await
}
