//! The costs for which a client waits: sequential round trips to the bucket, and Raft entries.

use std::ops::Range;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use tokio::time::sleep;

use super::{DAY, SETTLING, print, requests_during, until_started};
use crate::client::Client;
use crate::image::{Image, ImageId};
use crate::settings::Settings;
use crate::site::Site;
use crate::status;
use crate::storage::traffic::StorageRequest;
use crate::world::{Address, clock};

/// Far above the delays of the network and of Raft, so that requests which are sent side by side overlap.
const LATENCY: Duration = Duration::from_millis(200);

/// After this time, a node reads a tag from the bucket again.
const TAGS_EXPIRE: Duration = Duration::from_secs(1);

/// The node that gets all requests.
const NODE: Address = Address::Node(1);

/// Concurrent proposals share a Raft entry by chance, so the mean of ten pushes varies by a whole entry from seed to seed.
const PUSHES: u8 = 30;
const PULLS: usize = 5;

/// The records below `roadstead/` that nodes poll or save on timers. The benchmark has the same lists.
const PERIODIC: &[&str] = &[
    "checks",
    "cluster",
    "cold-start",
    "collect/",
    "cut-off",
    "joins",
    "nodes",
    "questions",
    "recovery",
    "replication/log",
    "retention/copy",
    "retention/nodes",
    "retention/pulls",
    "retention/witness",
    "schedule",
    "server",
    "store",
];

/// A push writes these records. Their compaction lists, reads and deletes them.
const HISTORY: &[&str] = &["intents", "journal", "replication/notes"];

/// Prints a line for each figure.
pub(crate) async fn run(nodes: u16) {
    let site = Site::start(settings(nodes));
    set_undo(&site, false);
    until_started(&site).await;
    site.cluster.storage.traffic.lock().latency = LATENCY;

    Box::pin(pushes(&site)).await;
    Box::pin(tag_moves(&site, 100..105, "a tag move")).await;
    Box::pin(pulls(&site)).await;

    set_undo(&site, true);
    restart(&site, &site.cluster.nodes()).await;
    Box::pin(tag_moves(&site, 200..205, "a tag move with undo")).await;
}

fn settings(nodes: u16) -> Settings {
    let mut settings = super::settings(nodes);
    settings.gc.interval = None;
    settings.retention = None;
    settings.quota = None;
    settings.undo = Some(DAY);
    settings
}

/// Takes effect at the next start of each node.
fn set_undo(site: &Site, has_undo: bool) {
    for node in site.cluster.nodes() {
        site.cluster.change(node, |machine| {
            machine.node_settings.is_rolled_back = !has_undo;
        });
    }
}

/// The bucket has no latency meanwhile, so that the work of the start ends before the next count.
async fn restart(site: &Site, nodes: &[Address]) {
    let cluster = &site.cluster;
    cluster.storage.traffic.lock().latency = Duration::ZERO;

    join_all(nodes.iter().map(|node| cluster.stop(*node))).await;
    for node in nodes {
        cluster.boot(*node);
    }
    until_started(site).await;

    cluster.storage.traffic.lock().latency = LATENCY;
}

fn numbered_image(number: usize) -> Image {
    Image::with_layers(ImageId(number), 3, 20_000)
}

async fn pushes(site: &Site) {
    let client = Client::of_node(site, NODE);
    let mut samples = Samples::default();
    let before = last_raft_entry(site).await;

    for number in 0..usize::from(PUSHES) {
        let image = numbered_image(number);
        let tag = format!("v{number}");
        samples
            .measure(site, Box::pin(client.docker_push(&image, &tag)))
            .await;
    }
    samples.print_medians("a push");

    // Entries that a node proposes after its answer count, too.
    sleep(SETTLING).await;
    let entries = u32::try_from(last_raft_entry(site).await - before).expect("a few entries");
    print(
        f64::from(entries) / f64::from(PUSHES),
        "Raft entries of a push",
    );
}

async fn last_raft_entry(site: &Site) -> u64 {
    let metadata = status::connect_to_members(site);
    let members = Box::pin(metadata.status()).await;
    let indexes = members
        .into_iter()
        .filter_map(|(_, answer)| answer.ok()?.last_log);
    indexes.max().expect("a member answers")
}

/// Pulls the first image of [`pushes`].
async fn pulls(site: &Site) {
    let client = Client::of_node(site, NODE);
    let image = numbered_image(0);
    let mut cold = Samples::default();
    let mut warm = Samples::default();

    for _ in 0..PULLS {
        restart(site, &[NODE]).await;
        cold.measure(site, Box::pin(client.docker_pull(&image, "v0")))
            .await;

        sleep(TAGS_EXPIRE).await;
        warm.measure(site, Box::pin(client.docker_pull(&image, "v0")))
            .await;
    }
    cold.print_medians("a cold pull");
    warm.print_medians("a warm pull");
}

/// Stores the images with these numbers, and later moves one tag to each in turn.
async fn tag_moves(site: &Site, numbers: Range<usize>, operation: &str) {
    let client = Client::of_node(site, NODE);
    let images: Vec<Image> = numbers.map(numbered_image).collect();
    for image in &images {
        Box::pin(client.docker_push(image, &image.id.to_string())).await;
    }
    client.docker_tag(&numbered_image(0), "latest").await;
    sleep(SETTLING).await;

    let mut samples = Samples::default();
    for image in &images {
        samples
            .measure(site, Box::pin(client.docker_tag(image, "latest")))
            .await;
        sleep(TAGS_EXPIRE).await;
    }
    samples.print_medians(operation);
}

/// The counts of each repetition of one operation.
#[derive(Default)]
struct Samples {
    round_trips: Vec<usize>,
    requests: Vec<usize>,
}

impl Samples {
    async fn measure(&mut self, site: &Site, operation: LocalBoxFuture<'_, ()>) {
        // A request that ends earlier was sent before the operation.
        let earliest = clock::now() + LATENCY;
        let mut requests = requests_during(site, operation).await;
        requests.retain(|request| request.at >= earliest && !is_periodic(request));

        self.round_trips.push(longest_chain(&requests));
        self.requests.push(requests.len());
    }

    /// A median ignores the repetition that has met a job of the leader.
    fn print_medians(self, operation: &str) {
        print(
            median(self.round_trips),
            &format!("round trips of {operation}"),
        );
        print(median(self.requests), &format!("requests of {operation}"));
    }
}

fn median(mut counts: Vec<usize>) -> usize {
    counts.sort_unstable();
    counts[counts.len() / 2]
}

fn is_periodic(request: &StorageRequest) -> bool {
    let Some(record) = request.key.strip_prefix("roadstead/") else {
        return false;
    };

    let is_among = |prefixes: &[&str]| prefixes.iter().any(|prefix| record.starts_with(*prefix));
    let is_compaction = is_among(HISTORY) && request.operation != "put";
    // Staged bytes are removed after the answer to their upload.
    let is_cleanup = record.starts_with("uploads/") && request.operation == "delete";
    is_among(PERIODIC) || is_compaction || is_cleanup
}

/// The most requests of which no two overlap. They are in the order of their ends, and each has taken [`LATENCY`].
fn longest_chain(requests: &[StorageRequest]) -> usize {
    let mut length = 0;
    let mut end_of_chain = Duration::ZERO;
    for request in requests {
        if request.at >= end_of_chain + LATENCY {
            length += 1;
            end_of_chain = request.at;
        }
    }
    length
}
