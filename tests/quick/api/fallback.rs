//! The referrers tag schema, which clients use with registries that have no referrers API.

use roadstead_oci::Tag;
use roadstead_tests::{Document, Registry, Repository};
use serde_json::{Value, json};

use super::steps::{document, image, index, put, roadstead, sha512};

/// The index that a client stores under the fallback tag of the subject: the descriptors of `referrers`.
fn keep(repository: &Repository, subject: &Document, referrers: &[&Document]) {
    let children: Vec<Value> = referrers.iter().map(|r| r.descriptor()).collect();
    let tag = Tag::of_referrers(&subject.digest);
    let kept = index(&children, &json!({}));
    let pushed = repository.push_manifest(tag.as_str(), &kept);
    pushed.expect_status(201);
}

fn listed(registry: &Registry, subject: &Document) -> Vec<String> {
    let referrers = registry.repository("old").referrers(&subject.digest);
    let digest = |entry: &Value| entry["digest"].as_str().expect("a digest").to_owned();
    referrers.iter().map(digest).collect()
}

fn sorted(documents: &[&Document]) -> Vec<String> {
    let mut digests: Vec<String> = documents.iter().map(|d| d.digest.to_string()).collect();
    digests.sort_unstable();
    digests
}

/// Cosign works this way: the manifest has no `subject`, only the tag links it.
#[test]
fn referrers_under_the_fallback_tag_are_listed() {
    let mut registry = roadstead();
    let repository = registry.repository("old");
    let subject = put(&repository, "subject");
    let annotations = json!({"kind": "kept"});
    let kept = super::steps::put_with(&repository, "kept", &json!({"annotations": annotations}));
    keep(&repository, &subject, &[&kept]);
    let output = image(
        &repository,
        &json!({"subject": subject.descriptor(), "artifactType": "a/b"}),
    );
    let digest = output.digest.to_string();
    repository
        .push_manifest(&digest, &output)
        .expect_status(201);
    for _ in 0..2 {
        assert_eq!(listed(&registry, &subject), sorted(&[&kept, &output]));
        let entries = registry.repository("old").referrers(&subject.digest);
        let of_tag = entries
            .iter()
            .find(|entry| entry["digest"] == kept.digest.to_string().as_str());
        assert_eq!(of_tag.expect("listed")["annotations"], annotations);
        registry.restart();
    }
}

/// A referrer in both lists appears once.
#[test]
fn a_referrer_in_both_lists_appears_once() {
    let registry = roadstead();
    let repository = registry.repository("old");
    let subject = put(&repository, "subject");
    let fields = json!({"subject": subject.descriptor()});
    let output = super::steps::put_with(&repository, "said", &fields);
    keep(&repository, &subject, &[&output, &output]);
    assert_eq!(listed(&registry, &subject), sorted(&[&output]));
}

/// The tag cannot override the `subject` of a manifest, nor list a deleted manifest.
#[test]
fn referrers_of_other_subjects_and_deleted_referrers_are_not_listed() {
    let registry = roadstead();
    let repository = registry.repository("old");
    let subject = put(&repository, "subject");
    let another = image(&repository, &json!({"annotations": {"other": "subject"}}));
    let theirs = image(&repository, &json!({"subject": another.descriptor()}));
    let gone = image(&repository, &json!({"annotations": {"is": "gone"}}));
    for manifest in [&theirs, &gone] {
        let reference = manifest.digest.to_string();
        repository
            .push_manifest(&reference, manifest)
            .expect_status(201);
    }
    keep(&repository, &subject, &[&theirs, &gone]);
    assert_eq!(listed(&registry, &subject), sorted(&[&gone]));
    let digest = gone.digest.to_string();
    repository.delete_manifest(&digest).expect_status(202);
    assert!(listed(&registry, &subject).is_empty());
}

/// The tag may point to any manifest.
#[test]
fn a_fallback_tag_without_an_index_is_ignored() {
    let registry = roadstead();
    let repository = registry.repository("old");
    let subject = put(&repository, "subject");
    let tag = Tag::of_referrers(&subject.digest);
    put(&repository, tag.as_str());
    assert!(listed(&registry, &subject).is_empty());
    let pulled = repository.manifest(tag.as_str());
    pulled.expect_status(200);
}

/// The digest is longer than a tag may be, so the tag is truncated.
#[test]
fn a_sha512_subject_has_a_truncated_fallback_tag() {
    let registry = roadstead();
    let repository = registry.repository("old");
    let subject = sha512(b"subject");
    let kept = put(&repository, "kept");
    let hex: String = subject.hex().chars().take(64).collect();
    let list = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [kept.descriptor()],
    });
    let pushed = repository.push_manifest(&format!("sha512-{hex}"), &document(&list));
    pushed.expect_status(201);
    let listed = repository.referrers(&subject);
    assert_eq!(listed[0]["digest"], kept.digest.to_string().as_str());
}
