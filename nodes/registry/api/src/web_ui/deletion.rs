//! Deletions: first a page that names what will go, then the deletion.

use std::sync::Arc;
use std::time::Duration;

use http::{Response, StatusCode};
use roadstead_content::{DeletedContent, RegistryError, refuse_abandoned};
use roadstead_http_server::body::Body as Incoming;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_ui::{
    Amount, DeletionAnswer, DeletionQuestion, Frame, SelectedTag, TagOrder, UndeletedTag, render,
};
use tokio::time::timeout;
use tracing::Instrument as _;

use super::form::Form;
use super::{PageError, PageResult, content, html_response};
use crate::error;
use crate::request::ApiRequest;
use crate::state::Api;

/// Tags that the page names before a repository is deleted.
const NAMED: usize = 20;

/// Proxies and browsers give up on an answer after a minute or less. The deletion goes on without it.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn answer(
    api: &Arc<Api>,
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
    let is_sure = form.field("sure") == "yes";
    if form.field("what") == "repository" {
        let mut confirmation = repository_question(api, frame, name.clone()).await?;
        // The page of a node of an earlier release has no such field.
        let named = form.field("named");
        confirmation.has_changed =
            is_sure && !named.is_empty() && named != confirmation.fingerprint().as_str();
        return if is_sure && !confirmation.has_changed {
            delete_repository(api, request, frame, name).await
        } else {
            Ok(question(&confirmation))
        };
    }
    let tags: Option<Vec<SelectedTag>> = form.all("tag").map(selected_tag).collect();
    let tags = tags.filter(|tags| !tags.is_empty());
    let tags = tags.ok_or_else(|| refused("No tag is selected", "Go back and select some."))?;
    let rules = &api.registry.content.tags;
    let immutable = tags.iter().map(|it| it.tag.clone());
    let immutable = immutable.filter(|it| rules.is_protected(&name, it));
    let immutable: Vec<Tag> = immutable.collect();
    check_deletable(api, &name, &immutable)?;
    if is_sure {
        return delete_tags(api, &request, frame, name, tags).await;
    }
    let count = Amount {
        counted: tags.len(),
        more: false,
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

/// `tag@digest`
fn selected_tag(text: &str) -> Option<SelectedTag> {
    let (tag, digest) = text.split_once('@')?;
    Some(SelectedTag {
        tag: tag.parse::<Tag>().ok()?,
        digest: digest.parse::<Digest>().ok()?,
    })
}

async fn repository_question<'a>(
    api: &Api,
    frame: &'a Frame,
    name: Name,
) -> Result<DeletionQuestion<'a>, PageError> {
    let immutable = api.registry.content.tags.immutable_tags(&name).await?;
    check_deletable(api, &name, &immutable)?;
    let browser = &api.registry.browser;
    let page = browser.current_tag_page(&name).await?;
    let count = match page.order {
        TagOrder::ByTime { all, .. } => Amount {
            counted: all,
            more: false,
        },
        TagOrder::ByName { next } => Amount {
            counted: page.tags.len(),
            more: next.is_some(),
        },
    };
    let tags = page.tags.into_iter().take(NAMED);
    let tags = tags.map(|row| SelectedTag {
        tag: row.tag,
        digest: row.digest,
    });
    Ok(DeletionQuestion {
        frame,
        name,
        tags: tags.collect(),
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
    request: &ApiRequest,
    frame: &Frame,
    name: Name,
    tags: Vec<SelectedTag>,
) -> PageResult {
    let client = request.other_end.address;
    refuse_abandoned(&api.registry.content.backend, client).await?;
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for SelectedTag { tag, digest } in tags {
        match api
            .registry
            .content
            .tags
            .delete_unmoved(&name, &tag, &digest)
            .await
        {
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
    api.registry.browser.tags_changed(&name);
    let notified = api.notify_tags_deleted(request, &name, deleted.clone());
    notified.await;
    let view = DeletionAnswer {
        frame,
        name,
        deleted,
        failed,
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
    let client = request.other_end.address;
    refuse_abandoned(&api.registry.content.backend, client).await?;
    let (api, of) = (Arc::clone(api), name.clone());
    let background = api.registry.content.backend.background.clone();
    let deletion = async move {
        let mut deleted = DeletedContent::default();
        let readiness = &api.options.readiness;
        let manifests = &api.registry.content.manifests;
        let result = manifests
            .delete_repository(&of, &mut deleted, &|| readiness.is_stopping())
            .await;
        api.registry.browser.tags_changed(&of);
        api.notify_tags_deleted(&request, &of, deleted.tags).await;
        for digest in &deleted.manifests {
            api.notify_digest_deleted(&request, &of, digest).await;
        }
        result
    };
    // The span gives the lines of the audit log their user.
    let deletion = background.spawn(deletion.in_current_span());
    let continues = match timeout(ANSWER_WITHIN, deletion).await {
        Ok(Ok(result)) => {
            result?;
            false
        }
        Ok(Err(_stopping)) => return Err(RegistryError::Busy("the registry is stopping").into()),
        Err(_elapsed) => true,
    };
    let view = DeletionAnswer {
        frame,
        name,
        deleted: Vec::new(),
        failed: Vec::new(),
        is_whole: true,
        continues,
    };
    Ok(html_response(StatusCode::OK, render(&view)))
}
