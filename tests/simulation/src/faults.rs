//! The faults that operators meet. Each ends by itself, except for a wrong clock.

use std::time::Duration;

use roadstead_seeded::chance;
use roadstead_seeded::disk::Disk;
use tokio::time::sleep;

use crate::bucket::{BucketFaults, SharedBucket};
use crate::cluster::Cluster;
use crate::counts::count;
use crate::settings::one_of;
use crate::site::Site;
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
    Partition,
    LossyNetwork,
    LateWrites,
    SlowBucket,
    FailingBucket,
    FullBucket,
    WrongClock,
}

impl Fault {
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
                    machine.wrong_bucket = Some(SharedBucket::default());
                });
                sleep(lasts).await;
                cluster.change(node, |machine| machine.wrong_bucket = None);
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
                    "the bucket carries out {percent} % of the writes up to 40 s late"
                ));
                trouble_bucket(cluster, lasts, |faults| &mut faults.percent_late, percent).await;
            }
            Self::SlowBucket => {
                let millis = one_of(&[100, 500, 3_000]);
                announce(&format!("the bucket takes up to {millis} ms longer"));
                trouble_bucket(cluster, lasts, |faults| &mut faults.slower_by, millis).await;
            }
            Self::FailingBucket => {
                let percent = one_of(&[10, 50, 50, 100]);
                announce(&format!("the bucket fails {percent} % of the requests"));
                trouble_bucket(
                    cluster,
                    lasts,
                    |faults| &mut faults.percent_failing,
                    percent,
                )
                .await;
            }
            Self::FullBucket => {
                announce("the bucket is full");
                trouble_bucket(cluster, lasts, |faults| &mut faults.is_full, true).await;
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
    let (operation, part_of_key) = one_of(&[
        ("head", "/_manifests/tags/"),
        ("get", "/_manifests/revisions/"),
        ("put", "/_manifests/"),
        ("put", "docker/"),
        ("put", "roadstead/retention/"),
        ("put", "-notes-"),
        ("list", "docker/"),
        ("list", "/sha256/"),
        ("delete", "docker/"),
    ]);

    let mut requests = cluster.bucket.lock().observe();
    loop {
        let request = requests.recv().await?;
        if matches!(request.from, Address::Node(_))
            && request.operation == operation
            && request.key.contains(part_of_key)
            && chance::one_in(2)
        {
            return Some(request.from);
        }
    }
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
    let member = one_of(&members);
    let (name, others) = match (chance::within(0..4), victim) {
        (0, _) => (member.to_string(), vec![member]),
        (1, _) => ("the members".to_owned(), members),
        (2, Address::Node(_)) => ("the bucket".to_owned(), vec![Address::Bucket]),
        (2, _) => ("the nodes".to_owned(), cluster.nodes()),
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
    network::change_faults(|faults| faults.cut.extend(&routes));
    sleep(lasts).await;
    network::change_faults(|faults| faults.cut.retain(|route| !routes.contains(route)));
}

fn set_lossy(percent: u64) {
    network::change_faults(|faults| {
        faults.percent_lost = percent;
        faults.percent_slow = percent;
    });
}

async fn trouble_bucket<T: Default>(
    cluster: &Cluster,
    lasts: Duration,
    field: fn(&mut BucketFaults) -> &mut T,
    value: T,
) {
    *field(&mut cluster.bucket.lock().faults) = value;
    sleep(lasts).await;
    *field(&mut cluster.bucket.lock().faults) = T::default();
}
