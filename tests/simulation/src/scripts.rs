//! Histories that are written down, since any change of the program moves what a seed does.

use std::time::Duration;

use roadstead_seeded::chance;
use tokio::time::sleep;

use crate::faults::{self, Fault, cut};
use crate::history::{check_service, succeeds_in_time};
use crate::settings::{Feature, Retention, SetUp, Settings, one_of};
use crate::site::Site;
use crate::storage::traffic::Moment;
use crate::world::network::Route;
use crate::world::{Address, trace};
use crate::{inspection, operator, status};

/// Longer than a lease.
const PAUSE: Duration = Duration::from_secs(15);

/// Each draws its changes, its request and its delay.
const OVERTAKINGS: usize = 8;

/// After the end of a fault, a request that is still under way takes effect or expires.
const LANDS_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Script {
    /// A new leader cannot read the schedule, begins a purge that is not due, and fails. It does not purge again for hours
    EarlyPurge,
    /// A requested collection fails, and its node loses the lead. It never runs another one
    FormerCollector,
    /// A node loses the lead, and fails to count the quotas. It then counts only each quarter of an hour
    FormerCounter,
    /// The only node hears nothing from one member after the other
    DeafNode,
    /// Several changes are held up and overtaken, one after the other
    Overtaking,
}

impl Script {
    pub(crate) fn settings(self, set_up: Option<SetUp>) -> Settings {
        let mut settings = Settings::smallest(set_up.unwrap_or(SetUp::ClusterBucket));
        match self {
            Self::EarlyPurge | Self::FormerCollector => {}
            Self::FormerCounter => (settings.are_defaults, settings.quota) = (false, Some(1 << 20)),
            Self::DeafNode => (settings.members, settings.nodes) = (3, 1),
            Self::Overtaking => return overtaking_settings(set_up),
        }
        settings
    }

    pub(crate) async fn run(self, settings: Settings) {
        let site = Site::start(settings);
        check_service(&site).await;
        match self {
            Self::EarlyPurge => early_purge(&site).await,
            Self::FormerCollector => former_collector(&site).await,
            Self::FormerCounter => former_counter(&site).await,
            Self::DeafNode => Box::pin(deaf_node(&site)).await,
            Self::Overtaking => Box::pin(overtaking(&site)).await,
        }
    }
}

async fn early_purge(site: &Site) {
    let purge = Moment("list", "roadstead/uploads");
    let leader = first_to(site, purge, site.skip(Duration::from_hours(2))).await;
    sleep(PAUSE).await;

    refuse(site, &[Moment("get", "roadstead/schedule"), purge]);
    site.cluster.remove(leader).await;
    site.skip(Duration::from_hours(2)).await;
    expect_problem(site, "purge").await;

    refuse(site, &[]);
    status::check_all_is_well(site).await;
}

async fn former_collector(site: &Site) {
    let mark = Moment("list", "/blobs/");
    refuse(site, &[mark]);
    let leader = first_to(site, mark, operator::collect(site, true, false)).await;
    expect_problem(site, "garbage collection").await;

    refuse(site, &[]);
    pause(leader).await;
    status::check_all_is_well(site).await;
}

async fn former_counter(site: &Site) {
    let mark = Moment("list", "/blobs/");
    let leader = first_to(site, mark, operator::collect(site, true, false)).await;

    refuse(site, &[Moment("list", "roadstead/quotas")]);
    pause(leader).await;
    expect_problem(site, "could not be counted").await;

    refuse(site, &[]);
    status::check_all_is_well(site).await;
}

async fn deaf_node(site: &Site) {
    for member in (1..=site.cluster.settings.members).map(Address::Member) {
        let route = Route {
            from: member,
            to: Address::Node(1),
        };
        trace::event(format_args!("{} hears nothing from {member}", route.to));
        let deafness = async |lasts| {
            site.during(|model| &mut model.faults, cut(&[route], lasts))
                .await;
        };
        Box::pin(status::drill(site, deafness)).await;
    }
}

/// The smallest set-up, with only those settings that add a guard or a fence.
fn overtaking_settings(set_up: Option<SetUp>) -> Settings {
    let drawn = one_of(&[SetUp::draw(), SetUp::ClusterBucket, SetUp::ClusterDirectory]);
    let mut settings = Settings::smallest(set_up.unwrap_or(drawn));
    settings
        .features
        .extend(chance::one_in(2).then_some(Feature::Gateway));
    if chance::one_in(2) {
        return settings;
    }

    settings.are_defaults = false;
    settings.features.push(Feature::Immutable);
    settings.caches_descriptors = !chance::one_in(3);
    settings.undo = chance::one_in(4).then_some(settings.pace);
    settings.retention = chance::one_in(2).then_some(Retention {
        newest: 1,
        pulled_within: None,
        undo: settings.pace,
        in_use: settings.pace,
    });
    settings
}

async fn overtaking(site: &Site) {
    for _change in 0..OVERTAKINGS {
        Box::pin(Fault::Overtaking.happen(site, None, Duration::ZERO)).await;
        sleep(LANDS_WITHIN).await;
        inspection::check(site);
        check_service(site).await;
    }
}

fn refuse(site: &Site, requests: &[Moment]) {
    trace::event(format_args!("the storage refuses {requests:?}"));
    site.cluster.storage.traffic.lock().faults.refused = requests.to_vec();
}

/// The first node that sends this request, once `cause` has begun.
async fn first_to<T>(site: &Site, moment: Moment, cause: impl Future<Output = T>) -> Address {
    let mut requests = site.cluster.storage.traffic.lock().observe();
    cause.await;
    loop {
        let request = requests.recv().await.expect("the storage lasts");
        if moment.is(&request) {
            return request.from;
        }
    }
}

async fn pause(node: Address) {
    trace::event(format_args!("{node} is paused until it has lost its lease"));
    faults::pause(node, PAUSE).await;
}

async fn expect_problem(site: &Site, subject: &str) {
    let is_named = async || {
        status::ask(site)
            .await
            .iter()
            .any(|problem| problem.contains(subject))
    };
    if !succeeds_in_time(is_named).await {
        trace::violated(
            &[],
            format_args!("the status names no problem with {subject:?}"),
        );
    }
}
