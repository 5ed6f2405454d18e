//! Sources of credentials outside the configuration. Every source is on the loopback address, and no request goes to a
//! machine's metadata service.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::run::Run;
use roadstead_tests::seaweed::ADMIN;
use roadstead_tests::{
    FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, registry, scratch, wait_until,
};
use roadstead_util::{TimeFormat, system_clock};
use serde_json::json;

/// A bucket of this store, without configured keys.
pub(super) fn storage(seaweed: &Seaweed, root: &str) -> String {
    let storage = seaweed.storage(root);
    let lines: Vec<&str> = storage
        .split_inclusive('\n')
        .filter(|line| !line.contains("key: "))
        .collect();
    lines.concat()
}

#[test]
fn credentials_come_from_the_standard_sources_of_aws() {
    let seaweed = Seaweed::start();
    let (key, secret) = ADMIN;
    let home = scratch();
    let json = format!(r#"{{"Version":1,"AccessKeyId":"{key}","SecretAccessKey":"{secret}"}}"#);
    let answer = home.path().join("keys.json");
    std::fs::write(&answer, json).expect("a file");
    let config = home.path().join("config");
    let profiles = format!(
        "[profile keys]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n\
         [profile process]\ncredential_process = cat {}\n\
         [profile browser]\nsso_start_url = https://sso.example\nsso_region = us-east-1\n\
         sso_account_id = 123456789012\nsso_role_name = reader\nregion = us-east-1\n",
        answer.display()
    );
    std::fs::write(&config, profiles).expect("a file");
    for profile in ["keys", "process"] {
        let options = Options::default().storage(storage(&seaweed, profile));
        let options = options
            .env("AWS_CONFIG_FILE", &config.display().to_string())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("AWS_PROFILE", profile);
        let registry = Registry::roadstead(options);
        registry.client().get("/v2/").expect_status(200);
    }
    let refused = |variables: &[(&str, &str)]| {
        let mut run = serve(home.path(), &storage(&seaweed, "refused"));
        run = run.env("AWS_EC2_METADATA_DISABLED", "true");
        for (name, value) in variables {
            run = run.env(name, value);
        }
        run.fails().printed()
    };
    let file = config.display().to_string();
    let output = refused(&[("AWS_CONFIG_FILE", &file), ("AWS_PROFILE", "browser")]);
    assert!(output.contains("(sso)"), "{output}");
    let output = refused(&[("HOME", &home.path().display().to_string())]);
    assert!(output.contains("no credentials"), "{output}");
    assert!(output.contains("hop limit"), "{output}");
    let output = refused(&[("AWS_CA_BUNDLE", "/no/such/file.pem")]);
    assert!(
        output.contains("AWS_CA_BUNDLE: /no/such/file.pem"),
        "{output}"
    );
}

fn serve(directory: &Path, storage: &str) -> Run {
    let file = directory.join("config.yml");
    let yaml = format!("version: 0.1\nstorage:\n{storage}http: {{addr: '127.0.0.1:0'}}\n");
    std::fs::write(&file, yaml).expect("a configuration");
    registry::command().dir(directory).arg("serve").arg(file)
}

/// The variables of Kubernetes and ECS.
#[test]
fn container_credentials_are_used_and_no_redirect_ends_early_with_them() {
    let seconds = Arc::new(AtomicU64::new(12));
    let lifetime = Arc::clone(&seconds);
    let server = MockServer::start(move |request| {
        assert_eq!(
            (request.method.as_str(), request.target.as_str()),
            ("GET", "/keys")
        );
        let (key, secret) = ADMIN;
        let end = TimeFormat::Second
            .of(system_clock()() + Duration::from_secs(lifetime.load(Ordering::SeqCst)));
        Response::json(
            200,
            json!({"AccessKeyId": key, "SecretAccessKey": secret, "Token": "", "Expiration": end}),
        )
    });
    let url = format!("{}/keys", server.url());
    let seaweed = Seaweed::start();
    let storage = storage(&seaweed, "container").replace("disable: true", "disable: false");
    let options = Options::default()
        .storage(storage)
        .env("AWS_CONTAINER_CREDENTIALS_FULL_URI", &url)
        .env("AWS_EC2_METADATA_DISABLED", "true");
    let (registry, image) = (Registry::roadstead(options), Image::new(1).build());
    let (app, blob) = (registry.repository("app"), image.config());
    app.push_blob(&blob.bytes, &blob.digest).expect_status(201);
    let get = || {
        app.client()
            .get(&app.path(&format!("blobs/{}", blob.digest)))
    };
    assert_eq!(get().expect_status(200).body, blob.bytes);
    seconds.store(3600, Ordering::SeqCst);
    wait_until("clients are redirected", super::SOON, || {
        get().status == 307
    });
}

#[test]
fn a_rotated_file_of_credentials_is_read_again() {
    let (seaweed, home, image) = (Seaweed::start(), scratch(), Image::new(1).build());
    let (file, proxy) = (
        home.path().join("credentials"),
        FaultProxy::to(seaweed.addr()),
    );
    let write = |(key, secret): (&str, &str)| {
        let text =
            format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n");
        std::fs::write(&file, text).expect("a file");
    };
    write(ADMIN);
    let storage = storage(&seaweed, "rotated").replace("disable: true", "disable: false");
    let options = Options::default()
        .storage(storage.replace(&seaweed.addr().to_string(), &proxy.addr().to_string()))
        .env("AWS_SHARED_CREDENTIALS_FILE", &file.display().to_string())
        .env("AWS_EC2_METADATA_DISABLED", "true");
    let registry = Registry::roadstead(options);
    let (app, blob) = (registry.repository("app"), image.config());
    app.push_blob(&blob.bytes, &blob.digest).expect_status(201);
    write(("readers-key", "another-secret-of-the-tests"));
    proxy.set(ProxyFault::Refused(1, 400, "ExpiredToken"));
    app.manifest("v1");
    wait_until("redirects have the new key", super::SOON / 2, || {
        let answer = app
            .client()
            .get(&app.path(&format!("blobs/{}", blob.digest)));
        answer
            .header("location")
            .is_some_and(|it| it.contains("readers-key"))
    });
}

#[test]
fn keys_in_files_are_read_again() {
    let (seaweed, home, image) = (Seaweed::start(), scratch(), Image::new(1).build());
    let proxy = FaultProxy::to(seaweed.addr());
    let [key_file, secret_file] = ["key", "secret"].map(|name| home.path().join(name));
    let write = |(key, secret): (&str, &str)| {
        std::fs::write(&key_file, format!("{key}\n")).expect("a file");
        std::fs::write(&secret_file, format!("\u{feff}{secret}\r\n")).expect("a file");
    };
    write(ADMIN);

    let storage = storage(&seaweed, "files").replace("disable: true", "disable: false");
    let options = Options::default()
        .storage(storage.replace(&seaweed.addr().to_string(), &proxy.addr().to_string()))
        .env(
            "REGISTRY_STORAGE_S3_ACCESSKEYFILE",
            &key_file.display().to_string(),
        )
        .env(
            "REGISTRY_STORAGE_S3_SECRETKEYFILE",
            &secret_file.display().to_string(),
        )
        .env("AWS_EC2_METADATA_DISABLED", "true");
    let registry = Registry::roadstead(options);
    let (app, blob) = (registry.repository("app"), image.config());
    app.push_blob(&blob.bytes, &blob.digest).expect_status(201);

    write(("readers-key", "another-secret-of-the-tests"));
    proxy.set(ProxyFault::Refused(1, 403, "InvalidAccessKeyId"));
    app.manifest("v1");
    wait_until("redirects have the new key", super::SOON / 2, || {
        let answer = app
            .client()
            .get(&app.path(&format!("blobs/{}", blob.digest)));
        answer
            .header("location")
            .is_some_and(|it| it.contains("readers-key"))
    });
}
