//! Behaviour of Google Cloud Storage that its emulator lacks.

use roadstead_tests::google::exchange::TokenExchange;
use roadstead_tests::google::{BUCKET, GoogleProfile, GoogleQuirk};
use roadstead_tests::{Google, Image, ObjectStore as _, Options, Registry, scratch};

use super::logins::assert_works;
use super::{
    collected_while_no_server_runs, damaged_uploads_are_refused, pushed_pulled_listed_and_deleted,
    redirect, refusal, serve, works_without_redirects,
};

/// Sends ten requests at once; each has to create something.
fn ten_at_once(send: impl Fn(usize) -> roadstead_tests::Answer + Sync) {
    std::thread::scope(|scope| {
        for number in 0..10 {
            let send = &send;
            scope.spawn(move || send(number).expect_status(201));
        }
    });
}

#[test]
fn concurrent_equal_pushes_succeed_at_one_write_a_second() {
    let google = Google::with_profile(GoogleProfile::OneWritePerSecond);
    let (registry, image) = (serve(&google, "limited"), Image::new(1).build());
    let client = registry.client();
    let (repository, layer) = (client.repository("atlassian/bitbucket"), &image.blobs()[1]);
    ten_at_once(|_| repository.push_blob(&layer.bytes, &layer.digest));
    repository.push("v1", &image);
    ten_at_once(|number| repository.push_manifest(&format!("tag{number}"), image.root()));
    ten_at_once(|_| repository.push_manifest("same", image.root()));
    let mount = format!(
        "/v2/mounted/blobs/uploads/?mount={}&from=atlassian/bitbucket",
        layer.digest
    );
    ten_at_once(|_| client.post(&mount));
    assert_eq!(repository.tags().len(), 12);
    repository.assert_serves("tag9", &image);
    assert_eq!(
        client.repository("mounted").blob(&layer.digest).body,
        layer.bytes
    );
}

#[test]
fn images_are_stored_and_collected_at_one_write_a_second() {
    let google = Google::with_profile(GoogleProfile::OneWritePerSecond);
    pushed_pulled_listed_and_deleted(&google);
    collected_while_no_server_runs(&google);
}

#[test]
fn a_bucket_with_a_retention_policy_is_refused_at_the_start() {
    let google = Google::with_profile(GoogleProfile::RetentionPolicy);
    let output = refusal("serve", &google.storage("retained"), &google.variables());
    for expected in ["storage.gcs.bucket:", "retention policy"] {
        assert!(output.contains(expected), "{output}");
    }
    let storage = google.storage("retained") + "  maintenance: {readonly: {enabled: true}}\n";
    let reader = Registry::roadstead(Options::default().store(&google, storage));
    assert_eq!(reader.client().catalog(), [""; 0]);
}

#[test]
fn a_collection_names_the_setting_that_keeps_it_from_the_bucket() {
    let google = Google::start();
    let storage = google.storage("any");
    for (storage, expected) in [
        (
            storage.replace("key.json", "none.json"),
            "storage.gcs.keyfile",
        ),
        (storage.replace(BUCKET, "other"), "no such bucket"),
    ] {
        let output = refusal("garbage-collect", &storage, &google.variables());
        assert!(output.contains(expected), "{output}");
        assert!(!output.contains("stop the registry"), "{output}");
    }
}

#[test]
fn a_single_registry_does_without_signed_urls_that_google_refuses() {
    let google = Google::start();
    google.set(&[GoogleQuirk::RefusesSignedUrls]);
    let registry = redirect(&google, "refused");
    assert!(
        registry.log().contains("refuses signed URLs"),
        "{}",
        registry.log()
    );
    works_without_redirects(&registry, 1);
}

#[test]
fn google_stores_no_damaged_upload() {
    let google = Google::start();
    damaged_uploads_are_refused(&google, |is_on| {
        google.set(is_on.then_some(GoogleQuirk::DamagesUploads).as_slice());
    });
}

#[test]
fn a_login_impersonates_a_service_account_and_outlasts_failing_signatures() {
    let (google, home) = (Google::start(), scratch());
    let exchange = TokenExchange::start(&google);
    let directory = home.path().join(".config/gcloud");
    std::fs::create_dir_all(&directory).expect("a directory");
    let file = directory.join("application_default_credentials.json");
    let options = |root: &str| {
        let storage = format!(
            "  gcs: {{bucket: {BUCKET}, rootdirectory: {root}}}\n  delete: {{enabled: true}}\n"
        );
        Options::default().store(&google, storage)
    };
    let named = |root: &str| {
        options(root).env(
            "GOOGLE_APPLICATION_CREDENTIALS",
            &file.display().to_string(),
        )
    };

    let key = std::fs::read(google.key_file()).expect("a key");
    exchange.write_impersonation(&file, &serde_json::from_slice(&key).expect("JSON"));
    assert_works(named("key"));
    exchange.write_impersonation(&file, &exchange.user());
    assert_works(options("gcloud").env("HOME", &home.path().display().to_string()));

    for status in [403, 429, 503] {
        exchange.sign_with_status(200);
        let registry = Registry::roadstead(named(&format!("status{status}")));
        exchange.sign_with_status(status);
        works_without_redirects(&registry, 1);
    }
}
