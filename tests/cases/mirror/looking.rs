//! The mirror downloads only images that clients pull, and makes no room for its own downloads.

use roadstead_tests::{Content, Document, Image, MockUpstream, Registry};

use super::tags::{wait_for_answers, wait_until_cached};
use super::{hub, mirrors, registry};

const REPOSITORY: &str = "docker.io/library/alpine";

/// As `skopeo inspect`.
fn look(registry: &Registry, tag: &str, image: &Content) {
    let repository = registry.repository(REPOSITORY);
    repository.manifest(tag).expect_status(200);
    repository.blob(&image.config().digest).expect_status(200);
}

/// Returns when the mirror has completed the image as far as it will.
fn pull_layer(registry: &Registry, image: &Content, layer: &Document) {
    let repository = registry.repository(REPOSITORY);
    repository.blob(&layer.digest).expect_status(200);
    wait_for_answers(registry.root(), REPOSITORY, image.root());
}

fn start(image: &Content, settings: &str) -> (MockUpstream, Registry) {
    let hub = hub(image);
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), settings)]));
    (hub, registry)
}

#[test]
fn a_look_downloads_no_layer_even_if_another_client_pulls_a_shared_one() {
    let [pulled, read] = [2, 3].map(|layers| Image::new(1).layers(layers).build());
    let (hub, registry) = start(&pulled, "");
    hub.push("library/alpine", "read", &read);

    look(&registry, "3", &pulled);
    look(&registry, "read", &read);
    pull_layer(&registry, &pulled, &pulled.blobs()[1]);

    wait_until_cached(registry.root(), REPOSITORY, &pulled.blobs()[2]);
    assert_eq!(hub.downloads(&read.blobs()[3]), 0);
}

#[test]
fn an_image_is_not_completed_if_that_would_evict_another() {
    let (used, large) = (Image::new(1).build(), Image::new(2).layers(5).build());
    let (hub, registry) = start(&used, "maxsize: 300KB");
    hub.push("library/alpine", "large", &large);
    registry.repository(REPOSITORY).assert_serves("3", &used);
    for blob in used.blobs() {
        wait_until_cached(registry.root(), REPOSITORY, blob);
    }

    look(&registry, "large", &large);
    let (top, others) = large.blobs()[1..].split_last().expect("layers");
    pull_layer(&registry, &large, top);

    for layer in others {
        assert_eq!(hub.downloads(layer), 0);
    }
}
