//! The cost of referrers after a push to a large repository.

use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_config::Config;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Reference};
use roadstead_storage_driver::{FileStore as _, MemoryDriver, MeteredDriver, Put, layout};
use roadstead_util::system_clock;

use super::*;
use crate::content::Content;
use crate::manifests::push::ManifestPush;

fn index(text: &str, subject: &Digest) -> String {
    format!(
        r#"{{"schemaVersion":2,"manifests":[],"annotations":{{"text":"{text}"}},"subject":{{"digest":"{subject}","size":1}}}}"#
    )
}

async fn store(store: &MemoryDriver, name: &Name, index: String) {
    let digest = Digest::of(Algorithm::Sha256, index.as_bytes());
    let link = Put {
        path: layout::revision_link(name, &digest),
        content: digest.to_string().into(),
    };
    let data = Put {
        path: layout::blob_data(&digest),
        content: index.into(),
    };
    store.put(vec![data, link]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_large_repository_is_not_listed_again_for_each_push() {
    let (memory, name) = (MemoryDriver::new(), "large".parse::<Name>().unwrap());
    let [one, other] = [b"one", b"two"].map(|it| Digest::of(Algorithm::Sha256, it));
    for n in 0..=10_000 {
        store(&memory, &name, index(&n.to_string(), &other)).await;
    }
    store(&memory, &name, index("before", &one)).await;
    let listings = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&listings);
    let meter = Arc::new(move |_driver, action, _took| {
        counted.fetch_add(usize::from(action == "List"), Ordering::Relaxed);
    });
    let driver = Arc::new(MeteredDriver::new(Arc::new(memory), meter));
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let registry = Content::open(driver, metadata, Config::default());
    let registry = registry.await.unwrap();
    let referrers = async || {
        let query = ReferrersQuery {
            subject: &one,
            artifact_type: None,
            last: None,
            limit: 100,
        };
        registry
            .referrers
            .list(&name, query)
            .await
            .unwrap()
            .items
            .len()
    };
    assert_eq!(referrers().await, 1);
    let first = listings.load(Ordering::Relaxed);
    assert!(first > 0);
    let latest = Reference::Tag("latest".parse().unwrap());
    for n in 2..5 {
        let push = ManifestPush {
            name: &name,
            reference: &latest,
            tags: Vec::new(),
            content_type: None,
            bytes: index(&format!("after {n}"), &one).into(),
        };
        registry.manifests.push(push).await.unwrap();
        assert_eq!(referrers().await, n);
    }
    assert_eq!(listings.load(Ordering::Relaxed), first);
}

#[test]
fn the_records_keep_their_format() {
    // The first format has indexes among `others`, so a search replaces it.
    let first = include_str!("../../tests/golden/searched-1.json");
    serde_json::from_str::<records::SavedSearch>(first).unwrap_err();
    // The second has no checksum.
    let second = include_str!("../../tests/golden/searched-2.json");
    serde_json::from_str::<records::SavedSearch>(second).unwrap_err();
    let golden = include_str!("../../tests/golden/searched-3.json");
    let saved: records::SavedSearch = serde_json::from_str(golden).unwrap();
    assert!(saved.is_intact());
    assert_eq!(serde_json::to_string(&saved).unwrap(), golden.trim_end());
    let (referrer, (subject, _)) = &saved.outlines[0];
    let subject = subject.as_ref().unwrap();
    let entry = records::entry(&"team/app".parse().unwrap(), subject, referrer).unwrap();
    let [a, b] = ["a", "b"].map(|it| it.repeat(64));
    let path = format!("/roadstead/referrers/teamSapp/sha256-{a}/sha256-{b}");
    assert_eq!(entry.path.as_str(), path);
}

#[tokio::test]
async fn only_the_entries_of_deleted_referrers_are_removed() {
    let (memory, name) = (MemoryDriver::new(), "team/app".parse::<Name>().unwrap());
    let [subject, deleted] = [b"one", b"two"].map(|it| Digest::of(Algorithm::Sha256, it));
    let kept = Digest::of(Algorithm::Sha256, index("kept", &subject).as_bytes());
    store(&memory, &name, index("kept", &subject)).await;
    let entries = [&kept, &deleted].map(|it| records::entry(&name, &subject, it).unwrap());
    memory.put(entries.into()).await.unwrap();
    records::remove_unused(&memory).await.unwrap();
    // As if it was pushed again after a request had missed its link.
    records::remove_entry(&memory, &name, &subject, &kept)
        .await
        .unwrap();
    let left = records::entries(&memory, &name, &subject).await.unwrap();
    assert_eq!(left, BTreeSet::from([kept]));
}
