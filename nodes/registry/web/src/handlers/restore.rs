//! The buttons Undo and Restore. Like a push, a restoration needs no leader.

use std::sync::mpsc;

use http::StatusCode;
use roadstead_admin::{RestoreSelection, RetentionReply};
use roadstead_api::error;
use roadstead_content::{Cause, RegistryError};
use roadstead_http_server::body::Body as Incoming;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;

use super::deletion::in_background;
use super::form::Form;
use super::{PageError, PageResult, Visit, message, redirect};
use crate::format::plain;
use crate::views::history::RestoreQuestion;

/// Failures that the page names.
const NAMED: usize = 5;

pub(super) async fn answer(visit: &Visit, body: Incoming) -> PageResult {
    let form = Form::read(visit, body).await?;
    let name = form.field("name").parse::<Name>().ok();
    let (name, selection) = name
        .zip(selection(&form))
        .ok_or_else(PageError::not_found)?;
    visit.check_pull(&name)?;
    if !visit.may_restore(&name) {
        let text = "You may not push to this repository, or it is read-only.";
        return Err(PageError::forbidden("Not restored", text));
    }
    if !visit.backend().lease.is_held() {
        return Ok(error::no_lease());
    }

    // It asks again if the tag has moved since the question.
    if let RestoreSelection::Tag(tag, Some(restored)) = &selection
        && let Some(present) = &visit.backend().read_tag(&name, tag).await?
        && present != restored
        && form.field("replaces") != present.as_str()
    {
        let question = RestoreQuestion {
            frame: &visit.frame,
            name: &name,
            tag,
            present,
            restored,
        };
        return Ok(super::page(&question));
    }

    let (retention, page) = (visit.api.registry.retention.clone(), format!("/{name}"));
    let mut origin = visit.request.origin(Cause::Restore);
    // The restoration goes on without the visitor.
    origin.client = None;
    let (failed, failures) = mpsc::sync_channel(NAMED);
    let restoring = async move {
        let print = &|reply: RetentionReply| {
            if matches!(&reply, RetentionReply::Image(it) if it.error.is_some()) {
                let _or_full = failed.try_send(format!("{reply}. "));
            }
        };
        let selected = (&name, &selection);
        retention.undo(selected, origin, false, print).await
    };
    match in_background(&visit.api, "restoration", Box::pin(restoring)).await {
        Ok(false) => Ok(redirect(&visit.frame, &page)),
        Ok(true) => {
            let text = "The restoration continues.";
            Ok(message(&visit.frame, StatusCode::OK, "Restoring", text))
        }
        Err(RegistryError::Unsupported(_)) => {
            let text = failures.try_iter().reduce(|all, next| all + &next);
            let text = text.unwrap_or_else(|| "The tags or images exist again.".into());
            Err(PageError::conflict("Not restored", plain(&text)))
        }
        Err(error) => Err(error.into()),
    }
}

fn selection(form: &Form) -> Option<RestoreSelection> {
    let time = |field| form.field(field).parse().ok().map(Timestamp);
    let (tag, digest) = (form.field("tag").parse(), form.field("digest").parse());
    Some(match (tag, digest) {
        (Ok(tag), Ok(digest)) => RestoreSelection::Tag(tag, Some(digest)),
        (_, Ok(digest)) => RestoreSelection::Digest(digest),
        _ if form.field("by") == "anyone" => {
            RestoreSelection::Deletions(time("from")?..=time("to")?)
        }
        _ => RestoreSelection::WebDeletion(time("from")?..=time("to")?),
    })
}
