//! Redirects to a CDN or a file server: `middleware.storage`.

mod cloudfront;

use roadstead_tests::seaweed::NO_PURGE;
use roadstead_tests::{Document, Image, Kind, Options, Registry, Seaweed, scratch};

/// Pushes an image to `app`, and returns one of its blobs.
fn pushed(registry: &Registry) -> Document {
    let image = Image::new(1).build();
    registry.repository("app").push("v1", &image);
    image.config().clone()
}

/// The path of a blob below the root of the storage.
fn path_of(blob: &Document) -> String {
    let hex = blob.digest.hex();
    let (first, _) = hex.split_at(2);
    format!("docker/registry/v2/blobs/sha256/{first}/{hex}/data")
}

#[track_caller]
fn location(registry: &Registry, method: &str, blob: &Document) -> String {
    let target = format!("/v2/app/blobs/{}", blob.digest);
    let answer = registry.client().call(method, &target).send();
    answer.expect_status(307).location().to_owned()
}

/// A bucket with redirects. The reference's purge of uploads can panic on `SeaweedFS`.
fn in_bucket(seaweed: &Seaweed, root: &str) -> Options {
    let storage = seaweed.storage(root);
    let storage = storage.replace("disable: true", "disable: false");
    Options::default().storage(storage + NO_PURGE)
}

#[test]
fn blobs_in_a_directory_are_redirected_as_by_the_reference() {
    let root = scratch();
    let options = Options::default().root(root.path()).yaml(
        "middleware: {storage: [{name: redirect, options: {baseurl: 'https://files.example:8443/'}}]}",
    );
    let mut registry = Registry::roadstead(options.clone());
    let blob = pushed(&registry);
    let ours = ["GET", "HEAD"].map(|method| location(&registry, method, &blob));
    let expected = format!("https://files.example:8443/{}", path_of(&blob));
    assert_eq!(ours, [expected.as_str(); 2]);
    let stored = std::fs::read(root.path().join(path_of(&blob))).unwrap();
    assert_eq!(stored, blob.bytes);
    registry.repository("app").manifest("v1").expect_status(200);
    let elsewhere = registry.repository("other");
    elsewhere.blob(&blob.digest).expect_status(404);
    registry.stop();

    let reference = Registry::start(Kind::Reference, options);
    let theirs = ["GET", "HEAD"].map(|method| location(&reference, method, &blob));
    assert_eq!(ours, theirs);
}

#[test]
fn variables_configure_middleware_and_switch_redirects_off() {
    let options = Options::default()
        .env("REGISTRY_MIDDLEWARE_STORAGE_0_NAME", "redirect")
        .env(
            "REGISTRY_MIDDLEWARE_STORAGE_0_OPTIONS_BASEURL",
            "http://files.example/a/b",
        )
        .env("REGISTRY_MIDDLEWARE_STORAGE_1_NAME", "rewrite")
        .env(
            "REGISTRY_MIDDLEWARE_STORAGE_1_OPTIONS",
            "{scheme: https, trimpathprefix: /a}",
        );
    let registry = Registry::roadstead(options.clone());
    let blob = pushed(&registry);
    let expected = format!("https://files.example/b/{}", path_of(&blob));
    assert_eq!(location(&registry, "GET", &blob), expected);

    let registry = Registry::roadstead(options.env("REGISTRY_STORAGE_REDIRECT_DISABLE", "true"));
    let blob = pushed(&registry);
    let answer = registry.repository("app").blob(&blob.digest);
    assert_eq!(answer.expect_status(200).body, blob.bytes);
}

#[test]
fn a_rewritten_url_keeps_the_signature_of_the_bucket() {
    let seaweed = Seaweed::start();
    let bucket = seaweed.url("");
    let name = bucket.trim_end_matches('/').rsplit('/').next().unwrap();
    let registry = Registry::roadstead(in_bucket(&seaweed, "images").yaml(&format!(
        "middleware: {{storage: [{{name: rewrite, options: \
         {{scheme: https, host: cdn.example, trimpathprefix: /{name}}}}}]}}"
    )));
    let blob = pushed(&registry);
    let url = location(&registry, "GET", &blob);
    let key = format!("images/{}", path_of(&blob));
    let query = url.strip_prefix(&format!("https://cdn.example/{key}?"));
    // The CDN restores host and path.
    let origin = format!("{}?{}", seaweed.url(&key), query.expect(&url));
    let answer = registry.client().get(&origin);
    assert_eq!(answer.expect_status(200).body, blob.bytes);
}
