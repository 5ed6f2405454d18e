//! Compares `roadstead status` with what clients get. It knows only whether the status names a problem, not which.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_metadata_client::{BUDGET, RemoteMetadata};
use roadstead_server::status::Status;
use roadstead_storage_driver::Driver;
use tokio::time::{Instant, sleep};

use crate::bucket;
use crate::client::{Client, Push};
use crate::cluster::Connector;
use crate::counts::count;
use crate::faults::Fault;
use crate::image::Repository;
use crate::settings::{NodeSettings, member_address};
use crate::site::Site;
use crate::world::{Address, host, trace};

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
        let Some(problem) = ask(site).await.pop() else {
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
pub(crate) async fn drill(site: &Site, fault: Fault) {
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
        let down = site.cluster.addresses().into_iter().find(is_down);
        (down, ask(site).await)
    };
    let happening = fault.happen(site, None, NOTICED_WITHIN + ANSWERS_WITHIN);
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

/// The problems, except for two that the workload causes on purpose: a full quota, and tags whose deletion a fault has interrupted
/// before the history had it. The model notices any other tag that is missing.
pub(crate) async fn ask(site: &Site) -> Vec<String> {
    let settings = &site.cluster.settings;
    let config = settings.config(Address::Client, NodeSettings::default());
    let metadata = connect_to_members(site);
    let store: Arc<dyn Driver> = Arc::new(bucket::connect(Address::Client, &site.cluster.bucket));

    let began = Instant::now();
    let status = Status::of_cluster(&config, &metadata, async { Ok(Some(store)) }).await;
    if began.elapsed() > ANSWERS_WITHIN {
        trace::violated(&[], format_args!("the status takes {:?}", began.elapsed()));
    }

    let sentences = status.problems.into_iter().map(|problem| problem.sentence);
    let problems: Vec<_> = sentences
        .filter(|sentence| !is_about_quota(sentence))
        .filter(|sentence| !sentence.contains("missing from the storage without a deletion"))
        .collect();
    trace::record(
        trace::Detail::Clients,
        format_args!("$ status: {} {problems:?}", status.summary.text),
    );
    problems
}

pub(crate) fn connect_to_members(site: &Site) -> RemoteMetadata {
    let settings = &site.cluster.settings;
    let members = (1..=settings.members).map(member_address).collect();
    let connector = Arc::new(Connector(Address::Client));
    RemoteMetadata::over(connector, members, BUDGET, host::boot_clock()).expect("valid addresses")
}

fn is_about_quota(sentence: &str) -> bool {
    sentence.contains("quota") && sentence.contains(&Repository::Library.to_string())
}
