//! Sends a stored blob as a file that a browser saves and never shows: its bytes are a client's, and the origin is that of
//! the session. A redirect would leave the headers to the bucket.

use axum::response::IntoResponse as _;
use http::{StatusCode, header};
use roadstead_content::RegistryError;
use roadstead_oci::{ByteRange, Digest, Name};
use roadstead_storage_driver::layout;
use tokio::task::spawn_blocking;

use super::{NO_SNIFF, PageError, PageResult, Visit, Web};
use crate::statement::{ATTESTATION_BYTES, predicate_of};
use crate::text::file_name;

pub(super) async fn answer(visit: &Visit, web: &Web, name: &Name, digest: &Digest) -> PageResult {
    visit.check_pull(name)?;
    let content = visit.content();
    let found = content.blobs.find(name, digest).await?;

    // A link of an old registry may name the content by another digest.
    for blob in [digest, &found.digest] {
        content.backend.rules().blocked.check(name, blob)?;
        Box::pin(content.withheld.check(name, blob)).await?;
    }
    if let Ok(manifest) = visit.parameter("in").parse::<Digest>() {
        content.backend.rules().blocked.check(name, &manifest)?;
        if let Some(blocked) = web.browser.reader(name).blocked(&manifest).await? {
            return Err(RegistryError::from(blocked).into());
        }
    }

    let stored = found.digest.clone();
    let opened = content.blobs.open(name, found).await?;
    let size = opened.size;
    visit
        .api
        .notify_blob_pulled(&visit.request, name, digest, size);

    let response = if visit.parameter("part") == "predicate" {
        drop(opened);
        unpacked(visit, web, &stored).await?
    } else {
        let opened = (!visit.request.is_head()).then_some(opened);
        let mut response = roadstead_api::blob_response(ByteRange::Whole, size, opened)?;
        response.headers_mut().remove(header::ACCEPT_RANGES);
        response
    };

    let file = file_name(visit.parameter("as"));
    let attachment = format!("attachment; filename=\"{file}\"");
    let policy = "sandbox; default-src 'none'";
    let headers = [
        (header::CONTENT_DISPOSITION, attachment.as_str()),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::CACHE_CONTROL, "no-store"),
        (NO_SNIFF, "nosniff"),
    ];
    Ok((headers, response).into_response())
}

/// The document inside an attestation.
async fn unpacked(visit: &Visit, web: &Web, blob: &Digest) -> PageResult {
    // Bounds the memory of all unpacking together.
    let _turn = web.browser.begin_view().await?;
    let path = layout::blob_data(blob);
    let file = visit
        .backend()
        .store
        .get_lenient(&path, ATTESTATION_BYTES)
        .await;
    let file = file.map_err(RegistryError::from)?;

    let document = spawn_blocking(move || predicate_of(&file?)).await;
    let document = document.map_err(|_stopping| RegistryError::Busy("the registry is stopping"))?;
    let document = document.ok_or_else(|| {
        let text = "This file is too large, or is no attestation with a document inside. The link Attestation downloads it as it is.";
        PageError::refused(StatusCode::UNPROCESSABLE_ENTITY, "Not unpacked", text)
    })?;

    let body = visit.api.lists.body(document)?;
    let media_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((media_type, body).into_response())
}
