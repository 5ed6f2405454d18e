//! The forms of the page Usage, which free space: a garbage collection, and the end of a repository's undo.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::channel::mpsc;
use http::StatusCode;
use parking_lot::Mutex;
use roadstead_admin::{
    AdminCommand, AdminReply, CollectTiming, CollectTotals, Envelope, RetentionCommand,
    RetentionReply,
};
use roadstead_content::RegistryError;
use roadstead_http_server::responses::set;
use roadstead_oci::Name;
use roadstead_repository::{CollectEvent, CollectOptions};
use roadstead_util::format_size;
use tokio::time::timeout;

use super::form::Form;
use super::retention::{command_error, forget_counts, requester};
use super::submission::question;
use super::{PageError, PageResult, Visit, Web, html_response, page};
use crate::remote::UNBUFFERED;
use crate::render;
use crate::views::space::{
    CollectionPage, EndOfUndoAnswer, EndOfUndoQuestion, GivenUpImages, ProgressLine, remedies,
};

/// Proxies give up on an answer after a minute.
const PREVIEW_WITHIN: Duration = Duration::from_secs(40);

pub(super) fn permit_collection(visit: &Visit) -> Result<(), PageError> {
    if visit.administers_registry() {
        return Ok(());
    }
    let text = "A garbage collection removes content for good, so it needs an administrator. Without access rules, no user is one.";
    Err(PageError::forbidden("Nothing was removed", text))
}

/// The button "Free space now". The response grows with the progress, so it needs no script.
pub(super) fn collect(visit: &Visit, web: &Web, form: &Form) -> PageResult {
    visit.check_writable()?;
    let untagged = form.field("untagged") == "yes";
    tracing::warn!(
        untagged,
        user = visit.request.user(),
        "garbage collection requested (web UI)"
    );

    let options = CollectOptions {
        dry_run: false,
        delete_untagged: untagged,
    };
    let timing = CollectTiming {
        now: true,
        no_wait: false,
    };
    let envelope = Envelope::from(AdminCommand::CollectWith(options, timing));
    let commands = visit.api.options.commands.clone();
    let space = Arc::clone(&web.space);
    let page = render(&CollectionPage {
        frame: &visit.frame,
    });

    let (sender, parts) = mpsc::unbounded();
    visit.backend().background().spawn(async move {
        let send = |html: String| drop(sender.unbounded_send(Ok::<_, Infallible>(html)));
        let (head, tail) = page.split_once("<p></p>").unwrap_or_default();
        send(head.to_owned());

        let mut totals = CollectTotals::default();
        let mut on_reply = |reply| {
            let sentences = match reply {
                AdminReply::Collect(CollectEvent::Held(held)) => remedies(held),
                AdminReply::Collect(event) => totals.summarize(&event),
                _ => Vec::new(),
            };
            for sentence in sentences {
                send(render(&ProgressLine::new(sentence)));
            }
            Ok(())
        };
        let result = match commands.send(envelope, &mut on_reply).await {
            Ok(()) => format!("Freed {}", format_size(totals.bytes)),
            Err(error) => format!("The collection has not finished: {error}"),
        };
        space.forget();
        send(render(&ProgressLine::new(result)) + tail);
    });

    let mut response = html_response(StatusCode::OK, Body::from_stream(parts));
    set(&mut response, UNBUFFERED, "no");
    Ok(response)
}

/// The repository, if the visitor may give up its images without a tag.
pub(super) fn permit_end_of_undo(visit: &Visit, name: &str) -> Result<Name, PageError> {
    let name = name.parse::<Name>();
    let name = name.map_err(|_malformed| PageError::not_found())?;
    visit.check_pull(&name)?;
    if !visit.may_end_undo(&name) {
        let text = "Only an administrator of this repository may give up its undo.";
        return Err(PageError::forbidden("Undo goes on", text));
    }
    Ok(name)
}

/// Asks, and then does what `roadstead history forget` does. It asks again if the images have changed since.
pub(super) async fn end_undo(visit: &Visit, web: &Web, name: Name, form: &Form) -> PageResult {
    visit.check_writable()?;
    let preview = preview(visit, web, &name).await?;
    let fingerprint = preview.fingerprint();

    let is_sure = form.field("sure") == "yes";
    if !is_sure || form.field("named") != fingerprint.as_str() {
        return Ok(question(&EndOfUndoQuestion {
            frame: &visit.frame,
            name,
            images: preview,
            fingerprint,
            has_changed: is_sure,
        }));
    }

    // The leader of the collections has to do it: on a full disk, only its memory takes the record.
    let command = RetentionCommand::ForgetRepositories(vec![name.to_string()], false);
    let envelope = Envelope::new(
        AdminCommand::Retention(command),
        Some(requester(&visit.request)),
    );
    let mut images = GivenUpImages::default();
    let mut on_reply = |reply| {
        if let AdminReply::Retention(reply) = reply {
            add_reply(&mut images, reply);
        }
        Ok(())
    };
    let sent = visit
        .api
        .options
        .commands
        .send(envelope, &mut on_reply)
        .await;
    forget_counts(web);
    web.browser.tags_changed(&name);
    sent.map_err(command_error)?;

    images.bytes = preview.bytes;
    Ok(page(&EndOfUndoAnswer {
        frame: &visit.frame,
        name,
        images,
        may_collect: visit.administers_registry(),
    }))
}

async fn preview(visit: &Visit, web: &Web, name: &Name) -> Result<GivenUpImages, PageError> {
    let _turn = web.browser.begin_view().await?;
    let images = Mutex::new(GivenUpImages::default());
    let print = &|reply| add_reply(&mut images.lock(), reply);

    let command = RetentionCommand::ForgetRepositories(vec![name.to_string()], true);
    let retention = visit.retention();
    let previewed = timeout(
        PREVIEW_WITHIN,
        Box::pin(retention.carry_out(&command, print)),
    )
    .await;
    previewed.map_err(|_elapsed| {
        RegistryError::Busy(
            "the images could not be read in time; `roadstead history forget` has no such limit",
        )
    })??;
    Ok(images.into_inner())
}

fn add_reply(images: &mut GivenUpImages, reply: RetentionReply) {
    match reply {
        RetentionReply::GivenUp(image) => images.all.push(image),
        RetentionReply::Warning(warning) => images.warnings.push(warning),
        RetentionReply::ForgetEnded(_, bytes) => images.bytes = bytes.unwrap_or_default(),
        _ => {}
    }
}
