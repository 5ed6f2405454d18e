//! Referrers in another repository than their image stay with it, and go with it.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Content, Family, Options, Registry, Seaweed, wait_until};

use super::runs::{DEADLINE, has_any, retention};
use super::untagged::{collect, digest, image, referrer};
use crate::cluster::nodes::Cluster;

const FAST: &str = "gc: {grace: 0s, window: 0s}\n";

/// An index in `team/app`, with referrers of itself, of a platform and of a referrer in other repositories.
struct Signed {
    index: Content,
    referrers: [(&'static str, Content); 4],
}

impl Signed {
    fn push(client: &Client, tag: &str, seed: u64) -> Self {
        let platform = image(seed);
        let index = Content::index(Family::Oci, std::slice::from_ref(&platform));
        client.repository("team/app").push(tag, &index);
        let sbom = referrer(seed + 1, &index);
        let signature = referrer(seed + 2, &sbom);
        let referrers = [
            ("signatures", referrer(seed + 3, &platform)),
            ("signatures", referrer(seed + 4, &signature)),
            ("signatures", signature),
            ("team/sboms", sbom),
        ];
        for (name, content) in referrers.iter().rev() {
            client.repository(name).push(&digest(content), content);
        }
        Self { index, referrers }
    }

    #[track_caller]
    fn assert_served(&self, client: &Client) {
        for (name, content) in &self.referrers {
            client
                .repository(name)
                .assert_serves(&digest(content), content);
        }
    }

    fn is_gone(&self, root: &Path) -> bool {
        self.referrers
            .iter()
            .all(|(_, it)| !has_any(root, it.manifests()))
    }
}

#[test]
fn a_stopped_collection_keeps_referrers_while_any_repository_has_their_image() {
    let seaweed = Seaweed::start();
    for options in [
        Options::default(),
        Options::default().storage(seaweed.storage("signed")),
    ] {
        let mut registry = Registry::roadstead(options);
        let [replaced, kept] = [10, 20].map(|seed| Signed::push(&registry.client(), "v1", seed));
        registry.stop();
        collect(&registry, &["-m"]);
        registry.restart();
        kept.assert_served(&registry.client());
        for (name, content) in &replaced.referrers {
            registry
                .repository(name)
                .manifest(&digest(content))
                .expect_status(404);
        }
    }
}

#[test]
fn a_requested_collection_keeps_referrers_while_any_repository_has_their_image() {
    let registry = Registry::roadstead(Options::default().yaml(FAST));
    let [replaced, kept] = [10, 20].map(|seed| Signed::push(&registry.client(), "v1", seed));
    collect(&registry, &["-m"]);
    kept.assert_served(&registry.client());
    assert!(replaced.is_gone(registry.root()));
}

#[test]
fn a_cluster_keeps_referrers_while_any_repository_has_their_image() {
    let (mut cluster, root) = (Cluster::start(0), roadstead_tests::scratch());
    let keys =
        "http: {addr: '127.0.0.1:0'}\ngc: {interval: 1s, grace: 1s, window: 2s, untagged: true}\n";
    cluster.add_with(keys, Some(root.path()));
    let client = cluster.node(0).client();
    let (kept, detached) = (Signed::push(&client, "v1", 10), referrer(1, &image(2)));
    client
        .repository("signatures")
        .push(&digest(&detached), &detached);
    wait_until("the referrer without an image goes", DEADLINE, || {
        !has_any(root.path(), detached.blobs())
    });
    kept.assert_served(&client);
}

#[test]
fn referrers_stay_if_the_repository_of_their_image_is_damaged() {
    let mut registry = Registry::roadstead(Options::default());
    let signed = Signed::push(&registry.client(), "v1", 10);
    registry.stop();
    let manifests = registry
        .root()
        .join("docker/registry/v2/repositories/team/app/_manifests");
    let tag = manifests.join("tags/v1/current/link");
    std::fs::write(&tag, "torn").unwrap();
    collect(&registry, &["-m"]);
    std::fs::write(&tag, digest(&signed.index)).unwrap();
    let link = format!("revisions/sha256/{}/link", signed.index.root().digest.hex());
    std::fs::remove_file(manifests.join(link)).unwrap();
    collect(&registry, &["-m"]);
    registry.restart();
    signed.assert_served(&registry.client());
}

#[test]
fn retention_and_reports_keep_referrers_while_any_repository_has_their_image() {
    let rule = "{repositories: ['**'], tags: [v1], keep: {always: true}, removeuntagged: true}, {repositories: ['**'], tags: ['*'], keep: {pushedwithin: 1ms}}";
    let keys = format!("{FAST}retention: {{interval: 0, undo: 0s, inuse: 0s, rules: [{rule}]}}");
    let mut registry = Registry::roadstead(Options::default().yaml(&keys));
    let signed = Signed::push(&registry.client(), "v1", 10);
    let (staging, signature) = (registry.repository("staging"), referrer(1, &signed.index));
    staging.push("candidate", &signed.index);
    staging.push(&digest(&signature), &signature);
    registry.stop();
    retention(&registry.config(), &["run"]);
    collect(&registry, &[]);
    registry.restart();

    let usage = || command().args(["usage", "--json"]).arg(registry.config());
    assert_eq!(usage().ok().json()["untagged"], 0);
    let listed = usage().arg("--untagged").ok().json();
    let images = listed["images"].as_array().unwrap();
    let states: Vec<_> = images.iter().map(|it| &it["state"]).collect();
    assert_eq!(states, ["attached"; 4]);
    wait_until("the web UI says why they stay", DEADLINE, || {
        let page = registry.client().get("/ui/signatures?show=untagged");
        page.text().contains("in another repository")
    });
    signed.assert_served(&registry.client());

    let app = registry.repository("team/app");
    app.push("v1", &image(2));
    registry.stop();
    wait_until("the referrers go with their image", DEADLINE, || {
        retention(&registry.config(), &["run"]);
        collect(&registry, &[]);
        signed.is_gone(registry.root()) && !has_any(registry.root(), signature.manifests())
    });
}
