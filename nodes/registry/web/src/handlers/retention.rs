//! The commands of retention: for the whole registry, or for the repositories that the visitor administers.

use std::time::Duration;

use http::StatusCode;
use parking_lot::Mutex;
use roadstead_admin::{
    AdminCommand, AdminError, AdminReply, Envelope, Requester, RetentionCommand, RetentionReply,
    StopReason, TagSelection,
};
use roadstead_api::{ApiRequest, Viewer};
use roadstead_auth::overlap;
use roadstead_config::RetentionRule;
use roadstead_content::RegistryError;
use roadstead_metadata_client::Unavailable;
use roadstead_retention::{RepositoryDecisions, Retention, RetentionPlanner, TagCount};
use roadstead_util::LogContext;
use tokio::time::timeout;

use super::background::ANSWER_WITHIN;
use super::form::Form;
use super::restore::report_page;
use super::submission::question;
use super::{PageError, PageResult, Visit, Web, message};
use crate::browse::ROWS;
use crate::format::plain;
use crate::render;
use crate::views::restoration::RestorationReport;
use crate::views::retention::{
    DecisionList, DecisionRow, RetentionOutlook, RetentionQuestion, RetentionSchedule,
    RetentionView,
};

/// The preview is shown without the metadata service, too.
const COMPARED_WITHIN: Duration = Duration::from_secs(1);

/// What goes and when, the decisions a page at a time, and the tags that can be restored.
pub(super) async fn preview(visit: &Visit, web: &Web) -> Result<String, PageError> {
    let retention = visit.retention();
    let filter = visit.parameter("removed").trim();
    let policy = visit.api.registry.policy();
    let settings = policy.retention.as_ref();
    let mut removed = retention.restorable().await?;
    let viewer = visit.viewer();
    removed.retain(|it| viewer.may_read(Some(&it.repository)));
    removed.retain(|it| format!("{}:{}", it.repository, it.listed_tag()).contains(filter));
    let differences = timeout(COMPARED_WITHIN, retention.differences()).await;
    let differences = differences.ok().and_then(Result::ok).unwrap_or_default();
    let differences = shown_differences(visit, differences);
    let is_paused = !differences.is_empty() || visit.backend().is_read_only();
    let mut view = RetentionView {
        frame: &visit.frame,
        rules: shown_rules(visit, settings.map_or(&[], |it| &it.rules)),
        problem: doubt(visit),
        may_run: visit.is_removal_on(),
        settings: retention.fingerprint().to_string(),
        differences,
        schedule: RetentionSchedule::Paused,
        undo: settings.map_or_default(|it| it.undo),
        outlook: None,
        later: None,
        filter: filter.to_owned(),
        restorable: &removed[..removed.len().min(ROWS)],
        all_restorable: removed.len(),
    };
    if let Some(planner) = retention.planner() {
        // A count by former rules must not stand for the present ones.
        let audience = Some(format!("{}\n{:?}", view.settings, visit.audience()));
        let planner = &planner.showing(move |name| viewer.may_read(Some(name)));
        let count = Box::pin(outlook(planner.clone()));
        view.outlook = web.outlook.get(audience, visit.frame.now, count).await;
        if let Ok(from) = visit.parameter("from").parse() {
            let removes = visit.request.query.get("list") == Some("going");
            let after = visit.parameter("after");
            view.later = Some(Box::pin(later_page(planner, removes, after, from)).await?);
        }
    }

    if !is_paused {
        let uncounted = TagCount::default();
        let counted = view
            .outlook
            .as_ref()
            .map_or(&uncounted, |outlook| &outlook.value.count);
        let run = retention.scheduled_run(counted).await?;
        view.schedule = run.map_or(RetentionSchedule::OnRequest, RetentionSchedule::Run);
    }
    Ok(render(&view))
}

/// The rules with their numbers. The administrator of a namespace sees only the patterns that can apply to it.
fn shown_rules(visit: &Visit, rules: &[RetentionRule]) -> Vec<(usize, RetentionRule)> {
    let mut rules: Vec<_> = (1..).zip(rules.iter().cloned()).collect();
    let Some(administered) = &visit.frame.administered else {
        return rules;
    };

    let can_apply = |pattern: &String| {
        let mut own = administered.as_slice().iter();
        own.any(|own| overlap(own, pattern))
    };
    for (_number, rule) in &mut rules {
        rule.repositories.retain(can_apply);
        rule.except_repositories.retain(can_apply);
    }
    rules.retain(|(_number, rule)| !rule.repositories.is_empty());
    rules
}

/// Why retention is switched off. The doubtful setting may be that of another namespace.
pub(super) fn doubt(visit: &Visit) -> Option<String> {
    const UNNAMED: &str = "retention removes nothing because of a doubtful setting; ask the registry's administrators";

    let doubt = visit.api.registry.policy().suspects.retention()?;
    Some(if visit.frame.shows_status {
        doubt
    } else {
        UNNAMED.to_owned()
    })
}

/// Only visitors who see the status learn the addresses of nodes.
fn shown_differences(visit: &Visit, mut differences: Vec<String>) -> Vec<String> {
    if !visit.frame.shows_status && !differences.is_empty() {
        differences = vec!["nodes have different settings for retention".to_owned()];
    }
    differences
}

/// Restores a tag, or asks for the confirmation of a run, or runs.
pub(super) async fn answer(visit: &Visit, web: &Web, form: &Form) -> PageResult {
    visit.check_writable()?;
    if let Ok(tag) = form.field("restore").parse::<TagSelection>() {
        return restore(visit, web, tag).await;
    }

    let retention = visit.retention();
    if let Some(text) = doubt(visit) {
        return Err(PageError::conflict("Retention", text));
    }
    check_settings(visit, &retention, form.field("settings")).await?;
    let planner = retention.planner().filter(|_| visit.is_removal_on());
    let planner = planner.ok_or_else(PageError::not_found)?;
    let counted = Box::pin(count(&planner, visit.viewer())).await?;
    let (all, to_remove) = (counted.all, counted.to_remove);
    // The visitor is asked again if more would go than the page named.
    let confirmed = form.field("sure").parse::<usize>();
    if !confirmed.is_ok_and(|named| to_remove.total() <= named) {
        let policy = visit.api.registry.policy();
        let undo = policy.retention.as_ref().map_or_default(|it| it.undo);
        let confirmation = RetentionQuestion {
            frame: &visit.frame,
            all,
            to_remove,
            undo,
            settings: retention.fingerprint().to_string(),
            warnings: [counted.warnings, counted.unmatched].concat(),
        };
        return Ok(question(&confirmation));
    }

    // The visitor has seen the warning about such a repository.
    let command = if counted.has_digest_only {
        RetentionCommand::RunWithDigestOnly(retention.fingerprint())
    } else {
        RetentionCommand::Run(retention.fingerprint())
    };
    run(visit, web, command).await
}

/// Like a push, this needs no leader.
async fn restore(visit: &Visit, web: &Web, tag: TagSelection) -> PageResult {
    visit.check_pull(&tag.repository)?;
    let administered = visit.frame.administered.as_ref();
    if administered.is_some_and(|patterns| !patterns.has(&tag.repository)) {
        return Err(PageError::Hidden);
    }

    let report = Mutex::new(RestorationReport::default());
    let print = &|reply| match reply {
        RetentionReply::Restored(..) => report.lock().restored += 1,
        RetentionReply::NotRestored(tag, reason) => report.lock().add_skipped(&tag, &reason),
        _ => {}
    };
    let image = format!("/{tag}");
    let command = RetentionCommand::Restore(vec![tag]);
    let retention = visit.retention();
    let restoring = retention.carry_out(&command, print);

    // The report tells whether a tag was selected, and why it has not returned.
    match Box::pin(requester(&visit.request).acting(restoring)).await {
        Ok(()) | Err(RegistryError::Unsupported(_)) => {}
        Err(error) => return Err(error.into()),
    }
    forget_counts(web);
    report_page(visit, &report.into_inner(), &image)
}

pub(super) fn requester(request: &ApiRequest) -> Requester {
    let token = request.granted.as_ref().and_then(|it| it.token());
    Requester {
        user: request.user().map(str::to_owned),
        token: token.map(str::to_owned),
        address: request.remote().to_owned(),
        request: request.id.to_string(),
    }
}

async fn run(visit: &Visit, web: &Web, command: RetentionCommand) -> PageResult {
    let commands = visit.api.options.commands.clone();
    let run = AdminCommand::Retention(command);
    let envelope = Envelope {
        within: visit.frame.administered.clone(),
        ..Envelope::new(run, Some(requester(&visit.request)))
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
    let background = visit.backend().background();
    let task = background.spawn(LogContext::current().around(running));
    let text = match timeout(ANSWER_WITHIN, task).await {
        Ok(Ok(summary)) => format!("{}.", plain(&summary.map_err(command_error)?)),
        Ok(Err(_stopping)) => return Err(command_error(AdminError::Disconnected).into()),
        Err(_elapsed) => "The run goes on in the background.".to_owned(),
    };
    forget_counts(web);
    Ok(message(&visit.frame, StatusCode::OK, "Retention", &text))
}

/// The numbers are of all repositories of the run. The warnings name only those that the visitor may see.
async fn count(planner: &RetentionPlanner, viewer: Viewer) -> Result<TagCount, RegistryError> {
    let mut counted = planner.count().await?;
    if viewer.audience().is_some() {
        let shown = planner.showing(move |name| viewer.may_read(Some(name)));
        let shown = shown.count().await?;
        (counted.warnings, counted.unmatched) = (shown.warnings, shown.unmatched);
    }
    Ok(counted)
}

pub(super) fn forget_counts(web: &Web) {
    web.outlook.forget();
    web.space.forget();
}

/// Refuses a run by other settings than those of the preview, which another node may have shown, or this one before a
/// reload. A form without a fingerprint is not compared.
async fn check_settings(
    visit: &Visit,
    retention: &Retention,
    previewed: &str,
) -> Result<(), PageError> {
    let differences = shown_differences(visit, retention.differences().await?);
    let text = match differences.first() {
        Some(difference) => format!("The {difference}. Give them the same settings."),
        None if previewed.is_empty() || previewed == retention.fingerprint().to_string() => {
            return Ok(());
        }
        None => {
            "The preview was made with other settings than this process has. Go back and reload it."
                .to_owned()
        }
    };
    Err(PageError::conflict("Nothing was removed", text))
}

pub(super) fn command_error(error: AdminError) -> RegistryError {
    match error {
        AdminError::Failed(StopReason::Registry(error)) => error,
        // Of a failure at another node, only the text arrives.
        AdminError::Failed(StopReason::Other(reason)) => RegistryError::SwitchedOff(reason),
        AdminError::Unsupported => RegistryError::SwitchedOff(AdminError::Unsupported.to_string()),
        AdminError::Store(error) => error.into(),
        AdminError::Disconnected => RegistryError::Busy("the registry is stopping"),
        error => Unavailable::because(error).into(),
    }
}

/// Decides about all repositories, and keeps the first page of each list. Also returns the number of tags that it read.
async fn outlook(planner: RetentionPlanner) -> Result<(RetentionOutlook, usize), RegistryError> {
    let (mut walk, mut after) = (planner.walk().await?, String::new());
    let mut outlook = RetentionOutlook::default();
    outlook.going.removes = true;
    while let Some(decided) = walk.next().await? {
        outlook.count.add(&decided);
        let attached = decided.images.iter().filter(|it| it.0.subject().is_some());
        outlook.attachments += attached.filter(|it| !it.1.removes()).count();
        fill(&mut outlook.going, &decided, &after, 0);
        fill(&mut outlook.staying, &decided, &after, 0);
        let rows = &mut outlook.going_untagged.rows;
        for untagged in decided.untagged.into_iter().take(ROWS - rows.len()) {
            rows.push(DecisionRow {
                image: format!("{}@{}", decided.name, untagged.image.digest),
                reason: untagged.removal.unwrap_or_default(),
            });
        }
        after = decided.name.to_string();
    }
    outlook.count.warnings.extend(walk.unmatched_patterns());
    let read = outlook.count.all;
    Ok((outlook, read))
}

/// The page begins `from` tags into the repository that follows `after`.
async fn later_page(
    planner: &RetentionPlanner,
    removes: bool,
    after: &str,
    mut from: usize,
) -> Result<DecisionList, RegistryError> {
    let (mut walk, mut after) = (planner.walk_after(after).await?, after.to_owned());
    let mut list = DecisionList {
        removes,
        ..DecisionList::default()
    };
    while list.next.is_none()
        && let Some(decided) = walk.next().await?
    {
        fill(&mut list, &decided, &after, from);
        (after, from) = (decided.name.to_string(), 0);
    }
    Ok(list)
}

/// Adds a repository's rows to a page, except signatures that stay. `after` is the repository before this one.
fn fill(list: &mut DecisionList, decided: &RepositoryDecisions, after: &str, from: usize) {
    for (at, (image, decision)) in decided.images.iter().enumerate().skip(from) {
        if list.next.is_some() {
            return;
        }
        if decision.removes() != list.removes || !list.removes && image.subject().is_some() {
            continue;
        }
        if list.rows.len() == ROWS {
            list.next = Some((after.to_owned(), at));
        } else {
            list.rows.push(DecisionRow {
                image: format!("{}:{}", decided.name, image.tag),
                reason: decision.reason(),
            });
        }
    }
}
