//! Images without a tag: those in use stay, a rule frees the others, and commands and messages name them.

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Family, Image, Options, Registry, scratch, wait_until};

use super::quotas::try_push;
use super::runs::{DEADLINE, GC, has_any, retention};

pub(crate) fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(1000).build()
}

pub(crate) fn referrer(seed: u64, subject: &Content) -> Content {
    Image::new(seed)
        .layers(1)
        .layer_size(100)
        .subject(subject.root())
        .build()
}

pub(crate) fn digest(content: &Content) -> String {
    content.root().digest.to_string()
}

fn bytes(content: &Content) -> usize {
    content.documents().map(|it| it.bytes.len()).sum()
}

pub(crate) fn collect(registry: &Registry, flags: &[&str]) -> String {
    let command = command().arg("garbage-collect").args(flags);
    command
        .arg(registry.config())
        .deadline(DEADLINE)
        .ok()
        .text()
}

const LATEST: &str = "retention: {interval: 0, rules: [{repositories: [team/**], tags: [latest], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}\n";

/// Overwrites a signed index of which one platform was pulled by digest, and an image that was not pulled.
fn overwrite(registry: &Registry, name: &str) -> [Content; 3] {
    let repository = registry.repository(name);
    let platforms = [1, 2].map(image);
    let index = Content::index(Family::Oci, &[Content::index(Family::Oci, &platforms)]);
    let (signature, unused) = (referrer(3, &index), image(4));
    repository.push("latest", &index);
    repository.push(&digest(&signature), &signature);
    repository
        .manifest(&digest(&platforms[0]))
        .expect_status(200);
    repository.push("latest", &unused);
    repository.push("latest", &image(5));
    [index, signature, unused]
}

fn assert_used_image_is_left(
    registry: &Registry,
    name: &str,
    [index, signature, unused]: &[Content; 3],
) {
    let repository = registry.repository(name);
    repository.assert_serves(&digest(index), index);
    repository.assert_serves(&digest(signature), signature);
    repository.manifest(&digest(unused)).expect_status(404);
}

#[test]
fn a_platform_in_use_keeps_its_index_and_signature_in_any_repository() {
    let mut registry = Registry::roadstead(Options::default().yaml(LATEST));
    let pushed = ["team/app", "other"].map(|name| (name, overwrite(&registry, name)));
    registry.stop();
    collect(&registry, &["-m"]);
    registry.restart();
    for (name, content) in &pushed {
        assert_used_image_is_left(&registry, name, content);
    }
}

#[test]
fn a_platform_in_use_keeps_its_index_and_signature_while_the_registry_collects() {
    let root = scratch();
    let options = || Options::default().root(root.path()).yaml(LATEST);
    let mut first = Registry::roadstead(options());
    let content = overwrite(&first, "other");
    first.stop();
    let registry = Registry::roadstead(options().yaml(GC));
    wait_until("the unused image is collected", DEADLINE, || {
        !has_any(registry.root(), content[2].blobs())
    });
    assert_used_image_is_left(&registry, "other", &content);
}

#[test]
fn without_retention_a_pull_under_a_tag_keeps_no_image() {
    let mut registry = Registry::roadstead(Options::default());
    let [index, ..] = overwrite(&registry, "team/app");
    registry.stop();
    collect(&registry, &["-m"]);
    assert!(!has_any(registry.root(), index.blobs()));
}

#[test]
fn commands_say_what_is_untagged_restorable_and_in_use() {
    let registry = Registry::roadstead(Options::default().yaml(LATEST));
    let [index, signature, unused] = overwrite(&registry, "team/app");
    let removed = image(6);
    registry.repository("team/app").push("v1", &removed);
    retention(&registry.config(), &["run"]);

    let usage = |flag: &str| {
        command()
            .args(["usage", flag, "--config"])
            .arg(registry.config())
            .ok()
    };
    let plain = command().arg("usage").arg(registry.config()).ok();
    let parts = " UNTAGGED RESTORABLE IN USE";
    for (table, more) in [(plain.text(), ""), (usage("--wide").text(), parts)] {
        let names: Vec<_> = table
            .lines()
            .filter(|line| line.starts_with("REPOSITORY"))
            .flat_map(str::split_whitespace)
            .collect();
        assert_eq!(
            names.join(" "),
            format!("REPOSITORY TAGS MANIFESTS SIZE{more}")
        );
    }
    let sums = usage("--json").json();
    for sums in [&sums, &sums["repositories"][0]] {
        assert_eq!(sums["untagged"], bytes(&unused));
        assert_eq!(sums["restorable"], bytes(&removed));
        assert_eq!(sums["inuse"], bytes(&index) + bytes(&signature));
    }
    let previewed = retention(&registry.config(), &["preview"]);
    for printed in [
        usage("--untagged").text(),
        previewed,
        collect(&registry, &["--dry-run"]),
    ] {
        for (image, state) in [
            (&unused, "untagged\n"),
            (&removed, "untagged, and restorable"),
            (&index, "untagged, and in use"),
        ] {
            let line = format!("team/app@{}: {state}", digest(image));
            assert!(printed.contains(&line), "{line} is missing in {printed}");
        }
    }
}

#[test]
fn the_message_of_a_quota_names_the_platforms_of_a_deleted_index() {
    let (platforms, tagged) = ([1, 2].map(image), image(3));
    let index = Content::index(Family::Oci, &platforms);
    let quota = format!(
        "quotas: [{{prefix: team, limit: {}B}}]",
        bytes(&index) + bytes(&tagged)
    );
    let registry = Registry::roadstead(Options::default().yaml(&quota));
    let (repository, new) = (registry.repository("team/app"), image(4));
    repository.push("v1", &index);
    repository.push(
        &format!("sha256-{}.sig", index.root().digest.hex()),
        &tagged,
    );
    repository
        .delete_manifest(&digest(&index))
        .expect_status(202);
    let refused = try_push(&registry.client(), "team/app", &new)
        .expect_status(403)
        .text();
    assert!(!refused.contains(".sig"), "{refused}");
    for platform in &platforms {
        assert!(refused.contains(&digest(platform)), "{refused}");
        repository
            .delete_manifest(&digest(platform))
            .expect_status(202);
    }
    try_push(&registry.client(), "team/app", &new).expect_status(201);
}

fn freeing(undo: &str) -> Registry {
    let yaml = format!(
        "gc: {{window: 0s}}
retention: {{interval: 0, undo: {undo}, rules: [{{repositories: [team/**], tags: ['*'], keep: {{always: true}}, removeuntagged: true}},
  {{repositories: [other], tags: ['*'], keep: {{always: true}}}}]}}"
    );
    Registry::roadstead(Options::default().yaml(&yaml))
}

#[test]
fn a_rule_frees_overwritten_images_of_its_repositories() {
    let mut registry = freeing("0s");
    let content = overwrite(&registry, "team/app");
    overwrite(&registry, "team/damaged");
    overwrite(&registry, "other");
    let unused = &content[2];
    registry
        .repository("team/digests")
        .push(&digest(unused), unused);
    registry.repository("team/damaged").push("v1", unused);
    registry.stop();
    let tag = "docker/registry/v2/repositories/team/damaged/_manifests/tags/v1/current/link";
    std::fs::write(registry.root().join(tag), digest(&image(9))).expect("a link");
    let printed = retention(&registry.config(), &["run", "--include-digest-only"]);
    assert_eq!(printed.matches("removed: untagged").count(), 3, "{printed}");
    assert_eq!(printed.matches("stays while it is in use").count(), 1);
    collect(&registry, &[]);
    registry.restart();
    assert_used_image_is_left(&registry, "team/app", &content);
    let tagless = registry.repository("team/digests");
    tagless.manifest(&digest(unused)).expect_status(404);
    for name in ["other", "team/damaged"] {
        registry
            .repository(name)
            .assert_serves(&digest(unused), unused);
    }
}

#[test]
fn an_overwritten_image_that_a_rule_removed_can_be_restored() {
    let mut registry = freeing("1h");
    let [.., unused] = overwrite(&registry, "team/app");
    registry.stop();
    let previewed = retention(&registry.config(), &["preview"]);
    assert!(
        previewed.contains(&format!("{} would be removed", digest(&unused))),
        "{previewed}"
    );
    retention(&registry.config(), &["run"]);
    let again = retention(&registry.config(), &["run"]);
    assert!(!again.contains("removed: untagged"), "{again}");
    collect(&registry, &["-m"]);
    retention(&registry.config(), &["restore", "team/app"]);
    registry.restart();
    let tag = format!("untagged-{}", unused.root().digest.hex().split_at(12).0);
    registry.repository("team/app").assert_serves(&tag, &unused);
}

#[test]
fn a_run_empties_a_repository_without_tags_only_on_request() {
    let keys = "gc: {window: 1ms}\nretention: {interval: 0, undo: 0s, rules: [{repositories: ['**'], tags: ['*'], keep: {newest: 1}, removeuntagged: true}]}\n";
    let mut registry = Registry::roadstead(Options::default().yaml(keys));
    let pinned = image(1);
    registry
        .repository("team/app")
        .push(&digest(&pinned), &pinned);
    registry.stop();

    let printed = command()
        .args(["retention", "run"])
        .arg(registry.config())
        .ok()
        .printed();
    collect(&registry, &[]);
    assert!(has_any(registry.root(), pinned.blobs()), "{printed}");
    assert!(printed.contains("--include-digest-only"), "{printed}");

    retention(&registry.config(), &["run", "--include-digest-only"]);
    collect(&registry, &[]);
    assert!(!has_any(registry.root(), pinned.blobs()));
}
