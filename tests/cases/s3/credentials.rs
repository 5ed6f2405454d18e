//! Sources of credentials outside the configuration. Every source is on the loopback address, and no request goes to a
//! machine's metadata service.

use std::path::Path;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::run::Run;
use roadstead_tests::seaweed::ADMIN;
use roadstead_tests::{Options, Registry, Seaweed, registry, scratch};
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
    assert!(
        output.contains("signs in through a browser (sso)"),
        "{output}"
    );
    let output = refused(&[("HOME", &home.path().display().to_string())]);
    assert!(output.contains("there are no credentials"), "{output}");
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
fn container_credentials_are_used() {
    let server = MockServer::start(|request| {
        assert_eq!(
            (request.method.as_str(), request.target.as_str()),
            ("GET", "/keys")
        );
        let (key, secret) = ADMIN;
        let credentials = json!({"AccessKeyId": key, "SecretAccessKey": secret, "Token": "", "Expiration": "2126-01-01T00:00:00Z"});
        Response::json(200, credentials)
    });
    let url = format!("{}/keys", server.url());
    let seaweed = Seaweed::start();
    let options = Options::default().storage(storage(&seaweed, "container"));
    let options = options
        .env("AWS_CONTAINER_CREDENTIALS_FULL_URI", &url)
        .env("AWS_EC2_METADATA_DISABLED", "true");
    let registry = Registry::roadstead(options);
    registry.client().get("/v2/").expect_status(200);
}
