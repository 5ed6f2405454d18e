//! The operator: commands, and changes of nodes.

use std::time::Duration;

use futures::future::join_all;
use roadstead_admin::{
    AdminCommand, AdminReply, CollectTiming, RestoreSelection, RetentionCommand, RetentionReply,
};
use roadstead_oci::Digest;
use roadstead_repository::CollectOptions;
use roadstead_retention::retention_fingerprint;

use crate::cluster::wait_until;
use crate::counts::count;
use crate::image::{Image, Tag};
use crate::model::{Change, Span};
use crate::site::Site;
use crate::world::{Address, clock, network, trace};

/// The operator waits this long for a node that starts.
const START_WITHIN: Duration = Duration::from_secs(20);

/// Returns whether the command has succeeded.
pub(crate) async fn collect(site: &Site, now: bool, delete_untagged: bool) -> bool {
    site.model.borrow_mut().may_collect_untagged |= delete_untagged;
    let period = now.then(|| {
        site.model
            .borrow_mut()
            .immediate_collections
            .begin(clock::now())
    });

    let options = CollectOptions {
        dry_run: false,
        delete_untagged,
    };
    let command = AdminCommand::CollectWith(options, CollectTiming { now, no_wait: !now });
    let timing = if now { "--now" } else { "--no-wait" };
    let scope = if delete_untagged { " -m" } else { "" };
    let has_ended = run(
        site,
        &format!("garbage-collect {timing}"),
        scope,
        command,
        drop,
    )
    .await;

    // A collection outlives a command that fails.
    if has_ended && let Some(period) = period {
        site.model
            .borrow_mut()
            .immediate_collections
            .end(period, clock::now());
    }
    has_ended
}

pub(crate) async fn run_retention(site: &Site) {
    let config = site.cluster.config();
    let command = AdminCommand::Retention(RetentionCommand::Run(retention_fingerprint(&config)));
    run(site, "retention run", "", command, drop).await;
}

/// Gives a tag an image that it has had before.
pub(crate) async fn restore(site: &Site, image: &Image, tag: &Tag) {
    restore_selected(site, image, tag, Some(image.top.digest.clone())).await;
}

/// Lets the registry choose the image, which should be the `expected` one. Returns whether it has restored any.
pub(crate) async fn restore_previous(site: &Site, expected: &Image, tag: &Tag) -> bool {
    restore_selected(site, expected, tag, None).await
}

async fn restore_selected(site: &Site, image: &Image, tag: &Tag, digest: Option<Digest>) -> bool {
    let began = clock::now();
    let change = Change::Push {
        image: image.id,
        tag: Some(tag.clone()),
    };
    let attempt = site.model.borrow_mut().attempts.begin(change, began);
    site.model.borrow_mut().restorations.push(attempt);

    let repository = tag.repository.to_string().parse().expect("a valid name");
    let arguments = match digest {
        Some(_) => format!(" {tag} --digest {}", image.id),
        None => format!(" {tag}"),
    };
    let selection = RestoreSelection::Tag(tag.name.parse().expect("a valid tag"), digest);
    let command = AdminCommand::Retention(RetentionCommand::Undo(repository, selection, false));
    let mut result = None;
    let on_reply = |reply| {
        if let AdminReply::Retention(RetentionReply::Image(restored)) = reply {
            result = Some(restored.error.map_or(Ok(restored.digest), Err));
        }
    };
    run(site, "restore", &arguments, command, on_reply).await;

    let ended = clock::now();
    site.model.borrow_mut().attempts.end(
        attempt,
        result == Some(Ok(image.top.digest.clone())),
        ended,
    );

    let model = site.model.borrow();
    let span = Span { began, ended };
    if let Some(Err(error)) = &result
        && model.is_restorable(image.id, span)
        && !model.attempts.is_contended(attempt, span)
        && !model.may_exceed_quota(image.repository)
        && !model.faults.overlap(span)
        && !model.restarts.overlap(span)
    {
        site.violated(
            image.id,
            format_args!("{} cannot be restored within its undo: {error}", image.id),
        );
    }
    matches!(result, Some(Ok(_)))
}

/// Returns whether the command has succeeded.
async fn run(
    site: &Site,
    name: &str,
    arguments: &str,
    command: AdminCommand,
    mut on_reply: impl FnMut(AdminReply) + Send,
) -> bool {
    trace::event(format_args!("$ {name}{arguments}"));
    let client = site.cluster.admin_client();
    let mut on_reply = |reply| {
        on_reply(reply);
        Ok(())
    };

    let result = client.send(command.into(), &mut on_reply).await;
    match &result {
        Ok(()) => trace::event(format_args!("{name}{arguments} has ended")),
        Err(error) => trace::event(format_args!("{name}{arguments} has failed: {error}")),
    }
    count(&format!(
        "operator: {name}: {}",
        if result.is_ok() { "ended" } else { "failed" }
    ));
    result.is_ok()
}

/// Starts a node on a new machine, and then removes the oldest. A single registry restarts instead.
pub(crate) async fn replace_oldest_node(site: &Site) {
    let cluster = &site.cluster;
    let oldest = cluster.nodes()[0];
    if cluster.settings.set_up.is_single() {
        trace::event(format_args!("{oldest} restarts"));
        return restart(site, oldest).await;
    }

    let new = cluster.add_node(cluster.node_settings(oldest));
    trace::event(format_args!("{new} replaces {oldest}"));
    count("operator: replaces a node");

    wait_until(START_WITHIN, || network::is_listening(new)).await;
    site.during(|model| &mut model.restarts, cluster.remove(oldest))
        .await;
    site.model.borrow_mut().lost_queues.push(clock::now());
}

/// Restarts these nodes with or without the sections `retention` and `history`.
pub(crate) async fn set_rolled_back(site: &Site, nodes: &[Address], is_rolled_back: bool) {
    let cluster = &site.cluster;
    let change = async |&node: &Address| {
        if cluster.node_settings(node).is_rolled_back == is_rolled_back {
            return;
        }
        let with = if is_rolled_back { "without" } else { "with" };
        trace::event(format_args!(
            "{node} restarts {with} `retention` and `history`"
        ));
        count("operator: changes a node's settings");

        cluster.change(node, |machine| {
            machine.node_settings.is_rolled_back = is_rolled_back;
        });
        restart(site, node).await;
    };
    join_all(nodes.iter().map(change)).await;
}

pub(crate) async fn restart_all(site: &Site) {
    trace::event("all nodes restart");
    let nodes = site.cluster.nodes().into_iter();
    join_all(nodes.map(|node| restart(site, node))).await;
}

async fn restart(site: &Site, node: Address) {
    site.during(|model| &mut model.restarts, site.cluster.stop(node))
        .await;
    site.cluster.boot(node);
    wait_until(START_WITHIN, || network::is_listening(node)).await;
}
