//! Tags whose file time is not that of their push: after a restoration, a copy, or a wrong clock.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::run::Run;
use roadstead_tests::{Client, Image, Options, Registry, Seaweed, scratch, wait_until};

use super::runs::{DEADLINE, ONLY_V3, has_any, push, retention};
use crate::cluster::nodes::Cluster;

fn newest(count: usize, settings: &str) -> String {
    format!(
        "retention: {{{settings}, rules: [{{repositories: [team/**], tags: ['v*'], keep: {{newest: {count}}}}}]}}\n"
    )
}

fn serve(root: &Path, rules: &str) -> Registry {
    Registry::roadstead(Options::default().root(root).yaml(rules))
}

/// `v1.1` to `v1.12`.
fn releases() -> Vec<String> {
    (1..=12).map(|n| format!("v1.{n}")).collect()
}

fn push_each(client: &Client, tags: &[impl AsRef<str>], first_seed: u64) {
    for (tag, seed) in tags.iter().zip(first_seed..) {
        let image = Image::new(seed).layers(1).build();
        client.repository("team/app").push(tag.as_ref(), &image);
    }
}

fn copy(options: &str, from: &Path, to: &Path) {
    Run::new("cp").arg(options).arg(from).arg(to).ok();
}

/// As in the storage of an earlier release.
fn remove_journal(root: &Path) {
    Run::new("rm")
        .args(["-rf", "roadstead/journal", "roadstead/replication"])
        .dir(root)
        .ok();
}

/// Writes the files again, in the order of their paths.
fn copy_sorted(from: &Path, to: &Path) {
    let script = "find docker -type f | LC_ALL=C sort | tar cT - | tar xmC \"$0\"";
    Run::new("sh").args(["-c", script]).arg(to).dir(from).ok();
}

/// Scheduled runs wait, a run on request keeps all releases, and new pushes replace them.
fn waits_and_keeps_all(registry: &Registry, why: &str) {
    let (repository, config) = (registry.repository("team/app"), registry.config());
    let preview = retention(&config, &["preview"]);
    assert!(
        preview.ends_with("0 of 12 tags would be removed"),
        "{preview}"
    );
    let has_reason = |text: &str, subject: &str| {
        text.lines()
            .any(|line| line.contains(subject) && line.contains(why))
    };
    assert!(has_reason(&preview, "team/app: 12 tags"), "{preview}");
    wait_until("a scheduled run waits", DEADLINE, || {
        has_reason(&registry.log(), "since 12 tags")
    });
    let printed = retention(&config, &["run"]);
    assert!(printed.contains(why), "{printed}");
    assert_eq!(repository.tags().len(), 12, "{printed}");
    let preview = retention(&config, &["preview"]);
    assert!(!preview.contains("warning"), "{preview}");
    push_each(&registry.client(), &["v2.0", "v2.1"], 50);
    wait_until("scheduled runs go on", DEADLINE, || {
        repository.tags() == ["v2.0", "v2.1"]
    });
}

fn stopped_with_releases() -> Registry {
    let mut source = Registry::roadstead(Options::default().yaml(&newest(2, "interval: 0")));
    let releases = releases();
    push_each(&source.client(), &releases[..2], 1);
    retention(&source.config(), &["run"]);
    push_each(&source.client(), &releases[2..], 3);
    source.stop();
    source
}

#[test]
fn after_a_copy_without_times_no_release_goes() {
    let source = stopped_with_releases();
    let [whole, images, sorted] = [(); 3].map(|()| scratch());
    copy("-r", &source.root().join("."), whole.path());
    copy("-r", &source.root().join("docker"), images.path());
    copy_sorted(source.root(), sorted.path());
    remove_journal(whole.path());
    for root in [sorted, images, whole] {
        let registry = serve(root.path(), &newest(2, "interval: 1s"));
        waits_and_keeps_all(&registry, "copied without");
    }
}

#[test]
fn a_copy_with_times_needs_no_confirmation() {
    let (source, root) = (stopped_with_releases(), scratch());
    copy("-a", &source.root().join("."), root.path());
    let registry = serve(root.path(), &newest(2, "interval: 1s"));
    wait_until("the old releases go", DEADLINE, || {
        registry.repository("team/app").tags() == ["v1.11", "v1.12"]
    });
}

#[test]
fn fast_pushes_at_several_nodes_keep_their_order() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{}", newest(2, "interval: 0"));
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    for (n, tag) in releases().iter().enumerate() {
        push_each(&cluster.node(n % 2).client(), &[tag], n as u64);
    }
    let preview = retention(&cluster.node_with(&keys, None), &["preview"]);
    assert!(
        preview.ends_with("10 of 12 tags would be removed"),
        "{preview}"
    );
    assert!(!preview.contains("warning"), "{preview}");
}

#[test]
fn old_tags_from_a_backup_do_not_replace_the_newest() {
    let (source, backup) = (stopped_with_releases(), scratch());
    copy("-a", &source.root().join("docker"), backup.path());
    let tags = "docker/registry/v2/repositories/team/app/_manifests/tags";
    retention(&source.config(), &["run"]);
    for kept in ["v1.11", "v1.12"] {
        std::fs::remove_dir_all(backup.path().join(tags).join(kept)).expect("a tag");
    }
    copy_sorted(backup.path(), source.root());
    let preview = retention(&source.config(), &["preview"]);
    assert!(
        preview.ends_with("0 of 12 tags would be removed"),
        "{preview}"
    );
}

#[test]
fn after_pushes_in_the_order_of_the_tag_list_no_release_goes() {
    let mut source = Registry::roadstead(Options::default());
    let mut listed = releases();
    listed.sort();
    push_each(&source.client(), &listed, 1);
    source.stop();
    let registry = serve(source.root(), &newest(2, "interval: 1s"));
    waits_and_keeps_all(&registry, "their names");
}

#[test]
fn tags_from_the_future_take_no_place() {
    let registry = Registry::roadstead(Options::default().yaml(&newest(2, "interval: 0")));
    push(&registry.client(), &["v1", "v2", "v3", "v4", "v5"]);
    for tag in ["v1", "v2"] {
        let link =
            format!("docker/registry/v2/repositories/team/app/_manifests/tags/{tag}/current/link");
        let link = std::fs::File::open(registry.root().join(link)).expect("a link");
        let pushed = link.metadata().and_then(|it| it.modified());
        let dated = pushed.expect("a time") + Duration::from_hours(9);
        link.set_modified(dated).expect("dated");
    }
    let printed = retention(&registry.config(), &["run"]);
    let tags = registry.repository("team/app").tags();
    assert_eq!(tags, ["v1", "v2", "v4", "v5"], "{printed}");
    assert!(
        printed
            .lines()
            .any(|line| line.contains("2 tags") && line.contains("future")),
        "{printed}"
    );
}

#[test]
fn after_a_copy_removed_images_are_collected_unless_they_were_pushed_again() {
    let rules = ONLY_V3.replace("interval: 0", "interval: 0, undo: 0s");
    let mut source = Registry::roadstead(Options::default().yaml(&rules));
    let images = push(&source.client(), &["gone", "before", "after", "v3"]);
    let digests: Vec<String> = images
        .iter()
        .map(|it| it.root().digest.to_string())
        .collect();
    retention(&source.config(), &["run"]);
    source.repository("team/app").push(&digests[1], &images[1]);
    source.stop();
    let root = scratch();
    copy("-r", &source.root().join("."), root.path());
    let mut registry = serve(root.path(), &rules);
    let repository = registry.repository("team/app");
    let pushed = repository.push_manifest(&digests[2], images[2].root());
    pushed.expect_status(201);
    registry.kill();
    command().arg("garbage-collect").arg(registry.config()).ok();
    let stored = images.iter().map(|it| has_any(root.path(), it.manifests()));
    assert_eq!(stored.collect::<Vec<_>>(), [false, true, true, true]);
}

/// `pause` lets the time of the store advance.
fn restored_tags_take_no_place(registry: &Registry, pause: Duration) {
    let (repository, config) = (registry.repository("team/app"), registry.config());
    let push_later = |tag: &str, seed| {
        let began = tokio::time::Instant::now();
        wait_until("the time advances", DEADLINE, || began.elapsed() >= pause);
        push_each(&registry.client(), &[tag], seed);
    };
    push_later("v1", 1);
    push_later("v2", 2);
    retention(&config, &["run"]);
    assert_eq!(repository.tags(), ["v2"]);
    retention(&config, &["restore", "team/app"]);
    let preview = retention(&config, &["preview"]);
    assert!(
        preview.ends_with("0 of 2 tags would be removed"),
        "{preview}"
    );
    assert!(preview.contains("restored; stays"), "{preview}");
    // A push of the same image counts.
    push_later("v1", 1);
    let preview = retention(&config, &["preview"]);
    assert!(
        preview.ends_with("1 of 2 tags would be removed"),
        "{preview}"
    );
}

#[test]
fn a_restored_tag_takes_no_place_among_the_newest() {
    let registry = Registry::roadstead(Options::default().yaml(&newest(1, "interval: 0")));
    restored_tags_take_no_place(&registry, Duration::from_millis(20));
}

#[test]
fn in_a_bucket_copied_and_restored_tags_take_no_place() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, source) = (Seaweed::start(), stopped_with_releases());
    let links = Run::new("find").args(["docker", "-path", "*/_manifests/*/link"]);
    let links = links.dir(source.root()).ok().text();
    let mut links: Vec<&str> = links.lines().collect();
    links.sort_unstable();
    for link in links {
        seaweed.put(&format!("copied/{link}"), &source.root().join(link));
    }
    let config = format!(
        "version: 0.1\nstorage:\n{}{}",
        seaweed.storage("copied"),
        newest(2, "interval: 0")
    );
    std::fs::write(source.config(), config).expect("a file");
    let preview = retention(&source.config(), &["preview"]);
    assert!(
        preview.ends_with("0 of 12 tags would be removed"),
        "{preview}"
    );

    let options = Options::default().storage(seaweed.storage("restored"));
    let registry = Registry::roadstead(options.yaml(&newest(1, "interval: 0")));
    restored_tags_take_no_place(&registry, Duration::from_secs(2));
}

#[test]
fn a_restored_tag_goes_again_by_its_old_time() {
    let rules = newest(1, "interval: 0, inuse: 1s");
    let registry = Registry::roadstead(Options::default().yaml(&rules));
    push(&registry.client(), &["v1", "v2"]);
    retention(&registry.config(), &["run"]);
    retention(&registry.config(), &["restore", "team/app"]);
    let repository = registry.repository("team/app");
    wait_until("a tag goes", DEADLINE, || {
        retention(&registry.config(), &["run"]);
        repository.tags().len() == 1
    });
    assert_eq!(repository.tags(), ["v2"]);
}

#[test]
fn a_copy_in_the_order_of_pushes_is_noticed_before_any_run() {
    let rules = newest(1, "interval: 0");
    let mut registry = Registry::roadstead(Options::default().yaml(&rules));
    push_each(&registry.client(), &["v1", "v2"], 1);
    registry.stop();
    remove_journal(registry.root());
    // The newest tag is copied first.
    let script = "find . -type f -exec touch {} + && touch docker/registry/v2/repositories/team/app/_manifests/tags/v1/current/link";
    Run::new("sh")
        .args(["-c", script])
        .dir(registry.root())
        .ok();
    registry.restart();
    let preview = retention(&registry.config(), &["preview"]);
    assert!(preview.contains("copied without"), "{preview}");
    assert!(
        preview.ends_with("0 of 2 tags would be removed"),
        "{preview}"
    );
}
