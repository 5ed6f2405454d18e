//! The views of a repository and of an image, and the download of their files.

use axum::response::IntoResponse as _;
use http::header;
use roadstead_content::RegistryError;
use roadstead_images::{BlockedContent, ChangeFilter, HistoryQuery};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_retention::RunningDeletion;

use super::{NO_SNIFF, PageError, PageResult, Visit, Web};
use crate::browse::{ROWS, RepositoryReader, TagQuery};
use crate::render;
use crate::text::file_name;
use crate::views::blocked_image::BlockedImageView;
use crate::views::history::HistoryView;
use crate::views::image::{ImageContent, ImageView};
use crate::views::repository::{ImageOrder, ImageSet, RepositoryView};

/// The images of a repository.
pub(super) async fn repository(visit: &Visit, web: &Web, name: &Name) -> Result<String, PageError> {
    let (browser, reader) = (&web.browser, web.browser.reader(name));
    // A form sends spaces as plus signs, which no tag has.
    let filter = visit.parameter("tag").trim_matches([' ', '+']);
    let shows_untagged = visit.shows_untagged(name);
    let set = match ImageSet::parse(visit.parameter("show")) {
        ImageSet::Untagged if !shows_untagged => ImageSet::Tagged,
        set => set,
    };
    let query = TagQuery {
        set,
        shows_untagged,
        order: ImageOrder::parse(visit.parameter("order")),
        filter,
        from: visit.parameter("from").parse().unwrap_or_default(),
        after: visit.request.query.get("after"),
    };
    let (shown, allowed) = (visit.viewer(), visit.check_pull(name));
    let is_allowed = allowed.is_ok();
    // At the same time: each takes a bucket several requests.
    let reading = async {
        // Names that visitors invent must not displace what is remembered of repositories.
        if !is_allowed || !browser.is_repository(name).await? {
            return Ok(None);
        }
        Ok::<_, RegistryError>(Some(Box::pin(reader.tag_page(&query)).await?))
    };
    let (has_children, page) = tokio::try_join!(browser.has_children(name, &shown), reading)?;
    // The name may be that of a namespace, whose path has a slash at its end.
    if page.is_none() && has_children {
        return Err(PageError::Elsewhere(format!("/{name}/")));
    }
    allowed?;
    let mut page = page.ok_or_else(PageError::not_found)?;
    let list = (page.set == ImageSet::Untagged, page.is_large);
    let planner = visit.api.registry.retention.planner();
    page.lacks_marks |= !reader
        .mark_due(planner.as_ref(), list, page.tags_mut())
        .await;
    Ok(render(&RepositoryView {
        frame: &visit.frame,
        name: name.clone(),
        filter: filter.to_owned(),
        page,
        rows: ROWS,
        has_children,
        shows_untagged,
        failed_restoration: failed_restoration(visit, web, name),
        mirror: origin(visit, name),
        may_delete: visit.may_delete(name),
    }))
}

pub(super) async fn image(
    visit: &Visit,
    web: &Web,
    name: &Name,
    reference: &Reference,
) -> Result<String, PageError> {
    visit.check_pull(name)?;
    let index = visit.parameter("in").parse().ok();
    let reader = web.browser.reader(name);
    let mut image = Box::pin(reader.image(reference, index.as_ref())).await?;
    if let Some(blocked) = blocked(&reader, &image).await? {
        return Ok(render(&BlockedImageView {
            frame: &visit.frame,
            name,
            reference,
            digest: &image.digest,
            blocked,
            may_delete: visit.may_delete(name) && image.parent.is_none(),
        }));
    }
    for attachment in &mut image.attachments {
        if reader.blocked(&attachment.manifest).await?.is_some() {
            (attachment.file, attachment.report) = (None, None);
            attachment.label.push_str(", blocked");
        }
    }
    image.pushed_by.take_if(|_| !visit.shows_actors(name));
    let planner = visit.api.registry.retention.planner();
    let (list, tags) = ((false, image.is_large), &mut image.tags);
    reader
        .mark_due(planner.as_ref(), list, vec![(&image.digest, tags)])
        .await;
    Ok(render(&ImageView {
        frame: &visit.frame,
        name: name.clone(),
        reference: reference.clone(),
        image,
        mirror: origin(visit, name),
        may_delete: visit.may_delete(name),
    }))
}

/// Why the image is blocked, or the one that it is attached to. For cosign's attachments, only the tag names that image.
async fn blocked(
    reader: &RepositoryReader,
    image: &ImageContent,
) -> Result<Option<BlockedContent>, RegistryError> {
    match (reader.blocked(&image.digest).await?, &image.subject) {
        (None, Some(subject)) => reader.blocked(subject).await,
        (own, _) => Ok(own),
    }
}

/// The registry that this repository mirrors, if any. Only administrators learn its address.
fn origin(visit: &Visit, name: &Name) -> Option<String> {
    let config = visit.config();
    let is_below = |prefix: &Name| {
        let rest = name.as_str().strip_prefix(prefix.as_str());
        rest.is_some_and(|rest| rest.starts_with('/'))
    };
    let mirrors = config.proxy.iter().chain(&config.mirrors);
    let mirrors = mirrors.filter(|it| it.prefix.as_ref().is_none_or(is_below));
    let mirror = mirrors.max_by_key(|it| it.prefix.as_ref().map(|it| it.as_str().len()))?;
    let address = visit.frame.shows_status.then_some(&mirror.remote_url);
    Some(address.map_or_else(|| "another registry".to_owned(), ToString::to_string))
}

/// Sends a stored blob as a file that a browser saves and never shows: its bytes are a client's, and the origin is that
/// of the session. A redirect would leave the headers to the bucket.
pub(super) async fn download(visit: &Visit, web: &Web, name: &Name, digest: &Digest) -> PageResult {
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

    let opened = content.blobs.open(name, found).await?;
    let size = opened.size;
    visit
        .api
        .notify_blob_pulled(&visit.request, name, digest, size);
    let opened = (!visit.request.is_head()).then_some(opened);
    let mut response = roadstead_api::blob_response(roadstead_oci::ByteRange::Whole, size, opened)?;
    response.headers_mut().remove(header::ACCEPT_RANGES);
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

/// The history of a tag or repository.
pub(super) async fn history(
    visit: &Visit,
    web: &Web,
    name: &Name,
    tag: Option<&Tag>,
) -> Result<String, PageError> {
    visit.check_pull(name)?;
    let query = HistoryQuery {
        filter: ChangeFilter::default(),
        name,
        only: tag.cloned().map(Reference::Tag),
        from: visit.parameter("from").parse().unwrap_or(0),
        rows: ROWS,
        is_grouped: true,
    };
    let mut page = Box::pin(visit.api.registry.content.image_reader().history(&query)).await?;
    if !visit.shows_untagged(name) {
        page.hide_former_images();
    }

    // "Restore all" has to reach the removals that are still to come.
    let retention = &visit.api.registry.retention;
    if let Some(times) = &mut page.emptied
        && !retention.running_deletions(name).await?.is_empty()
    {
        *times = *times.start()..=RunningDeletion::NO_END;
    }

    Ok(render(&HistoryView {
        failed_restoration: failed_restoration(visit, web, name),
        frame: &visit.frame,
        name,
        tag,
        shows_actors: visit.shows_actors(name),
        may_restore: visit.may_restore(name),
        is_first: query.from == 0,
        page,
    }))
}

/// The reason may name former digests.
fn failed_restoration(visit: &Visit, web: &Web, name: &Name) -> Option<String> {
    let reason = web.failed_restorations.reason(name);
    reason.filter(|_| visit.shows_untagged(name))
}
