//! The cost of referrers after a push to a large repository.

use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_config::Config;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::Reference;
use roadstead_storage_driver::{FileStore as _, MemoryDriver, MeteredDriver, Put};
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
