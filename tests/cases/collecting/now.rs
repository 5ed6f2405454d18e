//! `garbage-collect --now` and `--no-wait`, and one wait for a whole image.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::{
    Client, Content, Family, Image, Options, Registry, Seaweed, shorten_protocol_times, wait_until,
};

use super::requested::{GC, collect, lose, output_of};
use super::scope::stored;
use super::{BlobStore, CONDEMNED, DEADLINE, node};
use crate::cluster::nodes::Cluster;
use crate::web::Visitor;

/// An index and its signature, without a tag.
fn lose_tree(pushing: &Client, deleting: &Client) -> [Content; 2] {
    let index = Content::index(Family::Oci, &[1, 2].map(|it| Image::new(it).build()));
    let signature = Image::new(3).subject(index.root()).build();
    let repository = pushing.repository("asked");
    repository.push("tree", &index);
    repository.push(signature.root().digest.as_str(), &signature);
    deleting
        .repository("asked")
        .delete_manifest("tree")
        .expect_status(202);
    [index, signature]
}

fn frees_beside_pushes([first, second]: [Client; 2], config: &Path, store: BlobStore<'_>) {
    let (tree, repository) = (lose_tree(&second, &first), second.repository("asked"));
    let (found, uploaded, platform) = (
        lose(&first, 4),
        Image::new(5).build(),
        Image::new(6).build(),
    );
    for blob in found.blobs() {
        second
            .call("HEAD", &format!("/v2/asked/blobs/{}", blob.digest))
            .send()
            .expect_status(200);
    }
    for blob in uploaded.blobs() {
        repository
            .push_blob(&blob.bytes, &blob.digest)
            .expect_status(201);
    }
    repository.push(platform.root().digest.as_str(), &platform);
    let planned = output_of(config, &["--now", "-m", "--dry-run"]);
    assert!(
        planned.contains(tree[0].root().digest.as_str())
            && !planned.contains(platform.root().digest.as_str()),
        "{planned}"
    );
    let said = output_of(config, &["--now", "-m"]);
    for text in ["will be freed", "pushes may be in progress", "\nfreed "] {
        assert!(said.contains(text), "{said}");
    }
    assert_eq!(tree.map(|it| stored(store, &it)), [0, 0], "{said}");
    for image in [found, uploaded, Content::index(Family::Oci, &[platform])] {
        let put = first
            .call("PUT", "/v2/asked/manifests/late")
            .header("content-type", &image.root().media_type);
        put.body(image.root().bytes.as_slice())
            .send()
            .expect_status(201);
        repository.assert_serves("late", &image);
    }
}

#[test]
fn a_registry_with_default_settings_frees_a_new_image_and_spares_open_pushes() {
    shorten_protocol_times();
    let registry = Registry::roadstead(Options::default());
    frees_beside_pushes(
        [registry.client(), registry.client()],
        &registry.config(),
        BlobStore::Directory(registry.root()),
    );
}

#[test]
fn a_cluster_in_a_bucket_spares_the_open_pushes_of_all_nodes() {
    shorten_protocol_times();
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    cluster.share(&seaweed, "now");
    for _ in 0..2 {
        cluster.add_with(&node(""), None);
    }
    let config = cluster.node_with(&node(""), None);
    frees_beside_pushes(
        [0, 1].map(|n| cluster.node(n).client()),
        &config,
        BlobStore::Bucket(&seaweed, "now"),
    );
}

#[test]
fn the_command_names_what_stays_and_its_dry_run_the_uploads() {
    let mut registry = Registry::roadstead(Options::default().yaml("history: {undo: 7d}\n"));
    let (repository, kept) = (registry.repository("asked"), Image::new(1).build());
    repository.push(kept.root().digest.as_str(), &kept);
    let deleted = lose(&registry.client(), 2).root().digest.to_string();
    repository.delete_manifest(&deleted).expect_status(202);
    let upload = "docker/registry/v2/repositories/asked/_uploads/1";
    let upload = registry.root().join(upload);
    std::fs::create_dir_all(&upload).unwrap();
    std::fs::write(upload.join("data"), [0; 3000]).unwrap();
    for is_serving in [true, false] {
        if !is_serving {
            registry.stop();
        }
        let said = output_of(&registry.config(), &["--now", "--dry-run"]);
        for text in [
            "as restorable: 2;",
            "`roadstead history forget`",
            "uploads hold 3.0 kB",
        ] {
            assert!(said.contains(text), "{said}");
        }
        assert!(!said.contains("in use"), "{said}");
    }
}

#[test]
fn the_command_names_the_untagged_images_that_it_spares() {
    let registry = Registry::roadstead(Options::default());
    let image = Image::new(1).build();
    registry
        .repository("asked")
        .push(image.root().digest.as_str(), &image);

    let said = output_of(&registry.config(), &["--now", "--dry-run"]);
    assert!(said.contains("as untagged: 1;"), "{said}");
}

#[test]
fn an_image_goes_with_all_its_parts_in_one_wait() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    lose_tree(&registry.client(), &registry.client());
    let said = output_of(&registry.config(), &["-m"]);
    assert_eq!(said.matches("will be freed").count(), 1, "{said}");
    assert!(
        BlobStore::Directory(registry.root()).files().is_empty(),
        "{said}"
    );
}

#[test]
fn a_deleted_repository_leaves_no_directory() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    let image = Image::new(1).build();
    for name in ["team/old/app", "team/kept"] {
        registry.repository(name).push("v1", &image);
    }
    let visitor = Visitor::anonymous(registry.client());
    let mut fields = vec![("name", "team/old/app"), ("what", "repository")];
    let question = visitor.submit(&visitor.get("/ui/team/old/app"), "/ui/-/delete", &fields);
    fields.push(("sure", "yes"));
    visitor
        .submit(&question, "/ui/-/delete", &fields)
        .expect_status(200);
    output_of(&registry.config(), &[]);
    let team = registry.root().join("docker/registry/v2/repositories/team");
    assert!(!team.join("old").is_dir());
    registry.repository("team/kept").assert_serves("v1", &image);
}

#[test]
fn the_button_overtakes_a_saved_request_and_does_not_take_its_options() {
    shorten_protocol_times();
    let mut registry = Registry::roadstead(Options::default().yaml("gc: {grace: 0s}\n"));
    let [untagged, deleted] = [1, 2].map(|seed| lose(&registry.client(), seed));
    registry
        .repository("asked")
        .delete_manifest(deleted.root().digest.as_str())
        .expect_status(202);
    let saved = collect(&registry.config(), &["-m", "--no-wait", "--json"])
        .ok()
        .json();
    assert_eq!(saved["pending"], true);
    wait_until("the run waits", DEADLINE, || {
        registry.log().contains(CONDEMNED)
    });
    registry.kill();
    registry.restart();
    let (visitor, path) = (Visitor::anonymous(registry.client()), "/ui/-/usage");
    registry.client().post(path).expect_status(403);
    let page = visitor.submit(&visitor.get(path), path, &[]).text();
    assert!(
        page.contains("will be freed") && page.contains("<p>Freed "),
        "{page}"
    );
    let store = BlobStore::Directory(registry.root());
    assert_eq!(stored(store, &deleted), 0);
    assert_eq!(stored(store, &untagged), untagged.documents().count());
    wait_until("the saved request waits again", DEADLINE, || {
        registry
            .log()
            .rsplit_once(super::OVER)
            .is_some_and(|it| it.1.contains(CONDEMNED))
    });
}

#[test]
fn frequent_immediate_collections_do_not_prolong_the_wait_of_another() {
    shorten_protocol_times();
    let yaml = "gc: {grace: 0s, window: 15s}\n";
    let registry = Registry::roadstead(Options::default().yaml(yaml));
    let (untagged, store) = (
        lose(&registry.client(), 1),
        BlobStore::Directory(registry.root()),
    );
    collect(&registry.config(), &["-m", "--no-wait"]).ok();
    for seed in 2..12 {
        let deleted = lose(&registry.client(), seed);
        registry
            .repository("asked")
            .delete_manifest(deleted.root().digest.as_str())
            .expect_status(202);
        output_of(&registry.config(), &["--now"]);
        if stored(store, &untagged) == 0 {
            return;
        }
    }
    panic!("the untagged image has outlasted ten immediate collections");
}

/// Each build may end with the command, while a mark of a large registry takes minutes.
#[test]
fn frequent_immediate_collections_end_although_they_arrive_faster_than_a_mark() {
    shorten_protocol_times();
    let registry = Registry::roadstead(Options::default().yaml("gc: {requests: 8}\n"));
    let untagged = lose(&registry.client(), 1);

    wait_until("the image is collected", Duration::from_mins(3), || {
        collect(&registry.config(), &["--now", "--no-wait", "-m"]).ok();
        stored(BlobStore::Directory(registry.root()), &untagged) == 0
    });
}
