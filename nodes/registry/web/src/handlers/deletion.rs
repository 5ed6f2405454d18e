//! Deletions: first a page that names what will go, then the deletion.

mod images;

use std::sync::Arc;
use std::time::Duration;

use http::{Response, StatusCode};
use roadstead_api::{Api, ApiRequest, error};
use roadstead_content::{Cause, RegistryError, refuse_abandoned};
use roadstead_http_server::body::Body as Incoming;
use roadstead_oci::{Digest, Name, Tag};
use tokio::time::timeout;
use tracing::Instrument as _;

use super::form::Form;
use super::{PageError, PageResult, Web, content, html_response};
use crate::frame::Frame;
use crate::render;
use crate::views::deletion::{DeletionAnswer, DeletionQuestion, SelectedTag, UndeletedTag};
use crate::views::repositories::Amount;

/// Tags that the page names before a repository is deleted.
const NAMED: usize = 20;

/// Tags in one question: its form must stay below the limit of forms.
const ASKED: usize = 250;

/// Proxies and browsers give up on an answer after a minute or less. The deletion goes on without it.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn answer(
    api: &Arc<Api>,
    web: &Web,
    request: ApiRequest,
    frame: &Frame,
    body: Incoming,
) -> PageResult {
    let form = Form::read(api, &request, body).await?;
    let name = form.field("name").parse::<Name>();
    let name = name.map_err(|_malformed| PageError::not_found())?;
    content::check_pull(api, &request, &name)?;
    if !content::may_delete(api, &request, &name) {
        let text = "You may not delete from this repository, or deletion is off.";
        return Err(refused("Nothing was deleted", text));
    }
    if !api.registry.content.backend.lease.is_held() {
        return Ok(error::no_lease());
    }
    if form.field("what") == "images" {
        return images::answer(api, web, request, frame, name, &form).await;
    }
    let is_sure = form.field("sure") == "yes";
    if form.field("what") == "repository" {
        let mut confirmation = repository_question(api, web, frame, name.clone()).await?;
        // A script, or an open page from before 1.0.0, sends no such field.
        let named = form.field("named");
        confirmation.has_changed =
            is_sure && !named.is_empty() && named != confirmation.fingerprint().as_str();
        return if is_sure && !confirmation.has_changed {
            delete_repository(api, request, frame, name).await
        } else {
            Ok(question(&confirmation))
        };
    }
    let (tags, has_more) = selected_tags(web, &name, &form).await?;
    let rules = &api.registry.content.tags;
    let immutable = tags.iter().map(|it| it.tag.clone());
    let immutable = immutable.filter(|it| rules.is_protected(&name, it));
    let immutable: Vec<Tag> = immutable.collect();
    check_deletable(api, &name, &immutable)?;
    if is_sure {
        return delete_tags(api, web, &request, frame, name, tags).await;
    }
    let count = Amount {
        counted: tags.len(),
        more: has_more,
    };
    Ok(question(&DeletionQuestion {
        frame,
        name,
        tags,
        count,
        immutable,
        is_whole: false,
        has_changed: false,
    }))
}

fn check_deletable(api: &Api, name: &Name, tags: &[Tag]) -> Result<(), PageError> {
    let rules = &api.registry.content.tags;
    let checked = tags
        .iter()
        .try_for_each(|it| rules.check_deletable(name, it));
    checked.map_err(|error| {
        let text = format!("The {error}.");
        PageError::Refused(StatusCode::FORBIDDEN, "Nothing was deleted", text)
    })
}

fn refused(title: &'static str, text: &str) -> PageError {
    PageError::Refused(StatusCode::BAD_REQUEST, title, text.to_owned())
}

fn question(question: &DeletionQuestion<'_>) -> Response<axum::body::Body> {
    html_response(StatusCode::OK, render(question))
}

fn selected_images(form: &Form) -> Vec<Digest> {
    let mut images: Vec<Digest> = Vec::new();
    for image in form.all("image").filter_map(|it| it.parse().ok()) {
        if !images.contains(&image) {
            images.push(image);
        }
    }
    images
}

/// The tags that the form names, or else the first tags of the images that it names; and whether these have more.
async fn selected_tags(
    web: &Web,
    name: &Name,
    form: &Form,
) -> Result<(Vec<SelectedTag>, bool), PageError> {
    let named: Option<Vec<_>> = form.all("tag").map(named_tags).collect();
    let (mut tags, images) = (named.unwrap_or_default().concat(), selected_images(form));
    let mut has_more = false;
    // A confirmation deletes only tags that its question has named.
    if tags.is_empty() && !images.is_empty() && form.field("sure").is_empty() {
        let found = web
            .browser
            .tags_of(name, &images, form.field("filter"))
            .await?;
        tags = found.ok_or(RegistryError::Busy(
            "the tags of the repository are being read",
        ))?;
        has_more = tags.len() > ASKED;
        tags.truncate(ASKED);
    }
    if tags.is_empty() {
        return Err(refused("No tag is selected", "Go back and select some."));
    }
    Ok((tags, has_more))
}

/// `tag@digest`, or `tag,tag@digest`
fn named_tags(text: &str) -> Option<Vec<SelectedTag>> {
    let (tags, digest) = text.split_once('@')?;
    let digest = digest.parse::<Digest>().ok()?;
    let each = tags.split(',').map(|tag| {
        Some(SelectedTag {
            tag: tag.parse().ok()?,
            digest: digest.clone(),
        })
    });
    each.collect()
}

/// Runs a deletion or a restoration that goes on without the visitor. Returns whether it is still running.
pub(super) async fn in_background(
    api: &Api,
    kind: &'static str,
    work: impl Future<Output = Result<(), RegistryError>> + Send + 'static,
) -> Result<bool, RegistryError> {
    let background = &api.registry.content.backend.background;
    let work = async move {
        let result = work.await;
        // The visitor may have had an answer already.
        if let Err(error) = &result {
            tracing::warn!(%error, "a {kind} in the web UI did not finish; the repository's page shows what is left");
        }
        result
    };
    // The span gives the lines of the audit log their user.
    match timeout(ANSWER_WITHIN, background.spawn(work.in_current_span())).await {
        Ok(Ok(result)) => result.map(|()| false),
        Ok(Err(_stopping)) => Err(RegistryError::Busy("the registry is stopping")),
        Err(_elapsed) => Ok(true),
    }
}

async fn repository_question<'a>(
    api: &Api,
    web: &Web,
    frame: &'a Frame,
    name: Name,
) -> Result<DeletionQuestion<'a>, PageError> {
    let immutable = api.registry.content.tags.immutable_tags(&name).await?;
    check_deletable(api, &name, &immutable)?;
    let (tags, count) = web.browser.newest_tags(&name, NAMED).await?;
    Ok(DeletionQuestion {
        frame,
        name,
        tags,
        count,
        immutable,
        is_whole: true,
        has_changed: false,
    })
}

/// Deletes each tag, unless it points to another image than the page named. The store compares it once more when it
/// removes it.
async fn delete_tags(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
    name: Name,
    tags: Vec<SelectedTag>,
) -> PageResult {
    let origin = request.origin(Cause::WebDeletion);
    refuse_abandoned(&api.registry.content.backend, origin.client).await?;
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for SelectedTag { tag, digest } in tags {
        let service = &api.registry.content.tags;
        match service.delete(&name, &tag, Some(&digest), &origin).await {
            Ok(true) => deleted.push(tag),
            Ok(false) => {
                let why = "points to another image by now".to_owned();
                failed.push(UndeletedTag { tag, why });
            }
            // Another visitor was faster.
            Err(RegistryError::ManifestUnknown { .. }) => {}
            Err(error) => {
                tracing::warn!(%name, %tag, %error, "could not delete a tag");
                let why = "the registry is busy: try again".to_owned();
                failed.push(UndeletedTag { tag, why });
            }
        }
    }
    // Also if no tag was deleted: then the page was out of date.
    web.browser.tags_changed(&name);
    let view = DeletionAnswer {
        frame,
        may_undo: !deleted.is_empty() && content::may_restore(api, request, &name),
        name,
        deleted,
        failed,
        images: 0,
        is_whole: false,
        continues: false,
    };
    Ok(html_response(StatusCode::OK, render(&view)))
}

async fn delete_repository(
    api: &Arc<Api>,
    request: ApiRequest,
    frame: &Frame,
    name: Name,
) -> PageResult {
    let origin = request.origin(Cause::WebDeletion);
    refuse_abandoned(&api.registry.content.backend, origin.client).await?;
    let (shared, of) = (Arc::clone(api), name.clone());
    let deletion = async move {
        let is_stopping = &|| shared.options.readiness.is_stopping();
        let manifests = &shared.registry.content.manifests;
        manifests.delete_repository(&of, &origin, is_stopping).await
    };
    let continues = in_background(api, "deletion", Box::pin(deletion)).await?;
    let view = DeletionAnswer {
        frame,
        may_undo: content::may_restore(api, &request, &name),
        name,
        deleted: Vec::new(),
        failed: Vec::new(),
        images: 0,
        is_whole: true,
        continues,
    };
    Ok(html_response(StatusCode::OK, render(&view)))
}
