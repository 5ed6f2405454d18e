//! The costs that grow with the storage: many repositories, a quota over them, much garbage, and a long history.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use roadstead_journal::Journal;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_quotas::UsageCounter;
use roadstead_storage_driver::{StorePath, layout};
use serde_json::json;
use tokio::time::sleep;

use super::{DAY, SETTLING, pass, print, requests_during, until_started};
use crate::client::Client;
use crate::cluster::wait_until;
use crate::counts::Counts;
use crate::image::Repository;
use crate::operator;
use crate::settings::NodeSettings;
use crate::site::Site;
use crate::storage::traffic::StorageRequest;
use crate::world::{Address, clock};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

pub(super) async fn run(site: &Site, divisor: usize) {
    let repositories = 1000 / divisor;
    let with_quota = 300 / divisor;
    for number in 0..repositories {
        let namespace = if number < with_quota {
            Repository::Library.to_string()
        } else {
            "other".to_owned()
        };
        write_image(site, &name(&format!("{namespace}/r{number}")), Some("v1"));
    }

    collection(site, repositories).await;
    usage(site).await;
    quota(site, with_quota).await;
    much_garbage(site, 33_000 / divisor).await;
    long_history(site, 100_000 / divisor).await;
}

fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}

/// As another registry would, and without a request.
fn write(site: &Site, path: &StorePath, content: impl Into<Bytes>) {
    site.cluster
        .storage
        .bucket()
        .lock()
        .write(path.relative(), content.into());
}

fn write_blob(site: &Site, content: String, link: impl FnOnce(&Digest) -> StorePath) -> Digest {
    let digest = Digest::of(Algorithm::Sha256, content.as_bytes());
    write(site, &layout::blob_data(&digest), content);
    write(site, &link(&digest), digest.to_string());
    digest
}

fn write_image(site: &Site, name: &Name, tag: Option<&str>) {
    let [config, layers @ ..] = [0, 1, 2, 3].map(|part| {
        let content = format!("{name} {tag:?} {part}");
        let size = content.len();
        let digest = write_blob(site, content, |digest| layout::layer_link(name, digest));
        json!({"mediaType": "application/octet-stream", "digest": digest, "size": size})
    });
    let manifest =
        json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
    let digest = write_blob(site, manifest.to_string(), |digest| {
        layout::revision_link(name, digest)
    });

    if let Some(tag) = tag {
        let tag = tag.parse().expect("a valid tag");
        write(site, &layout::tag_current(name, &tag), digest.to_string());
        write(
            site,
            &layout::tag_index(name, &tag, &digest),
            digest.to_string(),
        );
    }
}

fn blobs(site: &Site) -> usize {
    site.cluster
        .storage
        .keys_below(layout::blobs().relative())
        .len()
}

async fn collection(site: &Site, repositories: usize) {
    let needed = blobs(site);
    write_image(site, &name("other/garbage"), None);
    pass(DAY / 2).await;

    let requests = requests_during(site, operator::collect(site, true, true)).await;
    assert_eq!(blobs(site), needed, "only the untagged image is gone");
    let listings = requests
        .iter()
        .filter(|request| request.operation == "list" && request.key.starts_with("docker/"));
    print(
        listings.count(),
        &format!("listings to collect one image among {repositories} repositories"),
    );
    sleep(SETTLING).await;
}

async fn usage(site: &Site) {
    let config = site.cluster.config();
    let store = site.cluster.storage.connect();
    let counting = async {
        let counter = UsageCounter::of_one_listing(store)
            .await
            .expect("a listing");
        counter.count().await.expect("the sizes");
        counter.count_quotas(&config).await.expect("the quotas");
        counter.count_untagged(&config).await.expect("the holds");
    };

    let requests = requests_during(site, Box::pin(counting)).await;
    print(
        requests
            .iter()
            .filter(|request| request.from == Address::Client)
            .count(),
        "requests of `usage` there",
    );
}

async fn quota(site: &Site, repositories: usize) {
    let node = site.cluster.add_node(NodeSettings::default());
    let own =
        |requests: Vec<StorageRequest>| requests.into_iter().filter(|request| request.from == node);

    let requests = own(requests_during(site, until_started(site)).await);
    let counting = requests
        .filter(|request| request.key.starts_with("docker/") || request.key.contains("quotas"));
    print(
        counting.count(),
        &format!("requests of a new node for a quota of {repositories} repositories"),
    );

    let path = format!("/v2/{}/r0/blobs/uploads/", Repository::Library);
    for meaning in [
        "requests for its first refusal, with the advice",
        "requests for a further refusal",
    ] {
        let refusing = async {
            assert_eq!(
                Client::of_node(site, node)
                    .status_of(Method::POST, &path)
                    .await,
                403
            );
        };
        print(own(requests_during(site, refusing).await).count(), meaning);
    }
    site.cluster.remove(node).await;
}

async fn much_garbage(site: &Site, garbage: usize) {
    let has_list = || site.cluster.storage.has(layout::own::CONDEMNED.relative());
    let print_bytes = |meaning: &str| {
        let counts = Counts::take();
        let bytes = ["Propose", "Collection"]
            .map(|method| counts.sum(&format!("members: Metadata/{method}")).bytes);
        print(bytes.iter().sum::<u64>(), meaning);
    };

    let needed = blobs(site);
    for number in 0..garbage {
        let name = name(&format!("other/garbage{}", number % 100));
        write_blob(site, number.to_string(), |digest| {
            layout::layer_link(&name, digest)
        });
    }

    Counts::take();
    pass(DAY + SETTLING).await;
    assert!(
        wait_until(Duration::from_mins(5), has_list).await,
        "no scheduled collection begins"
    );
    sleep(SETTLING).await;
    print_bytes(&format!(
        "bytes between nodes and members to condemn {garbage} layers"
    ));

    pass(DAY).await;
    assert!(
        wait_until(Duration::from_mins(30), || !has_list()).await,
        "the collection does not end"
    );
    print_bytes("bytes between them to remove those");
    print(
        needed + garbage - blobs(site),
        "blobs that this one run has freed",
    );
}

/// Each tag has moved a hundred times. The segment is one of 1.1.0, which the daily cleanup rewrites.
async fn long_history(site: &Site, entries: usize) {
    let name = name("other/busy");
    let digest = |number: usize| Digest::of(Algorithm::Sha256, &number.to_be_bytes());
    let first = Timestamp::from(clock::date()).minus(10 * DAY).0;
    let lines = (0..entries).map(|number| {
        let at = first + number as u64;
        let tag = format!("t{}", number / 100);
        json!({"reference": tag, "began": at, "at": at, "serial": 0, "cause": "push", "old": digest(number), "new": digest(number + 1)}).to_string() + "\n"
    });
    let hash = Digest::of(Algorithm::Sha256, name.as_str().as_bytes());
    let segment = layout::own::JOURNAL.join(&format!("{}/{first:016}-0-{entries}", hash.hex()));
    write(
        site,
        &segment.expect("a valid path"),
        lines.collect::<String>(),
    );
    pass(DAY).await;

    let journal = Journal::new(site.cluster.storage.connect());
    Counts::take();
    assert!(journal.present_tags(&name).await.entries.len() >= entries / 100);
    print(
        Counts::take().sum("bucket: history").bytes,
        &format!("bytes of history for a repository's page, beside {entries} entries"),
    );
    assert_eq!(
        journal
            .read(&name, None)
            .await
            .expect("the history")
            .entries
            .len(),
        entries
    );
}
