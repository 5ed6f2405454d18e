//! Where the space is: in the whole registry, or in the repositories that the visitor administers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::channel::mpsc;
use http::StatusCode;
use roadstead_admin::{AdminCommand, AdminReply, CollectTiming, CollectTotals, Envelope};
use roadstead_auth::Granted;
use roadstead_http_server::body::Body as Incoming;
use roadstead_http_server::responses::set;
use roadstead_quotas::QuotaStatus;
use roadstead_repository::CollectOptions;
use roadstead_util::format_size;

use super::form::Form;
use super::{PageError, PageResult, Visit, Web, html_response};
use crate::browse::ROWS;
use crate::remote::UNBUFFERED;
use crate::render;
use crate::views::usage::{CollectionPage, ProgressLine, SpaceSummary, UsageView};

/// The visitor came for these numbers, so the page waits longer for them than a list does.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Blobs are only listed, which costs less than reading a tag or a manifest.
const BLOBS_FOR_ONE_READ: usize = 10;

pub(super) async fn usage(visit: &Visit, web: &Web) -> String {
    let administered = visit.frame.administered.as_ref();
    let counter = web.browser.counter.within(administered.cloned());
    let policy = visit.api.registry.policy();
    let viewer = visit.viewer();
    let audience = visit.audience();
    let count = async move {
        let usage = counter.count().await?;
        let untagged = counter.count_untagged(&policy).await?;
        let reads = untagged.blobs / BLOBS_FOR_ONE_READ;
        let objects = usage.total.tags + usage.total.manifests.max(reads);
        let summary = SpaceSummary::of(&usage, &untagged, ROWS, |it| viewer.may_read(Some(it)));
        Ok((summary, objects))
    };
    let (space, quotas, disk) = tokio::join!(
        web.space.get(audience, visit.frame.now, Box::pin(count)),
        visit.content().quotas.status(TIMEOUT),
        visit.backend().store.disk_space(),
    );
    render(&UsageView {
        frame: &visit.frame,
        space,
        quotas: QuotaStatus::within(quotas, administered, &visit.api.registry.policy()),
        disk: disk.filter(|_| administered.is_none()),
        may_collect: visit.is_removal_on() && administers(visit),
        needs_administrator: !administers(visit),
        collects_untagged: visit.config().gc.untagged,
    })
}

fn administers(visit: &Visit) -> bool {
    let granted = visit.request.granted.as_ref();
    granted.is_some_and(Granted::administers)
}

/// The button "Free space now". The response grows with the progress, so it needs no script, and no state at any node.
pub(super) async fn collect(visit: &Visit, web: &Web, body: Incoming) -> PageResult {
    if !administers(visit) {
        let text = "A garbage collection removes content for good, so it needs an administrator. Without access rules, no user is one.";
        return Err(PageError::forbidden("Nothing was removed", text));
    }

    let untagged = Form::read(visit, body).await?.field("untagged") == "yes";
    tracing::warn!(
        untagged,
        user = visit.request.user(),
        "garbage collection requested (web UI)"
    );
    let options = CollectOptions {
        dry_run: false,
        delete_untagged: untagged,
    };
    let (now, no_wait) = (true, false);
    let envelope = Envelope::from(AdminCommand::CollectWith(
        options,
        CollectTiming { now, no_wait },
    ));
    let (commands, space) = (visit.api.options.commands.clone(), Arc::clone(&web.space));
    let (page, (sender, parts)) = (
        render(&CollectionPage {
            frame: &visit.frame,
        }),
        mpsc::unbounded(),
    );
    visit.backend().background().spawn(async move {
        let send = |html: String| drop(sender.unbounded_send(Ok::<_, Infallible>(html)));
        let (head, tail) = page.split_once("<p></p>").unwrap_or_default();
        send(head.to_owned());
        let mut totals = CollectTotals::default();
        let mut on_reply = |reply| {
            if let AdminReply::Collect(event) = reply {
                for mut text in totals.summarize(&event) {
                    text.get_mut(..1)
                        .into_iter()
                        .for_each(str::make_ascii_uppercase);
                    send(render(&ProgressLine(text)));
                }
            }
            Ok(())
        };
        let result = match commands.send(envelope, &mut on_reply).await {
            Ok(()) => format!("Freed {}", format_size(totals.bytes)),
            Err(error) => format!("The collection has not finished: {error}"),
        };
        space.forget();
        send(render(&ProgressLine(result)) + tail);
    });
    let mut response = html_response(StatusCode::OK, Body::from_stream(parts));
    set(&mut response, UNBUFFERED, "no");
    Ok(response)
}
