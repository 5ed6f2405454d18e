//! The buttons Undo and Restore. Like a push, a restoration needs no leader.

use std::sync::{Arc, mpsc};

use http::StatusCode;
use roadstead_admin::{RestoreSelection, RetentionReply};
use roadstead_api::error;
use roadstead_content::{Cause, Origin, RegistryError, RepeatedChange};
use roadstead_http_server::body::Body as Incoming;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_retention::Retention;

use super::background::{FailedRestorations, in_background};
use super::form::Form;
use super::{PageError, PageResult, Visit, Web, message, redirect};
use crate::format::plain;
use crate::views::history::RestoreQuestion;

/// Failures that the page names.
const NAMED: usize = 5;

pub(super) async fn answer(visit: &Visit, web: &Web, body: Incoming) -> PageResult {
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

    let tags = &visit.content().tags;
    tags.record_repetition(&name, RepeatedChange::Push, visit.request.pending_attempt())
        .await?;

    let page = format!("/{name}");
    let restoration = Arc::new(Restoration::new(visit, web, name));
    let running = Arc::clone(&restoration);
    let work = Box::pin(async move { running.run(&selection).await });
    let on_late = move |result| restoration.report_late(result);

    match in_background(&visit.api, work, on_late).await? {
        Some(Ok(())) => Ok(redirect(&visit.frame, &page)),
        None => {
            let text = "The restoration continues. If it fails, the repository's History and Status say so.";
            Ok(message(&visit.frame, StatusCode::OK, "Restoring", text))
        }
        Some(Err(NotRestored::NothingLost)) => {
            let text = "The tags or images exist again.";
            Err(PageError::conflict("Not restored", text))
        }
        Some(Err(NotRestored::Images(text))) => Err(PageError::conflict("Not restored", text)),
        Some(Err(NotRestored::Failed(error))) => Err(error.into()),
    }
}

/// Restores in one repository, in a visitor's name.
pub(super) struct Restoration {
    retention: Retention,
    name: Name,
    origin: Origin,
    failures: Arc<FailedRestorations>,
}

pub(super) enum NotRestored {
    NothingLost,
    /// The first images that could not be restored, with the reasons.
    Images(String),
    Failed(RegistryError),
}

impl Restoration {
    pub(super) fn new(visit: &Visit, web: &Web, name: Name) -> Self {
        let mut origin = visit.request.origin(Cause::Restore);
        // The restoration goes on without the visitor.
        origin.client = None;

        Self {
            retention: visit.api.registry.retention.clone(),
            name,
            origin,
            failures: Arc::clone(&web.failed_restorations),
        }
    }

    pub(super) async fn run(&self, selection: &RestoreSelection) -> Result<(), NotRestored> {
        let (failed, failures) = mpsc::sync_channel(NAMED);
        let print = &|reply: RetentionReply| {
            if matches!(&reply, RetentionReply::Image(it) if it.error.is_some()) {
                let _or_full = failed.try_send(format!("{reply}. "));
            }
        };
        let selected = (&self.name, selection);
        let restoring = self
            .retention
            .undo(selected, self.origin.clone(), false, print);

        let result = match Box::pin(restoring).await {
            Ok(()) => Ok(()),
            Err(RegistryError::Unsupported(_)) => {
                let text = failures.try_iter().reduce(|all, next| all + &next);
                Err(text.map_or(NotRestored::NothingLost, |text| {
                    NotRestored::Images(plain(&text))
                }))
            }
            Err(error) => Err(NotRestored::Failed(error)),
        };

        // A single image that returns says nothing about the others.
        let is_single = matches!(
            selection,
            RestoreSelection::Tag(..) | RestoreSelection::Digest(_)
        );
        if !is_single && matches!(result, Ok(()) | Err(NotRestored::NothingLost)) {
            self.failures.remove(&self.name);
        }
        result
    }

    /// Makes a failure known that no visitor has waited for.
    pub(super) fn report_late(&self, result: Result<(), NotRestored>) {
        match result {
            Ok(()) | Err(NotRestored::NothingLost) => {}
            Err(NotRestored::Images(text)) => self.failures.add(&self.name, text),
            Err(NotRestored::Failed(error)) => self.failures.add(&self.name, error.to_string()),
        }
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
