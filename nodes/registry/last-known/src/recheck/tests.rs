use bytes::Bytes;
use roadstead_config::Config;
use roadstead_content::Content;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::Algorithm;
use roadstead_storage_driver::MemoryDriver;
use roadstead_telemetry::metrics::LastKnownMetrics;
use roadstead_util::system_clock;

use super::*;
use crate::saver::TokenListing;

#[derive(Debug)]
struct NoTokens;

impl TokenListing for NoTokens {
    fn names(&self) -> Option<Vec<String>> {
        None
    }

    fn restore(&self, _names: &[String]) {}
}

async fn keeper() -> Keeper {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let opening = Content::open(Arc::new(MemoryDriver::new()), metadata, Config::default());
    let content = Box::pin(opening).await.unwrap();
    Keeper::new(&content, LastKnownMetrics::default(), Box::new(NoTokens))
}

fn name() -> Name {
    "app".parse().unwrap()
}

fn tag(name: &str) -> Link {
    Link::Tag(name.parse().unwrap())
}

fn digest(of: &str) -> Digest {
    Digest::of(Algorithm::Sha256, of.as_bytes())
}

async fn store(keeper: &Keeper, link: &Link, target: &Digest) {
    let (path, content) = (link.path(&name()).unwrap(), Bytes::from(target.to_string()));
    let written = keeper.backend().store.put_one(&path, content).await;
    written.unwrap();
}

/// Notes a link that was confirmed and used so many seconds ago.
fn note(keeper: &Keeper, link: &Link, target: Option<&Digest>, confirmed: u64, used: u64) {
    let found = Finding {
        name: &name(),
        link,
        target,
        used: keeper.now() - used,
    };
    keeper.confirm(keeper.book.stamp(keeper.now() - confirmed), found);
}

#[tokio::test]
async fn a_pass_confirms_used_images_by_their_tags_and_drops_the_others() {
    let (keeper, image, newer) = (keeper().await, digest("image"), digest("newer"));
    let (manifest, old) = (Link::Manifest(image.clone()), 2 * WINDOW);
    for (name, target) in [("used", &image), ("moved", &newer), ("unused", &image)] {
        store(&keeper, &tag(name), target).await;
    }
    for name in ["used", "moved", "removed"] {
        note(&keeper, &tag(name), Some(&image), old, old);
    }
    note(
        &keeper,
        &tag("unused"),
        Some(&image),
        old,
        2 * keeper.limits.unused,
    );
    // The store lacks this link, so only the tag can confirm it.
    note(&keeper, &manifest, None, old, old);
    assert_eq!(keeper.servable(&name(), &tag("used")), None);

    keeper.pass().await;
    let target = |link: &Link| keeper.servable(&name(), link).map(|note| note.target);
    assert_eq!(target(&tag("used")), Some(Some(image)));
    assert_eq!(target(&tag("moved")), Some(Some(newer)));
    assert_eq!(target(&manifest), Some(None));
    assert_eq!(keeper.book.count(), 3);
}

#[tokio::test]
async fn only_the_most_recently_used_images_are_rechecked() {
    let (keeper, image) = (keeper().await, digest("image"));
    let most = keeper.limits.images as u64;
    for n in 0..most + 20 {
        let link = tag(&format!("v{n}"));
        store(&keeper, &link, &image).await;
        note(&keeper, &link, Some(&image), 2 * WINDOW, 20 * n);
    }
    keeper.pass().await;
    let is_served = |n: u64| keeper.servable(&name(), &tag(&format!("v{n}"))).is_some();
    assert!((0..most).all(is_served));
    assert_eq!(keeper.book.count(), keeper.limits.images);
}
