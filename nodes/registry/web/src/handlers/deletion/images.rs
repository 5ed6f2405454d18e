//! Deleting images by digest, with the platforms and attachments that nothing else needs.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use roadstead_api::{Api, ApiRequest};
use roadstead_content::{Cause, RegistryError, refuse_abandoned};
use roadstead_oci::{Name, Tag};
use tokio::time::timeout;

use super::{check_deletable, in_background, refused, selected_images};
use crate::browse::removal::RemovalPlan;
use crate::frame::Frame;
use crate::handlers::form::Form;
use crate::handlers::{PageError, PageResult, Web, content, html_response};
use crate::render;
use crate::views::deletion::{DeletionAnswer, ImageDeletionQuestion};

/// Proxies give up on an answer after a minute.
const PLAN_WITHIN: Duration = Duration::from_secs(40);

pub(super) async fn answer(
    api: &Arc<Api>,
    web: &Web,
    request: ApiRequest,
    frame: &Frame,
    name: Name,
    form: &Form,
) -> PageResult {
    let plan = plan(web, &name, form).await?;
    let rules = &api.registry.content.tags;
    let immutable = plan.tags.iter().filter(|it| rules.is_protected(&name, it));
    let immutable: Vec<Tag> = immutable.cloned().collect();
    check_deletable(api, &name, &immutable)?;
    let (is_sure, fingerprint) = (form.field("sure") == "yes", plan.fingerprint());
    if !is_sure || form.field("named") != fingerprint.as_str() {
        let question = ImageDeletionQuestion {
            frame,
            name,
            parts: plan.manifests.len().saturating_sub(plan.images.len()),
            images: plan.images,
            immutable,
            fingerprint,
            has_changed: is_sure,
        };
        return Ok(html_response(StatusCode::OK, render(&question)));
    }
    refuse_abandoned(&api.registry.content.backend, request.other_end.address).await?;
    let (images, shared, of) = (plan.images.len(), Arc::clone(api), name.clone());
    let may_undo = content::may_restore(api, &request, &name);
    let deletion = async move { delete(&shared, &request, &of, &plan).await };
    let view = DeletionAnswer {
        frame,
        name,
        may_undo,
        deleted: Vec::new(),
        failed: Vec::new(),
        images,
        is_whole: false,
        continues: in_background(api, "deletion", Box::pin(deletion)).await?,
    };
    Ok(html_response(StatusCode::OK, render(&view)))
}

async fn plan(web: &Web, name: &Name, form: &Form) -> Result<RemovalPlan, PageError> {
    let selected = selected_images(form);
    if selected.is_empty() {
        return Err(refused("No image is selected", "Go back and select some."));
    }
    let browser = &web.browser;
    let _turn = browser.begin_view().await?;
    let conflict =
        |text: String| PageError::Refused(StatusCode::CONFLICT, "Nothing was deleted", text);
    let plan = timeout(PLAN_WITHIN, Box::pin(browser.removal_plan(name, &selected))).await;
    let plan = plan.map_err(|_elapsed| {
        conflict(format!(
            "The manifests of {name} could not be read within {} s, so it is unknown which other images need these. \
             Delete them by digest with a client, such as crane or skopeo.",
            PLAN_WITHIN.as_secs()
        ))
    })??;
    if let Some((part, index)) = &plan.needed {
        return Err(conflict(format!(
            "{part} is a part of the image {index}. Delete that image instead."
        )));
    }
    if plan.images.is_empty() {
        return Err(conflict(
            "The repository no longer has the selected images.".to_owned(),
        ));
    }
    Ok(plan)
}

/// Deletes each manifest as a request to the API would.
async fn delete(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
    plan: &RemovalPlan,
) -> Result<(), RegistryError> {
    let (content, origin) = (&api.registry.content, request.origin(Cause::WebDeletion));
    for digest in &plan.manifests {
        if api.options.readiness.is_stopping() {
            return Err(RegistryError::Busy("the registry is stopping"));
        }
        let (manifests, plan) = (&content.manifests, Some((&*plan.manifests, &*plan.known)));
        manifests.check_deletable(name, digest).await?;
        manifests.remove(name, digest, &origin, plan).await?;
    }
    Ok(())
}
