//! `roadstead find`, and the same search in the web UI.

use roadstead_tests::{Content, Family, Image, wait_until};
use serde_json::Value;

use super::{Laptop, RULES};
use crate::auth::{Guarded, guarded, password};
use crate::cluster::nodes::DEADLINE;
use crate::web::Visitor;

struct Stored {
    guarded: Guarded,
    index: Content,
    /// It is a platform of the index, and has a repository of its own.
    arm: Content,
}

fn stored() -> Stored {
    let guarded = guarded(&["root", "ann", "bob"], RULES);
    let arm = Image::new(1).architecture("arm64").build();
    let index = Content::index(Family::Oci, &[Image::new(2).build(), arm.clone()]);

    let root = guarded.client_of("root");
    root.repository("team/app").push("v1", &index);
    root.repository("private/app").push("v2", &arm);
    for image in [&arm, &Image::new(3).build()] {
        root.repository("team/old").push("latest", image);
    }
    Stored {
        guarded,
        index,
        arm,
    }
}

fn layer(image: &Content) -> String {
    image.blobs()[1].digest.to_string()
}

fn short_layer(image: &Content) -> String {
    format!("{:.12}", image.blobs()[1].digest.hex())
}

fn images(laptop: &Laptop, words: &str) -> Vec<Value> {
    let found = laptop.run(&format!("find --json {words}")).ok().json();
    assert_eq!(found["complete"], true);
    found["images"].as_array().expect("a list").clone()
}

fn rows(laptop: &Laptop, words: &str) -> Vec<String> {
    let row = |image: &Value| {
        let fields =
            ["repository", "tags", "found_as", "platforms"].map(|key| image[key].to_string());
        fields.join(" ").replace('"', "")
    };
    images(laptop, words).iter().map(row).collect()
}

#[test]
fn each_kind_of_digest_leads_to_the_images_that_the_caller_may_see() {
    let Stored {
        guarded,
        index,
        arm,
    } = stored();
    let [root, ann, bob] = ["root", "ann", "bob"].map(|user| guarded.laptop_of(user));

    let with_layer = [
        "private/app [v2] layer [linux/arm64]",
        "team/app [v1] layer [linux/arm64]",
        "team/old [] layer [linux/arm64]",
    ];
    assert_eq!(rows(&root, &layer(&arm)), with_layer);
    assert_eq!(rows(&ann, &short_layer(&arm)), with_layer[1..]);
    assert_eq!(rows(&bob, &layer(&arm)), with_layer[1..2]);

    for (digest, expected) in [
        (&arm.config().digest, "configuration [linux/arm64]"),
        (&arm.root().digest, "platform [linux/arm64]"),
        (&index.root().digest, "index [linux/amd64,linux/arm64]"),
    ] {
        let found = rows(&root, &format!("{digest} team/app"));
        assert_eq!(found, [format!("team/app [v1] {expected}")]);
    }

    let of_pod = format!(
        "docker-pullable://registry.example.com:5000/team/app:v1@{}",
        index.root().digest
    );
    assert_eq!(images(&bob, &of_pod).len(), 1);

    // A hidden repository looks like a misspelt one.
    for name in ["team/ap", "private/app"] {
        let ended = bob.run(&format!("find {} {name}", layer(&arm))).fails();
        assert!(ended.stderr.contains("No repository matches"), "{ended:?}");
    }

    let all = [
        "team/app [v1] null [linux/amd64,linux/arm64]",
        "team/old [latest] null [linux/amd64]",
    ];
    assert_eq!(rows(&bob, "**"), all);

    let visitor = Visitor::log_in(guarded.registry.client(), "bob", &password("bob"));
    let page = visitor.get(&format!("/ui/?q={}", short_layer(&arm))).text();
    assert!(
        page.contains("team/app") && page.contains("layer (linux/arm64)"),
        "{page}"
    );
    assert!(
        !page.contains("private/app") && !page.contains("team/old"),
        "{page}"
    );
}

#[test]
fn a_search_shows_pulls_and_counts_as_none() {
    let Stored { guarded, arm, .. } = stored();
    let root = guarded.laptop_of("root");
    let pulled = || {
        let images = images(&root, &layer(&arm)).into_iter();
        let pulled = images.filter(|image| image["last_pull"].is_string());
        Vec::from_iter(pulled.map(|image| image["repository"].clone()))
    };
    let visitor = Visitor::log_in(guarded.registry.client(), "root", &password("root"));
    visitor
        .get(&format!("/ui/?q={}", layer(&arm)))
        .expect_status(200);
    assert_eq!(pulled(), [""; 0]);

    let app = guarded.client_of("bob").repository("team/app");
    app.manifest("v1").expect_status(200);
    wait_until("the pull is saved", DEADLINE, || !pulled().is_empty());
    assert_eq!(pulled(), ["team/app"]);
}

#[test]
fn a_search_that_cannot_read_a_manifest_says_so() {
    let Stored {
        guarded,
        index,
        arm,
    } = stored();
    let hex = index.root().digest.hex();
    let blobs = guarded
        .registry
        .root()
        .join("docker/registry/v2/blobs/sha256");
    std::fs::remove_file(blobs.join(format!("{hex:.2}/{hex}/data"))).unwrap();

    let search = format!("find {}", layer(&arm));
    let ended = guarded.laptop_of("root").run(&search).fails();
    assert_eq!(ended.status.code(), Some(1));
    assert!(ended.text().contains("private/app"), "{ended:?}");
    for words in ["team/app has missing or damaged content", "not complete"] {
        assert!(ended.stderr.contains(words), "{ended:?}");
    }
}
