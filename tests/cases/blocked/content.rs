//! The layers, the configuration and the pages of a blocked image.

use roadstead_tests::image::layout;
use roadstead_tests::tools::skopeo;
use roadstead_tests::{Content, Document, Image, Options, Registry, Seaweed, scratch};

use super::{assert_blocked, block, blocking, platforms};
use crate::cluster::nodes::Cluster;

const SECRET: &str = "key-0123";

/// Its blobs are the configuration, the layer of [`base`], and two layers of its own.
fn leaky() -> Content {
    let image = Image::new(1).layers(3);
    image
        .annotation("org.opencontainers.image.description", SECRET)
        .build()
}

fn base() -> Content {
    Image::new(1).layers(1).build()
}

#[track_caller]
fn assert_withheld(registry: &Registry, blob: &Document) {
    let (app, client) = (registry.repository("app"), registry.client());
    let digest = &blob.digest;
    assert_blocked(app.blob(digest));
    client
        .head(&app.path(&format!("blobs/{digest}")))
        .expect_status(404);
    for source in ["&from=app", ""] {
        let mount = format!("/v2/copy/blobs/uploads/?mount={digest}{source}");
        client.post(&mount).expect_status(202);
    }
    client
        .get(&format!("/ui/-/download/app@{digest}"))
        .expect_status(403);
}

#[test]
fn blobs_that_only_blocked_images_have_are_refused_and_shared_ones_are_served() {
    let (leaky, base) = (leaky(), base());
    let [config, shared, own, last] = leaky.blobs() else {
        unreachable!("the image has three layers");
    };

    for entry in [leaky.root(), last] {
        let mut registry = Registry::roadstead(Options::default());
        let app = registry.repository("app");
        app.push("leaky", &leaky);
        app.push("base", &base);
        block(&mut registry, entry);

        for _before_and_after_a_restart in 0..2 {
            assert_withheld(&registry, config);
            assert_withheld(&registry, own);
            let app = registry.repository("app");
            app.blob(&shared.digest).expect_status(200);
            app.assert_serves("base", &base);
            registry.restart();
        }
    }
}

#[test]
fn a_fixed_image_is_pushed_over_a_blocked_one_with_the_same_base_layer() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, leaky, fixed) = (registry.repository("app"), leaky(), base());
    app.push("v1", &leaky);
    block(&mut registry, leaky.root());
    let shared = &leaky.blobs()[1];
    assert_withheld(&registry, shared);

    // Naming the layer is no proof of having it.
    let config = fixed.config();
    app.push_blob(&config.bytes, &config.digest)
        .expect_status(201);
    app.push_manifest("v1", fixed.root()).expect_status(400);
    assert_withheld(&registry, shared);

    let from = scratch();
    layout::write(from.path(), "v1", &fixed);
    let source = format!("oci:{}:v1", from.path().display());
    let target = format!("docker://{}", registry.image("app:v1"));
    skopeo(&["copy", "--dest-tls-verify=false", &source, &target]);

    app.assert_serves("v1", &fixed);
    assert_withheld(&registry, &leaky.blobs()[2]);
}

#[test]
fn a_node_redirects_to_no_withheld_blob_and_knows_the_pushes_at_another() {
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    cluster.store_in(seaweed.storage("withholding"));
    let (leaky, fixed) = (leaky(), base());
    let keys = "http:\n  addr: 127.0.0.1:0\n";
    cluster.add_with(keys, None);
    cluster.add_with(&format!("{keys}{}", blocking(leaky.root())), None);
    cluster.node(0).repository("app").push("v1", &leaky);
    cluster.add_with(&format!("{keys}{}", blocking(leaky.root())), None);

    let [first, second] = [1, 2].map(|n| cluster.node(n).repository("app"));
    let shared = &leaky.blobs()[1];
    assert_blocked(first.manifest("v1"));
    assert_blocked(first.blob(&shared.digest));
    assert_blocked(second.blob(&shared.digest));

    // As docker does: it asks before and after its upload.
    let path = second.path(&format!("blobs/{}", shared.digest));
    second.client().head(&path).expect_status(404);
    first
        .push_blob(&shared.bytes, &shared.digest)
        .expect_status(201);
    second.client().head(&path).expect_status(200);
    assert_blocked(second.blob(&shared.digest));

    first.push("v1", &fixed);
    let served = second.blob(&shared.digest).status;
    assert!(matches!(served, 200 | 307), "{served}");
}

#[test]
fn the_pages_of_a_blocked_image_its_platforms_and_its_attachments_show_only_the_reason() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, client) = (registry.repository("app"), registry.client());
    let leaky = leaky();
    let index = Content::index(roadstead_tests::Family::Oci, std::slice::from_ref(&leaky));
    let sbom = Image::new(2).annotation("found", SECRET);
    let sbom = sbom.subject(index.root()).build();
    app.push("sound", &platforms(7));
    app.push("latest", &index);
    app.push(sbom.root().digest.as_str(), &sbom);

    let [platform, attachment] = [&leaky, &sbom].map(|it| format!("/ui/app@{}", it.root().digest));
    let pages = ["/ui/app:latest", &platform, &attachment];
    for path in pages.into_iter().chain(["/ui/app"]) {
        assert!(client.get(path).text().contains(SECRET), "{path}");
    }

    for entry in [index.root(), leaky.root(), &leaky.blobs()[3]] {
        block(&mut registry, entry);
        for path in pages {
            let page = client.get(path).expect_status(200).text();
            assert!(page.contains("steals tokens"), "{page}");
            for content in [SECRET, "seed", "/download/", leaky.blobs()[2].digest.hex()] {
                assert!(!page.contains(content), "{content}: {page}");
            }
        }

        let list = client.get("/ui/app").text();
        assert!(
            list.contains(">blocked</span>") && !list.contains(SECRET),
            "{list}"
        );
        assert!(client.get("/ui/app:sound").text().contains("Platforms"));
    }
}
