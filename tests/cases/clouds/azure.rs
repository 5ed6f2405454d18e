//! Behaviour of Azure Blob Storage that its emulator lacks.

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::azurite::identity::{CLIENT, Identity, SECRET, TENANT};
use roadstead_tests::azurite::{AzureProfile, AzureQuirk, KEY};
use roadstead_tests::{Azurite, Content, Image, ObjectStore as _, Options, Registry, wait_until};

use super::{
    collection, damaged_uploads_are_refused, redirect, refusal, serve, works_without_redirects,
};
use crate::s3::SOON;

/// Stores an image as `app:v1`, all in append blobs, as releases 3.0.0 to 3.1.1 of the CNCF registry do.
fn store_as_the_reference(azurite: &Azurite, root: &str, image: &Content) {
    let write = |name: &str, content: &[u8]| {
        azurite.append(&format!("{root}/docker/registry/v2/{name}"), content);
    };
    let link = |directory: &str, digest: &Digest| {
        let name = format!("repositories/app/{directory}/link");
        write(&name, digest.to_string().as_bytes());
    };
    for document in image.documents() {
        let hex = document.digest.hex();
        let (shard, _) = hex.split_at(2);
        write(&format!("blobs/sha256/{shard}/{hex}/data"), &document.bytes);
    }
    for blob in image.blobs() {
        link(
            &format!("_layers/sha256/{}", blob.digest.hex()),
            &blob.digest,
        );
    }
    let digest = &image.root().digest;
    for directory in ["revisions", "tags/v1/index"] {
        link(
            &format!("_manifests/{directory}/sha256/{}", digest.hex()),
            digest,
        );
    }
    link("_manifests/tags/v1/current", digest);
}

/// The `storage` section with the login of an application, and redirects.
fn with_token(azurite: &Azurite, root: &str) -> String {
    let login = format!(
        "credentials: {{type: client_secret, clientid: {CLIENT}, tenantid: {TENANT}, secret: {SECRET}}}"
    );
    let storage = azurite
        .storage(root)
        .replace("disable: true", "disable: false");
    storage.replace(&format!("accountkey: {KEY}"), &login)
}

fn serve_with_token(azurite: &Azurite, identity: &Identity, root: &str) -> Registry {
    let options = Options::default().storage(with_token(azurite, root));
    Registry::roadstead(options.env("AZURE_AUTHORITY_HOST", &identity.authority()))
}

fn pushes_over_append_blobs(registry: &Registry, image: &Content) {
    let repository = registry.repository("app");
    repository
        .push_manifest("prod", image.root())
        .expect_status(201);
    repository.push("v1", image);
    let newer = Image::new(2).build();
    repository.push("v1", &newer);
    for (tag, image) in [("prod", image), ("v1", &newer)] {
        assert_eq!(
            repository.manifest(tag).expect_status(200).body,
            image.root().bytes
        );
    }
}

#[test]
fn images_of_the_reference_are_found_tagged_and_pushed_again() {
    let (azurite, image) = (Azurite::start(), Image::new(1).build());
    store_as_the_reference(&azurite, "release3", &image);
    let registry = serve(&azurite, "release3");
    pushes_over_append_blobs(&registry, &image);

    // A manifest that the reference was killed in the middle of.
    let torn = Image::new(3).build();
    let hex = torn.root().digest.hex();
    let (shard, _) = hex.split_at(2);
    let name = format!("release3/docker/registry/v2/blobs/sha256/{shard}/{hex}/data");
    azurite.append(&name, b"{");
    registry.repository("torn").push("v1", &torn);
    drop(registry);
    let storage = azurite.storage("release3") + "  maintenance: {readonly: {enabled: true}}\n";
    let reader = Registry::roadstead(Options::default().storage(storage));
    reader.repository("torn").assert_serves("v1", &torn);
}

#[test]
fn an_empty_first_page_hides_no_image_of_release_2() {
    let (azurite, image) = (Azurite::start(), Image::new(1).build());
    store_as_the_reference(&azurite, "", &image);
    azurite.set(&[AzureQuirk::EmptyFirstPage]);
    let registry = serve(&azurite, "");
    assert_eq!(registry.client().catalog(), ["app"]);
    registry.repository("app").assert_serves("v1", &image);
}

#[test]
fn a_role_on_the_container_is_enough_for_a_single_registry() {
    let (azurite, identity, image) = (Azurite::start(), Identity::start(), Image::new(1).build());
    azurite.set(&[AzureQuirk::ContainerRole]);
    store_as_the_reference(&azurite, "role", &image);
    let registry = serve_with_token(&azurite, &identity, "role");
    assert!(
        registry.log().contains("Storage Blob Delegator"),
        "{}",
        registry.log()
    );
    pushes_over_append_blobs(&registry, &image);
    works_without_redirects(&registry, 4);
    // Two chunks are joined from blocks.
    let (repository, digest) = (
        registry.repository("app"),
        Digest::of(Algorithm::Sha256, b"firstlast"),
    );
    let session = repository
        .patch(&repository.open_upload(), b"first")
        .expect_status(202);
    repository
        .close_upload(session.location(), b"last", &digest)
        .expect_status(201);
    assert_eq!(repository.blob(&digest).body, b"firstlast");
}

#[test]
fn pushes_and_redirects_outlast_the_revocation_of_delegation_keys() {
    let (azurite, identity, image) = (Azurite::start(), Identity::start(), Image::new(1).build());
    let registry = serve_with_token(&azurite, &identity, "revoked");
    let repository = registry.repository("app");
    repository.push("v1", &image);
    azurite.revoke_delegation_keys();
    repository.push("v2", &Image::new(2).build());
    // A registry that only redirects gets no refusal.
    azurite.revoke_delegation_keys();
    wait_until("the store takes the URL of a redirect", SOON, || {
        let sent = repository.blob(&image.config().digest).expect_status(307);
        registry.client().get(sent.location()).status == 200
    });
}

#[test]
fn a_single_registry_does_without_signed_urls_that_azure_refuses() {
    let azurite = Azurite::start();
    let running = redirect(&azurite, "running");
    azurite.set(&[AzureQuirk::RefusesSignedUrls]);
    let started = redirect(&azurite, "started");
    assert!(
        started.log().contains("refuses signed URLs"),
        "{}",
        started.log()
    );
    // The failed collection does not end the pushes.
    let asked = collection(&started, &azurite).env("REGISTRY_METADATA_DIR", "elsewhere");
    let output = asked.fails().printed();
    assert!(output.contains("refuses signed URLs"), "{output}");
    works_without_redirects(&started, 1);
    works_without_redirects(&running, 1);
}

#[test]
fn max_retries_limits_the_retries_of_a_request() {
    let azurite = Azurite::start();
    for (retries, failures) in [(-1, 1), (1, 2)] {
        let setting = format!("    max_retries: {retries}\n  delete:");
        let storage = azurite.storage("few").replace("  delete:", &setting);
        azurite.be_busy_for(failures);
        let output = refusal("garbage-collect", &storage, &[]);
        assert!(output.contains("ServerBusy"), "{output}");
    }
}

#[test]
fn a_busy_account_delays_pushes_and_collections() {
    let (azurite, image) = (Azurite::start(), Image::new(1).build());
    let storage = azurite.storage("busy");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let repository = registry.repository("app");
    azurite.be_busy_for(5);
    repository.push("v1", &image);
    azurite.be_busy_for(1);
    assert_eq!(repository.tags(), ["v1"]);
    azurite.set(&[AzureQuirk::ThrottlesSignedWrites]);
    let asked = collection(&registry, &azurite).env("REGISTRY_METADATA_DIR", "elsewhere");
    let output = asked.ok().text();
    assert!(output.ends_with("freed 0 B"), "{output}");
}

#[test]
fn an_account_with_a_hierarchical_namespace_serves_only_pulls() {
    let azurite = Azurite::with_profile(AzureProfile::HierarchicalNamespace);
    let (identity, image) = (Identity::start(), Image::new(1).build());
    store_as_the_reference(&azurite, "lake", &image);
    let authority = [("AZURE_AUTHORITY_HOST".to_owned(), identity.authority())];
    for (command, storage) in [
        ("serve", azurite.storage("lake")),
        ("garbage-collect", azurite.storage("lake")),
        ("serve", with_token(&azurite, "empty")),
    ] {
        let output = refusal(command, &storage, &authority);
        assert!(output.contains("hierarchical namespace"), "{output}");
        assert!(!output.contains("stop the registry"), "{output}");
    }
    let storage = azurite.storage("lake") + "  maintenance: {readonly: {enabled: true}}\n";
    let registry = Registry::roadstead(Options::default().storage(storage));
    assert_eq!(registry.client().catalog(), ["app"]);
    assert_eq!(registry.repository("app").tags(), ["v1"]);
    registry.repository("app").assert_serves("v1", &image);
}

#[test]
fn azure_stores_no_damaged_upload_and_its_retention_policy_is_refused() {
    let azurite = Azurite::start();
    damaged_uploads_are_refused(&azurite, |is_on| {
        azurite.set(is_on.then_some(AzureQuirk::DamagesUploads).as_slice());
    });
    azurite.set(&[AzureQuirk::RetentionPolicy]);
    let output = refusal("serve", &azurite.storage("retained"), &[]);
    assert!(output.contains("retention policy"), "{output}");
}
