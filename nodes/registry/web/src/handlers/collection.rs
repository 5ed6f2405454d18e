//! The button "Free space now". The response grows with the progress, so it needs no script, and no state at any node.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use futures::channel::mpsc;
use http::StatusCode;
use roadstead_admin::{AdminCommand, AdminReply, CollectTiming, CollectTotals, Envelope};
use roadstead_api::{Api, ApiRequest};
use roadstead_http_server::body::Body as Incoming;
use roadstead_http_server::responses::set;
use roadstead_repository::CollectOptions;
use roadstead_util::format_size;

use super::form::Form;
use super::{PageResult, Web, html_response};
use crate::frame::Frame;
use crate::remote::UNBUFFERED;
use crate::render;
use crate::views::usage::{CollectionPage, ProgressLine};

pub(super) async fn answer(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
    body: Incoming,
) -> PageResult {
    let untagged = Form::read(api, request, body).await?.field("untagged") == "yes";
    tracing::warn!(
        untagged,
        user = request.user(),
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
    let (commands, space) = (api.options.commands.clone(), Arc::clone(&web.space));
    let (page, (sender, parts)) = (render(&CollectionPage { frame }), mpsc::unbounded());
    api.registry.content.backend.background.spawn(async move {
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
