//! The views of a repository and of an image, and the download of their files.

use axum::response::IntoResponse as _;
use http::header;
use roadstead_api::{Api, ApiRequest, Viewer};
use roadstead_content::{BlockedContent, RegistryError};
use roadstead_oci::{Digest, Name, Reference, References};

use super::content::{check_pull, may_delete};
use super::history::shows_actors;
use super::{NO_SNIFF, PageError, PageResult, Web};
use crate::browse::{ROWS, TagQuery};
use crate::frame::Frame;
use crate::render;
use crate::text::file_name;
use crate::views::image::ImageView;
use crate::views::marks::ImageTags;
use crate::views::repository::{ImageOrder, ImageSet, MirrorOrigin, RepositoryView};

/// The images of a repository.
pub(super) async fn repository(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
    name: &Name,
) -> Result<String, PageError> {
    let browser = &web.browser;
    let parameter = |key| request.query.get(key).unwrap_or_default();
    // A form sends spaces as plus signs, which no tag has.
    let filter = parameter("tag").trim_matches([' ', '+']);
    let query = TagQuery {
        set: ImageSet::parse(parameter("show")),
        order: ImageOrder::parse(parameter("order")),
        filter,
        from: parameter("from").parse().unwrap_or_default(),
        after: request.query.get("after"),
    };
    let (shown, allowed) = (Viewer::of(api, request), check_pull(api, request, name));
    let is_allowed = allowed.is_ok();
    // At the same time: each takes a bucket several requests.
    let reading = async {
        // Names that visitors invent must not displace what is remembered of repositories.
        if !is_allowed || !browser.is_repository(name).await? {
            return Ok(None);
        }
        Ok::<_, RegistryError>(Some(Box::pin(browser.tag_page(name, &query)).await?))
    };
    let (has_children, page) = tokio::try_join!(browser.has_children(name, &shown), reading)?;
    // The name may be that of a namespace, whose path has a slash at its end.
    if page.is_none() && has_children {
        return Err(PageError::Elsewhere(format!("/{name}/")));
    }
    allowed?;
    let mut page = page.ok_or_else(PageError::not_found)?;
    for (digest, tags) in page.tags_mut() {
        tags.blocked = blocked(api, digest).await;
    }
    let list = (name, page.set == ImageSet::Untagged, page.is_large);
    page.lacks_marks |= !mark_due(api, web, list, page.tags_mut()).await;
    Ok(render(&RepositoryView {
        frame,
        name: name.clone(),
        filter: filter.to_owned(),
        page,
        rows: ROWS,
        has_children,
        mirror: origin(api, frame, name),
        may_delete: may_delete(api, request, name),
    }))
}

/// Why an image is blocked: as a whole, or by one of its layers or platforms.
async fn blocked(api: &Api, digest: &Digest) -> Option<BlockedContent> {
    let content = &api.registry.content;
    let list = &content.backend.blocked;
    if list.is_empty() {
        return None;
    }
    let Ok(Some(bytes)) = content.manifests.reader.peek(digest).await else {
        return list.find(digest);
    };
    let platform = || {
        let platforms = References::of(&bytes).manifests;
        platforms.iter().find_map(|it| list.find(it))
    };
    list.find_manifest(digest, &bytes).or_else(platform)
}

pub(super) async fn image(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
    name: &Name,
    reference: &Reference,
) -> Result<String, PageError> {
    check_pull(api, request, name)?;
    let index = request.query.get("in").and_then(|it| it.parse().ok());
    let mut image = Box::pin(web.browser.image(name, reference, index.as_ref())).await?;
    image.tags.blocked = blocked(api, &image.digest).await;
    for attachment in &mut image.attachments {
        if blocked(api, &attachment.manifest).await.is_some() {
            (attachment.file, attachment.report) = (None, None);
            attachment.label.push_str(", blocked");
        }
    }
    image.pushed_by.take_if(|_| !shows_actors(request, name));
    mark_due(
        api,
        web,
        (name, false, image.is_large),
        vec![(&image.digest, &mut image.tags)],
    )
    .await;
    Ok(render(&ImageView {
        frame,
        name: name.clone(),
        reference: reference.clone(),
        image,
        mirror: origin(api, frame, name),
        may_delete: may_delete(api, request, name),
    }))
}

/// Marks what the rules of retention no longer keep. Returns whether that is known. The rules stay hidden.
async fn mark_due(
    api: &Api,
    web: &Web,
    list: (&Name, bool, bool),
    images: Vec<(&Digest, &mut ImageTags)>,
) -> bool {
    let (name, is_untagged, _) = list;
    let planner = api.registry.retention.planner.as_ref();
    let Some(planner) = planner.filter(|it| it.has_rules_for(name) && !images.is_empty()) else {
        return true;
    };
    let (planner, name) = (planner.clone(), name.clone());
    let read = Box::pin(async move { planner.due(name, is_untagged).await });
    web.browser.mark_due(list, images, read).await
}

/// `None` for a repository of this registry.
fn origin(api: &Api, frame: &Frame, name: &Name) -> Option<MirrorOrigin> {
    let config = api.registry.config();
    let is_below = |prefix: &Name| {
        let rest = name.as_str().strip_prefix(prefix.as_str());
        rest.is_some_and(|rest| rest.starts_with('/'))
    };
    let mirrors = config.proxy.iter().chain(&config.mirrors);
    let mirrors = mirrors.filter(|it| it.prefix.as_ref().is_none_or(is_below));
    let mirror = mirrors.max_by_key(|it| it.prefix.as_ref().map(|it| it.as_str().len()))?;
    Some(MirrorOrigin {
        registry: frame.shows_status.then(|| mirror.remote_url.to_string()),
    })
}

/// Sends a stored blob as a file that a browser saves and never shows: its bytes are a client's, and the origin is that
/// of the session. A redirect would leave the headers to the bucket.
pub(super) async fn download(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    digest: &Digest,
) -> PageResult {
    check_pull(api, request, name)?;
    let manifest = request.query.get("in").and_then(|it| it.parse().ok());
    for digest in manifest.iter().chain([digest]) {
        api.registry.content.backend.blocked.check(name, digest)?;
    }
    let blobs = &api.registry.content.blobs;
    let opened = blobs.open(name, blobs.find(name, digest).await?).await?;
    let size = opened.size;
    api.notify_blob_pulled(request, name, digest, size);
    let opened = Some(opened).filter(|_| !request.is_head());
    let mut response = roadstead_api::blob_response(roadstead_oci::ByteRange::Whole, size, opened)?;
    response.headers_mut().remove(header::ACCEPT_RANGES);
    let file = file_name(request.query.get("as").unwrap_or_default());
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
