//! The view of an image, and the download of its files.

use roadstead_tests::{Document, Options, Registry, Repository};
use serde_json::{Value, json};

use super::{attach, blob, image, page, push, rows, sign};
use crate::web::{Guarded, Visitor, assert_in_order, between};

/// An image with this configuration, and its entry in an index.
fn platform(repository: &Repository, config: &Value) -> (Document, Value) {
    let stored = blob(
        repository,
        "application/vnd.oci.image.config.v1+json",
        &config.to_string(),
    );
    let manifest = push(repository, "", json!({"config": stored, "layers": []}));
    let mut entry = manifest.descriptor();
    entry["platform"] =
        json!({"os": config["os"], "architecture": "amd64", "os.version": config["os.version"]});
    (manifest, entry)
}

/// Pushes a signed index as `v2.4` and `latest`, with the SBOM of a build. Returns its first platform.
fn push_for_windows(repository: &Repository) -> Document {
    let labels = json!({
        "org.opencontainers.image.description": "Takes payments", "org.opencontainers.image.version": "of the base",
        "org.opencontainers.image.source": "https://example.com/shop", "org.opencontainers.image.licenses": "MIT",
    });
    let windows = |version| json!({"os": "windows", "architecture": "amd64", "os.version": version, "config": {"Labels": labels}});
    let (first, one) = platform(repository, &windows("10.0.17763.1"));
    let (_, other) = platform(repository, &windows("10.0.20348.1"));
    let mut sbom = blob(
        repository,
        "application/vnd.in-toto+json",
        &" ".repeat(400_000),
    );
    sbom["annotations"] = json!({"in-toto.io/predicate-type": "https://spdx.dev/Document"});
    let mut attestation = push(repository, "", json!({"layers": [sbom]})).descriptor();
    attestation["platform"] = json!({"os": "unknown", "architecture": "unknown"});
    attestation["annotations"] = json!({"vnd.docker.reference.digest": first.digest.as_str()});
    let index = json!({"manifests": [one, other, attestation], "annotations": {"org.opencontainers.image.version": "2.4"}});
    push(repository, "v2.4", index.clone());
    sign(repository, &push(repository, "latest", index));
    first
}

#[test]
fn an_index_says_what_it_is_and_its_platforms_lead_back() {
    let registry = Registry::roadstead(Options::default());
    let first = push_for_windows(&registry.repository("a"));
    let about = [
        "Takes payments",
        "Version",
        "2.4",
        "href=\"https://example.com/shop\"",
        "MIT",
        "Other tags",
        "a:v2.4\"",
    ];
    let parts = [
        "docker pull",
        "Platforms",
        "10.0.17763.1",
        "10.0.20348.1",
        "Attachments",
        "Signature (cosign)",
    ];
    let files = [
        "SBOM (SPDX)",
        "10.0.17763.1",
        "400 kB",
        "Download",
        "Labels of windows",
    ];
    let shown = page(&registry, "/ui/a:latest");
    assert_in_order(&shown, &[&about[..], &parts, &files].concat());
    assert!(!shown.text().contains(">attestation<"));
    let part = page(&registry, &format!("/ui/a@{}", first.digest));
    assert_in_order(
        &part,
        &[
            ">signed<",
            "Part of",
            "a:latest\"",
            "all platforms",
            "SBOM (SPDX)",
        ],
    );
    let list = page(&registry, "/ui/a");
    assert_in_order(&list, &["Takes payments", "docker pull"]);
    assert_eq!(rows(&list), ["latest v2.4 signed SBOM"]);
}

#[test]
fn the_newest_report_of_each_scanner_is_counted_and_a_broken_one_is_not() {
    let registry = Registry::roadstead(Options::default());
    let (repository, scanned, broken) = (registry.repository("a"), image(1), image(2));
    repository.push("v1", &scanned);
    repository.push("v2", &broken);
    let trivy = |day: u8, severity: &str| {
        let found = json!({"Severity": severity, "Description": "x".repeat(300_000)});
        let report = json!({"SchemaVersion": 2, "CreatedAt": format!("2026-01-0{day}T00:00:00Z"), "Results": [{"Vulnerabilities": [found, found]}]});
        report.to_string()
    };
    attach(
        &repository,
        scanned.root(),
        "application/json",
        &trivy(2, "HIGH"),
    );
    attach(
        &repository,
        scanned.root(),
        "application/json",
        &trivy(1, "CRITICAL"),
    );
    attach(
        &repository,
        scanned.root(),
        "a/grype",
        r#"{"matches": [], "descriptor": {}}"#,
    );
    let shown = page(&registry, "/ui/a:v1");
    assert_in_order(
        &shown,
        &[
            "Vulnerabilities",
            "none found",
            "Grype",
            "2 high",
            "Trivy",
            "Attachments",
            "2 critical",
        ],
    );
    assert!(
        !shown
            .text()
            .split("Attachments")
            .next()
            .expect("a text")
            .contains("2 critical")
    );

    attach(
        &repository,
        broken.root(),
        "a/trivy",
        trivy(1, "LOW").trim_end_matches('}'),
    );
    let shown = page(&registry, "/ui/a:v2");
    assert_in_order(&shown, &["has no counts", "Vulnerability report", "600 kB"]);
    assert!(!shown.text().contains("none found"));
}

#[test]
fn charts_and_models_are_shown_as_what_they_are() {
    let registry = Registry::roadstead(Options::default());
    let chart = r#"{"name": "shop", "version": "1.2.0", "appVersion": "2.4.0", "description": "Sells things"}"#;
    let ollama = r#"{"model_family": "llama", "model_type": "8.0B", "file_type": "Q4_0", "os": "linux", "architecture": "amd64"}"#;
    let pack =
        r#"{"descriptor": {"licenses": ["MIT", "Apache-2.0"]}, "config": {"paramSize": "8b"}}"#;
    for (config_type, config, layer, expected) in [
        (
            "cncf.helm.config.v1+json",
            chart,
            "cncf.helm.chart.provenance.v1.prov",
            &[
                "Helm chart",
                ">signed<",
                "Sells things",
                "App version",
                "2.4.0",
                "helm pull",
            ][..],
        ),
        (
            "docker.container.image.v1+json",
            ollama,
            "ollama.image.model",
            &[
                "Model (Ollama)",
                "llama",
                "8.0B",
                "Q4_0",
                "ollama pull --insecure",
            ],
        ),
        (
            "cncf.model.config.v1+json",
            pack,
            "cncf.model.weight.v1.raw",
            &["Model (ModelPack)", "MIT, Apache-2.0", "8b", "modctl pull"],
        ),
    ] {
        let repository = registry.repository("team/a");
        let config = blob(
            &repository,
            &format!("application/vnd.{config_type}"),
            config,
        );
        let layers = [blob(&repository, &format!("application/vnd.{layer}"), "x")];
        push(
            &repository,
            "1.2.0",
            json!({"config": config, "layers": layers}),
        );
        let (shown, list) = (
            page(&registry, "/ui/team/a:1.2.0"),
            page(&registry, "/ui/team/a"),
        );
        assert_in_order(&shown, &[expected, &["Files", "Download"]].concat());
        assert_in_order(&list, &[expected[expected.len() - 1], expected[0]]);
        assert!(!(shown.text() + &list.text()).contains("docker pull"));
    }
}

#[test]
fn a_mirrored_image_is_cached_and_not_pushed() {
    let origin = Registry::roadstead(Options::default());
    origin.repository("a").push("v1", &image(1));
    let yaml = format!("mirrors: {{hub: {{remoteurl: '{}'}}}}", origin.url());
    let registry = Registry::roadstead(Options::default().yaml(&yaml));
    registry.repository("hub/a").assert_serves("v1", &image(1));
    for path in ["/ui/hub/a", "/ui/hub/a:v1"] {
        let shown = page(&registry, path);
        assert_in_order(&shown, &[&origin.addr().to_string(), "Cached"]);
        assert!(!shown.text().contains("Pushed"));
    }
}

#[test]
fn texts_of_clients_neither_reverse_nor_fill_the_page() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let text = "<i>safe\u{202e}gpj.exe";
    let labels = json!({"org.opencontainers.image.description": text, text: text, "long": "x".repeat(30_000)});
    let config = json!({"os": text, "config": {"Labels": labels, "Cmd": [text]}, "history": [{"created_by": text, "empty_layer": true}]});
    let (part, mut entry) = platform(&repository, &config);
    entry["platform"]["os.version"] = json!(text);
    let index = push(&repository, "v1", json!({"manifests": [entry]}));
    let mut file = blob(&repository, "a/b", "x");
    file["annotations"] = json!({"org.opencontainers.image.title": text, "predicateType": text});
    let attached = push(
        &repository,
        "",
        json!({"artifactType": "a/b", "layers": [file], "subject": index.descriptor()}),
    );
    for path in [
        String::new(),
        ":v1".to_owned(),
        format!("@{}", part.digest),
        format!("@{}", attached.digest),
    ] {
        let shown = page(&registry, &format!("/ui/a{path}")).text();
        assert!(shown.contains("safe‹U+202E›gpj.exe"), "{shown}");
        assert!(
            !shown.contains('\u{202e}') && !shown.contains("<i>"),
            "{shown}"
        );
        assert!(!shown.contains(&"x".repeat(5000)), "{shown}");
    }
    assert_in_order(
        &page(&registry, "/ui/a:v1"),
        &["<dt>long</dt><dd><details", "x…</span></summary>"],
    );
}

#[test]
fn a_download_is_a_file_and_needs_the_right_to_pull() {
    let root = roadstead_tests::scratch();
    let open = Registry::roadstead(Options::default().root(root.path()));
    let (repository, script) = (open.repository("shop/a"), "<html><script>alert(1)</script>");
    repository.push("v1", &image(1));
    attach(&repository, image(1).root(), "text/html", script);
    let secret = blob(&open.repository("secret/a"), "a/b", "secret");
    let secret = secret["digest"].as_str().expect("a digest");
    let link = between(&page(&open, "/ui/shop/a:v1"), "href=\"/ui/-/download/", '?');
    drop(open);
    let guarded = Guarded::with(Options::default().root(root.path()));
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");

    let file = bob
        .get(&format!("/ui/-/download/{link}?as=../a%22%0d%0ab.html"))
        .expect_status(200);
    assert_eq!(file.text(), script);
    for (name, value) in [
        ("content-type", "application/octet-stream"),
        ("content-disposition", "attachment; filename=\"a___b.html\""),
        ("content-security-policy", "sandbox; default-src 'none'"),
        ("x-content-type-options", "nosniff"),
    ] {
        assert_eq!(file.header(name), Some(value));
    }
    for name in ["secret/a", "shop/a"] {
        bob.get(&format!("/ui/-/download/{name}@{secret}"))
            .expect_status(404);
    }
    let anonymous = Visitor::anonymous(guarded.registry.client());
    anonymous
        .get(&format!("/ui/-/download/{link}"))
        .expect_status(303);
}

#[test]
fn a_scan_for_secrets_or_of_another_platform_is_no_clean_scan() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let (scanned, one) = platform(&repository, &json!({"os": "linux", "os.version": ""}));
    let (_, other) = platform(&repository, &json!({"os": "freebsd", "os.version": ""}));
    push(&repository, "v1", json!({"manifests": [one, other]}));
    for (day, result) in [
        (
            1,
            json!({"Class": "os-pkgs", "Vulnerabilities": [{"Severity": "CRITICAL"}]}),
        ),
        (
            2,
            json!({"Class": "secret", "Secrets": [{"Severity": "HIGH"}]}),
        ),
    ] {
        let report = json!({"SchemaVersion": 2, "CreatedAt": format!("2026-01-0{day}T00:00:00Z"), "Results": [result]});
        attach(&repository, &scanned, "a/trivy", &report.to_string());
    }
    let blank =
        json!({"SchemaVersion": 2, "ArtifactName": "a", "CreatedAt": "2026-01-03T00:00:00Z"});
    attach(&repository, &scanned, "a/trivy", &blank.to_string());
    let shown = page(&registry, "/ui/a:v1");
    assert!(!shown.text().contains("none found"));
    assert_in_order(
        &shown,
        &[
            "1 critical",
            "No counts for <bdi>freebsd/amd64",
            "Attachments",
            "no packages scanned",
        ],
    );

    // Trivy 0.67 writes this for a clean image, and also with `--scanners secret`.
    let packages = json!({"SchemaVersion": 2, "CreatedAt": "2026-01-04T00:00:00Z", "Results": [{"Class": "os-pkgs", "Packages": []}]});
    attach(&repository, &scanned, "a/trivy", &packages.to_string());
    let kept = ["Vulnerabilities", "1 critical", "Attachments", "none found"];
    assert_in_order(&page(&registry, "/ui/a:v1"), &kept);
    assert_eq!(rows(&page(&registry, "/ui/a")), ["v1 1 critical"]);

    let clean = image(1);
    repository.push("v2", &clean);
    attach(&repository, clean.root(), "a/trivy", &packages.to_string());
    let caution = ["none found", "secrets alone", "Attachments"];
    assert_in_order(&page(&registry, "/ui/a:v2"), &caution);
}
