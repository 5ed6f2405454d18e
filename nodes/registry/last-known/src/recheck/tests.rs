use bytes::Bytes;
use roadstead_config::Config;
use roadstead_content::Content;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::Algorithm;
use roadstead_storage_driver::MemoryDriver;
use roadstead_telemetry::metrics::LastKnownMetrics;
use roadstead_util::system_clock;

use super::*;
use crate::saver::{StartListing, StartListings};

fn no_names() -> StartListing {
    StartListing {
        names: Box::new(|| None),
        restore: Box::new(|_| {}),
    }
}

async fn keeper() -> Keeper {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let opening = Content::open(Arc::new(MemoryDriver::new()), metadata, Config::default());
    let content = Box::pin(opening).await.unwrap();
    let listings = StartListings {
        tokens: no_names(),
        short_names: no_names(),
        mirror_logins: no_names(),
    };
    Keeper::new(&content, LastKnownMetrics::default(), listings)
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

#[tokio::test]
async fn large_images_leave_room_for_the_notes_of_a_new_one() {
    let mut keeper = keeper().await;
    keeper.limits.notes = 10;
    keeper.book.set_limit(10);
    for n in 0..5 {
        let (link, image) = (tag(&format!("v{n}")), digest(&n.to_string()));
        store(&keeper, &link, &image).await;
        note(&keeper, &link, Some(&image), 2 * WINDOW, 20 * n);
        note(&keeper, &Link::Manifest(image), None, 2 * WINDOW, 20 * n);
    }
    keeper.pass().await;
    note(&keeper, &tag("new"), Some(&digest("new")), 0, 0);
    let is_served = |it| keeper.servable(&name(), &tag(it)).is_some();
    assert_eq!(["new", "v0", "v4"].map(is_served), [true, true, false]);
}
