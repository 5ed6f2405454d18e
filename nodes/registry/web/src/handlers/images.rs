//! The views of a repository and of an image.

use std::time::{Duration, SystemTime};

use http::StatusCode;
use roadstead_content::RegistryError;
use roadstead_images::{BlockedContent, ChangeFilter, HistoryQuery};
use roadstead_journal::JournalEntry;
use roadstead_oci::{Digest, Name, Reference};
use tokio::time::timeout;

use super::history::{failed_restoration, undoable_deletions};
use super::{PageError, Visit, Web, form};
use crate::browse::{ROWS, RepositoryReader, TagQuery};
use crate::search_query::{is_digest, tag_filter};
use crate::views::blocked_image::BlockedImageView;
use crate::views::image::{ImageContent, ImagePast, ImageView};
use crate::views::repository::{ImageOrder, ImageSet, RepositoryView};
use crate::{format, render};

/// The date of an untagged image takes all of its repository. The page does without it after this time.
const PAST_WITHIN: Duration = Duration::from_secs(5);

/// The images of a repository.
pub(super) async fn repository(visit: &Visit, web: &Web, name: &Name) -> Result<String, PageError> {
    let (browser, reader) = (&web.browser, web.browser.reader(name));
    let filter = &tag_filter(&visit.typed("tag"));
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
    if page.is_none() && is_allowed && shows_untagged {
        refuse_deleted(visit, name).await?;
    }
    // The name may be that of a namespace, whose path has a slash at its end.
    if page.is_none() && has_children {
        return Err(PageError::Elsewhere(format!("/{name}/")));
    }
    allowed?;
    let mut page = page.ok_or_else(PageError::not_found)?;

    // The digest may be that of a platform or a layer, which have no rows.
    if page.rows.is_empty() && query.from == 0 && is_digest(filter) {
        let search = form::encode(&format!("{name}@{filter}"));
        return Err(PageError::Elsewhere(format!("/?q={search}")));
    }

    let list = (page.set == ImageSet::Untagged, page.is_large);
    let planner = visit.api.registry.retention.planner();
    page.lacks_marks |= !reader
        .mark_due(planner.as_ref(), list, page.tags_mut())
        .await;
    Ok(render(&RepositoryView {
        frame: &visit.frame,
        name: name.clone(),
        filter: filter.clone(),
        page,
        rows: ROWS,
        has_children,
        shows_untagged,
        failed_restoration: failed_restoration(visit, web, name),
        mirror: origin(visit, name),
        may_delete: visit.may_delete(name),
    }))
}

/// Says so if a repository that does not exist can be restored.
async fn refuse_deleted(visit: &Visit, name: &Name) -> Result<(), PageError> {
    if undoable_deletions(visit, name, None)
        .await?
        .deletions
        .is_empty()
    {
        return Ok(());
    }
    let text = format!("The repository {name} was deleted. Its history can undo that.");
    Err(PageError::Refused(StatusCode::NOT_FOUND, "Deleted", text))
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
    let shows_untagged = visit.shows_untagged(name);
    let image = Box::pin(reader.image(reference, index.as_ref(), shows_untagged)).await;
    if matches!(image, Err(RegistryError::ManifestUnknown { .. }))
        && let Some(time) = Box::pin(deleted_at(visit, name, reference)).await?
    {
        let age = format::age(visit.frame.now, time);
        let image = reference.in_repository(name);
        let text =
            format!("{image} was deleted {age}. Its history shows whether it can be restored.");
        return Err(PageError::Refused(StatusCode::NOT_FOUND, "Deleted", text));
    }

    let mut image = image?;
    if let Some(blocked) = blocked(&reader, &image).await? {
        return Ok(render(&BlockedImageView {
            frame: &visit.frame,
            name,
            reference,
            digest: &image.digest,
            blocked,
            may_delete: visit.may_delete(name) && !image.parents.exist(),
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

    let mut past = None;
    if shows_untagged && image.tags.all == 0 && image.subject.is_none() && !image.parents.has_tag()
    {
        past = Some(Box::pin(past_of(visit, name, &image.digest)).await?);
    }
    Ok(render(&ImageView {
        past,
        frame: &visit.frame,
        name: name.clone(),
        reference: reference.clone(),
        image,
        mirror: origin(visit, name),
        may_delete: visit.may_delete(name),
    }))
}

/// When a tag or an image was deleted that has not returned. `None` also if the visitor may not know.
pub(super) async fn deleted_at(
    visit: &Visit,
    name: &Name,
    reference: &Reference,
) -> Result<Option<SystemTime>, RegistryError> {
    if !visit.shows_untagged(name) {
        return Ok(None);
    }

    let is_meant = |entry: &&JournalEntry| match reference {
        Reference::Tag(tag) => entry.tag() == Some(tag),
        Reference::Digest(digest) => entry.tag().is_none() && entry.former() == Some(digest),
    };
    let deletions = visit.backend().journal.read(name, None).await?.deletions();
    let entries = deletions.iter().flat_map(|deletion| &deletion.outstanding);
    let latest = entries.filter(is_meant).map(|entry| entry.at).max();
    Ok(latest.map(SystemTime::from))
}

async fn past_of(visit: &Visit, name: &Name, digest: &Digest) -> Result<ImagePast, RegistryError> {
    let query = HistoryQuery {
        filter: ChangeFilter::default(),
        name,
        only: Some(Reference::Digest(digest.clone())),
        from: 0,
        rows: ROWS,
        is_grouped: false,
    };
    let reading = visit.content().image_reader().history(&query);
    let Ok(page) = timeout(PAST_WITHIN, Box::pin(reading)).await else {
        return Ok(ImagePast::default());
    };
    let page = page?;

    let mut former_tags = Vec::new();
    for tag in page.rows.iter().filter_map(|row| row.change.tag()) {
        if !former_tags.contains(tag) {
            former_tags.push(tag.clone());
        }
    }
    Ok(ImagePast {
        fate: page.fate,
        former_tags,
    })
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
