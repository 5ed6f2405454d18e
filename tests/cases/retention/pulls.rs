//! Pulls and marks keep images.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Content, Family, FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, scratch,
    seaweed, wait_until,
};

use super::runs::{DEADLINE, GC, ONLY_V3, has_any, push, retention};
use crate::cluster::nodes::Cluster;

const PULLED: &str = "retention: {interval: 0, ignorepulls: [scanner], rules: [{repositories: [team/**], tags: ['*'], keep: {pulledwithin: 1h}}]}\n";

/// Dates the pushes of all tags a day back.
fn age_tags(root: &Path) {
    let tags = root.join("docker/registry/v2/repositories/team/app/_manifests/tags");
    for tag in std::fs::read_dir(tags).expect("tags") {
        let link = tag.expect("a tag").path().join("current/link");
        let link = std::fs::File::open(link).expect("a link");
        let pushed = link
            .metadata()
            .and_then(|it| it.modified())
            .expect("a time");
        link.set_modified(pushed - Duration::from_hours(24))
            .expect("dated");
    }
}

/// The tags whose reason has these words.
fn with_reason(config: &Path, words: &str) -> Vec<String> {
    let preview = retention(config, &["preview"]);
    let lines = preview.lines().filter(|line| line.contains(words));
    lines
        .filter_map(|line| line.split(' ').next())
        .map(str::to_owned)
        .collect()
}

#[test]
fn pulls_at_each_node_count_for_the_tag_and_its_index_and_survive_a_kill() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{PULLED}");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = cluster.node_with(&keys, None);
    let [one, other] = [0, 1].map(|n| cluster.node(n).repository("team/app"));
    push(one.client(), &["asked", "unused"]);
    let platforms = [Image::new(5).build()];
    one.push("index", &Content::index(Family::Oci, &platforms));
    age_tags(&cluster.root());
    one.client()
        .head("/v2/team/app/manifests/asked")
        .expect_status(200);
    other
        .manifest(&platforms[0].root().digest.to_string())
        .expect_status(200);
    let pulled = || with_reason(&config, "rule 1: pulled ");
    wait_until("both nodes have saved their pulls", DEADLINE, || {
        pulled().len() == 2
    });
    cluster.kill(0);
    cluster.kill(1);
    assert_eq!(pulled(), ["asked", "index"]);
    assert_eq!(with_reason(&config, "known for only"), ["unused"]);
}

#[test]
fn a_pull_is_saved_without_rewriting_a_large_record() {
    let mut registry = Registry::roadstead(Options::default().yaml(PULLED));
    push(&registry.client(), &["pulled", "unused"]);
    age_tags(registry.root());

    let directory = registry.root().join("roadstead/retention/pulls");
    let files = || -> Vec<_> {
        let entries = std::fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .flatten();
        entries.map(|entry| entry.path()).collect()
    };
    wait_until("the record has begun", DEADLINE, || files().len() == 1);
    registry.stop();

    let record = files().remove(0);
    let mut content = std::fs::read(&record).expect("a record");
    let entries = (0..200_000_u64).flat_map(|key| [key, 1_700_000_000_000, 0, 0]);
    content.extend(entries.flat_map(u64::to_be_bytes));
    std::fs::write(&record, content).expect("a record");

    registry.restart();
    registry
        .repository("team/app")
        .manifest("pulled")
        .expect_status(200);
    let config = registry.config();
    wait_until("the pull is saved", DEADLINE, || {
        assert!(record.is_file(), "the record was rewritten");
        with_reason(&config, "rule 1: pulled ") == ["pulled"]
    });

    registry.kill();
    retention(&config, &["run"]);
    assert_eq!(files().len(), 1);
    assert_eq!(with_reason(&config, "rule 1: pulled "), ["pulled"]);
}

#[test]
fn pulls_of_a_scanner_do_not_count() {
    let (home, root) = (scratch(), scratch());
    let options = || Options::default().root(root.path());
    let mut open = Registry::roadstead(options());
    push(&open.client(), &["ann", "scanner"]);
    open.stop();
    age_tags(root.path());
    let (users, hash) = (
        home.path().join("htpasswd"),
        bcrypt::hash("secret", 4).expect("a hash"),
    );
    std::fs::write(&users, format!("ann:{hash}\nscanner:{hash}\n")).expect("a file");
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
        users.display()
    );
    let registry = Registry::roadstead(options().yaml(&auth).yaml(PULLED));
    for user in ["ann", "scanner"] {
        let login = base64::engine::general_purpose::STANDARD.encode(format!("{user}:secret"));
        let pull = registry
            .client()
            .call("GET", &format!("/v2/team/app/manifests/{user}"));
        pull.header("authorization", &format!("Basic {login}"))
            .send()
            .expect_status(200);
    }
    let printed = retention(&registry.config(), &["run"]);
    assert!(printed.starts_with("0 tags removed"), "{printed}");
    assert_eq!(with_reason(&registry.config(), "rule 1: pulled "), ["ann"]);
}

#[test]
fn a_tag_without_pulls_goes_after_a_full_period() {
    let rules = PULLED
        .replace("1h", "2s")
        .replace("interval: 0", "interval: 1s")
        .replace(
            "}]}",
            "}, {repositories: [team/**], tags: [kept], keep: {always: true}}]}",
        );
    let registry = Registry::roadstead(Options::default().yaml(&rules));
    push(&registry.client(), &["kept", "unused"]);
    wait_until("the tag is removed", DEADLINE, || {
        registry.log().contains("there was none")
    });
    registry
        .repository("team/app")
        .manifest("unused")
        .expect_status(404);
}

#[test]
fn images_that_run_survive_retention_and_collection() {
    let rules = ONLY_V3.replace("interval: 0", "interval: 0, undo: 0s");
    let registry = Registry::roadstead(Options::default().yaml(GC).yaml(&rules));
    let images = push(&registry.client(), &["marked", "pinned", "unused"]);
    let repository = registry.repository("team/app");
    let pinned = images[1].root().digest.to_string();
    repository.manifest(&pinned).expect_status(200);
    let mark = command().args([
        "retention",
        "mark",
        "team/typo",
        "team/app:marked",
        "--config",
    ]);
    let output = mark.arg(registry.config()).fails().printed();
    assert!(output.contains("team/typo:latest is not"), "{output}");
    assert!(
        output.contains("1 image marked") && output.contains("for 30d"),
        "{output}"
    );

    retention(&registry.config(), &["run"]);
    assert_eq!(repository.tags(), ["marked"]);
    wait_until("the unused image is collected", DEADLINE, || {
        !has_any(registry.root(), images[2].blobs())
    });
    repository.assert_serves("marked", &images[0]);
    repository.assert_serves(&pinned, &images[1]);
}

const READ_ONLY: &str = "  maintenance: {readonly: {enabled: true}}\n";

fn read_only_directory(root: &Path) -> String {
    format!(
        "  filesystem: {{rootdirectory: '{}'}}\n{READ_ONLY}",
        root.display()
    )
}

/// Pulls the tag `prod` until the preview shows that.
#[track_caller]
fn assert_pull_counts(client: &Client, config: &Path) {
    client
        .repository("team/app")
        .manifest("prod")
        .expect_status(200);
    wait_until("the pull keeps the tag", DEADLINE / 2, || {
        with_reason(config, "rule 1: pulled ") == ["prod"]
    });
}

#[test]
fn pulls_at_a_read_only_registry_count_with_and_without_its_own_rules() {
    for keys in [PULLED, ""] {
        let writer = Registry::roadstead(Options::default().yaml(PULLED));
        push(&writer.client(), &["prod", "unused"]);
        retention(&writer.config(), &["run"]);
        age_tags(writer.root());

        let replica = Registry::roadstead(
            Options::default()
                .storage(read_only_directory(writer.root()))
                .yaml(keys),
        );
        assert_pull_counts(&replica.client(), &writer.config());
    }
}

#[test]
fn pulls_at_a_read_only_registry_count_when_the_rules_come_later() {
    let mut plain = Registry::roadstead(Options::default());
    push(&plain.client(), &["prod", "unused"]);
    let replica =
        Registry::roadstead(Options::default().storage(read_only_directory(plain.root())));
    plain.stop();

    let writer = Registry::roadstead(Options::default().root(plain.root()).yaml(PULLED));
    retention(&writer.config(), &["run"]);
    age_tags(writer.root());
    assert_pull_counts(&replica.client(), &writer.config());
}

#[test]
fn pulls_at_a_read_only_node_count() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{PULLED}");
    cluster.add_with(&keys, None);
    push(&cluster.node(0).client(), &["prod", "unused"]);
    age_tags(&cluster.root());

    cluster.store_in(read_only_directory(&cluster.root()));
    cluster.add_with(&keys, None);
    assert_pull_counts(&cluster.node(1).client(), &cluster.node_with(&keys, None));
}

#[test]
fn start_and_check_warn_if_a_read_only_registry_cannot_save_its_pulls() {
    const WARNING: &str = "cannot save";
    let store = Seaweed::start();
    let writer = Registry::roadstead(
        Options::default()
            .storage(store.storage("pulls"))
            .yaml(PULLED),
    );
    let images = push(&writer.client(), &["prod"]);
    wait_until("the writer has begun the record", DEADLINE, || {
        !store.keys("pulls/roadstead/retention/pulls").is_empty()
    });

    let proxy = FaultProxy::to(store.addr());
    proxy.set(ProxyFault::Denied("PUT", ""));
    let storage = seaweed::storage(&proxy.addr().to_string(), "pulls") + READ_ONLY;
    let replica = Registry::roadstead(Options::default().storage(storage));
    wait_until("the start warns", DEADLINE / 6, || {
        replica.log().contains(WARNING)
    });
    replica
        .repository("team/app")
        .assert_serves("prod", &images[0]);

    let checked = command()
        .args(["check", "--connect", "--json"])
        .arg(replica.config())
        .ok()
        .text();
    assert!(checked.contains(WARNING), "{checked}");
}
