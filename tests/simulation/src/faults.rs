//! The faults that operators meet. Each ends by itself, except for a wrong clock.

mod overtaking;

use std::time::Duration;

use roadstead_seeded::chance;
use roadstead_seeded::disk::Disk;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::counts::count;
use crate::image::{Repository, Tag};
use crate::model::EVENTS_COPIED_WITHIN;
use crate::remote;
use crate::settings::{Feature, SetUp, Settings, one_of};
use crate::site::Site;
use crate::storage::Storage;
use crate::storage::traffic::{Moment, StorageFaults};
use crate::world::network::{self, Route};
use crate::world::{Address, clock, host, scratch, trace};
pub(crate) use overtaking::{Interleaving, overtake};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fault {
    Crash,
    PowerCut,
    /// One machine has an empty storage at its next start, in this round
    MissingMount,
    /// Of a member. A history has one at most, so that a majority keeps the log
    LostDisk,
    Pause,
    /// A change is held up at a request to the storage, and others of the same tag or image overtake it
    Overtaking,
    Partition,
    LossyNetwork,
    LateWrites,
    SlowStorage,
    FailingStorage,
    FullStorage,
    WrongClock,
    /// The endpoint of webhooks answers 503
    FailingEndpoint,
    /// A node is lost with its disk, while its events wait for the endpoint
    LostNode,
    /// The remote registry is down, hangs or is cut off
    RemoteOutage,
    /// The remote registry sends blobs with other bytes
    CorruptRemote,
}

impl Fault {
    pub(crate) fn is_possible(self, settings: &Settings) -> bool {
        match self {
            // With the disk of its only member, the cluster is lost.
            Self::LostDisk => settings.members > 1,
            Self::Partition => settings.set_up != SetUp::SingleDirectory,
            Self::FailingEndpoint => settings.has(Feature::Webhooks),
            Self::LostNode => settings.has(Feature::Webhooks) && !settings.set_up.is_single(),
            Self::RemoteOutage | Self::CorruptRemote => settings.of_remote().is_some(),
            _ => true,
        }
    }

    /// Lasts for some seconds more than `at_least`. Without a `target`, it hits any machine.
    pub(crate) async fn happen(self, site: &Site, target: Option<Address>, at_least: Duration) {
        count(&format!("fault: {self:?}"));
        let running = site.during(|model| &mut model.faults, self.run(site, target, at_least));
        match &site.endpoint {
            // Only a time without faults obliges the nodes to copy their events.
            Some(endpoint) if self == Self::LostNode => {
                let losing = async {
                    remote::push_new(site, &Tag::new(Repository::App, "before-loss")).await;
                    sleep(EVENTS_COPIED_WITHIN + Duration::from_secs(1)).await;
                    running.await;
                };
                endpoint.fail_during(Box::pin(losing)).await;
            }
            _ => running.await,
        }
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
                crash(cluster, victim, lasts).await;
            }
            Self::PowerCut => {
                announce("all machines lose power, and return one by one");
                power_cut(cluster, lasts).await;
            }
            Self::MissingMount => miss_mount(cluster, node, lasts + Duration::from_secs(15)).await,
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
                pause(victim, lasts).await;
            }
            Self::Overtaking => {
                Box::pin(overtake(site, &Interleaving::draw(&cluster.settings))).await;
            }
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
                site.model.borrow_mut().was_full = true;
                let filling = trouble_storage(cluster, lasts, |faults| &mut faults.is_full, true);
                tokio::join!(filling, perhaps_restart(cluster, node));
            }
            Self::WrongClock => set_wrong_clock(site, victim),
            Self::FailingEndpoint => {
                announce("the endpoint of webhooks answers 503");
                site.endpoint
                    .as_ref()
                    .expect("a history with webhooks")
                    .fail_for(lasts)
                    .await;
            }
            Self::LostNode => {
                announce(&format!("{node} is down, and returns with an empty disk"));
                lose_queue(site, node);
                crash(cluster, node, lasts).await;
            }
            Self::RemoteOutage => fail_remote(site, lasts).await,
            Self::CorruptRemote => {
                announce("the remote registry sends blobs with other bytes");
                network::with_faults(|faults| faults.corrupting = Some(Address::Remote));
                sleep(lasts).await;
                network::with_faults(|faults| faults.corrupting = None);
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
        Moment("put", "/intents/"),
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

/// An operator's first remedy. The node then has to start on a storage that refuses its claim.
async fn perhaps_restart(cluster: &Cluster, node: Address) {
    if chance::one_in(2) {
        trace::event(format_args!("{node} is killed, and starts again at once"));
        crash(cluster, node, Duration::from_millis(50)).await;
    }
}

async fn miss_mount(cluster: &Cluster, node: Address, lasts: Duration) {
    trace::event(format_args!(
        "for {lasts:.1?}: {node} finds an empty storage if it starts"
    ));
    let empty = Storage::empty(cluster.settings.set_up.is_directory());
    cluster.change(node, |machine| machine.wrong_storage = Some(empty));
    sleep(lasts).await;
    cluster.change(node, |machine| machine.wrong_storage = None);
}

fn set_wrong_clock(site: &Site, victim: Address) {
    let seconds: i64 = one_of(&[5, 90, 1_200, 7_200]) * one_of(&[-1, 1]);
    trace::event(format_args!(
        "from now on, the only wrong clock is that of {victim}: {seconds:+} s"
    ));
    host::set_wrong_clock(Some((victim, seconds)));
    site.model
        .borrow_mut()
        .set_wrong_clock(seconds, clock::now());
}

fn lose_queue(site: &Site, node: Address) {
    let empty = scratch::new_directory();
    site.cluster
        .change(node, |machine| machine.state = Some(empty));
    site.model.borrow_mut().lost_queues.push(clock::now());
}

async fn crash(cluster: &Cluster, victim: Address, lasts: Duration) {
    cluster.crash(victim);
    sleep(lasts).await;
    cluster.boot(victim);
}

pub(crate) async fn pause(victim: Address, lasts: Duration) {
    host::set_paused(victim, true);
    sleep(lasts).await;
    host::set_paused(victim, false);
}

async fn fail_remote(site: &Site, lasts: Duration) {
    let remote = site
        .remote
        .as_ref()
        .expect("a history with a remote registry");
    let announce =
        |what: &str| trace::event(format_args!("for {lasts:.1?}: the remote registry {what}"));

    match chance::within(0..3) {
        0 => {
            announce("is killed");
            crash(&remote.cluster, Address::Remote, lasts).await;
        }
        1 => {
            announce("is paused");
            pause(Address::Remote, lasts).await;
        }
        _ => {
            announce("is cut off");
            cut(&routes_to_remote(&site.cluster), lasts).await;
        }
    }
}

/// In both directions.
pub(crate) fn routes_to_remote(cluster: &Cluster) -> Vec<Route> {
    let nodes = cluster.nodes().into_iter();
    let outgoing = nodes.map(|from| Route {
        from,
        to: Address::Remote,
    });
    outgoing.flat_map(|route| [route, route.back()]).collect()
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
    network::with_faults(|faults| faults.cut.extend(routes));
    sleep(lasts).await;
    network::with_faults(|faults| faults.cut.retain(|route| !routes.contains(route)));
}

fn set_lossy(percent: u64) {
    network::with_faults(|faults| {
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
