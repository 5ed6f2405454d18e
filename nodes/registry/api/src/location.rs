//! URLs of blobs, manifests and uploads.

use axum::body::Body;
use http::header::LOCATION;
use http::{Response, StatusCode};
use roadstead_content::UploadSession;
use roadstead_oci::{Digest, Name};

use crate::request::ApiRequest;
use crate::responses::{CONTENT_DIGEST, with_headers};
use crate::route::TOKEN_PATH;
use crate::state::Api;

/// 201 with the URL of new content. `kind` is `blobs` or `manifests`.
pub(crate) fn created(
    request: &ApiRequest,
    name: &Name,
    kind: &str,
    digest: &Digest,
) -> Response<Body> {
    let url = at(request, &format!("{name}/{kind}/{digest}"));
    let headers = [(LOCATION, url), (CONTENT_DIGEST, digest.to_string())];
    with_headers(StatusCode::CREATED, headers)
}

/// The URL at which the client continues an upload, with its signed state.
pub(crate) fn of_upload(api: &Api, request: &ApiRequest, upload: &UploadSession) -> String {
    let (name, id) = (&upload.origin.repository, upload.origin.session);
    // Of the characters of padded base64url, only the equals sign has a meaning in a query.
    let state = api
        .registry
        .content
        .uploads
        .sign(upload)
        .replace('=', "%3D");
    at(
        request,
        &format!("{name}/blobs/uploads/{id}?_state={state}"),
    )
}

/// The URL of the token service. `None` if it is off, or if the client did not name a host.
pub(crate) fn of_token_service(api: &Api, request: &ApiRequest) -> Option<String> {
    api.options.authenticator.token_service()?;
    // Even with `relativeurls`: a challenge cannot have a relative URL.
    let base = request.absolute_base(true)?;
    let prefix = request.prefix().trim_end_matches('/');
    Some(format!("{base}{prefix}{TOKEN_PATH}"))
}

/// A URL for notifications: with scheme and host, even if clients get relative URLs.
pub(crate) fn absolute_url(request: &ApiRequest, path: &str) -> String {
    let base = request.absolute_base(true).unwrap_or_default();
    format!("{base}{}v2/{path}", request.prefix())
}

fn at(request: &ApiRequest, path: &str) -> String {
    format!("{}{}v2/{path}", request.base(), request.prefix())
}
