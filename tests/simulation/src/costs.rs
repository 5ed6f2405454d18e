//! Counts what the background work of a healthy cluster costs, at any number of nodes.

mod large_store;
pub(crate) mod round_trips;

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use http::Method;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::{HoldPeriod, ManifestKey, ManifestUse, PullTimes};
use serde_json::json;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::wait_until;
use crate::counts::Counts;
use crate::image::INDEX;
use crate::settings::{Gc, Retention, SetUp, Settings};
use crate::site::Site;
use crate::status;
use crate::storage::traffic::StorageRequest;
use crate::world::{self, Address, clock, network};

const DAY: Duration = Duration::from_hours(24);

/// Enough for the work that a request or a skip has made due.
const SETTLING: Duration = Duration::from_secs(10);

/// The leader compacts within this time, even if it has had no request itself.
const COMPACTED_WITHIN: Duration = Duration::from_mins(10);

const REPOSITORIES: usize = 60;
const PULLS: usize = 270;
const RECORDED_PULLS: usize = 20_000;

/// Prints a line for each figure.
pub(crate) async fn run(nodes: u16, is_small: bool) {
    let site = Site::start(settings(nodes));
    until_started(&site).await;

    history(&site).await;
    pulls(&site).await;
    idle(&site).await;
    deletion(&site).await;
    short_lives(&site).await;
    large_store::run(&site, if is_small { 10 } else { 1 }).await;
}

fn settings(nodes: u16) -> Settings {
    Settings {
        set_up: SetUp::ClusterBucket,
        features: Vec::new(),
        is_remote: false,
        are_defaults: false,
        members: 3,
        nodes,
        has_read_only_node: false,
        pace: DAY,
        gc: Gc {
            interval: Some(DAY),
            grace: DAY,
            window: DAY,
            untagged: false,
        },
        undo: None,
        retention: Some(Retention {
            newest: 1,
            pulled_within: Some(DAY),
            undo: DAY,
            in_use: DAY,
        }),
        quota: Some(1000),
        purge_interval: DAY,
        caches_descriptors: true,
    }
}

async fn requests_during<T>(site: &Site, work: impl Future<Output = T>) -> Vec<StorageRequest> {
    let mut observed = site.cluster.storage.traffic.lock().observe();
    work.await;
    std::iter::from_fn(|| observed.try_recv().ok()).collect()
}

fn print(figure: impl std::fmt::Display, meaning: &str) {
    println!("{figure:>10}  {meaning}");
}

async fn until_started(site: &Site) {
    let all_listen = || site.cluster.nodes().into_iter().all(network::is_listening);
    assert!(
        wait_until(Duration::from_mins(2), all_listen).await,
        "some nodes do not start"
    );
    sleep(SETTLING).await;
}

async fn pass(time: Duration) {
    world::skip(time).await;
    sleep(SETTLING).await;
}

fn index() -> Bytes {
    json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": []})
        .to_string()
        .into()
}

fn tag_in(repository: usize) -> String {
    format!("/v2/r{repository}/manifests/v1")
}

async fn history(site: &Site) {
    // The first runs of the jobs are not counted.
    pass(Duration::from_mins(1)).await;
    Counts::take();

    let client = Client::behind_balancer(site);
    let push = async |repository| {
        client
            .unchecked(Method::PUT, &tag_in(repository), index())
            .await;
    };
    join_all((0..REPOSITORIES).map(push)).await;
    pass(COMPACTED_WITHIN).await;

    let segments = site.cluster.storage.keys_below("roadstead/journal/").len();
    assert_eq!(segments, REPOSITORIES, "each repository has one segment");
    print(
        Counts::take().sum("bucket: history").times,
        "requests for the history of 60 pushes",
    );
}

async fn pulls(site: &Site) {
    let store = site.cluster.storage.connect_to_bucket(Address::Client);
    let load = async || {
        PullTimes::load(&store, HoldPeriod::Written(DAY))
            .await
            .expect("the pulls")
    };

    let now = Timestamp::from(clock::date());
    let name = "earlier".parse().expect("a valid name");
    let mut times = load().await;
    times.add((0..RECORDED_PULLS).map(|number| {
        let digest = Digest::of(Algorithm::Sha256, &number.to_be_bytes());
        (ManifestKey::of(&name, &digest), ManifestUse::pulled_at(now))
    }));
    times.save(&store, now).await.expect("a healthy bucket");
    Counts::take();

    let client = Client::behind_balancer(site);
    for pull in 0..PULLS {
        client
            .unchecked(Method::GET, &tag_in(pull % REPOSITORIES), Bytes::new())
            .await;
    }
    sleep(Duration::from_secs(2)).await;
    print(
        Counts::take().sum("bucket: pulls").bytes,
        "bytes to record 270 pulls beside 20,000 others",
    );
    assert_eq!(
        load().await.manifests(),
        RECORDED_PULLS + REPOSITORIES,
        "two seconds after the last pull"
    );

    Counts::take();
    pass(COMPACTED_WITHIN).await;
    print(
        Counts::take().sum("bucket: pulls").bytes,
        "bytes of the leader's merge",
    );
}

async fn idle(site: &Site) {
    Counts::take();
    sleep(Duration::from_mins(2)).await;

    let counts = Counts::take();
    let nodes = u64::from(site.cluster.settings.nodes);
    let at_members = counts.sum("members: Metadata");
    let of_status = counts.sum("members: Cluster");
    print(
        counts.sum("bucket").times / 2,
        "requests to the bucket in an idle minute",
    );
    print(
        (at_members.times + of_status.times) / (2 * nodes),
        "calls to the members in an idle minute, for each node",
    );
    print(
        (at_members.bytes + of_status.bytes) / (2 * nodes),
        "bytes of those calls, for each node",
    );

    let requests = requests_during(site, status::ask(site)).await;
    print(
        requests
            .iter()
            .filter(|request| request.from == Address::Client)
            .count(),
        "requests of `status` to the bucket",
    );
}

async fn deletion(site: &Site) {
    let digest = Digest::of(Algorithm::Sha256, &index());
    let path = format!("/v2/r0/manifests/{digest}");

    Counts::take();
    Client::behind_balancer(site)
        .unchecked(Method::DELETE, &path, Bytes::new())
        .await;
    sleep(Duration::from_millis(20)).await;

    // Other kinds of calls in this time are routine. So are the polls for tags, unless a relayed tag has ended them early.
    let counts = Counts::take();
    let count_of = |method: &&str| counts.sum(&format!("members: Metadata/{method}"));
    let mut methods = vec!["Propose", "Invalidations", "DropTags"];
    if count_of(&"DropTags").times > 0 {
        methods.push("PollTags");
    }
    let calls: Vec<_> = methods.iter().map(count_of).collect();
    let bytes: u64 = calls.iter().map(|count| count.bytes).sum();

    print(
        calls.iter().map(|count| count.times).sum::<u64>(),
        "calls to the members for a deletion",
    );
    for (method, count) in methods.iter().zip(&calls) {
        print(count.times, &format!("of them {method}"));
    }
    print(
        bytes / u64::from(site.cluster.settings.nodes),
        "bytes of that deletion, for each node",
    );
}

/// The interval is a day, and the first collection is due within an hour.
async fn short_lives(site: &Site) {
    let cluster = &site.cluster;
    let mut collections = 0;
    for _life in 0..6 {
        join_all(cluster.nodes().into_iter().map(|node| cluster.stop(node))).await;
        for node in cluster.nodes() {
            cluster.boot(node);
        }
        until_started(site).await;

        Counts::take();
        pass(Duration::from_mins(30)).await;
        collections += Counts::take().sum("bucket: blobs: list").times.min(1);
    }
    print(
        collections,
        "collections in three hours, if no node lives for more than half an hour",
    );
}
