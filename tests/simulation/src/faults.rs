//! The faults that operators meet. Each ends by itself, except for a wrong clock.

use std::rc::Rc;
use std::time::Duration;

use roadstead_seeded::chance;
use roadstead_seeded::disk::Disk;
use tokio::time::{sleep, timeout};

use crate::client::{Client, Push};
use crate::cluster::Cluster;
use crate::counts::count;
use crate::image::{Repository, Tag};
use crate::operator;
use crate::settings::{SetUp, Settings, one_of};
use crate::site::Site;
use crate::storage::Storage;
use crate::storage::traffic::{Moment, StorageFaults};
use crate::world::network::{self, Route};
use crate::world::{Address, clock, host, trace};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fault {
    Crash,
    PowerCut,
    /// One machine has an empty storage at its next start, in this round
    MissingMount,
    /// Of a member. A history has one at most, so that a majority keeps the log
    LostDisk,
    Pause,
    /// A node is paused while it tags an image, and a collection removes that image
    LostLease,
    Partition,
    LossyNetwork,
    LateWrites,
    SlowStorage,
    FailingStorage,
    FullStorage,
    WrongClock,
}

/// A collection waits for a lease of 8 s, and then for 30 s until signed requests have expired.
const OUTLASTS_FENCES: Duration = Duration::from_mins(1);

/// A signed request is still valid.
const JUST_IN_TIME: Duration = Duration::from_secs(19);

impl Fault {
    pub(crate) fn is_possible(self, settings: &Settings) -> bool {
        match self {
            // With the disk of its only member, the cluster is lost.
            Self::LostDisk => settings.members > 1,
            Self::LostLease => settings.nodes > 1,
            Self::Partition => settings.set_up != SetUp::SingleDirectory,
            _ => true,
        }
    }

    /// Lasts for some seconds more than `at_least`. Without a `target`, it hits any machine.
    pub(crate) async fn happen(self, site: &Site, target: Option<Address>, at_least: Duration) {
        count(&format!("fault: {self:?}"));
        site.during(|model| &mut model.faults, self.run(site, target, at_least))
            .await;
    }

    async fn run(self, site: &Site, target: Option<Address>, at_least: Duration) {
        // A lease lasts for 8 s, and a signed request for 20.
        let lasts = at_least
            + chance::millis(one_of(&[
                50..1_500,
                1_000..7_000,
                1_000..7_000,
                7_000..14_000,
                14_000..35_000,
            ]));
        let cluster = &site.cluster;
        let node = one_of(&cluster.nodes());
        let victim = target.unwrap_or_else(|| one_of(&[node, one_of(&cluster.addresses())]));
        let announce = |what: &str| trace::event(format_args!("for {lasts:.1?}: {what}"));

        match self {
            Self::Crash => {
                announce(&format!("{victim} is killed"));
                cluster.crash(victim);
                sleep(lasts).await;
                cluster.boot(victim);
            }
            Self::PowerCut => {
                announce("all machines lose power, and return one by one");
                power_cut(cluster, lasts).await;
            }
            Self::MissingMount => {
                let lasts = lasts + Duration::from_secs(15);
                trace::event(format_args!(
                    "for {lasts:.1?}: {node} finds an empty storage if it starts"
                ));
                cluster.change(node, |machine| {
                    machine.wrong_storage =
                        Some(Storage::empty(cluster.settings.set_up.is_directory()));
                });
                sleep(lasts).await;
                cluster.change(node, |machine| machine.wrong_storage = None);
            }
            Self::LostDisk => {
                let member = Address::Member(one_of(&[1, 2, 3]));
                announce(&format!("{member} is down, and returns with an empty disk"));
                cluster.crash(member);
                cluster.change(member, |machine| machine.disk = Disk::default());
                sleep(lasts).await;
                cluster.boot(member);
            }
            Self::Pause => {
                announce(&format!("{victim} is paused"));
                host::set_paused(victim, true);
                sleep(lasts).await;
                host::set_paused(victim, false);
            }
            Self::LostLease => Box::pin(lose_lease(site, at_least)).await,
            Self::Partition => partition(cluster, victim, lasts).await,
            Self::LossyNetwork => {
                let percent = one_of(&[1, 5, 20]);
                announce(&format!(
                    "{percent} % of all messages are lost, and as many are slow"
                ));
                set_lossy(percent);
                sleep(lasts).await;
                set_lossy(0);
            }
            Self::LateWrites => {
                let percent = one_of(&[3, 10, 30]);
                announce(&format!(
                    "the storage carries out {percent} % of the writes up to 40 s late"
                ));
                trouble_storage(cluster, lasts, |faults| &mut faults.percent_late, percent).await;
            }
            Self::SlowStorage => {
                let millis = one_of(&[100, 500, 3_000]);
                announce(&format!("the storage takes up to {millis} ms longer"));
                trouble_storage(cluster, lasts, |faults| &mut faults.slower_by, millis).await;
            }
            Self::FailingStorage => {
                let percent = one_of(&[10, 50, 50, 100]);
                announce(&format!("the storage fails {percent} % of the requests"));
                trouble_storage(
                    cluster,
                    lasts,
                    |faults| &mut faults.percent_failing,
                    percent,
                )
                .await;
            }
            Self::FullStorage => {
                announce("the storage is full");
                trouble_storage(cluster, lasts, |faults| &mut faults.is_full, true).await;
            }
            Self::WrongClock => {
                let seconds: i64 = one_of(&[5, 90, 1_200, 7_200]) * one_of(&[-1, 1]);
                trace::event(format_args!(
                    "from now on, the only wrong clock is that of {victim}: {seconds:+} s"
                ));
                host::set_wrong_clock(Some((victim, seconds)));
                site.model
                    .borrow_mut()
                    .set_wrong_clock(seconds, clock::now());
            }
        }
    }
}

/// Waits for a node in the middle of a change. A fault at a random moment seldom falls between a check and its write.
pub(crate) async fn busy_node(cluster: &Cluster) -> Option<Address> {
    let moment = one_of(&[
        Moment("head", "/_manifests/tags/"),
        Moment("get", "/_manifests/revisions/"),
        Moment("put", "/_manifests/"),
        Moment("put", "docker/"),
        Moment("put", "roadstead/retention/"),
        Moment("put", "-notes-"),
        Moment("list", "docker/"),
        Moment("list", "/sha256/"),
        Moment("delete", "docker/"),
    ]);

    let mut requests = cluster.storage.traffic.lock().observe();
    loop {
        let request = requests.recv().await?;
        if moment.is(&request) && chance::one_in(2) {
            return Some(request.from);
        }
    }
}

/// Only the fences keep the node from writing a tag or link for content that has been removed meanwhile.
async fn lose_lease(site: &Site, at_least: Duration) {
    let client = Client::behind_balancer(site);
    let image = site.model.borrow_mut().new_image(Repository::App);
    let tag = Tag::new(Repository::App, &format!("late-{}", image.id.0));
    Push::new(Rc::clone(&image), Some(tag.clone()), true, 1)
        .finish(client)
        .await;
    client.delete_tag(&tag).await;

    // Either the node or its request is late.
    let lasts = at_least.max(OUTLASTS_FENCES);
    let delay = one_of(&[Duration::ZERO, JUST_IN_TIME, OUTLASTS_FENCES]);
    let moment = Moment(one_of(&["head", "put", "put"]), "/app/_manifests/");
    let stalled = site.cluster.storage.traffic.lock().stall(moment, delay);

    let pausing = async {
        let Ok(Ok(request)) = timeout(Duration::from_secs(1), stalled).await else {
            return;
        };
        let node = request.from;
        trace::event(format_args!(
            "for {lasts:.1?}: {node} is paused at {} {}",
            request.operation, request.key
        ));
        count("fault: a node is paused in a write");

        host::set_paused(node, true);
        let collecting = timeout(lasts, operator::collect(site, true, true));
        let _or_still_running = tokio::join!(collecting, sleep(lasts));
        host::set_paused(node, false);
    };
    tokio::join!(client.retag(&image, &tag), pausing);
}

async fn power_cut(cluster: &Cluster, lasts: Duration) {
    let cut = async |address| {
        cluster.crash(address);
        cluster.change(address, |machine| machine.boot_id = chance::bytes());
        sleep(one_of(&[Duration::ZERO, lasts / 8, lasts])).await;
        cluster.boot(address);
    };
    futures::future::join_all(cluster.addresses().into_iter().map(cut)).await;
}

async fn partition(cluster: &Cluster, victim: Address, lasts: Duration) {
    let members: Vec<Address> = (1..=cluster.settings.members)
        .map(Address::Member)
        .collect();
    let member = chance::pick(&members);
    let (name, others) = match (chance::within(0..4), victim, member) {
        (_, _, None) | (2, Address::Node(_), _) => ("the bucket".to_owned(), vec![Address::Bucket]),
        (0, _, Some(member)) => (member.to_string(), vec![member]),
        (1, _, _) => ("the members".to_owned(), members),
        (2, _, _) => ("the nodes".to_owned(), cluster.nodes()),
        _ => (
            "all servers".to_owned(),
            [cluster.addresses(), vec![Address::Bucket]].concat(),
        ),
    };

    let outgoing = others.iter().map(|&to| Route { from: victim, to });
    let incoming = outgoing.clone().map(Route::back);
    let (verb, routes): (_, Vec<Route>) = match chance::within(0..3) {
        0 => ("cannot send to", outgoing.collect()),
        1 => ("hears nothing from", incoming.collect()),
        _ => ("is cut off from", outgoing.chain(incoming).collect()),
    };

    trace::event(format_args!("for {lasts:.1?}: {victim} {verb} {name}"));
    cut(&routes, lasts).await;
}

pub(crate) async fn cut(routes: &[Route], lasts: Duration) {
    network::change_faults(|faults| faults.cut.extend(routes));
    sleep(lasts).await;
    network::change_faults(|faults| faults.cut.retain(|route| !routes.contains(route)));
}

fn set_lossy(percent: u64) {
    network::change_faults(|faults| {
        faults.percent_lost = percent;
        faults.percent_slow = percent;
    });
}

async fn trouble_storage<T: Default>(
    cluster: &Cluster,
    lasts: Duration,
    field: fn(&mut StorageFaults) -> &mut T,
    value: T,
) {
    *field(&mut cluster.storage.traffic.lock().faults) = value;
    sleep(lasts).await;
    *field(&mut cluster.storage.traffic.lock().faults) = T::default();
}
