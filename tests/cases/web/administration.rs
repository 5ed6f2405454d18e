//! Retention, sizes and pulls on the page.

use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{Answer, Image, Options, Registry, wait_until};

use super::{Guarded, Visitor, assert_in_order, between};
use crate::cluster::nodes::{Cluster, DEADLINE};

const RETENTION: &str = "/ui/-/retention";

/// On a busy machine, the first view comes before the decisions.
#[track_caller]
pub(crate) fn decisions(visitor: &Visitor) -> Answer {
    let view = || visitor.get(RETENTION).expect_status(200);
    wait_until("the tags are read", DEADLINE, || {
        view().text().contains("Decided ")
    });
    view()
}

#[test]
fn retention_is_previewed_confirmed_and_undone() {
    let rules = "retention: {interval: 0, rules: [{repositories: [shop/**], tags: [v*], keep: {always: true}}, {repositories: [shop/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let registry = Registry::roadstead(Options::default().yaml(rules));
    let (repository, image) = (registry.repository("shop/api"), Image::new(1).build());
    repository.push("old", &image);
    repository.push("v1", &image);
    let visitor = Visitor::anonymous(registry.client());
    let page = decisions(&visitor);
    assert_in_order(
        &page,
        &[
            "1 of 2 tags goes",
            "start a run",
            "Tags to remove",
            "shop/api:old",
            "Rule 1",
            "Tags that stay",
            "shop/api:v1",
            "rule 1: always",
        ],
    );
    assert_in_order(
        &visitor.submit(&page, RETENTION, &[]),
        &["Remove 1 of 2 tags?"],
    );
    visitor
        .post(RETENTION, &[("sure", "1")], &[])
        .expect_status(403);

    repository.push("other", &image);
    let again = visitor.submit(&page, RETENTION, &[("sure", "1")]);
    assert_in_order(&again, &["Remove 2 of 3 tags?"]);
    visitor
        .submit(&page, RETENTION, &[("sure", "2")])
        .expect_status(200);
    wait_until("the run ends", Duration::from_mins(1), || {
        repository.tags() == ["v1"]
    });
    assert_in_order(
        &visitor.get(RETENTION),
        &["Restore shop/api:old", "Restore shop/api:other"],
    );
    visitor
        .submit(&page, RETENTION, &[("restore", "shop/api:old")])
        .expect_status(303);
    assert_eq!(repository.tags(), ["old", "v1"]);
    for audit in ["audit=retention", "audit=restore"] {
        assert_audit_names_the_client(|| registry.log(), audit);
    }
}

#[track_caller]
fn assert_audit_names_the_client(log: impl Fn() -> String, audit: &str) {
    wait_until(audit, DEADLINE, || log().contains(audit));
    for line in log().lines().filter(|line| line.contains(audit)) {
        assert!(
            line.contains("http.request.remoteaddr=\"127.0.0.1"),
            "{line}"
        );
    }
}

/// The oldest node leads.
#[test]
fn in_a_cluster_the_leader_runs_retention_also_during_a_collection() {
    let keys = "http:\n  addr: 127.0.0.1:0\ngc: {grace: 0s, window: 1h}\n\
        retention: {interval: 0, rules: [{repositories: [shop/**], tags: [v*], keep: {always: true}}, {repositories: [shop/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}\n";
    let mut cluster = Cluster::start(0);
    cluster.add_with(keys, None);
    cluster.add_with(keys, None);
    let (leader, other) = (cluster.node(0), cluster.node(1));
    let (repository, image) = (other.repository("shop/api"), Image::new(1).build());
    repository.push("old", &image);
    repository.push("v1", &image);
    let visitor = Visitor::anonymous(other.client());
    let page = || visitor.get(RETENTION).expect_status(200);
    let submit = |field, value| visitor.submit(&page(), RETENTION, &[(field, value)]);
    let removed = "retention: removed tags";
    submit("sure", "1").expect_status(200);
    wait_until("a node removes the tag", DEADLINE, || {
        leader.has_logged(removed) || other.has_logged(removed)
    });
    assert!(!other.has_logged(removed), "{}", other.log());
    assert_audit_names_the_client(|| leader.log(), "audit=retention");
    let request = cluster.root().join("roadstead/collect/asked");
    wait_until("the run ends", DEADLINE, || repository.tags().len() == 1);
    assert_eq!(repository.tags(), ["v1"]);
    submit("restore", "shop/api:old").expect_status(303);
    assert_eq!(repository.tags(), ["old", "v1"]);
    assert_audit_names_the_client(|| other.log(), "audit=restore");
    submit("restore", "shop/api:none").expect_status(409);

    // The collection waits for an hour with this blob.
    let unused = Image::new(3).build();
    let blob = unused.config();
    repository.push_blob(&blob.bytes, &blob.digest);
    repository.push("other", &Image::new(2).build());
    let id = "01020304-0506-0708-090a-0b0c0d0e0f10";
    let collection = format!(r#"{{"id":"{id}","dry_run":false,"untagged":false}}"#);
    std::fs::create_dir_all(cluster.root().join("roadstead/collect")).expect("a directory");
    std::fs::write(&request, collection).expect("a file");
    assert_in_order(&submit("sure", "1"), &["1 tag removed", "for 3 days"]);
    assert!(!other.has_logged(removed), "{}", other.log());
    submit("restore", "shop/api:other").expect_status(303);
    assert_eq!(repository.tags(), ["old", "other", "v1"]);
}

#[test]
fn a_run_refuses_a_preview_of_other_rules() {
    let rules = "retention: {interval: 0, rules: [{repositories: [shop/**], tags: [v*, prod], keep: {always: true}}, {repositories: [shop/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let mut registry = Registry::roadstead(Options::default().yaml(rules));
    for tag in ["prod", "old"] {
        registry
            .repository("shop/api")
            .push(tag, &Image::new(1).build());
    }
    let preview = Visitor::anonymous(registry.client()).get(RETENTION);
    let config = std::fs::read_to_string(registry.config()).expect("a file");
    std::fs::write(registry.config(), config.replace("prod]", "old]")).expect("a file");
    registry.restart();
    let visitor = Visitor::anonymous(registry.client());
    let page = decisions(&visitor);
    assert_in_order(&page, &["matches no tag"]);
    for (previewed, status) in [(&preview, 409), (&page, 200)] {
        assert_eq!(registry.repository("shop/api").tags(), ["old", "prod"]);
        let settings = between(previewed, "name=\"settings\" value=\"", '"');
        visitor
            .submit(&page, RETENTION, &[("sure", "1"), ("settings", &settings)])
            .expect_status(status);
    }
}

#[test]
fn sizes_quotas_and_the_last_pull_are_shown() {
    let registry =
        Registry::roadstead(Options::default().yaml("quotas: [{prefix: shop, limit: 5MB}]"));
    let image = Image::new(1).layers(1).layer_size(1_200_000).build();
    for name in ["shop/api", "shop/web"] {
        registry.repository(name).push("v1", &image);
    }
    let visitor = Visitor::anonymous(registry.client());
    // The namespace and its repositories. On the second page the whole registry, its tagged part, the quota, the
    // repositories, and the note that they share the layer.
    for (path, sizes) in [("/ui/", 3), ("/ui/-/usage", 6)] {
        wait_until(path, Duration::from_mins(1), || {
            visitor.get(path).text().matches("1.2 MB").count() == sizes
        });
    }
    registry
        .repository("shop/api")
        .manifest("v1")
        .expect_status(200);
    let is_unused = |path| {
        visitor
            .get(path)
            .expect_status(200)
            .text()
            .contains("no pull recorded")
    };
    assert!(is_unused("/ui/shop/web") && !is_unused("/ui/shop/api"));
}

#[test]
fn only_administrators_see_retention_and_usage() {
    let guarded = Guarded::start();
    for (user, status) in [("ann", 200), ("bob", 404)] {
        let visitor = Visitor::log_in(guarded.registry.client(), user, "secret");
        visitor.get(RETENTION).expect_status(status);
        visitor.get("/ui/-/usage").expect_status(status);
        visitor.get("/ui/-/replication").expect_status(status);
    }
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    bob.submit(&bob.get("/ui/"), RETENTION, &[("restore", "shop/api")])
        .expect_status(405);
}

#[test]
fn a_restoration_on_the_retention_page_names_its_user() {
    let rules = "retention: {interval: 0, rules: [{repositories: [shop/**], tags: [v*], keep: {always: true}}, {repositories: [shop/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let access = "
    - {users: [ann], repositories: ['**'], actions: ['*']}
    - {anonymous: true, repositories: ['**'], actions: [pull, push]}";
    let guarded = Guarded::with_rules(Options::default().yaml(rules), access);
    let registry = &guarded.registry;
    let (repository, image) = (registry.repository("shop/api"), Image::new(1).build());
    repository.push("old", &image);
    repository.push("v1", &image);
    let ann = Visitor::log_in(registry.client(), "ann", "secret");
    let page = decisions(&ann);
    let submit = |field, value| ann.submit(&page, RETENTION, &[(field, value)]);
    submit("sure", "1").expect_status(200);
    wait_until("the run ends", DEADLINE, || repository.tags() == ["v1"]);
    submit("restore", "shop/api:old").expect_status(303);
    wait_until("the history names the user", DEADLINE, || {
        let run = command().args(["history", "shop/api:old", "--json", "--config"]);
        let last = &run.arg(registry.config()).ok().json()["changes"][0];
        last["cause"] == "restore" && last["user"] == "ann"
    });
}
