use std::sync::Arc;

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

async fn state() -> LastKnownState {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let opening = Content::open(Arc::new(MemoryDriver::new()), metadata, Config::default());
    let content = Box::pin(opening).await.unwrap();
    let listings = StartListings {
        tokens: no_names(),
        short_names: no_names(),
        mirror_logins: no_names(),
    };
    LastKnownState::new(&content, LastKnownMetrics::default(), listings)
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

async fn store(state: &LastKnownState, link: &Link, target: &Digest) {
    let (path, content) = (link.path(&name()).unwrap(), Bytes::from(target.to_string()));
    let written = state.backend().store.put_one(&path, content).await;
    written.unwrap();
}

/// Records a link that was confirmed and used so many seconds ago.
fn remember(
    state: &LastKnownState,
    link: &Link,
    target: Option<&Digest>,
    confirmed: u64,
    used: u64,
) {
    let found = Finding {
        name: &name(),
        link,
        target,
        used: state.now() - used,
    };
    state.confirm(state.table.stamp(state.now() - confirmed), found);
}

#[tokio::test]
async fn a_pass_confirms_used_images_by_their_tags_and_drops_the_others() {
    let (state, image, newer) = (state().await, digest("image"), digest("newer"));
    let (manifest, old) = (Link::Manifest(image.clone()), 2 * WINDOW);
    for (name, target) in [("used", &image), ("moved", &newer), ("unused", &image)] {
        store(&state, &tag(name), target).await;
    }
    for name in ["used", "moved", "removed"] {
        remember(&state, &tag(name), Some(&image), old, old);
    }
    remember(
        &state,
        &tag("unused"),
        Some(&image),
        old,
        2 * state.limits.unused,
    );
    // The store lacks this link, so only the tag can confirm it.
    remember(&state, &manifest, None, old, old);
    assert_eq!(state.servable(&name(), &tag("used")), None);

    state.pass().await;
    let target = |link: &Link| state.servable(&name(), link).map(|it| it.target);
    assert_eq!(target(&tag("used")), Some(Some(image)));
    assert_eq!(target(&tag("moved")), Some(Some(newer)));
    assert_eq!(target(&manifest), Some(None));
    assert_eq!(state.table.count(), 3);
}

#[tokio::test]
async fn only_the_most_recently_used_images_are_rechecked() {
    let (state, image) = (state().await, digest("image"));
    let most = state.limits.images as u64;
    for n in 0..most + 20 {
        let link = tag(&format!("v{n}"));
        store(&state, &link, &image).await;
        remember(&state, &link, Some(&image), 2 * WINDOW, 20 * n);
    }
    state.pass().await;
    let is_served = |n: u64| state.servable(&name(), &tag(&format!("v{n}"))).is_some();
    assert!((0..most).all(is_served));
    assert_eq!(state.table.count(), state.limits.images);
}

#[tokio::test]
async fn large_images_leave_room_for_the_links_of_a_new_one() {
    let mut state = state().await;
    state.limits.entries = 10;
    state.table.set_limit(10);
    for n in 0..5 {
        let (link, image) = (tag(&format!("v{n}")), digest(&n.to_string()));
        store(&state, &link, &image).await;
        remember(&state, &link, Some(&image), 2 * WINDOW, 20 * n);
        remember(&state, &Link::Manifest(image), None, 2 * WINDOW, 20 * n);
    }
    state.pass().await;
    remember(&state, &tag("new"), Some(&digest("new")), 0, 0);
    let is_served = |it| state.servable(&name(), &tag(it)).is_some();
    assert_eq!(["new", "v0", "v4"].map(is_served), [true, true, false]);
}

#[tokio::test]
async fn only_the_most_used_pinned_tags_and_outdated_ones_are_looked_up() {
    let (mut state, image) = (state().await, digest("image"));
    state.pinned = crate::pins::PinnedRepositories::new(&["app".to_owned()]);
    // The store has none of them, so a lookup removes the entry.
    for n in 0..PINNED_TAGS {
        remember(&state, &tag(&format!("v{n}")), Some(&image), DUE, 0);
    }
    remember(&state, &tag("unused"), Some(&image), DUE, WINDOW);
    remember(&state, &tag("outdated"), Some(&image), 2 * WINDOW, WINDOW);
    remember(&state, &Link::Public, None, DUE, WINDOW);
    state.pass().await;
    let renewed = state.servable(&name(), &tag("unused")).unwrap();
    assert_eq!(
        (renewed.confirmed, state.table.count()),
        (state.last_worked(), 1)
    );
}

#[tokio::test]
async fn an_entry_from_before_the_clock_was_set_back_is_not_served() {
    let (state, link) = (state().await, Link::Manifest(digest("image")));
    let stamp = state.table.stamp(state.now() + 2 * WINDOW);
    state.confirm(stamp, Finding::new(&name(), &link, None, 0));
    state.pass().await;
    assert_eq!(state.servable(&name(), &link), None);
}
