//! What requests notice and heal by themselves.

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::image::noise;
use roadstead_tests::{Document, Image, Options, Registry, Seaweed, tools, wait_until};

use super::{
    Harm, SOON, assert_damaged, head, key, manifest_link, push_again, skopeo_push, tag_link,
};

/// Small and large blobs, whole and in chunks.
fn uploads_replace_damage(registry: &Registry, write: impl Fn(&str, &[u8])) {
    let mut seed = 0;
    for (size, is_chunked) in [
        (1_000, false),
        (1_000, true),
        (700_000, false),
        (700_000, true),
    ] {
        for harm in [Harm::Flipped, Harm::Truncated, Harm::Emptied] {
            seed += 1;
            let bytes = noise(seed, size);
            let digest = Digest::of(Algorithm::Sha256, &bytes);
            let (one, other) = (registry.repository("one"), registry.repository("other"));
            one.push_blob(&bytes, &digest).expect_status(201);
            write(&key(&digest), &harm.of(&bytes));

            let (mut session, mut rest) = (other.open_upload(), bytes.as_slice());
            if is_chunked {
                let patched = other.patch(&session, &bytes[..300]);
                patched.location().clone_into(&mut session);
                rest = &bytes[300..];
            }
            other
                .close_upload(&session, rest, &digest)
                .expect_status(201);
            let served = one.blob(&digest).expect_status(200).body;
            assert!(
                served == bytes,
                "{size} bytes, {harm:?}, in chunks: {is_chunked}"
            );
        }
    }
}

#[test]
fn an_upload_replaces_damaged_bytes_in_a_directory() {
    let registry = Registry::roadstead(Options::default());
    uploads_replace_damage(&registry, |key, bytes| {
        std::fs::write(registry.root().join(key), bytes).expect("a write");
    });
    let kept = std::fs::read_dir(registry.root().join("roadstead/damaged")).expect("kept bytes");
    let kept: Vec<_> = kept
        .map(|file| std::fs::read(file.expect("a file").path()).expect("its bytes"))
        .collect();
    assert!(
        kept.contains(&Harm::Flipped.of(&noise(1, 1_000))),
        "the damaged bytes are kept"
    );
}

#[test]
fn an_upload_replaces_damaged_bytes_in_a_bucket() {
    let seaweed = Seaweed::start();
    let registry = Registry::roadstead(Options::default().storage(seaweed.storage("heal")));
    uploads_replace_damage(&registry, |key, bytes| {
        seaweed.write(&format!("heal/{key}"), bytes);
    });
}

#[test]
fn a_layer_of_the_wrong_size_is_healed_by_ordinary_pushes() {
    let mut registry = Registry::roadstead(Options::default());
    let image = Image::new(2601).build();
    let layer = &image.blobs()[1].digest;
    registry.repository("sized").push("v1", &image);
    for (harm, is_pulled) in [
        (Harm::Emptied, false),
        (Harm::Truncated, true),
        (Harm::Truncated, false),
    ] {
        harm.to(&registry.root().join(key(layer)));
        registry.restart();
        let repository = registry.repository("sized");
        if is_pulled {
            repository.manifest("v1").expect_status(200);
            assert_damaged(repository.blob(layer));
        } else if harm == Harm::Truncated {
            // Only the manifest tells the right size, after the client has skipped the layer.
            let refused =
                skopeo_push(tools::skopeo_fails, &registry.image("sized"), &image).printed();
            assert!(refused.contains("push the image again"), "{refused}");
        }
        push_again(&registry.image("sized"), &image);
        repository.assert_serves("v1", &image);
    }
}

#[test]
fn a_wrong_size_in_a_manifest_does_no_harm_to_a_sound_layer() {
    let registry = Registry::roadstead(Options::default());
    let (repository, image) = (registry.repository("sound"), Image::new(2603).build());
    repository.push("v1", &image);
    let mut manifest: serde_json::Value =
        serde_json::from_slice(&image.root().bytes).expect("JSON");
    for size in [0, 1, 1 << 30] {
        manifest["layers"][0]["size"] = size.into();
        let wrong = Document::new(&image.root().media_type, manifest.to_string());
        repository.push_manifest("wrong", &wrong).expect_status(201);
    }
    head(&repository, &image.blobs()[1].digest).expect_status(200);
    repository.assert_serves("v1", &image);
}

#[test]
fn a_damaged_manifest_is_not_served() {
    let mut registry = Registry::roadstead(Options::default());
    let image = Image::new(2604).build();
    let digest = &image.root().digest;
    registry.repository("app").push("v1", &image);
    for harm in [Harm::Flipped, Harm::Truncated, Harm::Emptied] {
        harm.to(&registry.root().join(key(digest)));
        registry.restart();
        let repository = registry.repository("app");
        assert_damaged(repository.manifest("v1"));
        assert_damaged(repository.manifest(digest.as_str()));
        push_again(&registry.image("app"), &image);
        repository.assert_serves("v1", &image);
    }
}

/// The cache has its bytes, but clients get them from the store.
#[test]
fn a_large_manifest_that_is_damaged_later_is_not_served() {
    let registry = Registry::roadstead(Options::default());
    let image = Image::new(2605)
        .annotation("long", &"x".repeat(200_000))
        .build();
    let repository = registry.repository("large");
    repository.push("v1", &image);
    Harm::Flipped.to(&registry.root().join(key(&image.root().digest)));
    wait_until("the manifest is denied", SOON, || {
        let answer = repository
            .client()
            .call("GET", &repository.path("manifests/v1"))
            .try_send();
        answer.is_some_and(|answer| answer.expect_status(404).text().contains("damaged"))
    });
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
}

#[test]
fn an_immutable_tag_with_a_damaged_link_takes_only_its_own_image() {
    let rule = "immutable:\n  - {repositories: ['**'], tags: ['v*']}";
    let registry = Registry::roadstead(Options::default().yaml(rule));
    let (own, other) = (Image::new(2606).build(), Image::new(2607).build());
    let (repository, root) = (registry.repository("fixed"), registry.root());
    repository.push("v1", &own);
    repository.push("other", &other);
    for (harm, link) in [
        (Harm::Flipped, tag_link(root, "fixed")),
        (
            Harm::Removed,
            manifest_link(root, "fixed", &own.root().digest),
        ),
    ] {
        harm.to(&link);
        repository
            .push_manifest("v1", other.root())
            .expect_status(400);
        repository.push("v1", &own);
        repository.assert_serves("v1", &own);
    }
}
