//! The commands of retention, for visitors who may do everything.

mod decisions;

use std::time::Duration;

use http::StatusCode;
use roadstead_admin::{
    AdminCommand, AdminError, AdminReply, Envelope, Requester, RetentionCommand, StopReason,
    TagSelection,
};
use roadstead_api::{Api, ApiRequest, Viewer, error};
use roadstead_content::RegistryError;
use roadstead_http_server::body::Body as Incoming;
use roadstead_metadata_client::Unavailable;
use roadstead_retention::{Retention, RetentionPlanner, TagCount};
use tokio::time::timeout;
use tracing::Instrument as _;

use super::content::check_pull;
use super::deletion::ANSWER_WITHIN;
use super::form::Form;
use super::{PageError, PageResult, Web, html_response, message, redirect};
use crate::browse::ROWS;
use crate::format::plain;
use crate::frame::Frame;
use crate::render;
use crate::views::retention::{RestorableRow, RetentionQuestion, RetentionSchedule, RetentionView};

/// The preview is shown without the metadata service, too.
const COMPARED_WITHIN: Duration = Duration::from_secs(1);

/// What goes and when, the decisions a page at a time, and the tags that can be restored.
pub(super) async fn preview(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
) -> Result<String, PageError> {
    let retention = api.registry.retention.clone();
    let filter = request.query.get("removed").unwrap_or_default().trim();
    let settings = api.registry.config().retention.as_ref();
    let mut removed = retention.restorable().await?;
    let viewer = Viewer::of(api, request);
    removed.retain(|it| viewer.may_read(Some(&it.repository)));
    removed.retain(|it| format!("{}:{}", it.repository, it.tag).contains(filter));
    let rows = removed.iter().take(ROWS).map(|it| RestorableRow {
        image: format!("{}:{}", it.repository, it.tag),
        digest: it.digest.clone(),
        until: it.until.into(),
    });
    let differences = timeout(COMPARED_WITHIN, retention.differences()).await;
    let differences = differences.ok().and_then(Result::ok).unwrap_or_default();
    let is_paused = !differences.is_empty() || api.registry.content.backend.is_read_only();
    let mut view = RetentionView {
        frame,
        rules: settings.map_or(&[], |it| &it.rules),
        problem: api.registry.config().suspects.retention(),
        may_run: may_run(api),
        settings: retention.fingerprint().to_string(),
        differences,
        schedule: match retention.scheduled_run().await? {
            _ if is_paused => RetentionSchedule::Paused,
            None => RetentionSchedule::OnRequest,
            Some(run) => RetentionSchedule::Run(run),
        },
        undo: settings.map(|it| it.undo).unwrap_or_default(),
        outlook: None,
        later: None,
        filter: filter.to_owned(),
        restorable: rows.collect(),
        all_restorable: removed.len(),
    };
    if let Some(planner) = &retention.planner {
        let audience = viewer.audience();
        let planner = &planner.showing(move |name| viewer.may_read(Some(name)));
        let count = Box::pin(decisions::outlook(planner.clone()));
        view.outlook = web.outlook.get(audience, frame.now, count).await;
        if let Some(from) = request.query.get("from").and_then(|it| it.parse().ok()) {
            let removes = request.query.get("list") == Some("going");
            let after = request.query.get("after").unwrap_or_default();
            view.later =
                Some(Box::pin(decisions::later_page(planner, removes, after, from)).await?);
        }
    }
    Ok(render(&view))
}

/// A registry without a login has only this setting to keep its visitors from removing tags.
pub(super) fn may_run(api: &Api) -> bool {
    api.registry.config().storage.delete_enabled && !api.registry.content.backend.is_read_only()
}

/// Restores a tag, or asks for the confirmation of a run, or runs.
pub(super) async fn answer(
    api: &Api,
    web: &Web,
    request: &ApiRequest,
    frame: &Frame,
    body: Incoming,
) -> PageResult {
    let form = Form::read(api, request, body).await?;
    if api.registry.content.backend.is_read_only() {
        return Ok(error::read_only());
    }
    if !api.registry.content.backend.lease.is_held() {
        return Ok(error::no_lease());
    }
    let retention = api.registry.retention.clone();
    if let Ok(tag) = form.field("restore").parse::<TagSelection>() {
        check_pull(api, request, &tag.repository)?;
        // Like a push, this needs no leader.
        let command = RetentionCommand::Restore(vec![tag]);
        Box::pin(api.options.commands.retention.carry_out(&command, &drop)).await?;
        forget_counts(web);
        return Ok(redirect(frame, &format!("/{}", form.field("restore"))));
    }
    if let Some(refusal) = api.registry.config().suspects.retention() {
        return Err(PageError::Refused(
            StatusCode::CONFLICT,
            "Retention",
            refusal,
        ));
    }
    check_settings(&retention, form.field("settings")).await?;
    let planner = retention.planner.as_ref().filter(|_| may_run(api));
    let planner = planner.ok_or_else(PageError::not_found)?;
    let counted = Box::pin(count(planner, Viewer::of(api, request))).await?;
    let (all, to_remove) = (counted.all, counted.to_remove);
    // The visitor is asked again if more would go than the page named.
    if !form
        .field("sure")
        .parse()
        .is_ok_and(|named: usize| to_remove.total() <= named)
    {
        let settings = api.registry.config().retention.as_ref();
        let undo = settings.map(|it| it.undo).unwrap_or_default();
        let question = RetentionQuestion {
            frame,
            all,
            to_remove,
            undo,
            settings: retention.fingerprint().to_string(),
            warnings: [counted.warnings, counted.unmatched].concat(),
        };
        return Ok(html_response(StatusCode::OK, render(&question)));
    }
    run(api, web, request, frame).await
}

pub(super) fn requester(request: &ApiRequest) -> Requester {
    let token = request.granted.as_ref().and_then(|it| it.token());
    Requester {
        user: request.user().map(str::to_owned),
        token: token.map(str::to_owned),
        address: request.remote(),
        request: request.id.to_string(),
    }
}

async fn run(api: &Api, web: &Web, request: &ApiRequest, frame: &Frame) -> PageResult {
    let commands = api.options.commands.clone();
    let envelope = Envelope {
        command: AdminCommand::Retention(RetentionCommand::Run(commands.retention.fingerprint())),
        requester: Some(requester(request)),
    };
    let running = async move {
        let (mut last, mut untagged) = (String::new(), 0);
        let mut on_reply = |reply| {
            if let AdminReply::Retention(reply) = reply {
                last = reply.line(&mut untagged);
            }
            Ok(())
        };
        let ended = commands.send(envelope, &mut on_reply).await.map(|()| last);
        ended.inspect_err(|error| tracing::error!(%error, "a requested run of retention failed"))
    };
    let background = &api.registry.content.backend.background;
    let text = match timeout(ANSWER_WITHIN, background.spawn(running.in_current_span())).await {
        Ok(Ok(summary)) => format!("{}.", plain(&summary.map_err(command_error)?)),
        Ok(Err(_stopping)) => return Err(command_error(AdminError::Disconnected).into()),
        Err(_elapsed) => "The run goes on in the background.".to_owned(),
    };
    forget_counts(web);
    Ok(message(frame, StatusCode::OK, "Retention", &text))
}

/// The numbers are of all repositories, since a run is. The warnings name only those that the visitor may see.
async fn count(planner: &RetentionPlanner, viewer: Viewer) -> Result<TagCount, RegistryError> {
    let mut counted = planner.count().await?;
    if viewer.audience().is_some() {
        let shown = planner.showing(move |name| viewer.may_read(Some(name)));
        let shown = shown.count().await?;
        (counted.warnings, counted.unmatched) = (shown.warnings, shown.unmatched);
    }
    Ok(counted)
}

fn forget_counts(web: &Web) {
    web.outlook.forget();
    web.space.forget();
}

/// Refuses a run by other settings than those of the preview, which another node may have shown, or this one before a
/// restart. Pages of earlier releases name no settings.
async fn check_settings(retention: &Retention, previewed: &str) -> Result<(), PageError> {
    let text = match retention.differences().await?.first() {
        Some(difference) => format!("The {difference}. Restart them with the same settings."),
        None if previewed.is_empty() || previewed == retention.fingerprint().to_string() => {
            return Ok(());
        }
        None => {
            "The preview was made with other settings than this process has. Go back and reload it."
                .to_owned()
        }
    };
    Err(PageError::Refused(
        StatusCode::CONFLICT,
        "Nothing was removed",
        text,
    ))
}

fn command_error(error: AdminError) -> RegistryError {
    match error {
        AdminError::Failed(StopReason::Registry(error)) => error,
        // Of a failure at another node, only the text arrives.
        AdminError::Failed(StopReason::Other(reason)) => RegistryError::SwitchedOff(reason),
        AdminError::Store(error) => error.into(),
        AdminError::Disconnected => RegistryError::Busy("the registry is stopping"),
        error => Unavailable::because(error).into(),
    }
}
