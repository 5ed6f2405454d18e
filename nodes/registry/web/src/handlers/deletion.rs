//! Deletions: first a page that names what will go, then the deletion.

mod running;

use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt as _;
use http::StatusCode;
use roadstead_content::{Cause, RegistryError};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};
use tokio::time::timeout;

use super::background::in_background;
use super::form::Form;
use super::submission::question;
use super::{PageError, PageResult, Visit, Web, page};
use crate::browse::removal::RemovalPlan;
use crate::views::deletion::{
    DeletionAnswer, DeletionQuestion, ImageDeletionQuestion, SelectedTag,
};
use crate::views::repositories::Amount;
use running::{Deletion, DeletionTarget};

/// Proxies give up on an answer after a minute.
const PLAN_WITHIN: Duration = Duration::from_secs(40);

/// Tags that the page names before a repository is deleted.
const NAMED: usize = 20;

/// Tags in one question: its form must stay below the limit of forms.
const ASKED: usize = 250;

/// The repository that the form names, if the visitor may delete from it.
pub(super) fn permit(visit: &Visit, form: &Form) -> Result<Name, PageError> {
    let name = form.field("name").parse::<Name>();
    let name = name.map_err(|_malformed| PageError::not_found())?;
    visit.check_pull(&name)?;
    if !visit.may_delete(&name) {
        let text = "You may not delete from this repository, or deletion is off.";
        return Err(refused("Deletion refused", text));
    }
    Ok(name)
}

pub(super) async fn answer(visit: &Visit, web: &Web, name: Name, form: &Form) -> PageResult {
    visit.check_writable()?;
    if form.field("what") == "images" {
        return delete_images(visit, web, name, form).await;
    }
    let is_sure = form.field("sure") == "yes";
    if form.field("what") == "repository" {
        if !web.browser.is_repository(&name).await? {
            return Err(already_deleted(&format!(
                "The repository {name} no longer exists."
            )));
        }

        let mut confirmation = repository_question(visit, web, name.clone()).await?;
        // The fingerprint of the tags that the question showed. A script may leave it out.
        let named = form.field("named");
        confirmation.has_changed =
            is_sure && !named.is_empty() && named != confirmation.fingerprint().as_str();
        return if is_sure && !confirmation.has_changed {
            run_deletion(visit, web, name, DeletionTarget::Repository).await
        } else {
            Ok(question(&confirmation))
        };
    }
    let (tags, has_more) = selected_tags(web, &name, form).await?;
    let named: Vec<Tag> = tags.iter().map(|it| it.tag.clone()).collect();
    let immutable = immutable_among(visit, &name, &named)?;
    if is_sure {
        return delete_tags(visit, web, name, tags).await;
    }
    let count = Amount {
        counted: tags.len(),
        more: has_more,
    };
    Ok(question(&DeletionQuestion {
        frame: &visit.frame,
        name,
        tags,
        count,
        immutable,
        is_whole: false,
        has_changed: false,
    }))
}

/// The immutable ones of these tags, of which the question warns. Fails if the configuration forbids deleting one.
fn immutable_among(visit: &Visit, name: &Name, tags: &[Tag]) -> Result<Vec<Tag>, PageError> {
    let rules = &visit.content().tags;
    let immutable = tags.iter().filter(|it| rules.is_protected(name, it));
    let checked = immutable.map(|it| rules.check_deletable(name, it).map(|()| it.clone()));
    checked.collect::<Result<_, _>>().map_err(|error| {
        let text = format!("The {error}.");
        PageError::forbidden("Nothing was deleted", text)
    })
}

/// The page after a deletion. The caller adds what it has deleted.
fn outcome(visit: &Visit, name: Name) -> DeletionAnswer<'_> {
    DeletionAnswer {
        frame: &visit.frame,
        journal: &visit.content().backend.journal,
        may_undo: visit.may_restore(&name),
        key: visit.request.id.to_string(),
        name,
        deleted: Vec::new(),
        absent: Vec::new(),
        interruption: None,
        failed: Vec::new(),
        images: 0,
        is_whole: false,
        continues: false,
    }
}

fn already_deleted(fact: &str) -> PageError {
    let text = format!("{fact} The history lists its deletions, and can undo them.");
    PageError::conflict("Already deleted", text)
}

fn refused(title: &'static str, text: &str) -> PageError {
    PageError::refused(StatusCode::BAD_REQUEST, title, text)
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
        let reader = web.browser.reader(name);
        let found = reader.tags_of(&images, form.field("filter")).await?;
        tags = found.ok_or(RegistryError::Busy(
            "the tags of the repository are being read",
        ))?;
        if tags.is_empty() {
            return Err(already_deleted(
                "The selected images no longer have these tags.",
            ));
        }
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

async fn repository_question<'a>(
    visit: &'a Visit,
    web: &Web,
    name: Name,
) -> Result<DeletionQuestion<'a>, PageError> {
    let immutable = visit.content().tags.immutable_tags(&name).await?;
    let immutable = immutable_among(visit, &name, &immutable)?;
    let (tags, count) = web.browser.reader(&name).newest_tags(NAMED).await?;
    Ok(DeletionQuestion {
        frame: &visit.frame,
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
async fn delete_tags(visit: &Visit, web: &Web, name: Name, tags: Vec<SelectedTag>) -> PageResult {
    let origin = visit.request.origin(Cause::WebDeletion);
    let service = &visit.content().tags;
    service
        .admit_deletion(
            &name,
            origin.client.as_ref(),
            visit.request.pending_attempt(),
        )
        .await?;
    let mut view = outcome(visit, name.clone());
    let deletions = tags.iter().map(|SelectedTag { tag, digest }| {
        let deleting = service.delete(&name, tag, Some(digest), &origin);
        deleting.map(Ok::<_, Infallible>)
    });
    let Ok(results) = run_side_by_side(ITEMS_AT_ONCE, deletions).boxed().await;

    for (SelectedTag { tag, .. }, deleted) in tags.into_iter().zip(results) {
        match deleted {
            Ok(true) => view.deleted.push(tag),
            Ok(false) => view.failed.push((tag, "points to another image by now")),
            Err(RegistryError::ManifestUnknown { .. }) => view.absent.push(tag),
            Err(error) => {
                tracing::warn!(%name, %tag, %error, "could not delete a tag");
                view.failed.push((tag, "the registry is busy: try again"));
            }
        }
    }
    // Also if no tag was deleted: then the page was out of date.
    web.browser.tags_changed(&name);
    view.may_undo &= !view.deleted.is_empty();
    Ok(page(&view))
}

/// Runs a deletion that may outlast its request, and answers with its outcome so far.
async fn run_deletion(visit: &Visit, web: &Web, name: Name, target: DeletionTarget) -> PageResult {
    let mut view = outcome(visit, name.clone());
    match &target {
        DeletionTarget::Repository => view.is_whole = true,
        DeletionTarget::Images(plan) => view.images = plan.images.len(),
    }

    let deletion = Deletion::begin(visit, web, name, target).await?;
    let can_be_stopped = deletion.can_be_stopped();
    let on_late = |result: Result<(), RegistryError>| {
        if let Err(error) = result {
            tracing::warn!(%error, "a deletion in the web UI did not finish; the repository's page shows what is left");
        }
    };
    let ended = in_background(&visit.api, Box::pin(deletion.run()), on_late).await?;

    // After a failure, too, a part may be deleted.
    view.continues = ended.is_none();
    view.interruption = ended.and_then(Result::err).map(|error| {
        tracing::warn!(%error, repository = %view.name, "a deletion in the web UI did not finish");
        reason_for_visitor(&error)
    });
    view.may_undo &= can_be_stopped || !view.continues;
    Ok(page(&view))
}

/// An error of the storage may name its addresses and paths.
fn reason_for_visitor(error: &RegistryError) -> String {
    match error {
        RegistryError::Store(_) | RegistryError::Metadata(_) => {
            "the storage or the metadata service has failed; the registry's log has the reason"
                .to_owned()
        }
        other => other.to_string(),
    }
}

/// Deletes images by digest, with the platforms and attachments that nothing else needs.
async fn delete_images(visit: &Visit, web: &Web, name: Name, form: &Form) -> PageResult {
    let plan = plan(web, &name, form).await?;
    let immutable = immutable_among(visit, &name, &plan.tags)?;
    let (is_sure, fingerprint) = (form.field("sure") == "yes", plan.fingerprint());
    if !is_sure || form.field("named") != fingerprint.as_str() {
        let confirmation = ImageDeletionQuestion {
            frame: &visit.frame,
            name,
            parts: plan.manifests.len().saturating_sub(plan.images.len()),
            images: plan.images,
            immutable,
            fingerprint,
            has_changed: is_sure,
        };
        return Ok(question(&confirmation));
    }
    run_deletion(visit, web, name, DeletionTarget::Images(plan)).await
}

async fn plan(web: &Web, name: &Name, form: &Form) -> Result<RemovalPlan, PageError> {
    let selected = selected_images(form);
    if selected.is_empty() {
        return Err(refused("No image is selected", "Go back and select some."));
    }
    let browser = &web.browser;
    let _turn = browser.begin_view().await?;
    let conflict = |text: &str| PageError::conflict("Nothing was deleted", text);
    let reader = browser.reader(name);
    let plan = timeout(PLAN_WITHIN, Box::pin(reader.removal_plan(&selected))).await;
    let plan = plan.map_err(|_elapsed| {
        conflict(&format!(
            "The manifests of {name} could not be read within {} s, so it is unknown which other images need these. \
             Delete them by digest with a client, such as crane or skopeo.",
            PLAN_WITHIN.as_secs()
        ))
    })??;
    if let Some((part, index)) = &plan.needed {
        return Err(conflict(&format!(
            "{part} is a part of the image {index}. Delete that image instead."
        )));
    }
    if plan.images.is_empty() {
        return Err(already_deleted(
            "The repository no longer has the selected images.",
        ));
    }
    Ok(plan)
}
