//! The way from a digest to its images, the state of an image, and the counts of large repositories.

use roadstead_tests::{Content, Document, Family, Image, Options, Registry, Repository, wait_for};
use serde_json::json;

use super::{blob, image, page, push, rows, sign};
use crate::cluster::nodes::DEADLINE;
use crate::web::{Guarded, Visitor, assert_in_order};

fn for_architecture(seed: u64, architecture: &str) -> Content {
    Image::new(seed)
        .layers(1)
        .layer_size(100)
        .architecture(architecture)
        .build()
}

fn page_of(content: &Content) -> String {
    format!("/ui/a@{}", content.root().digest)
}

#[test]
fn a_platform_names_all_its_indexes_however_old_they_are() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let arm = for_architecture(1, "arm64");
    let index = |seed| Content::index(Family::Oci, &[image(seed), arm.clone()]);
    for (tag, seed) in [("v1.0.0", 2), ("prod", 2), ("nightly", 3), ("latest", 4)] {
        repository.push(tag, &index(seed));
    }
    sign(&repository, index(2).root());
    repository.push("v1.0.0-arm64", &arm);
    repository.push("latest", &image(5));

    let config = blob(
        &repository,
        "application/vnd.oci.image.config.v1+json",
        "{}",
    );
    for number in 0..210 {
        let fields =
            json!({"config": config, "layers": [], "annotations": {"n": number.to_string()}});
        push(&repository, &format!("commit-{number}"), fields);
    }

    let overwritten = format!("{}\"", page_of(&index(4)));
    for path in [&page_of(&arm), "/ui/a:v1.0.0-arm64"] {
        let shown = page(&registry, path);
        let parents = ["a:nightly\"", "a:prod\"", "a:v1.0.0\"", &overwritten];
        assert_in_order(
            &shown,
            &[&[">signed<", "Part of"], &parents[..], &["State", "tagged"]].concat(),
        );
        assert!(!shown.text().contains("Delete the image"));
    }

    let platform = image(2).root().digest.to_string();
    let filtered = registry.client().get(&format!("/ui/a?tag=a%40{platform}"));
    let found = page(&registry, filtered.expect_status(303).location());
    assert_in_order(&found, &["a:prod\"", "a:v1.0.0\"", "platform"]);
    assert_eq!(rows(&page(&registry, "/ui/a?tag=NIGHT")), ["nightly"]);
}

#[test]
fn an_untagged_image_says_so_and_what_the_settings_will_do_with_it() {
    let rule = "{repositories: [a], tags: ['*'], keep: {newest: 5}, removeuntagged: true}";
    for (settings, fate) in [
        ("", "no setting removes"),
        (
            "gc: {interval: 24h, untagged: true}",
            "goes with the next garbage collection",
        ),
        ("history: {undo: 72h}", "kept until"),
        (
            &format!("retention: {{interval: 0, rules: [{rule}]}}"),
            "until a run of retention",
        ),
    ] {
        let registry = Registry::roadstead(Options::default().yaml(settings));
        for seed in [1, 2] {
            registry.repository("a").push("latest", &image(seed));
        }

        let shown = page(&registry, &page_of(&image(1)));
        assert_in_order(
            &shown,
            &[
                "Former tags",
                "history/a:latest\"",
                "untagged since",
                fate,
                ">History<",
            ],
        );
        assert_in_order(&page(&registry, "/ui/a?show=untagged"), &[fate]);
        assert_in_order(&page(&registry, "/ui/a:latest"), &["State", ">tagged"]);
    }
}

#[test]
fn a_visitor_who_may_only_pull_learns_no_digest_of_an_untagged_index() {
    let root = roadstead_tests::scratch();
    let open = Registry::roadstead(Options::default().root(root.path()));
    let repository = open.repository("a");
    let former = Content::index(Family::Oci, &[image(1), image(2)]);
    repository.push("latest", &former);
    sign(&repository, former.root());
    repository.push(
        "latest",
        &Content::index(Family::Oci, &[image(1), image(3)]),
    );
    drop(open);

    let rules = "
    - {users: [bob], repositories: ['**'], actions: [pull]}";
    let guarded = Guarded::with_rules(Options::default().root(root.path()), rules);
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    let shown = wait_for("the indexes are read", DEADLINE, || {
        Some(bob.get(&page_of(&image(1)))).filter(|page| !page.text().contains("being read"))
    });
    assert_in_order(&shown, &["Part of", "a:latest\"", "1 untagged image"]);
    assert!(
        !shown
            .text()
            .contains(&format!("{:.12}", former.root().digest.hex()))
    );
    assert!(!shown.text().contains("Signature"));
}

/// Attaches a report with this many critical findings, which is the newer the higher its number.
fn attach_report(
    repository: &Repository,
    subject: &Document,
    scanner: &str,
    number: usize,
    critical: usize,
) {
    let time = format!("2026-01-01T00:{:02}:{:02}Z", number / 60, number % 60);
    let report = if scanner == "trivy" {
        let found = vec![json!({"Severity": "CRITICAL"}); critical];
        json!({"SchemaVersion": 2, "CreatedAt": time, "Results": [{"Vulnerabilities": found}]})
    } else {
        let found = vec![json!({"vulnerability": {"severity": "Critical"}}); critical];
        json!({"matches": found, "descriptor": {"timestamp": time}})
    };

    let layers = [blob(repository, "application/json", &report.to_string())];
    let fields = json!({
        "artifactType": format!("application/vnd.{scanner}+json"), "layers": layers, "subject": subject.descriptor(),
        "annotations": {"org.opencontainers.image.created": time},
    });
    push(repository, "", fields);
}

#[test]
fn frequent_reports_hide_no_findings_of_another_platform_or_scanner() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let [amd, arm] = [for_architecture(1, "amd64"), for_architecture(2, "arm64")];
    repository.push(
        "v1",
        &Content::index(Family::Oci, &[amd.clone(), arm.clone()]),
    );

    attach_report(&repository, arm.root(), "trivy", 0, 5);
    attach_report(&repository, amd.root(), "grype", 1, 2);
    for number in 2..55 {
        attach_report(&repository, amd.root(), "trivy", number, 0);
    }

    let list = page(&registry, "/ui/a");
    assert_eq!(rows(&list), ["v1 5 critical"]);
    assert_in_order(&list, &["than their marks consider"]);
    let scans = [
        "2 critical",
        "Grype",
        "none found",
        "Trivy",
        "5 critical",
        "linux/arm64",
    ];
    let expected = [
        &["Not searched: 3 older files", "Vulnerabilities"],
        &scans[..],
        &["Attachments"],
    ];
    assert_in_order(&page(&registry, "/ui/a:v1"), &expected.concat());
}

#[test]
fn the_tags_of_signatures_do_not_crowd_out_the_count_of_tags() {
    let registry = Registry::roadstead(Options::default());
    for tag in ["a", "v1", "v2"] {
        registry.repository("a").push(tag, &image(1));
    }

    // The count reads only the names.
    let tags = registry
        .root()
        .join("docker/registry/v2/repositories/a/_manifests/tags");
    for number in 0..1100 {
        std::fs::create_dir(tags.join(format!("sha256-{number:064x}.sig"))).expect("a directory");
    }
    assert_in_order(&page(&registry, "/ui/"), &[">a<", "\"number\">3<"]);
}

#[test]
fn an_index_names_its_common_platforms_first_and_the_client_that_pulls_it() {
    let registry = Registry::roadstead(Options::default());
    let architectures = ["386", "amd64", "ppc64le", "riscv64", "arm64"];
    let platforms: Vec<_> = architectures
        .into_iter()
        .zip(1..)
        .map(|(name, seed)| for_architecture(seed, name))
        .collect();
    registry
        .repository("a")
        .push("v1", &Content::index(Family::Oci, &platforms));
    assert_in_order(
        &page(&registry, "/ui/a"),
        &["docker pull", "linux/amd64, linux/arm64, linux/386 +2"],
    );

    let tools = registry.repository("tools");
    let layers = [blob(&tools, "application/x-executable", "program")];
    let mut entry = push(
        &tools,
        "",
        json!({"artifactType": "a/tool", "layers": layers}),
    )
    .descriptor();
    entry["platform"] = json!({"os": "linux", "architecture": "amd64"});
    push(&tools, "v1", json!({"manifests": [entry]}));
    for path in ["/ui/tools", "/ui/tools:v1"] {
        let shown = page(&registry, path).text();
        assert!(
            shown.contains("oras pull") && !shown.contains("docker pull"),
            "{shown}"
        );
    }
}
