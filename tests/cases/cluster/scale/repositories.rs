//! Many repositories in a real bucket, with the sizes of `tests/simulation/run --costs --small`.

use std::thread;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, FaultProxy, Image, Options, Registry, Seaweed, seaweed, wait_until,
};

use super::{DEADLINE, HTTP};
use crate::cluster::nodes::Cluster;

const REPOSITORIES: u64 = 100;
const WITH_QUOTA: u64 = 30;

/// With so many tags, the repositories fill more than one page.
const TAGS: usize = 4;

/// Stores differ in the order in which they list `a/b`, `a-b` and `a.b`.
fn name(number: u64) -> String {
    let namespace = if number < WITH_QUOTA { "team" } else { "other" };
    let ending = ["", "/b", "-b", ".b", "/0"][(number % 5) as usize];
    format!("{namespace}/a{}{ending}", number / 5)
}

fn image(number: u64) -> Content {
    Image::new(number).layers(3).layer_size(100).build()
}

/// Pushes an image to each repository, and one without a tag. Returns the keys of the former.
fn fill(seaweed: &Seaweed) -> Vec<String> {
    let mut registry = Registry::roadstead(Options::default().storage(seaweed.storage("many")));
    let client = &registry.client();
    thread::scope(|scope| {
        for first in 0..4 {
            scope.spawn(move || {
                for number in (first..REPOSITORIES).step_by(4) {
                    let repository = client.repository(&name(number));
                    repository.push("v0", &image(number));
                    for tag in 1..TAGS {
                        repository
                            .push_manifest(&format!("v{tag}"), image(number).root())
                            .expect_status(201);
                    }
                }
            });
        }
    });
    let needed = seaweed.keys("many/docker/");

    let garbage = image(REPOSITORIES);
    client
        .repository(&name(REPOSITORIES))
        .push(garbage.root().digest.as_str(), &garbage);
    registry.stop();
    needed
}

fn cost_few_requests(nodes: usize) {
    let seaweed = &Seaweed::dedicated();
    let needed = fill(seaweed);

    let keys =
        format!("{HTTP}gc: {{grace: 0s, window: 0s}}\nquotas: [{{prefix: team, limit: 1kB}}]\n");
    let check = |proxy: &FaultProxy, meaning: &str, words: &[&str], most: usize| {
        let mut requests = proxy.seen();
        requests.retain(|request| words.iter().any(|word| request.contains(word)));
        println!("{nodes} nodes: {} {meaning}", requests.len());
        assert!(
            (1..=most).contains(&requests.len()),
            "{requests:#?}\n{} {meaning}",
            requests.len()
        );
    };
    let mut cluster = Cluster::start(0);
    let with_new_proxy = |cluster: &mut Cluster| {
        let proxy = FaultProxy::to(seaweed.addr());
        cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "many") + seaweed::NO_PURGE);
        proxy
    };

    let of_nodes = with_new_proxy(&mut cluster);
    (1..nodes).for_each(|_| cluster.add_with(&keys, None));
    wait_until("the quota is counted", DEADLINE, || {
        !seaweed.keys("many/roadstead/quotas/").is_empty()
    });

    let of_new_node = with_new_proxy(&mut cluster);
    cluster.add_with(&keys, None);
    let refuse = || {
        cluster
            .node(nodes - 1)
            .client()
            .post("/v2/team/a0/blobs/uploads/")
            .expect_status(403)
    };
    refuse();
    check(
        &of_new_node,
        "requests of a new node and its first refusal",
        &["quotas", "repositories"],
        40,
    );
    refuse();
    check(
        &of_new_node,
        "requests for a further refusal",
        &["quotas", "repositories"],
        5,
    );

    // Until then, `usage` also reads each batch of the last pushes.
    wait_until("the history is compacted", DEADLINE, || {
        seaweed.keys("many/roadstead/replication/notes/").is_empty()
    });

    let of_commands = with_new_proxy(&mut cluster);
    let config = cluster.node_with(&keys, None);
    let usage = command()
        .args(["usage", "--json", "--config"])
        .arg(&config)
        .ok()
        .json();
    assert_eq!(
        usage["repositories"].as_array().map(|all| all.len() as u64),
        Some(REPOSITORIES + 1)
    );
    check(&of_commands, "requests of `usage`", &[""], 130);

    command().args(["status", "--config"]).arg(&config).output();
    check(&of_commands, "requests of `status`", &[""], 11);

    // That search lists the tags of each repository, a minute after the start.
    let mut searched = 0;
    wait_until("missing tags were searched for", DEADLINE * 2, || {
        let requests = of_nodes.seen().into_iter();
        searched += requests
            .filter(|it| it.ends_with("_manifests%2Ftags%2F"))
            .count() as u64;
        searched >= REPOSITORIES
    });
    command()
        .args(["garbage-collect", "--now", "-m"])
        .arg(&config)
        .ok();
    check(
        &of_nodes,
        "listings to collect one image",
        &["prefix=many%2Fdocker"],
        100,
    );
    assert_eq!(seaweed.keys("many/docker/"), needed);
}

#[test]
fn many_repositories_cost_three_nodes_few_requests() {
    cost_few_requests(3);
}

#[test]
fn many_repositories_cost_ten_nodes_few_requests() {
    cost_few_requests(10);
}
