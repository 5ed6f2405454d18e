//! Histories that are written down, since any change of the program moves what a seed does.

mod losses;

use std::time::Duration;

use roadstead_seeded::chance;
use tokio::time::sleep;

use crate::faults::{self, Interleaving, cut, overtake};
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

const SHORT_WINDOW: Duration = Duration::from_secs(1);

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
    /// The only node of a cluster starts without its storage, after its lease has ended
    MissingMount,
    /// A push takes half an hour, with a collection after each layer
    SlowPush,
    /// An untagged image is pulled only at a read-only node, which is then killed
    ReadOnlyPull,
    /// No node lives as long as the interval between two collections
    ReplacedNodes,
    /// A tag moves during the deletion of its image, in a bucket that ignores the condition of a removal
    IgnoredCondition,
    /// A node is paused in a change until its lease has ended
    LostLeases,
    /// A node dies in a change, a gateway repeats it, and a client undoes it before the first attempt reaches the bucket
    RepeatedChanges,
    /// A directory holds up the writes of pushes, and takes the test writes of the status
    SlowDirectory,
    /// Several changes are held up and overtaken, one after the other
    Overtaking,
}

impl Script {
    pub(crate) fn settings(self, set_up: Option<SetUp>) -> Settings {
        let mut settings = Settings::smallest(set_up.unwrap_or(SetUp::ClusterBucket));
        match self {
            Self::EarlyPurge | Self::FormerCollector | Self::SlowPush | Self::IgnoredCondition => {}
            Self::MissingMount => settings.nodes = 1,
            // Behind a gateway, a bucket's driver does not repeat a write.
            Self::LostLeases if !settings.set_up.is_directory() => {}
            Self::LostLeases | Self::RepeatedChanges => settings.features.push(Feature::Gateway),
            Self::SlowDirectory => {
                return Settings::smallest(set_up.unwrap_or(SetUp::SingleDirectory));
            }
            Self::ReadOnlyPull => settings.has_read_only_node = true,
            Self::ReplacedNodes => {
                (settings.are_defaults, settings.gc.interval) =
                    (false, Some(losses::COLLECTION_INTERVAL));
            }
            Self::FormerCounter => (settings.are_defaults, settings.quota) = (false, Some(1 << 20)),
            Self::DeafNode => (settings.members, settings.nodes) = (3, 1),
            Self::Overtaking => return overtaking_settings(set_up),
        }
        settings
    }

    pub(crate) async fn run(self, settings: Settings) {
        // Drawn before the program runs, so that a change of the program does not move them.
        let interleavings = [(); OVERTAKINGS].map(|()| Interleaving::draw(&settings));

        let site = Site::start(settings);
        check_service(&site).await;
        match self {
            Self::EarlyPurge => early_purge(&site).await,
            Self::FormerCollector => former_collector(&site).await,
            Self::FormerCounter => former_counter(&site).await,
            Self::DeafNode => Box::pin(deaf_node(&site)).await,
            Self::MissingMount => losses::missing_mount(&site).await,
            Self::SlowPush => losses::slow_push(&site).await,
            Self::ReadOnlyPull => losses::read_only_pull(&site).await,
            Self::ReplacedNodes => losses::replaced_nodes(&site).await,
            Self::IgnoredCondition => {
                site.cluster
                    .storage
                    .bucket()
                    .lock()
                    .ignores_delete_conditions = true;
                Box::pin(overtaking(&site, &[Interleaving::move_during_deletion()])).await;
            }
            Self::LostLeases => Box::pin(overtaking(&site, &Interleaving::of_lost_leases())).await,
            Self::RepeatedChanges => {
                Box::pin(overtaking(&site, &Interleaving::of_repeated_changes())).await;
            }
            Self::SlowDirectory => Box::pin(slow_directory(&site)).await,
            Self::Overtaking => Box::pin(overtaking(&site, &interleavings)).await,
        }
    }
}

async fn early_purge(site: &Site) {
    let purge = Moment("list", "roadstead/uploads");
    let mut requests = site.cluster.storage.traffic.lock().observe();
    site.skip(Duration::from_hours(2)).await;
    sleep(PAUSE).await;

    // The skip may have changed the leader.
    let purges =
        std::iter::from_fn(|| requests.try_recv().ok()).filter(|request| purge.is(request));
    let leader = purges.last().expect("a purge is due").from;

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

async fn slow_directory(site: &Site) {
    let traffic = &site.cluster.storage.traffic;
    let slowness = async |lasts| {
        traffic.lock().faults.held_up = vec![Moment("put", "/repositories/")];
        site.during(|model| &mut model.faults, sleep(lasts)).await;
        traffic.lock().faults.held_up.clear();
    };
    Box::pin(status::drill(site, slowness)).await;
}

/// The smallest set-up, with only those settings that add a guard or a fence.
fn overtaking_settings(set_up: Option<SetUp>) -> Settings {
    let drawn = one_of(&[SetUp::draw(), SetUp::ClusterBucket, SetUp::ClusterDirectory]);
    let mut settings = Settings::smallest(set_up.unwrap_or(drawn));
    settings
        .features
        .extend(chance::one_in(2).then_some(Feature::Gateway));
    if chance::one_in(3) {
        return settings;
    }

    settings.are_defaults = false;
    settings.features.push(Feature::Immutable);
    // Otherwise the protection of running pushes would hide a missing guard.
    if !chance::one_in(3) {
        (settings.gc.window, settings.gc.grace) = (SHORT_WINDOW, SHORT_WINDOW);
    }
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

async fn overtaking(site: &Site, interleavings: &[Interleaving]) {
    for interleaving in interleavings {
        let overtaking = Box::pin(overtake(site, interleaving));
        if interleaving.is_fault() {
            site.during(|model| &mut model.faults, overtaking).await;
        } else {
            overtaking.await;
        }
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
