//! The rows of a repository: one for each image.

mod bucket;
mod deletion;
mod offers;
mod state;
mod view;

use std::time::Duration;

use roadstead_tests::{
    Answer, Content, Document, Family, Image, Options, Registry, Repository, wait_for,
};
use serde_json::{Value, json};

use super::assert_in_order;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const SIGNATURE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";

fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100).build()
}

fn blob(repository: &Repository, media_type: &str, content: &str) -> Value {
    let blob = Document::new(media_type, content);
    repository
        .push_blob(&blob.bytes, &blob.digest)
        .expect_status(201);
    blob.descriptor()
}

/// Pushes a manifest with these fields, by digest if the tag is empty.
fn push(repository: &Repository, tag: &str, mut fields: Value) -> Document {
    let is_index = fields["manifests"].is_array();
    let media_type = if is_index {
        "application/vnd.oci.image.index.v1+json"
    } else {
        MANIFEST
    };
    if !is_index && fields["config"].is_null() {
        fields["config"] = blob(repository, "application/vnd.oci.image.config.v1+json", "{}");
    }
    fields["schemaVersion"] = json!(2);
    fields["mediaType"] = json!(media_type);
    let manifest = Document::new(media_type, fields.to_string());
    let reference = if tag.is_empty() {
        manifest.digest.as_str()
    } else {
        tag
    };
    repository
        .push_manifest(reference, &manifest)
        .expect_status(201);
    manifest
}

/// As `oras attach` does.
fn attach(
    repository: &Repository,
    subject: &Document,
    artifact_type: &str,
    content: &str,
) -> Document {
    let layers = [blob(repository, artifact_type, content)];
    push(
        repository,
        "",
        json!({"artifactType": artifact_type, "layers": layers, "subject": subject.descriptor()}),
    )
}

/// As cosign 2 does.
fn sign(repository: &Repository, subject: &Document) -> Document {
    let layers = [blob(repository, SIGNATURE, subject.digest.as_str())];
    push(
        repository,
        &format!("sha256-{}.sig", subject.digest.hex()),
        json!({ "layers": layers }),
    )
}

/// The page, once nothing of it is still being read.
#[track_caller]
fn page(registry: &Registry, path: &str) -> Answer {
    wait_for(path, Duration::from_mins(1), || {
        let page = registry.client().get(path).expect_status(200);
        (!page.text().contains("being read")).then_some(page)
    })
}

/// The tags and marks of each row.
fn rows(page: &Answer) -> Vec<String> {
    let text = page.text();
    let cells = text.split("<th scope=\"row\">").skip(1);
    let cells = cells.filter_map(|cell| cell.split("<span class=\"narrow").next());
    let words = |cell: &str| {
        let elements = cell
            .split('<')
            .filter(|it| !it.contains("class=\"digest\""));
        let texts = elements.filter_map(|it| Some(it.split_once('>')?.1.trim()));
        texts
            .filter(|it| !it.is_empty())
            .collect::<Vec<_>>()
            .join(" ")
    };
    cells.map(words).collect()
}

#[test]
fn an_image_has_one_row_with_its_tags_and_the_marks_of_its_attachments() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("shop/api");
    let platform = |architecture| Image::new(2).architecture(architecture).build();
    let platforms = [platform("amd64"), platform("arm64")];
    let (old, release, branch) = (image(1), Content::index(Family::Oci, &platforms), image(3));
    repository.push("v2.3.0", &old);
    for tag in ["v2", "v2.4.0", "v2.4"] {
        repository.push(tag, &release);
    }
    repository.push("pr-7", &branch);
    let notation = attach(
        &repository,
        old.root(),
        "application/vnd.cncf.notary.signature",
        "x",
    );
    attach(
        &repository,
        platforms[1].root(),
        "application/spdx+json",
        "{}",
    );
    sign(&repository, platforms[0].root());
    assert_eq!(
        rows(&page(&registry, "/ui/shop/api"))[1],
        "v2.4.0 v2.4 v2 SBOM"
    );
    sign(&repository, release.root());

    let shown = page(&registry, "/ui/shop/api");
    assert_eq!(
        rows(&shown),
        ["pr-7", "v2.4.0 v2.4 v2 signed SBOM", "v2.3.0 signed"]
    );
    assert_in_order(
        &shown,
        &[
            "/shop/api:v2.4.0</code>",
            "3 images, 5 tags",
            "linux/amd64, linux/arm64",
            "132 kB",
            "just now",
        ],
    );
    assert!(!shown.text().contains(".sig"), "{}", shown.text());

    repository
        .delete_manifest(notation.digest.as_str())
        .expect_status(202);
    repository.push("latest", &old);
    let shown = page(&registry, "/ui/shop/api");
    assert_eq!(rows(&shown)[0], "latest v2.3.0");
    assert_in_order(&shown, &["/shop/api:latest</code>"]);
}

#[test]
fn images_are_ordered_and_filtered_as_the_visitor_chooses() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    for (tag, size) in [("v1.10", 100), ("main", 9000), ("v1.9", 3000)] {
        repository.push(tag, &Image::new(1).layer_size(size).build());
    }
    let digest = repository
        .manifest("v1.10")
        .expect_header("docker-content-digest")
        .to_owned();
    for (query, expected) in [
        ("", "v1.9 main v1.10"),
        ("order=oldest", "v1.10 main v1.9"),
        ("order=version", "v1.10 v1.9 main"),
        ("order=name", "main v1.9 v1.10"),
        ("order=size", "main v1.9 v1.10"),
        ("order=pulled", "v1.10 v1.9 main"),
        ("order=unknown&from=x", "v1.9 main v1.10"),
        ("order=oldest&tag=v1", "v1.10 v1.9"),
        (&format!("tag={digest}"), "v1.10"),
    ] {
        assert_eq!(
            rows(&page(&registry, &format!("/ui/a?{query}"))).join(" "),
            expected,
            "{query}"
        );
    }
}

#[test]
fn immutable_tags_and_those_that_retention_removes_are_marked() {
    let yaml = "immutable: [{repositories: ['**'], tags: ['v*']}]
retention: {interval: 0, rules: [{repositories: [a], tags: [latest], keep: {always: true}}, {repositories: [a], tags: ['pr-*'], keep: {pushedwithin: 1ms}}]}";
    let registry = Registry::roadstead(Options::default().yaml(yaml));
    for (tag, seed) in [("v1", 1), ("pr-1", 2), ("pr-2", 3), ("latest", 3)] {
        registry.repository("a").push(tag, &image(seed));
    }
    let expected = [
        "latest pr-2 pr-2 due for removal",
        "pr-1 due for removal",
        "v1 immutable",
    ];
    assert_eq!(rows(&page(&registry, "/ui/a")), expected);
    // The next run may remove nothing: new rules wait, and here no run is scheduled.
    for path in ["/ui/a", "/ui/a:pr-1"] {
        let shown = page(&registry, path);
        assert_in_order(&shown, &["\">due for removal<"]);
        assert!(!shown.text().contains("next run"), "{path}");
    }
}

#[test]
fn an_image_whose_tag_is_named_like_an_attachment_has_a_row() {
    let registry = Registry::roadstead(Options::default());
    let (repository, first) = (registry.repository("a"), image(1));
    repository.push("v1", &first);
    let hex = first.root().digest.hex();
    let absent = format!("sha256-{}", "0".repeat(64));
    let tags = [format!("sha256-{hex}"), format!("sha256-{hex}.att"), absent];
    repository.push(&tags[0], &Content::index(Family::Oci, &[image(2)]));
    repository.push(&tags[1], &image(3));
    repository.push(&tags[2], &image(4));
    sign(&repository, first.root());
    // Clients keep such a list where a registry has no referrers API.
    let sbom = attach(&repository, image(3).root(), "application/spdx+json", "{}");
    let list = format!("sha256-{}", image(3).root().digest.hex());
    push(
        &repository,
        &list,
        json!({"manifests": [sbom.descriptor()]}),
    );

    let shown = page(&registry, "/ui/a?order=oldest");
    let with_sbom = format!("{} SBOM", tags[1]);
    assert_eq!(rows(&shown), ["v1 signed", &tags[0], &with_sbom, &tags[2]]);
    assert_in_order(&shown, &["/a:v1</code>", "4 images, 4 tags"]);
    assert!(!shown.text().contains("without an image"));
    let own = page(&registry, &format!("/ui/a:{}", tags[1])).text();
    assert!(!own.contains("Attached to"), "{own}");
}

#[test]
fn signatures_without_their_image_stay_visible_and_a_build_cache_is_not_suggested() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    sign(&repository, image(9).root());
    let alone = page(&registry, "/ui/a");
    assert_in_order(&alone, &["an image (1)", ".sig<", "Signature (cosign)"]);
    assert!(!alone.text().contains("docker pull"));

    repository.push("main", &image(1));
    let config = blob(&repository, "application/vnd.buildkit.cacheconfig.v0", "{}");
    push(
        &repository,
        "buildcache",
        json!({"config": config, "layers": []}),
    );
    let shown = page(&registry, "/ui/a");
    assert_in_order(
        &shown,
        &["/a:main</code>", "without an image (1)", "2 images, 2 tags"],
    );
}

#[test]
fn what_only_resembles_a_signature_gives_no_mark() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let images = [1, 2, 3, 4].map(image);
    let tags = ["image", "empty", "policy", "bundle"];
    for (tag, image) in tags.iter().zip(&images) {
        repository.push(tag, image);
    }
    let tag = |at: usize| format!("sha256-{}.sig", images[at].root().digest.hex());
    repository.push(&tag(0), &image(5));
    push(&repository, &tag(1), json!({"layers": []}));
    attach(
        &repository,
        images[2].root(),
        "a/signature-policy+json",
        "{}",
    );
    let bundle = "application/vnd.dev.sigstore.bundle.v0.3+json";
    attach(&repository, images[3].root(), bundle, "{}");
    let shown = rows(&page(&registry, "/ui/a?order=oldest"));
    assert_eq!(shown[..4], tags);
    assert!(!shown.iter().any(|it| it.contains("signed")), "{shown:?}");
    for tag in tags {
        let shown = page(&registry, &format!("/ui/a:{tag}")).text();
        assert!(!shown.contains(">signed<"), "{tag}");
    }
}

#[test]
fn an_index_with_one_unsigned_platform_is_not_signed() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    // They have the same platform, and are more than a row reads.
    let parts: Vec<Content> = (0..17).map(image).collect();
    repository.push("v1", &Content::index(Family::Oci, &parts));
    for part in &parts[..16] {
        sign(&repository, part.root());
    }
    let marked = ["/ui/a", "/ui/a:v1"].map(|it| page(&registry, it).text().contains(">signed<"));
    assert_eq!(marked, [false, false]);
}

#[test]
fn a_build_cache_in_an_index_has_files_and_no_missing_platforms() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let entries = ["oci.image.layer.v1.tar+gzip", "buildkit.cacheconfig.v0"]
        .map(|it| blob(&repository, &format!("application/vnd.{it}"), it));
    push(&repository, "cache", json!({ "manifests": entries }));
    let shown = page(&registry, "/ui/a:cache");
    assert_in_order(&shown, &["Build cache (BuildKit)", "Files", "Download"]);
    assert!(!shown.text().contains(">missing<"));
}

#[test]
fn an_image_of_schema_1_is_not_called_unreadable() {
    let home = roadstead_tests::scratch();
    let manifest = Document::new("", r#"{"schemaVersion":1,"fsLayers":[],"history":[]}"#);
    let digest = manifest.digest.as_str();
    let hex = digest.trim_start_matches("sha256:");
    let links = "repositories/a/_manifests";
    for (path, content) in [
        (
            format!("blobs/sha256/{hex:.2}/{hex}/data"),
            &manifest.bytes[..],
        ),
        (
            format!("{links}/revisions/sha256/{hex}/link"),
            digest.as_bytes(),
        ),
        (format!("{links}/tags/old/current/link"), digest.as_bytes()),
    ] {
        let file = home.path().join("docker/registry/v2").join(path);
        std::fs::create_dir_all(file.parent().expect("a directory")).expect("a directory");
        std::fs::write(file, content).expect("a file");
    }
    let registry = Registry::roadstead(Options::default().root(home.path()));
    assert_in_order(&page(&registry, "/ui/a"), &["old", "Docker schema 1"]);
    assert_in_order(&page(&registry, "/ui/a:old"), &["Docker schema 1"]);
}

#[test]
fn a_row_has_the_critical_findings_of_the_newest_report() {
    let registry = Registry::roadstead(Options::default());
    let (repository, part) = (registry.repository("a"), image(1));
    repository.push("v1", &Content::index(Family::Oci, &[image(1)]));
    let scan = |day: u8, severity: &str| {
        let found = json!({ "Severity": severity });
        let report = json!({"SchemaVersion": 2, "CreatedAt": format!("2026-01-0{day}T00:00:00Z"), "Results": [{"Vulnerabilities": [found, found]}]});
        attach(
            &repository,
            part.root(),
            "application/json",
            &report.to_string(),
        )
    };
    let shown = || rows(&page(&registry, "/ui/a"));
    scan(1, "CRITICAL");
    assert_eq!(shown(), ["v1 2 critical"]);
    let newer = scan(2, "HIGH");
    assert_eq!(shown(), ["v1"]);
    repository
        .delete_manifest(newer.digest.as_str())
        .expect_status(202);
    assert_eq!(shown(), ["v1 2 critical"]);
}
