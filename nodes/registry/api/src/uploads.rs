//! `/v2/<name>/blobs/uploads/` and the sessions below it.

use axum::body::Body;
use http::{HeaderName, Method, Response, StatusCode, header};
use roadstead_content::{Chunk, RegistryError, UploadSession};
use roadstead_http_server::body::{Body as Incoming, UPLOAD_END};
use roadstead_oci::{Algorithm, ContentRange, Digest, ErrorCode, Name};
use roadstead_webhooks::EventKind;

use crate::error::{ErrorResponse, HandlerResult, invalid_name, valid_digest};
use crate::request::ApiRequest;
use crate::responses::with_headers;
use crate::state::Api;
use crate::visibility::Viewer;
use crate::{blocked, location, quota};

const UPLOAD_UUID: HeaderName = HeaderName::from_static("docker-upload-uuid");

/// `POST` mounts a blob, uploads one in this request, or starts a session.
pub(crate) async fn open(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    body: Incoming,
) -> HandlerResult {
    let content = &api.registry.content;
    if let Some(digest) = request.query.get("mount") {
        let digest = valid_digest(digest)?;
        let parse = |from: &str| from.parse::<Name>().map_err(|_why| invalid_name(from));
        let from = request.query.get("from").map(parse).transpose()?;
        // A client must not learn by a mount what a repository contains that it may not pull from.
        if Viewer::of(api, request).may_read(from.as_ref())
            && !blocked::withholds(api, from.as_ref().unwrap_or(name), &digest).await?
            && content.blobs.mount(name, &digest, from.as_ref()).await?
        {
            api.notify_blob(request, EventKind::Mount, name, &digest, from.as_ref())
                .await;
            return created(api, request, name, &digest).await;
        }
    }
    let has_space = content.quotas.refuse_if_full(name).await;
    quota::explained(api, request, has_space).await?;
    if let (None, Some(digest)) = (request.query.get("mount"), request.query.get("digest")) {
        let digest = valid_digest(digest)?;
        admit_length(api, request, name, None).await?;
        let pushed = content.uploads.push_whole(name, &digest, body).await;
        quota::explained(api, request, pushed).await?;
        api.notify_blob(request, EventKind::Push, name, &digest, None)
            .await;
        return created(api, request, name, &digest).await;
    }
    let algorithm = match request.query.get("digest-algorithm") {
        None | Some("") => Algorithm::CANONICAL,
        Some(named) => named
            .parse()
            .map_err(|error| ErrorResponse::new(ErrorCode::DigestInvalid, format!("{error}")))?,
    };
    let upload = content.uploads.open(name, algorithm).await?;
    Ok(upload_location(api, request, &upload, StatusCode::ACCEPTED))
}

/// All requests of a session.
pub(crate) async fn answer(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    id: &str,
    body: Incoming,
) -> HandlerResult {
    let uploads = &api.registry.content.uploads;
    if request.is_read() {
        let upload = uploads.status(name, id).await?;
        let status = StatusCode::NO_CONTENT;
        return Ok(upload_location(api, request, &upload, status));
    }
    let upload = uploads.resume(name, id, request.query.get("_state"))?;
    match request.method {
        Method::PATCH => {
            let chunk = chunk(api, request, &upload, body)?;
            admit_length(api, request, name, Some(&upload)).await?;
            let appended = uploads.append(upload.clone(), chunk).await;
            let upload = explained(api, request, &upload, appended).await?;
            Ok(upload_location(api, request, &upload, StatusCode::ACCEPTED))
        }
        Method::PUT => complete(api, request, name, upload, body).await,
        _ => {
            let id = uploads.cancel(upload).await?.to_string();
            Ok(with_headers(StatusCode::NO_CONTENT, [(UPLOAD_UUID, id)]))
        }
    }
}

async fn complete(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    upload: UploadSession,
    body: Incoming,
) -> HandlerResult {
    let digest = request.query.get("digest").ok_or_else(|| {
        ErrorResponse::new(ErrorCode::DigestInvalid, "the digest parameter is missing")
    })?;
    let digest = valid_digest(digest)?;
    let chunk = chunk(api, request, &upload, body)?;
    let uploads = &api.registry.content.uploads;
    admit_length(api, request, name, Some(&upload)).await?;
    let completed = uploads.complete(upload.clone(), &digest, chunk).await;
    explained(api, request, &upload, completed).await?;
    api.notify_blob(request, EventKind::Push, name, &digest, None)
        .await;
    created(api, request, name, &digest).await
}

/// Refuses a body by its announced length, before the client has sent it. That ends its session, and frees the earlier chunks.
async fn admit_length(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    upload: Option<&UploadSession>,
) -> Result<(), ErrorResponse> {
    let offset = upload.map_or(0, |upload| upload.state.offset);
    let of_gateway = request.headers.get(UPLOAD_END);
    let of_gateway = of_gateway.and_then(|end| end.to_str().ok()?.parse().ok());
    let of_client = request.content_length().filter(|length| *length > 0);
    let Some(end) = of_client
        .map(|length| offset.saturating_add(length))
        .or(of_gateway)
    else {
        return Ok(());
    };

    let uploads = &api.registry.content.uploads;
    let admitted = uploads.admit_length(name, end).await;
    if let (Some(upload), Err(error)) = (upload, &admitted)
        && error.is_too_large()
    {
        Box::pin(uploads.abandon(&upload.origin, offset)).await;
    }
    Box::pin(quota::explained(api, request, admitted)).await
}

/// Adds to an error what the client needs to continue.
async fn explained<T>(
    api: &Api,
    request: &ApiRequest,
    upload: &UploadSession,
    result: Result<T, RegistryError>,
) -> Result<T, ErrorResponse> {
    match result {
        Err(error @ RegistryError::RangeInvalid { .. }) => {
            Err(with_upload_offset(api, request, upload, error))
        }
        result => quota::explained(api, request, result).await,
    }
}

/// The answer to a request that has added a blob to the repository.
async fn created(api: &Api, request: &ApiRequest, name: &Name, digest: &Digest) -> HandlerResult {
    Box::pin(api.registry.content.withheld.note_push(name, digest)).await?;
    Ok(location::created(request, name, "blobs", digest))
}

/// The body as a chunk, if the headers are consistent.
fn chunk(
    api: &Api,
    request: &ApiRequest,
    upload: &UploadSession,
    body: Incoming,
) -> Result<Chunk, ErrorResponse> {
    let malformed = |_| {
        let offset = upload.state.offset;
        with_upload_offset(api, request, upload, RegistryError::RangeInvalid { offset })
    };
    let range = request.header(header::CONTENT_RANGE).map(str::parse);
    let range: Option<ContentRange> = range.transpose().map_err(malformed)?;
    if let (Some(range), Some(length)) = (range, request.content_length())
        && range.length() != length
    {
        return Err(RegistryError::SizeInvalid.into());
    }
    Ok(Chunk {
        range,
        ..Chunk::of(body)
    })
}

/// Adds the offset of the upload to a range error, so that the client can continue.
fn with_upload_offset(
    api: &Api,
    request: &ApiRequest,
    upload: &UploadSession,
    error: RegistryError,
) -> ErrorResponse {
    let RegistryError::RangeInvalid { offset } = error else {
        return error.into();
    };
    let mut now = upload.clone();
    now.state.offset = offset;
    ErrorResponse::from(error)
        .with_header(header::LOCATION, location::of_upload(api, request, &now))
        .with_header(header::RANGE, range(offset))
        .with_header(UPLOAD_UUID, upload.origin.session.to_string())
}

fn upload_location(
    api: &Api,
    request: &ApiRequest,
    upload: &UploadSession,
    status: StatusCode,
) -> Response<Body> {
    let headers = [
        (header::LOCATION, location::of_upload(api, request, upload)),
        (header::RANGE, range(upload.state.offset)),
        (UPLOAD_UUID, upload.origin.session.to_string()),
    ];
    with_headers(status, headers)
}

/// First and last byte, both inclusive; like the CNCF registry, `0-0` for no byte as well as for one.
fn range(offset: u64) -> String {
    format!("0-{}", offset.saturating_sub(1))
}
