//! Compares `roadstead status` with what clients get. It knows only whether the status names a problem, not which.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_admin::{AdminCommand, AdminReply};
use roadstead_metadata_client::{BUDGET, RemoteMetadata};
use roadstead_server::status::Status;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{Client, Push};
use crate::cluster::Connector;
use crate::counts::count;
use crate::image::Repository;
use crate::settings::{Feature, member_address};
use crate::site::Site;
use crate::world::{Address, host, network, trace};

/// The status has this time to notice a fault, and to notice its end.
const NOTICED_WITHIN: Duration = Duration::from_mins(1);

const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// During a drill, a client begins so many pushes, evenly spread.
const PUSHES: u32 = 30;

/// Without a fault, the status names no problem within a minute.
pub(crate) async fn check_all_is_well(site: &Site) {
    let deadline = Instant::now() + NOTICED_WITHIN;
    loop {
        let is_last = Instant::now() >= deadline;
        let mut problems = ask(site).await;
        problems.retain(|sentence| !outlasts_its_cause(site, sentence));
        let Some(problem) = problems.pop() else {
            return count("status: all is well");
        };
        if is_last {
            return trace::violated(
                &[],
                format_args!("a minute after the last fault, the status says: {problem}"),
            );
        }
        sleep(Duration::from_secs(2)).await;
    }
}

pub(crate) async fn asks_for_retention_run(site: &Site) -> bool {
    let problems = ask(site).await;
    problems
        .iter()
        .any(|sentence| sentence.contains("`roadstead retention run` confirms"))
}

/// Lets one fault last for more than a minute, while a client pushes.
pub(crate) async fn drill(site: &Site, fault: impl AsyncFnOnce(Duration)) {
    let pushes = (0..PUSHES).map(async |number| {
        sleep(NOTICED_WITHIN * number / PUSHES).await;
        let image = site.model.borrow_mut().new_image(Repository::App);
        Push::new(image, None, true, 1)
            .fails_at_registry(Client::behind_balancer(site))
            .await
    });
    let asking = async {
        sleep(NOTICED_WITHIN).await;
        let is_down = |address: &Address| !host::exists(*address) || host::is_paused(*address);
        let mut machines = site.cluster.addresses();
        machines.retain(|address| *address != Address::Gateway);
        let down = machines.into_iter().find(is_down);
        (down, ask(site).await)
    };
    let happening = fault(NOTICED_WITHIN + ANSWERS_WITHIN);
    let ((), failed, (down, problems)) =
        tokio::join!(Box::pin(happening), join_all(pushes), asking);

    // Most pushes have failed in each third of the minute.
    let mostly_fail = |third: &[bool]| {
        let failures = third.iter().filter(|has_failed| **has_failed).count();
        2 * failures > third.len()
    };
    let do_clients_fail = failed.chunks(failed.len() / 3).all(mostly_fail);
    if do_clients_fail {
        count("status: most pushes fail during a drill");
    }

    if !problems.is_empty() {
        count("status: names a lasting fault");
    } else if let Some(address) = down {
        trace::violated(
            &[],
            format_args!("{address} has been down for a minute, and the status names no problem"),
        );
    } else if do_clients_fail {
        trace::violated(
            &[],
            "pushes have failed for a minute, and the status names no problem",
        );
    }
    check_all_is_well(site).await;
}

/// The problems, except for two that the workload causes on purpose: a full quota, and tags that a full storage has let clients
/// delete without a record. The model notices any other tag that is missing.
pub(crate) async fn ask(site: &Site) -> Vec<String> {
    let began = Instant::now();
    let mut problems = if site.cluster.settings.set_up.is_single() {
        ask_single_registry(site).await
    } else {
        ask_cluster(site).await
    };
    if began.elapsed() > ANSWERS_WITHIN {
        trace::violated(&[], format_args!("the status takes {:?}", began.elapsed()));
    }

    let was_full = site.model.borrow().was_full;
    problems.retain(|sentence| {
        let is_unrecorded =
            was_full && sentence.contains("missing from the storage without a deletion");
        !is_about_quota(sentence) && !is_unrecorded
    });
    trace::record(
        trace::Detail::Clients,
        format_args!("$ status: {problems:?}"),
    );
    problems
}

async fn ask_cluster(site: &Site) -> Vec<String> {
    let config = site.cluster.config();
    let metadata = connect_to_members(site);
    let store = site.cluster.storage.connect();

    let status = Status::of_cluster(&config, &metadata, async { Ok(Some(store)) }).await;
    let problems = status.problems.into_iter();
    problems.map(|problem| problem.sentence).collect()
}

async fn ask_single_registry(site: &Site) -> Vec<String> {
    let no_answer = vec!["the registry does not answer".to_owned()];
    let registry = site.cluster.nodes()[0];
    if !network::is_listening(registry) || host::is_paused(registry) {
        return no_answer;
    }

    let mut document = Value::Null;
    let mut on_reply = |reply| {
        if let AdminReply::Status(json) = reply {
            document = serde_json::from_str(&json).expect("a JSON document");
        }
        Ok(())
    };
    let client = site.cluster.admin_client();
    let asking = client.send(AdminCommand::Status.into(), &mut on_reply);
    let _or_without_document = timeout(ANSWERS_WITHIN * 2, Box::pin(asking)).await;

    serde_json::from_value(document["problems"].take()).unwrap_or(no_answer)
}

pub(crate) fn connect_to_members(site: &Site) -> RemoteMetadata {
    let settings = &site.cluster.settings;
    let members = (1..=settings.members).map(member_address).collect();
    let connector = Arc::new(Connector(Address::Client));
    RemoteMetadata::over(connector, members, BUDGET, host::boot_clock()).expect("valid addresses")
}

/// These problems stay until the failed operation is tried again: a mirror's request, and the collection after its eviction.
fn outlasts_its_cause(site: &Site, sentence: &str) -> bool {
    let settings = &site.cluster.settings;
    let is_unscheduled =
        settings.gc.interval.is_none() && sentence.contains("run of garbage collection failed");
    settings.has(Feature::Mirror)
        && (is_unscheduled || sentence.starts_with("The mirrored registry"))
}

fn is_about_quota(sentence: &str) -> bool {
    sentence.contains("quota") && sentence.contains(&Repository::Library.to_string())
}
