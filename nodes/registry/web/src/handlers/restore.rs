//! The buttons Undo and Restore. Like a push, a restoration needs no leader.

use std::sync::Arc;

use http::StatusCode;
use parking_lot::Mutex;
use roadstead_admin::{RestoreSelection, RetentionReply};
use roadstead_content::{Cause, Origin, RegistryError, RepeatedChange};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_retention::Retention;

use super::background::{FailedRestorations, in_background};
use super::form::Form;
use super::submission::question;
use super::{PageError, PageResult, Visit, Web, html_response, message, redirect};
use crate::render;
use crate::views::restoration::{RestorationReport, RestorationView, RestoreQuestion};

/// The repository that the form names, if the visitor may restore its images.
pub(super) fn permit(visit: &Visit, form: &Form) -> Result<Name, PageError> {
    let name = form.field("name").parse::<Name>();
    let name = name.map_err(|_malformed| PageError::not_found())?;
    visit.check_pull(&name)?;
    if !visit.may_restore(&name) {
        let text = "You may not push to this repository, or it is read-only.";
        return Err(PageError::forbidden("Restoration refused", text));
    }
    Ok(name)
}

pub(super) async fn answer(visit: &Visit, web: &Web, name: Name, form: &Form) -> PageResult {
    let selection = selection(form).ok_or_else(PageError::not_found)?;
    visit.check_writable()?;

    // It asks again if the tag has moved since the question.
    if let RestoreSelection::Tag(tag, Some(restored)) = &selection
        && let Some(present) = &visit.backend().read_tag(&name, tag).await?
        && present != restored
        && form.field("replaces") != present.as_str()
    {
        let confirmation = RestoreQuestion {
            frame: &visit.frame,
            name: &name,
            tag,
            present,
            restored,
        };
        return Ok(question(&confirmation));
    }

    let tags = &visit.content().tags;
    tags.record_repetition(&name, RepeatedChange::Push, visit.request.pending_attempt())
        .await?;

    let page = format!("/{name}");
    let restoration = Arc::new(Restoration::new(visit, web, name));
    let running = Arc::clone(&restoration);
    let work = Box::pin(async move { running.run(&selection).await });
    let on_late = move |result| restoration.report_late(result);

    let Some(report) = in_background(&visit.api, work, on_late).await? else {
        let text =
            "The restoration continues. If it fails, the repository's History and Status say so.";
        return Ok(message(&visit.frame, StatusCode::OK, "Restoring", text));
    };
    report_page(visit, &report?, &page)
}

/// Leads to `restored`, a path below `/ui`, if all is restored. Otherwise it names what is not.
pub(super) fn report_page(visit: &Visit, report: &RestorationReport, restored: &str) -> PageResult {
    let status = match (report.restored, report.is_complete()) {
        (0, true) => {
            let text = "The tags or images exist again, or the history no longer has this change.";
            return Err(PageError::conflict("Nothing to restore", text));
        }
        (_, true) => return Ok(redirect(&visit.frame, restored)),
        (0, false) => StatusCode::CONFLICT,
        (_, false) => StatusCode::OK,
    };

    let frame = &visit.frame;
    Ok(html_response(
        status,
        render(&RestorationView { frame, report }),
    ))
}

/// Restores in one repository, in a visitor's name.
pub(super) struct Restoration {
    retention: Retention,
    name: Name,
    origin: Origin,
    failures: Arc<FailedRestorations>,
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

    pub(super) async fn run(
        &self,
        selection: &RestoreSelection,
    ) -> Result<RestorationReport, RegistryError> {
        let report = Mutex::new(RestorationReport::default());
        let print = &|reply| match reply {
            RetentionReply::NotRestored(tag, reason) => report.lock().add_skipped(&tag, &reason),
            RetentionReply::Image(image) => report.lock().add(&image),
            _ => {}
        };
        let selected = (&self.name, selection);
        let restoring = self
            .retention
            .undo(selected, self.origin.clone(), false, print);

        // The report tells what was selected, and what has failed.
        match Box::pin(restoring).await {
            Ok(()) | Err(RegistryError::Unsupported(_)) => {}
            Err(error) => return Err(error),
        }
        let report = report.into_inner();

        // A single image that returns says nothing about the others.
        let is_single = matches!(
            selection,
            RestoreSelection::Tag(..) | RestoreSelection::Digest(_)
        );
        if !is_single && report.first_failure.is_none() {
            self.failures.remove(&self.name);
        }
        Ok(report)
    }

    /// Makes a failure known that no visitor has waited for.
    pub(super) fn report_late(&self, result: Result<RestorationReport, RegistryError>) {
        let failure = match result {
            Ok(report) => report.first_failure,
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = failure {
            self.failures.add(&self.name, reason);
        }
    }
}

fn selection(form: &Form) -> Option<RestoreSelection> {
    let time = |field| form.field(field).parse().ok().map(Timestamp);
    let (tag, digest) = (form.field("tag").parse(), form.field("digest").parse());
    Some(match (tag, digest, form.field("deletion")) {
        (Ok(tag), Ok(digest), _) => RestoreSelection::Tag(tag, Some(digest)),
        (_, Ok(digest), _) => RestoreSelection::Digest(digest),
        // The pages of earlier releases send only the times.
        (_, _, "") => RestoreSelection::Deletions(time("from")?..=time("to")?),
        (_, _, key) => RestoreSelection::Deletion(time("from")?..=time("to")?, key.to_owned()),
    })
}
