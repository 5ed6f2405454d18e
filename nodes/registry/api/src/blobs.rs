//! `/v2/<name>/blobs/<digest>`.

use std::pin::pin;

use axum::body::Body;
use http::{Method, Response, StatusCode, Uri, header};
use roadstead_content::{Download, FoundBlob, RegistryError};
use roadstead_http_server::FileBody;
use roadstead_last_known::Stale;
use roadstead_mirror::MirrorError;
use roadstead_oci::{ByteRange, Digest, ErrorCode, Name};
use roadstead_storage_driver::{OpenFile, UrlMethod, read_cached};

use crate::blocked::BlobAccess;
use crate::error::{self, ErrorResponse, HandlerResult, valid_digest};
use crate::multipart_ranges::MultipartRanges;
use crate::request::{ApiRequest, etag_matches};
use crate::responses::{CONTENT_DIGEST, empty, set, set_digest, set_shared, with_content};
use crate::state::Api;
use crate::{blocked, read_through, stale};

/// The content of a digest never changes: a year, as in the CNCF registry.
const ONE_YEAR: &str = "max-age=31536000";

const BLOB_TYPE: &str = "application/octet-stream";

/// Each range of a blob that is not stored may cost a request to the upstream, whose rate limit all clients share.
/// podman asks for up to this many.
const UPSTREAM_RANGES: usize = 1024;

pub(crate) async fn answer(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    digest: &str,
) -> HandlerResult {
    let digest = valid_digest(digest)?;

    if request.method == Method::DELETE {
        let content = &api.registry.content;
        Box::pin(content.manifests.check_deletable(name, &digest)).await?;
        Box::pin(content.blobs.delete(name, &digest)).await?;

        Box::pin(content.quotas.blob_deleted(name, &digest)).await;
        Box::pin(api.notify_blob_deleted(request, name, &digest)).await;
        if let Some(replication) = &api.registry.replication {
            let recording = replication.read_through.record_deleted_blob(name, &digest);
            Box::pin(recording).await.map_err(RegistryError::from)?;
        }
        return Ok(empty(StatusCode::ACCEPTED));
    }

    get(api, request, name, &digest).await
}

async fn get(api: &Api, request: &ApiRequest, name: &Name, digest: &Digest) -> HandlerResult {
    blocked::check_blob(api, request, name, digest)?;

    // After a successful HEAD, a pushing client skips the upload of the blob. So only the store may answer it, never
    // last-known content. That does not apply to a mirror, to which no client pushes.
    let last_known = &api.registry.last_known;
    let may_skip_upload = request.is_head() && request.mirrored.is_none();
    if may_skip_upload && last_known.is_outage() {
        return Err(error::store_outage());
    }

    let fresh = pin!(async {
        let access = blocked::check_withheld(api, request, name, digest).await?;
        let found = find(api, request, name, digest).await?;
        if found.digest != *digest {
            blocked::check_withheld(api, request, name, &found.digest).await?;
        }
        send(api, request, name, digest, found, access).await
    });
    let fallback = || async move {
        if may_skip_upload {
            return None;
        }
        let Stale { found, age } = last_known.blob(name, digest).await?;
        let withheld = &api.registry.content.withheld;
        if !withheld.is_known_as_free(name, &found.digest) {
            return None;
        }
        let found = send(api, request, name, digest, found, BlobAccess::Whole).await;
        Some(Stale { found, age })
    };
    stale::answer(api, request, false, fresh, fallback).await
}

async fn send(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    digest: &Digest,
    found: FoundBlob,
    access: BlobAccess,
) -> HandlerResult {
    // A link of an old registry may name the content by another digest.
    api.backend().rules().blocked.check(name, &found.digest)?;

    let blobs = &api.registry.content.blobs;
    let digest_text = digest.as_str();
    let mut response = if etag_matches(request, digest_text) {
        empty(StatusCode::NOT_MODIFIED)
    } else {
        let size = found.size;
        let range = match requested_range(request, digest_text, size) {
            ByteRange::Parts(parts) if !found.is_stored() && parts.len() > UPSTREAM_RANGES => {
                ByteRange::Whole
            }
            range => range,
        };

        if !request.is_head() && begins_download(&range) {
            api.backend()
                .caches()
                .disk
                .count_download(&found.digest, size);
        }

        if access == BlobAccess::Whole
            && may_redirect(api, request, &found, &range)
            && let Some(url) = blobs.redirect_url(&found, download(request)).await?
            && can_follow_redirect(request, &url)
        {
            api.notify_blob_pulled(request, name, digest, size);
            return Ok(redirect(url, digest_text));
        }

        let response = match range {
            _ if request.is_head() => content(range, size, None)?,
            ByteRange::Parts(parts) => {
                let ranges = MultipartRanges::new(&found.digest, size, parts);
                let opened = blobs.open(name, found).await?;
                match opened.object.duplicate() {
                    Some(object) => ranges.answer(object),
                    None => content(ByteRange::Whole, size, Some(opened))?,
                }
            }
            _ => content(range, size, Some(blobs.open(name, found).await?))?,
        };
        api.notify_blob_pulled(request, name, digest, size);
        response
    };

    if is_ollama(request) {
        // Relative, so that it holds behind each proxy and under each prefix.
        set(&mut response, header::LOCATION, format!("./{digest_text}"));
    }
    set_shared(&mut response, header::CACHE_CONTROL, ONE_YEAR);
    set_digest(&mut response, digest);
    Ok(response)
}

fn download(request: &ApiRequest) -> Download {
    Download {
        method: if request.is_head() {
            UrlMethod::Head
        } else {
            UrlMethod::Get
        },
        client: request.via.client,
        reuses_url: is_ollama(request),
    }
}

/// A client that reads a blob in ranges asks only once for its first byte.
fn begins_download(range: &ByteRange) -> bool {
    match range {
        ByteRange::Whole => true,
        ByteRange::Part(part) => part.start == 0,
        _ => false,
    }
}

/// Whether the store may serve this request in place of the node.
fn may_redirect(api: &Api, request: &ApiRequest, found: &FoundBlob, range: &ByteRange) -> bool {
    if !found.is_stored() {
        return false;
    }

    // Buckets do not serve a list of ranges, even if only one of the ranges exists.
    let is_list = |ranges: &str| ranges.contains(',');
    if *range != ByteRange::Whole && request.header(header::RANGE).is_some_and(is_list) {
        return false;
    }

    // A client that is redirected to a failing bucket has no other node to try.
    if api.registry.last_known.is_outage() {
        return false;
    }

    // Another site may not reach this one's bucket.
    !request.is_from_peer()
}

fn can_follow_redirect(request: &ApiRequest, url: &str) -> bool {
    if is_ollama(request) && is_own_host(request, url) {
        return false;
    }

    // With a loopback URL, a remote client would look for the store on its own machine.
    !is_loopback(url) || is_local_client(request)
}

/// Whether the client runs on this machine. Behind a local proxy all addresses look local, so the requested host must be, too.
fn is_local_client(request: &ApiRequest) -> bool {
    let via = &request.via;
    via.client.is_none_or(|address| address.is_loopback())
        && via.host.as_deref().is_none_or(is_loopback)
}

/// Takes a URL, or a host with its port.
fn is_loopback(text: &str) -> bool {
    text.parse::<Uri>()
        .is_ok_and(|url| url.host().is_some_and(roadstead_util::is_loopback_host))
}

/// ollama reads only the `Location` of a blob's 200 or 307, and then downloads from there under another `User-Agent`.
fn is_ollama(request: &ApiRequest) -> bool {
    let agent = request.headers.get(header::USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"ollama/"))
}

/// ollama follows a redirect to the registry's own host name, whatever the port, and finds no `Location` in the store's answer.
fn is_own_host(request: &ApiRequest, url: &str) -> bool {
    let host = |text: &str| Some(text.parse::<Uri>().ok()?.host()?.to_ascii_lowercase());
    request.via.host.as_deref().and_then(host) == host(url)
}

/// Finds a blob in the mirror or the store, and else at a peer. Records the local result as last-known content.
async fn find(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    digest: &Digest,
) -> Result<FoundBlob, ErrorResponse> {
    let last_known = &api.registry.last_known;
    let blobs = &api.registry.content.blobs;
    let stamp = last_known.stamp();

    let found = match &request.mirrored {
        Some(mirrored) => {
            let found = if request.is_head() {
                Box::pin(mirrored.repository.describe_blob(digest)).await
            } else {
                Box::pin(mirrored.repository.blob(digest)).await
            };
            match found {
                Err(MirrorError::Registry(error)) if !stale::has_store_failed(api) => Err(error),
                found => Ok(found?),
            }
        }
        None if request.is_head() => match blobs.confirm(name, digest).await {
            Err(RegistryError::BlobUnknown { .. })
                if Box::pin(api.registry.content.uploads.is_just_published(name, digest)).await =>
            {
                Box::pin(blobs.confirm(name, digest)).await
            }
            found => found,
        },
        None => blobs.find(name, digest).await,
    };

    match &found {
        Ok(found) => last_known.found_blob(stamp, name, digest, found),
        Err(RegistryError::BlobUnknown { .. }) => {
            last_known.missed_blob(stamp, name, digest).await;
        }
        Err(_) => {}
    }

    match found {
        Ok(found) => Ok(found),
        Err(missing) => Ok(read_through::blob(api, request, (name, digest), missing).await?),
    }
}

/// Redirects to the store, also for ranges. The URL expires, so the response must not be cached.
fn redirect(url: String, digest: &str) -> Response<Body> {
    let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
    set(&mut response, header::LOCATION, url);
    set(&mut response, header::CACHE_CONTROL, "no-store");
    set(&mut response, CONTENT_DIGEST, digest);
    response
}

/// The response with a blob or one range of it. Without `opened`, it has only the headers.
pub fn content(range: ByteRange, size: u64, opened: Option<OpenFile>) -> HandlerResult {
    let (status, range) = match range {
        ByteRange::Whole | ByteRange::Parts(_) => (StatusCode::OK, 0..size),
        ByteRange::Part(range) => (StatusCode::PARTIAL_CONTENT, range),
        ByteRange::Unsatisfiable => {
            return Err(ErrorResponse::new(
                ErrorCode::RangeInvalid,
                format!("the blob has {size} bytes"),
            )
            .with_header(header::CONTENT_RANGE, format!("bytes */{size}")));
        }
    };

    let length = range.end - range.start;
    let mut response = match opened {
        Some(opened) if !range.is_empty() => streamed(opened, range.clone()),
        _ => with_content(Body::empty(), BLOB_TYPE.into(), length),
    };
    *response.status_mut() = status;

    if status == StatusCode::PARTIAL_CONTENT {
        let first = range.start;
        let last = range.end.saturating_sub(1);
        let part = format!("bytes {first}-{last}/{size}");
        set(&mut response, header::CONTENT_RANGE, part);
    }
    set_shared(&mut response, header::ACCEPT_RANGES, "bytes");
    Ok(response)
}

/// Below this size, sending head and bytes in one call costs less than avoiding the copy.
const SENDFILE_ABOVE: u64 = 32 * 1024;

fn streamed(opened: OpenFile, range: std::ops::Range<u64>) -> Response<Body> {
    let file = opened.object.file();
    let length = range.end - range.start;
    let is_small = length <= SENDFILE_ABOVE;

    let cached_bytes = if is_small
        && let Some(file) = &file
        && let Ok(length) = length.try_into()
    {
        read_cached(file, range.start, length)
    } else {
        None
    };
    let body = match cached_bytes {
        Some(bytes) => Body::from(bytes),
        None => Body::from_stream(opened.object.read(range.clone())),
    };

    let mut response = with_content(body, BLOB_TYPE.into(), length);
    // The HTTP server uses `sendfile` in place of the body where the connection allows it.
    if !is_small && let Some(file) = file {
        response.extensions_mut().insert(FileBody::new(file, range));
    }
    response
}

/// Only GET has ranges; with `If-Range`, only if the client has a part of the same content.
fn requested_range(request: &ApiRequest, digest: &str, size: u64) -> ByteRange {
    let Some(range) = request.header(header::RANGE) else {
        return ByteRange::Whole;
    };

    let is_same_content = request
        .header(header::IF_RANGE)
        .is_none_or(|etag| etag.trim() == format!("\"{digest}\""));
    if request.is_head() || !is_same_content {
        ByteRange::Whole
    } else {
        ByteRange::parse(range, size)
    }
}
