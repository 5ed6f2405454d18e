//! The commands, metrics and web view of replication, as an operator uses them.

use roadstead_tests::site::{EVERYTHING, FOLLOWING, peer};
use roadstead_tests::{
    Client, Content, FaultProxy, Image, Options, ProxyFault, Registry, Site, free_port, registry,
};
use serde_json::Value;

const IMMUTABLE: &str = "immutable: [{repositories: ['**'], tags: ['v*']}]";

fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100).build()
}

/// The exit code and the output of `roadstead replication WORDS`.
fn run(site: &Site, words: &str) -> (i32, String) {
    let command = site.command(&["replication"]);
    let ended = command.args(words.split_whitespace()).output();
    (ended.status.code().expect("an exit code"), ended.printed())
}

#[track_caller]
fn expect(site: &Site, words: &str, code: i32, part: &str) -> String {
    let (ended, printed) = run(site, words);
    assert!(
        ended == code && printed.contains(part),
        "{words} ended with {ended}:\n{printed}"
    );
    printed
}

/// Waits until the status of the site's first peer meets the condition.
#[track_caller]
fn status_when(site: &Site, sentence: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let mut peer = Value::Null;
    site.wait_for(sentence, || {
        let status = site.command(&["replication", "status", "--json"]).output();
        peer = status.json()["peers"][0].take();
        holds(&peer)
    });
    peer
}

#[track_caller]
fn wait_for_state(site: &Site, state: &str) -> Value {
    status_when(site, state, |peer| peer["state"] == state)
}

fn page(site: &Site) -> String {
    let page = site.client().get("/ui/-/replication");
    page.expect_status(200).text()
}

/// The first command in a text that begins with these words, without `roadstead replication`.
#[track_caller]
fn offered(text: &str, action: &str) -> String {
    let start = format!("roadstead replication {action}");
    let line = text.lines().find(|line| line.trim().starts_with(&start));
    assert!(line.is_some(), "no {start} in:\n{text}");
    line.unwrap_or_default()
        .replace("roadstead replication", "")
}

#[test]
fn the_lag_grows_while_the_peer_is_silent() {
    let (mut us, mut eu, port) = (Site::new("us"), Site::new("eu"), free_port());
    us.start(Options::default(), &[]);
    us.repository("team/app").push("v1", &image(1));
    let debug = format!("  debug: {{addr: '127.0.0.1:{port}', prometheus: {{enabled: true}}}}");
    eu.start(Options::default().yaml(&debug), &[us.as_peer(EVERYTHING)]);
    let metric = |name: &str| {
        let client = Client::new(&format!("http://127.0.0.1:{port}"));
        let start = format!("roadstead_replication_{name}{{peer=\"us\"}} ");
        let all = client.get("/metrics").text();
        let value = all.lines().find_map(|line| line.strip_prefix(&start));
        value.and_then(|value| value.parse::<u64>().ok())
    };
    assert_eq!(wait_for_state(&eu, "current")["backlog"], 0);
    expect(&eu, "status", 0, "reported by the peer");
    expect(&us, "status", 0, "pulls from no peer");
    assert!(page(&eu).contains("From us"));
    eu.wait_for("the metrics have the copy", || {
        metric("peer_up") == Some(1) && metric("copied_images_total") >= Some(1)
    });

    us.link().refuse();
    let failing = wait_for_state(&eu, "failing");
    expect(&eu, "status", 1, "problem: ");
    assert!(page(&eu).contains("class=\"problem"));
    let before = failing["lag_seconds"].as_u64().expect("a lag");
    eu.wait_for("the lag grows", || {
        metric("peer_up") == Some(0) && metric("lag_seconds") > Some(before + 2)
    });

    us.link().heal();
    let healed = wait_for_state(&eu, "current");
    status_when(&eu, "a newer state is complete", |peer| {
        peer["complete"].as_u64() > failing["complete"].as_u64()
    });
    assert_eq!(healed["problems"], serde_json::json!([]));
}

#[test]
fn wait_and_verify_fail_until_the_image_has_arrived() {
    let (us, mut eu) = Site::one_way("pull: [{repositories: ['team/**'], prefix: us}]");
    wait_for_state(&eu, "current");
    eu.stop();
    let content = image(2);
    us.repository("team/app").push("v1", &content);
    us.repository("other").push("v1", &content);

    let preview = expect(&eu, "preview", 0, "us/team/app");
    assert!(!preview.contains("other"), "{preview}");
    expect(&eu, "verify", 1, "v1");
    expect(
        &eu,
        "wait us/team/app:v1 --timeout 1s",
        1,
        "has not arrived",
    );
    expect(&eu, "wait team/app:v1", 2, "no pull rule selects");
    expect(&eu, "verify --peer asia", 2, "its peers are: us");
    expect(&eu, "wait us/team/app:v1 --timeout 30", 2, "unit");

    eu.restart();
    let digest = content.root().digest.as_str();
    expect(&eu, "wait us/team/app:v1", 0, digest);
    assert!(eu.stores("us/team/app", &content));
    expect(&eu, "verify --json --peer us", 0, "\"equal\":true");

    // A peer that cannot be asked proves nothing.
    us.link().refuse();
    expect(&eu, "verify --json", 2, "\"equal\":false");
    expect(&eu, "preview", 2, "us");
    expect(
        &eu,
        "wait us/team/app:v1 --timeout 1s",
        1,
        "has not arrived",
    );
}

#[test]
fn verify_gives_up_on_a_frozen_peer() {
    let (us, eu) = Site::one_way(EVERYTHING);
    us.link().cut();
    expect(&eu, "verify", 2, "has not responded for 20s");
}

#[test]
fn a_site_that_restarts_read_only_is_shown_as_stopped() {
    let (us, mut eu) = Site::one_way(EVERYTHING);
    wait_for_state(&eu, "current");
    let read_only = ("REGISTRY_STORAGE_MAINTENANCE_READONLY", "{enabled: true}");
    let state = |site: &Site| {
        let status = site.command(&["replication", "status", "--json"]);
        status.env(read_only.0, read_only.1).output().json()["peers"][0]["state"].take()
    };
    // Another process on the storage still replicates.
    assert_ne!(state(&eu), "stopped");
    let options = Options::default().env(read_only.0, read_only.1);
    eu.start(options, &[us.as_peer(EVERYTHING)]);
    assert_eq!(state(&eu), "stopped");
}

#[test]
fn preview_works_before_the_first_start_and_other_commands_name_the_remedy() {
    let source = Registry::roadstead(Options::default());
    source.repository("team/app").push("v1", &image(3));
    let home = roadstead_tests::scratch();
    let (file, root) = (home.path().join("config.yml"), home.path().join("root"));
    let yaml = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nreplication:\n  site: eu\n  peers:\n{}",
        root.display(),
        peer("old", &source.url(), EVERYTHING)
    );
    std::fs::write(&file, yaml).expect("a configuration");
    let command = |action| registry::command().args(["replication", action]);
    let preview = command("preview").arg(&file).ok().text();
    assert!(preview.contains("team/app") && !root.is_dir(), "{preview}");
    let refused = command("status").arg(&file).fails().stderr;
    assert!(refused.contains("check the path"), "{refused}");
    let refused = command("status").arg(source.config()).fails().stderr;
    assert!(refused.contains("no section `replication`"), "{refused}");
    let page = source.client().get("/ui/-/replication").text();
    assert!(page.contains("does not replicate"), "{page}");
}

#[test]
fn the_commands_that_status_offers_decide_conflicts() {
    let (eu, us) = Site::pair_with(&Options::default().yaml(IMMUTABLE), FOLLOWING);
    let (first, second) = (image(4), image(5));
    for site in [&eu, &us] {
        site.link().refuse();
    }
    for (site, content) in [(&eu, &first), (&us, &second)] {
        site.repository("app").push("latest", content);
        site.repository("app").push("v1", content);
    }
    for site in [&eu, &us] {
        site.link().heal();
    }
    eu.wait_for_tag("app", "latest", &second);
    status_when(&eu, "both conflicts are shown", |peer| {
        peer["waiting_conflicts"] == 1 && peer["recent_conflicts"] == 1
    });
    let status = expect(&eu, "status", 1, "needs a decision");
    assert!(page(&eu).contains("roadstead replication accept app:v1"));

    expect(&eu, &offered(&status, "restore"), 0, "app:latest");
    us.wait_for_tag("app", "latest", &first);
    expect(&eu, &offered(&status, "accept"), 0, "app:v1");
    eu.wait_for_tag("app", "v1", &second);
    for site in [&eu, &us] {
        wait_for_state(site, "current");
        expect(site, "verify", 0, "");
    }
    expect(&eu, "accept app", 2, "name a tag");
    expect(&eu, "confirm asia", 2, "its peers are: us");
}

#[test]
fn a_failing_image_is_named_with_its_cause() {
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    let large = Image::new(6).layers(1).layer_size(300_000).build();
    us.repository("small/app").push("v1", &large);
    let quota = Options::default().yaml("quotas: [{prefix: small, limit: 200KB}]");
    eu.start(quota, &[us.as_peer(EVERYTHING)]);
    let peer = wait_for_state(&eu, "images-fail");
    assert_eq!(peer["complete"], Value::Null);
    let status = expect(&eu, "status", 1, "failing: small/app");
    assert!(status.contains("quota"), "{status}");
    assert!(page(&eu).contains("quota"));
    expect(&eu, "compare", 0, "");
}

#[test]
fn verify_fails_while_the_changes_of_a_peer_cannot_be_read() {
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    let proxy = FaultProxy::to(us.addr());
    let url = format!("http://{}", proxy.addr());
    eu.start(Options::default(), &[peer("us", &url, EVERYTHING)]);
    us.repository("app").push("v1", &image(1));
    eu.wait_for_tag("app", "v1", &image(1));
    super::sites::status_when(&eu, "the feed is known", |peer| peer["source"] == "feed");
    proxy.set(ProxyFault::Denied("GET", "/replication/changes"));
    let printed = eu.command(&["replication", "verify"]).fails().printed();
    assert!(printed.contains("peer's changes"), "{printed}");
}
