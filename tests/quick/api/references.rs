//! References of a manifest: which content must exist before the push.

use roadstead_tests::registry::command;
use roadstead_tests::{Document, Registry, Repository};
use serde_json::{Value, json};

use super::steps::{
    CONFIG, INDEX, LAYER, MANIFEST, blob, configured, descriptor, document, has, image, index, put,
    refused, roadstead, sha256,
};

const FOREIGN: &str = "application/vnd.oci.image.layer.nondistributable.v1.tar";

/// An image with these layers.
fn layered(repository: &Repository, layers: &[Value]) -> Document {
    image(repository, &json!({ "layers": layers }))
}

fn foreign(url: &str) -> Value {
    let mut layer = descriptor(FOREIGN, b"lies elsewhere");
    layer["urls"] = json!([url]);
    layer
}

/// An index whose child was not pushed.
fn sparse() -> Document {
    let mut child = descriptor(MANIFEST, b"absent");
    child["platform"] = json!({"architecture": "arm64", "os": "linux"});
    index(&[child], &json!({}))
}

#[track_caller]
fn accepted(registry: &Registry, name: &str, manifest: &Document) {
    let repository = registry.repository(name);
    repository.push_manifest("t", manifest).expect_status(201);
    let pulled = repository.manifest("t").expect_status(200);
    assert_eq!(pulled.body, manifest.bytes);
}

/// Each absent blob has its own error entry with its digest.
#[test]
fn each_absent_blob_is_reported() {
    let registry = roadstead();
    let repository = registry.repository("layers");
    let there = blob(&repository, b"there");
    let layers = [
        descriptor(LAYER, b"there"),
        descriptor(LAYER, b"one"),
        descriptor(LAYER, b"two"),
        descriptor(LAYER, b"one"),
    ];
    let manifest = layered(&repository, &layers);
    let pushed = repository.push_manifest("tag", &manifest);
    let pushed = super::steps::is_error(pushed.expect_status(400));
    assert_eq!(
        pushed.codes(),
        ["MANIFEST_BLOB_UNKNOWN", "MANIFEST_BLOB_UNKNOWN"]
    );
    let errors = pushed.json()["errors"].as_array().expect("a list").clone();
    let mut named: Vec<_> = errors
        .iter()
        .map(|error| error["detail"]["digest"].as_str().expect("a digest"))
        .collect();
    named.sort_unstable();
    let mut missing = [sha256(b"one").to_string(), sha256(b"two").to_string()];
    missing.sort_unstable();
    assert_eq!(named, missing);
    assert!(!pushed.text().contains(&there.to_string()));
    refused(repository.manifest("tag"), 404, "MANIFEST_UNKNOWN");
    blob(&repository, b"one");
    blob(&repository, b"two");
    repository
        .push_manifest("tag", &manifest)
        .expect_status(201);
}

/// The config is checked like a layer, and content of other repositories does not count.
#[test]
fn content_of_another_repository_counts_as_absent() {
    let registry = roadstead();
    let manifest = image(&registry.repository("has"), &json!({}));
    let repository = registry.repository("has/not");
    let pushed = repository.push_manifest("tag", &manifest);
    refused(pushed, 400, "MANIFEST_BLOB_UNKNOWN");
    let mount = format!("blobs/uploads/?mount={}&from=has", sha256(b"{}"));
    let mounted = registry.client().post(&repository.path(&mount));
    mounted.expect_status(201);
    repository
        .push_manifest("tag", &manifest)
        .expect_status(201);
}

/// An index with absent children.
#[test]
fn a_sparse_index_is_refused_unless_configured() {
    let registry = roadstead();
    let pushed = registry.repository("sparse").push_manifest("t", &sparse());
    refused(pushed, 400, "MANIFEST_BLOB_UNKNOWN");
    for yaml in [
        "validation: {disabled: true}",
        "validation: {manifests: {indexes: {platforms: none}}}",
        "validation: {manifests: {indexes: {platforms: list, platformlist: [{os: linux, architecture: amd64}]}}}",
    ] {
        accepted(&configured(yaml), "sparse", &sparse());
    }
    let yaml = "validation: {manifests: {indexes: {platforms: list, platformlist: [{os: linux, architecture: arm64}]}}}";
    let pushed = configured(yaml)
        .repository("sparse")
        .push_manifest("t", &sparse());
    refused(pushed, 400, "MANIFEST_BLOB_UNKNOWN");
}

/// The setting for sparse indexes does not apply to layers.
#[test]
fn layers_must_exist_even_if_sparse_indexes_are_allowed() {
    let registry = configured("validation: {manifests: {indexes: {platforms: none}}}");
    let repository = registry.repository("layers");
    let manifest = layered(&repository, &[descriptor(LAYER, b"absent")]);
    let pushed = repository.push_manifest("t", &manifest);
    refused(pushed, 400, "MANIFEST_BLOB_UNKNOWN");
    let all = configured("validation: {disabled: true}");
    accepted(&all, "layers", &manifest);
}

#[test]
fn disabled_validation_warns_of_missing_layers_and_verify_names_their_images() {
    let mut registry = configured("validation: {disabled: true}");
    let manifest = layered(
        &registry.repository("layers"),
        &[descriptor(LAYER, b"absent")],
    );
    accepted(&registry, "layers", &manifest);
    registry.stop();
    let verified = command()
        .arg("verify")
        .arg(registry.config())
        .output()
        .printed();
    assert!(verified.contains("affects: layers:t"), "{verified}");
    let checked = command().arg("check").arg(registry.config()).ok();
    for text in [registry.log(), checked.printed()] {
        assert!(text.contains("validation.manifests.layers: all"), "{text}");
    }
}

#[test]
fn disabled_validation_with_required_layers_admits_only_urls_and_sparse_indexes() {
    let registry = configured("validation: {disabled: true, manifests: {layers: all}}");
    let repository = registry.repository("layers");
    let elsewhere = layered(&repository, &[foreign("https://example.com/layer")]);
    accepted(&registry, "layers", &sparse());
    accepted(&registry, "layers", &elsewhere);
    let lacking = layered(&repository, &[descriptor(LAYER, b"absent")]);
    refused(
        repository.push_manifest("t", &lacking),
        400,
        "MANIFEST_BLOB_UNKNOWN",
    );
    assert_eq!(repository.manifest("t").body, elsewhere.bytes);
    assert!(!registry.log().contains("missing layers"));
}

/// A child must be a manifest or a blob of the repository.
#[test]
fn children_must_be_pushed_before_their_index() {
    let registry = roadstead();
    let repository = registry.repository("index");
    let child = put(&repository, "child");
    blob(&repository, b"of another registry's making");
    let parent = index(
        &[
            child.descriptor(),
            descriptor(MANIFEST, b"of another registry's making"),
        ],
        &json!({}),
    );
    accepted(&registry, "index", &parent);
    let grandparent = index(&[parent.descriptor()], &json!({}));
    accepted(&registry, "index", &grandparent);
    let elsewhere = registry.repository("other").push_manifest("t", &parent);
    assert_eq!(elsewhere.expect_status(400).codes().len(), 2);
}

/// Layers with `urls` are stored elsewhere; operators can allow them.
#[test]
fn foreign_layer_urls_are_refused_unless_allowed() {
    let url = "https://example.com/layer";
    let push = |registry: &Registry, url: &str| {
        let repository = registry.repository("foreign");
        let manifest = layered(&repository, &[foreign(url)]);
        repository.push_manifest("t", &manifest)
    };
    refused(push(&roadstead(), url), 400, "MANIFEST_INVALID");
    let sparse_only = configured("validation: {manifests: {indexes: {platforms: none}}}");
    refused(push(&sparse_only, url), 400, "MANIFEST_INVALID");
    push(&configured("validation: {disabled: true}"), url).expect_status(201);
    let yaml =
        "validation: {manifests: {urls: {allow: ['^https?://example\\.com/'], deny: ['/secret']}}}";
    let ruled = configured(yaml);
    push(&ruled, url).expect_status(201);
    for refused_url in [
        "https://example.org/layer",
        "https://example.com/secret",
        "https://example.com/layer#fragment",
        "ftp://example.com/layer",
        "file:///etc/passwd",
        "",
    ] {
        refused(push(&ruled, refused_url), 400, "MANIFEST_INVALID");
    }
}

/// Without `urls`, a layer of such a type is checked like others.
#[test]
fn a_nondistributable_layer_without_urls_must_exist() {
    let registry = roadstead();
    let repository = registry.repository("nondistributable");
    let manifest = layered(&repository, &[descriptor(FOREIGN, b"here")]);
    let pushed = repository.push_manifest("t", &manifest);
    refused(pushed, 400, "MANIFEST_BLOB_UNKNOWN");
    blob(&repository, b"here");
    accepted(&registry, "nondistributable", &manifest);
}

/// A signature may be pushed before its subject.
#[test]
fn a_subject_may_be_absent() {
    let mut registry = roadstead();
    let repository = registry.repository("subject");
    let subject = put(&registry.repository("elsewhere"), "tag");
    let fields = json!({"subject": subject.descriptor()});
    let (signature, list) = (image(&repository, &fields), index(&[], &fields));
    for referrer in [&signature, &list] {
        for reference in ["tag", &referrer.digest.to_string()] {
            let pushed = repository.push_manifest(reference, referrer);
            let digest = subject.digest.to_string();
            has(&pushed.expect_status(201), "oci-subject", &digest);
        }
    }
    registry.restart();
    let repository = registry.repository("subject");
    assert_eq!(repository.referrers(&subject.digest).len(), 2);
    let absent = repository.manifest(&subject.digest.to_string());
    refused(absent, 404, "MANIFEST_UNKNOWN");
}

/// The subject may be absent or present, and of any type.
#[test]
fn a_push_with_a_subject_is_confirmed() {
    let registry = roadstead();
    let repository = registry.repository("kinds");
    let there = put(&repository, "there");
    for subject in [
        there.descriptor(),
        descriptor(INDEX, b"an index"),
        descriptor(CONFIG, b"a blob"),
        descriptor("", b"nobody knows"),
    ] {
        let referrer = document(&json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": descriptor(CONFIG, b"{}"),
            "layers": [],
            "subject": subject,
        }));
        let pushed = repository.push_manifest("referrer", &referrer);
        let digest = subject["digest"].as_str().expect("a digest");
        has(&pushed.expect_status(201), "oci-subject", digest);
    }
}
