//! Damaged files that settings name: error messages contain nothing of their content.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use roadstead_config::{Sensitivity, settings};
use roadstead_tests::process::Process;
use roadstead_tests::proxy::certificate;
use roadstead_tests::{poll, registry, scratch};
use serde_json::{Value, json};

use super::{MARKER, assert_hidden, put};

const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// A key, users, a key set and a plain password, each with the marker in it, intact and damaged.
fn contents() -> Vec<(&'static str, Vec<u8>)> {
    let line = MARKER.repeat(2);
    let key = format!(
        "-----BEGIN PRIVATE KEY-----\n{line}\n{line}\n-----END PRIVATE KEY-----\n-----BEGIN CERTIFICATE-----\n{line}\n-----END CERTIFICATE-----\n"
    );
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let half = key.len() / 2;
    vec![
        ("a key", key.clone().into()),
        ("lines joined by \\n", key.replace('\n', "\\n").into()),
        ("lines joined", key.replace('\n', "").into()),
        ("cut off", key.as_bytes()[..half].into()),
        ("without its first line", key.as_bytes()[30..].into()),
        (
            "a quote",
            key.replacen("KEY-----\n", "KEY-----\"\n", 1).into(),
        ),
        ("UTF-16", utf16(&key)),
        ("a byte that is no text", [key.as_bytes(), &[0xff]].concat()),
        (
            "users",
            format!("{MARKER}\nann:$2y$05${MARKER}\n{MARKER} bob:{MARKER}\n").into(),
        ),
        (
            "a set of keys",
            format!(r#"{{"keys":[{{"kty":"oct","k":"{MARKER}"}},"{MARKER}"#).into(),
        ),
        (
            "a state",
            format!("roadstead-acme 1 {{\"version\":1,\"document\":\"{MARKER}\"}}\n").into(),
        ),
    ]
}

fn with_identity_rule(config: &mut Value, good: &Path) {
    config["auth"] = json!({"htpasswd": {"realm": "a", "path": good.join("htpasswd")}});
    let rule = json!({"issuer": "https://127.0.0.1:1", "audience": "a", "claims": {"sub": "a"}, "repositories": ["a"], "actions": ["pull"]});
    put(config, "access.identities[]", rule);
}

/// The file of this setting may take the place of a key.
fn with_bucket(config: &mut Value, setting: &str) {
    config["storage"] =
        json!({"s3": {"bucket": "a", "region": "a", "regionendpoint": "http://127.0.0.1:1"}});
    for key in ["accesskey", "secretkey"] {
        if !setting.contains(key) {
            config["storage"]["s3"][key] = json!("a");
        }
    }
}

fn with_cloudfront(config: &mut Value, setting: &str) {
    with_bucket(config, setting);
    config["middleware"] = json!({"storage": [{"name": "cloudfront", "options": {"baseurl": "a.example", "keypairid": "a"}}]});
}

fn with_provider(config: &mut Value, good: &Path) {
    config["auth"] = json!({"htpasswd": {"realm": "a", "path": good.join("htpasswd")}});
    config["access"] = json!({"rules": [{"users": ["oidc:*"], "actions": ["catalog"]}]});
    config["ui"] =
        json!({"oidc": {"issuer": "https://127.0.0.1:1", "clientid": "a", "clientsecret": "a"}});
}

fn upstream(mut pair: Value) -> Value {
    pair["remoteurl"] = json!("https://127.0.0.1:1");
    pair
}

fn with_peer(config: &mut Value, mut peer: Value) {
    peer["pull"] = json!({"repositories": "a"});
    put(config, "replication.site", json!("here"));
    put(config, "replication.peers.*", peer);
}

/// The subcommand that reads the file of a setting, and an otherwise valid configuration for it.
fn reader(setting: &str, file: &Path, good: &Path) -> (&'static str, Value) {
    let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| json!(good.join(name)));
    // Port 1 is closed, so no authority, Redis or node gets a request.
    let order = json!({"hosts": ["a.example"], "email": "a@a.example", "cachefile": good.join("acme"),
        "directoryurl": "https://127.0.0.1:1/", "challengeaddr": "127.0.0.1:0"});
    let mut config =
        json!({"version": "0.1", "log": {"level": "debug"}, "http": {"addr": "127.0.0.1:0"}});
    let subcommand = match setting.split('.').next().unwrap_or_default() {
        "gateway" => {
            config["gateway"] = json!({"addr": "127.0.0.1:0", "upstreams": ["127.0.0.1:1"]});
            "gateway"
        }
        "cluster" => {
            config["cluster"]["tls"] =
                json!({"certificate": certificate, "key": key, "ca": certificate});
            config["metadata"] = json!({"id": 1, "addr": "127.0.0.1:0", "dir": good.join("metadata"), "peers": {"1": "127.0.0.1:1"}});
            "metadata"
        }
        _ => {
            config["storage"] = json!({"inmemory": {}});
            "serve"
        }
    };
    let (location, _) = setting.rsplit_once('.').expect("a place");
    let mut pair = json!({"certificate": certificate, "key": key});
    if setting.ends_with("passwordfile") {
        pair["username"] = json!("a");
    }
    match location {
        "auth.htpasswd" => put(&mut config, location, json!({"realm": "a"})),
        "access.identities[]" => with_identity_rule(&mut config, good),
        "ui.oidc" => with_provider(&mut config, good),
        "auth.token" => put(
            &mut config,
            location,
            json!({"realm": "http://a", "service": "a", "issuer": "a"}),
        ),
        "http.tls" | "gateway.tls" => put(&mut config, location, pair),
        "gateway.tls.more[]" => {
            put(&mut config, "gateway.tls", pair.clone());
            put(&mut config, location, pair);
        }
        "http.tls.letsencrypt" | "gateway.tls.letsencrypt" => put(&mut config, location, order),
        "gateway.upstreamtls" => {
            let all = json!({"ca": certificate, "certificate": certificate, "key": key});
            put(&mut config, location, all);
        }
        "redis.tls" => {
            put(&mut config, "storage.cache.blobdescriptor", json!("redis"));
            config["redis"] = json!({"addr": "127.0.0.1:1", "tls": {"enabled": true, "certificate": certificate, "key": key}});
        }
        "cluster.tls" => {}
        "middleware.storage[].options" => with_cloudfront(&mut config, setting),
        "storage.s3" => with_bucket(&mut config, setting),
        "notifications.endpoints[].headerfiles" => {
            let endpoint = json!({"name": "a", "url": "http://127.0.0.1:1"});
            put(&mut config, "notifications.endpoints[]", endpoint);
        }
        "storage.gcs" => config["storage"] = json!({"gcs": {"bucket": "a"}}),
        "proxy" | "mirrors.*" => put(&mut config, location, upstream(pair)),
        "replication.peers.*" => with_peer(&mut config, upstream(pair)),
        _ => unreachable!("{setting}: say here which program reads it"),
    }
    put(&mut config, setting, json!(file));
    (subcommand, config)
}

/// Starts the program, and returns its output until it exits or serves.
fn output_of(subcommand: &str, config: &Value, home: &Path) -> String {
    let file = home.join("config.yml");
    std::fs::write(&file, config.to_string()).expect("a configuration");
    let mut command = Command::new(registry::program());
    command
        .arg(subcommand)
        .arg(&file)
        .current_dir(home)
        .env_clear()
        // No other store is asked, should a key be accepted.
        .env("STORAGE_EMULATOR_HOST", "127.0.0.1:1");
    let log = home.join("log");
    let _left = std::fs::remove_file(&log);
    let mut process = Process::start(command, &log);
    // ACME settings are read after the start.
    let served = if config.to_string().contains("letsencrypt") {
        "no certificate was issued"
    } else {
        "listening on"
    };
    let ended = poll(STARTS_WITHIN, || {
        let is_over = process.ended().is_some() || process.log().contains(served);
        is_over.then_some(())
    });
    assert!(
        ended.is_some(),
        "neither ended nor served: {config}\n{}",
        process.log()
    );
    process.kill();
    process.log()
}

fn hidden_for(first: &[&str]) {
    let good = scratch();
    certificate(good.path());
    let home = scratch();
    let file: PathBuf = home.path().join("file");
    let named = settings()
        .into_iter()
        .filter(|setting| setting.sensitivity == Sensitivity::File);
    let is_asked = |key: &str| first.iter().any(|first| key.starts_with(first));
    let mut tried = 0;
    for setting in named.filter(|setting| is_asked(&setting.key)) {
        for (form, content) in contents() {
            std::fs::write(&file, &content).expect("a file");
            let case = format!("{} with {form}", setting.key);
            if setting.is_used {
                let (subcommand, config) = reader(&setting.key, &file, good.path());
                let output = output_of(subcommand, &config, home.path());
                assert!(
                    !output.contains("roadstead: the configuration /"),
                    "{case}: the file was not read:\n{output}"
                );
                assert_hidden(&case, &output);
                tried += 1;
            }
        }
    }
    assert!(tried > 0, "no setting begins with {first:?}");
}

/// The tests below cover every setting that names a file.
#[test]
fn each_setting_with_a_file_is_tested() {
    for setting in settings() {
        let begins = |first: &&str| setting.key.starts_with(*first);
        let is_tried = [HTTP, GATEWAY, OTHERS].concat().iter().any(begins);
        assert!(
            setting.sensitivity != Sensitivity::File || !setting.is_used || is_tried,
            "{} is not tried",
            setting.key
        );
    }
}

const HTTP: &[&str] = &["http."];
const GATEWAY: &[&str] = &["gateway."];
const OTHERS: &[&str] = &[
    "notifications",
    "access.",
    "auth.",
    "cluster.",
    "middleware.",
    "mirrors.",
    "proxy.",
    "redis.",
    "replication.",
    "storage.",
    "ui.",
];

#[test]
fn no_output_contains_the_tls_files_of_a_registry() {
    hidden_for(HTTP);
}

#[test]
fn no_output_contains_the_files_of_a_gateway() {
    hidden_for(GATEWAY);
}

#[test]
fn no_output_contains_other_files() {
    hidden_for(OTHERS);
}
