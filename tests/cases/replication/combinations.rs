//! Replication with buckets, clusters, imports and incomplete indexes.

use roadstead_tests::image::layout;
use roadstead_tests::registry::command;
use roadstead_tests::site::EVERYTHING;
use roadstead_tests::{Client, Content, Family, Image, Options, Seaweed, Site, free_port, scratch};

use super::copies::with_layer;
use super::sites::{APP, image, push_untagged, referrer, status_when};
use crate::cluster::nodes::{Cluster, DEADLINE};

#[test]
fn a_cluster_in_a_bucket_copies_reads_through_and_reports_at_each_node() {
    let (seaweed, mut us, mut eu) = (Seaweed::start(), Site::new("us"), Cluster::start(0));
    us.start(Options::default(), &[]);
    let (copied, read) = (with_layer(40, 5 << 10).0, with_layer(41, 600).0);
    us.repository(APP).push("v1", &copied);
    push_untagged(&us, &referrer(42, &copied));
    // The rule does not copy this image, so only read-through finds it.
    push_untagged(&us, &read);
    let entry = us.as_peer("pull: [{repositories: ['**'], tags: ['v*']}]");
    let keys = |port: u16| {
        format!(
            "http:\n  addr: 127.0.0.1:0\n  debug: {{addr: '127.0.0.1:{port}', prometheus: {{enabled: true}}}}\n\
             replication:\n  site: eu\n  peers:\n{entry}"
        )
    };
    eu.share(&seaweed, "eu");
    let ports = [free_port(), free_port()];
    for port in ports {
        eu.add_with(&keys(port), None);
    }
    let config = eu.node_with(&keys(ports[0]), None);
    let run = |words: &[&str]| {
        let run = command().deadline(DEADLINE).arg("replication").args(words);
        run.arg("--config").arg(&config)
    };
    run(&["wait", "team/app:v1"]).ok();
    let verified = run(&["verify"]).ok().text();
    assert!(
        verified.contains("1 tag, 1 referrer: 0 differences"),
        "{verified}"
    );
    us.wait_for("the cluster is current", || {
        run(&["status", "--json"]).output().json()["peers"][0]["state"] == "current"
    });
    run(&["compare"]).ok();
    for node in 0..2 {
        let repository = eu.node(node).repository(APP);
        repository.assert_serves(read.root().digest.as_str(), &read);
    }
    for port in ports {
        let debug = Client::new(&format!("http://127.0.0.1:{port}"));
        us.wait_for("each node has the metrics", || {
            let metrics = debug.get("/metrics").text();
            let has = |line: &str| metrics.contains(&format!("roadstead_replication_{line}\n"));
            has("peer_up{peer=\"us\"} 1") && has("copied_images_total{peer=\"us\"} 3")
        });
    }
    let layer = format!("/v2/{APP}/blobs/{}", read.blobs()[1].digest);
    us.wait_for("the bucket has the layer that was read through", || {
        eu.node(0).client().head(&layer).status == 200
    });
    us.link().refuse();
    for node in 0..2 {
        eu.node(node).repository(APP).assert_serves("v1", &copied);
    }
}

#[test]
fn an_import_reaches_the_peer_whether_the_site_runs_or_is_stopped() {
    let (mut us, eu) = Site::one_way(EVERYTHING);
    for (seed, is_running) in [(1, true), (2, false), (1, false)] {
        let home = scratch();
        layout::write(home.path(), "prod", &image(seed));
        if !is_running {
            us.stop();
        }
        us.command(&["import", "--overwrite", "--to", APP])
            .arg(home.path())
            .ok();
        if !is_running {
            us.restart();
        }
        eu.wait_for_tag(APP, "prod", &image(seed));
    }
    assert!(!eu.log().contains("at the same time"), "{}", eu.log());
}

#[test]
fn an_incomplete_index_is_copied_where_validation_allows_it() {
    let lenient = Options::default().yaml("validation: {manifests: {indexes: {platforms: none}}}");
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(lenient.clone(), &[]);
    let (present, late) = (image(1), Image::new(2).architecture("arm64").build());
    let index = Content::index(Family::Oci, &[present.clone(), late.clone()]);
    push_untagged(&us, &present);
    us.repository(APP)
        .push_manifest("v1", index.root())
        .expect_status(201);
    eu.start(Options::default(), &[us.as_peer(EVERYTHING)]);
    status_when(&eu, "the status names the setting", |peer| {
        peer["failures"]
            .to_string()
            .contains("validation.manifests.indexes.platforms")
    });
    assert_eq!(eu.stored_tag(APP, "v1"), None);

    eu.start(lenient, &[us.as_peer(EVERYTHING)]);
    eu.command(&["replication", "wait", "team/app:v1"]).ok();
    assert!(eu.stores(APP, &present));
    eu.command(&["replication", "verify"]).ok();
    push_untagged(&us, &late);
    eu.wait_for_content(APP, &index);
}
