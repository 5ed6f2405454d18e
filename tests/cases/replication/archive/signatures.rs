//! An import adds to the signatures that the registry has.

use roadstead_tests::{Content, Document, Registry, Repository, scratch};
use serde_json::Value;

use super::{export, import, registry, results, small};

fn layers_of(manifest: &Value) -> Vec<Value> {
    manifest["layers"].as_array().expect("layers").clone()
}

/// Adds an entry to the tag, as cosign does, and returns it.
fn sign(repository: &Repository, tag: &str, seed: u64) -> Value {
    let signature = small(seed).build();
    for blob in signature.blobs() {
        let pushed = repository.push_blob(&blob.bytes, &blob.digest);
        pushed.expect_status(201);
    }

    let root = signature.root();
    let mut manifest: Value = serde_json::from_slice(&root.bytes).expect("a manifest");
    let entry = manifest["layers"][0].clone();
    let earlier = repository.manifest(tag);
    if earlier.status == 200 {
        let mut layers = layers_of(&earlier.json());
        layers.push(entry.clone());
        manifest["layers"] = layers.into();
    }

    let document = Document::new(&root.media_type, manifest.to_string());
    repository.push_manifest(tag, &document).expect_status(201);
    entry
}

/// Exports all images, imports them, and returns the results.
fn carry(source: &Registry, target: &Registry, more: &[&str]) -> Vec<String> {
    let layout = scratch();
    export(&source.config(), layout.path(), &[]).ok();
    results(import(&target.config(), layout.path(), more))
}

fn signature_tag(image: &Content) -> String {
    format!("sha256-{}.sig", image.root().digest.hex())
}

#[test]
fn an_import_keeps_the_signatures_that_only_the_target_has() {
    let (source, target, image) = (registry(), registry(), small(7500).build());
    let (outside, inside) = (source.repository("app"), target.repository("app"));
    let tag = signature_tag(&image);
    let entries = || layers_of(&inside.manifest(&tag).json());
    outside.push("v1", &image);
    let mut all = vec![sign(&outside, &tag, 7501)];
    carry(&source, &target, &[]);

    all.push(sign(&inside, &tag, 7502));
    for more in [&["--overwrite"][..], &[]] {
        let reported = carry(&source, &target, more);
        assert_eq!(entries(), all);
        assert_eq!(reported, ["app:v1 unchanged"]);
    }

    for (seed, more) in [(7503, &["--overwrite"][..]), (7504, &[])] {
        all.push(sign(&outside, &tag, seed));
        assert_eq!(carry(&source, &target, more), ["app:v1 imported"]);
        assert_eq!(entries(), all);
        assert_eq!(carry(&source, &target, more), ["app:v1 unchanged"]);
    }
}

#[test]
fn a_signature_tag_that_grew_only_at_the_source_gets_the_sources_manifest() {
    let (source, target, image) = (registry(), registry(), small(7510).build());
    let (outside, inside) = (source.repository("app"), target.repository("app"));
    let tag = signature_tag(&image);
    outside.push("v1", &image);

    for seed in [7511, 7512] {
        sign(&outside, &tag, seed);
        assert_eq!(carry(&source, &target, &[]), ["app:v1 imported"]);
        assert_eq!(inside.manifest(&tag).body, outside.manifest(&tag).body);
    }
}
