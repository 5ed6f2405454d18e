//! Servers with valid secrets and unreachable peers: their logs at level debug, and the pages of their debug addresses.

use std::process::Command;
use std::time::Duration;

use roadstead_config::{Sensitivity, settings};
use roadstead_tests::process::Process;
use roadstead_tests::registry::{announced, command, program};
use roadstead_tests::{Client, Image, scratch};
use serde_json::{Value, json};

use super::{MARKER, assert_hidden};

const SOON: Duration = Duration::from_mins(1);

/// A closed port.
const NOWHERE: &str = "127.0.0.1:1";

fn base() -> Value {
    json!({"version": "0.1", "log": {"level": "debug"}, "storage": {"inmemory": {}}, "http": {"addr": "127.0.0.1:0"}})
}

/// A registry with notifications, traces, a Redis cache and mails.
fn registry() -> Value {
    let url = format!("http://ann:{MARKER}@{NOWHERE}/a?token={MARKER}");
    let headers = json!({"Authorization": [format!("Bearer {MARKER}")]});
    let mut config = base();
    config["http"]["secret"] = json!(MARKER);
    config["http"]["previoussecret"] = json!(MARKER.repeat(2));
    config["http"]["debug"] = json!({"addr": "127.0.0.1:0", "prometheus": {"enabled": true}});
    config["storage"]["cache"] = json!({"blobdescriptor": "redis"});
    config["redis"] = json!({"addr": NOWHERE, "password": MARKER});
    config["notifications"] = json!({"endpoints": [{"name": "a", "url": url, "headers": headers}]});
    config["health"] =
        json!({"http": [{"uri": url, "headers": headers, "interval": "100ms", "threshold": 1}]});
    config["log"]["hooks"] = json!([{"type": "mail", "levels": ["error"], "options": {
        "smtp": {"addr": NOWHERE, "username": "ann", "password": MARKER}, "from": "a@a.example", "to": ["b@a.example"]}}]);
    config
}

fn sentinels() -> Value {
    let mut config = base();
    config["storage"]["cache"] = json!({"blobdescriptor": "redis"});
    config["redis"] = json!({"addrs": [NOWHERE], "mastername": "a", "password": MARKER, "sentinelpassword": MARKER});
    config
}

fn order() -> Value {
    json!({"hosts": ["a.example"], "email": "a@a.example", "cachefile": "acme", "directoryurl": format!("https://{NOWHERE}/"),
        "encryptionkey": MARKER.repeat(2), "eab": {"keyid": "a", "key": MARKER}})
}

fn ordering() -> Value {
    let mut config = base();
    config["http"]["tls"] = json!({"letsencrypt": order()});
    config
}

fn bucket() -> Value {
    let mut config = base();
    config["storage"] = json!({"s3": {"region": "a", "regionendpoint": format!("http://{NOWHERE}"), "bucket": "a",
        "accesskey": MARKER, "secretkey": MARKER, "sessiontoken": MARKER}});
    config
}

fn azure() -> Value {
    let mut config = base();
    config["storage"] = json!({"azure": {"accountname": "a", "container": "a", "serviceurl": format!("http://{NOWHERE}"),
        "retry_delay": "10ms", "accountkey": MARKER}});
    config
}

fn azure_application() -> Value {
    let mut config = azure();
    config["storage"]["azure"]["accountkey"] = Value::Null;
    config["storage"]["azure"]["credentials"] =
        json!({"type": "client_secret", "clientid": "a", "tenantid": "a", "secret": MARKER});
    config
}

fn google() -> Value {
    let mut config = base();
    config["storage"] = json!({"gcs": {"bucket": "a",
        "credentials": {"type": "service_account", "client_email": "a@a.example", "private_key": MARKER}}});
    config
}

/// Peers with each kind of login.
fn peers() -> Value {
    let (url, pull) = (format!("http://{NOWHERE}"), json!({"repositories": "**"}));
    let mut config = base();
    config["replication"] = json!({"site": "here", "peers": {
        "a": {"remoteurl": url, "username": "ann", "password": MARKER, "pull": pull},
        "b": {"remoteurl": url, "token": MARKER, "pull": pull}}});
    config
}

/// Mirrors with each kind of login.
fn mirrors() -> [Value; 3] {
    let url = format!("http://{NOWHERE}");
    let password = json!({"remoteurl": url, "username": "ann", "password": MARKER});
    let token = json!({"remoteurl": url, "token": MARKER});
    [
        json!({"proxy": password}),
        json!({"proxy": token}),
        json!({"mirrors": {"a": password, "b": token}}),
    ]
    .map(|section| {
        let mut config = base();
        for (name, value) in section.as_object().into_iter().flatten() {
            config[name] = value.clone();
        }
        config
    })
}

fn oidc() -> Value {
    let mut config = base();
    config["auth"] = json!({"htpasswd": {"realm": "a", "path": "htpasswd"}});
    config["access"] = json!({"rules": [{"users": ["oidc:*"], "actions": ["catalog"]}]});
    config["ui"] = json!({"oidc": {"issuer": format!("http://{NOWHERE}"), "clientid": "a", "clientsecret": MARKER}});
    config
}

fn gateway() -> Value {
    json!({"version": "0.1", "log": {"level": "debug"}, "cluster": {"secret": MARKER, "metadata": [NOWHERE]},
        "gateway": {"addr": "127.0.0.1:0", "upstreams": [NOWHERE], "tls": {"letsencrypt": order()}}})
}

fn member() -> Value {
    json!({"version": "0.1", "log": {"level": "debug"},
        "cluster": {"secret": MARKER, "previoussecret": MARKER.repeat(2)},
        "metadata": {"id": 1, "addr": "127.0.0.1:0", "dir": "metadata", "peers": {"1": NOWHERE}}})
}

/// Runs the program until its output contains all of these texts, or it exits.
fn output_of(subcommand: &str, config: &Value, words: &[&str]) -> String {
    let home = scratch();
    let file = home.path().join("config.yml");
    std::fs::write(&file, config.to_string()).expect("a configuration");
    let mut command = Command::new(program());
    command
        .arg(subcommand)
        .arg(&file)
        .current_dir(home.path())
        .env_clear();
    let mut process = Process::start(command, &home.path().join("log"));
    process.wait_for_log(&format!("it said {words:?}"), SOON, |log| {
        words.iter().all(|word| log.contains(word)).then_some(())
    });
    process.stop(SOON);
    process.log()
}

#[test]
fn a_registry_does_not_log_its_secrets() {
    let home = scratch();
    let file = home.path().join("config.yml");
    std::fs::write(&file, registry().to_string()).expect("a configuration");
    let mut command = Command::new(program());
    command
        .arg("serve")
        .arg(&file)
        .current_dir(home.path())
        .env_clear();
    let mut process = Process::start(command, &home.path().join("log"));
    let addr = process.wait_for_log("the server listens", SOON, announced);
    let debug = process.wait_for_log("the debug address listens", SOON, |log| {
        let (_, rest) = log.split_once("debug server listening ")?;
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ':')?;
        rest.get(..end).map(str::to_owned)
    });
    let image = Image::new(1).layers(1).build();
    Client::new(&format!("http://{addr}"))
        .repository("a")
        .push("latest", &image);
    for word in [
        "notifications: delivery failed",
        "a health check fails",
        "could not send",
        "redis cannot",
    ] {
        process.wait_for_log(word, SOON, |log| log.contains(word).then_some(()));
    }
    let debug = Client::new(&format!("http://{debug}"));
    for page in ["/metrics", "/debug/vars", "/debug/health"] {
        let answer = debug.get(page);
        assert!(!answer.body.is_empty(), "{page} is empty");
        assert_hidden(page, &answer.text());
    }
    process.stop(SOON);
    assert_hidden("a registry", &process.log());
}

#[test]
fn other_servers_do_not_log_their_secrets() {
    for (subcommand, config, words) in [
        ("serve", sentinels(), &["redis cannot"][..]),
        ("serve", ordering(), &["no certificate was issued"]),
        ("gateway", gateway(), &["node is unhealthy"]),
        ("metadata", member(), &["has a leader"]),
    ] {
        assert_hidden(subcommand, &output_of(subcommand, &config, words));
    }
}

/// People write passwords as they are, although some characters have a meaning in a URL.
#[test]
fn a_password_in_a_variable_for_urls_is_not_logged() {
    for sign in ["", "@", "/", "?", "#", " "] {
        let url = format!("http://ann:{MARKER}{sign}{MARKER}@{NOWHERE}");
        let home = scratch();
        let file = home.path().join("config.yml");
        std::fs::write(&file, base().to_string()).expect("a configuration");
        let mut command = Command::new(program());
        command.arg("serve").arg(&file).env_clear();
        for name in ["HTTP_PROXY", "HTTPS_PROXY", "OTEL_EXPORTER_OTLP_ENDPOINT"] {
            command.env(name, &url);
        }
        let mut process = Process::start(command, &home.path().join("log"));
        process.wait_for_log("the server listens", SOON, announced);
        process.stop(SOON);
        assert!(process.log().contains("HTTPS_PROXY"), "{}", process.log());
        assert_hidden(&url, &process.log());
    }
}

#[test]
fn a_mirror_does_not_log_its_login() {
    for config in mirrors() {
        let home = scratch();
        let file = home.path().join("config.yml");
        std::fs::write(&file, config.to_string()).expect("a configuration");
        let mut command = Command::new(program());
        command
            .arg("serve")
            .arg(&file)
            .current_dir(home.path())
            .env_clear();
        let mut process = Process::start(command, &home.path().join("log"));
        let addr = process.wait_for_log("the server listens", SOON, announced);
        let client = Client::new(&format!("http://{addr}"));
        for repository in ["a/x", "b/x"] {
            let answer = client.get(&format!("/v2/{repository}/manifests/latest"));
            assert!(answer.status >= 500, "{}", answer.text());
            assert_hidden("an answer", &answer.text());
        }
        process.stop(SOON);
        assert_hidden("a mirror", &process.log());
    }
}

#[test]
fn a_site_does_not_show_its_login_at_a_peer() {
    let home = scratch();
    std::fs::write(home.path().join("config.yml"), peers().to_string()).expect("a configuration");
    let mut command = Command::new(program());
    command
        .args(["serve", "config.yml"])
        .current_dir(home.path())
        .env_clear()
        .env("REGISTRY_UI_ENABLED", "true");
    let mut process = Process::start(command, &home.path().join("log"));
    let addr = process.wait_for_log("the server listens", SOON, announced);
    let client = Client::new(&format!("http://{addr}"));
    assert_hidden("a miss", &client.get("/v2/x/manifests/latest").text());
    roadstead_tests::wait_for_work("the view shows both failures", SOON, || {
        let view = client.get("/ui/-/replication").text();
        assert_hidden("the view", &view);
        view.matches(">failing<").count() == 2
    });
    process.stop(SOON);
    assert_hidden("a site", &process.log());
}

#[test]
fn a_registry_without_its_oidc_provider_does_not_show_the_client_secret() {
    let home = scratch();
    std::fs::write(home.path().join("htpasswd"), "").expect("a file");
    std::fs::write(home.path().join("config.yml"), oidc().to_string()).expect("a configuration");
    let mut command = Command::new(program());
    command
        .args(["serve", "config.yml"])
        .current_dir(home.path())
        .env_clear();
    let mut process = Process::start(command, &home.path().join("log"));
    let addr = process.wait_for_log("the server listens", SOON, announced);
    let page = Client::new(&format!("http://{addr}")).get("/ui/-/oidc");
    assert_hidden("the login", &page.expect_status(424).text());
    process.stop(SOON);
    assert!(process.log().contains("openid-configuration cannot"));
    assert_hidden("a client of a provider", &process.log());
}

#[test]
fn a_registry_without_its_bucket_does_not_log_its_keys() {
    for (config, named) in [
        (bucket(), "regionendpoint"),
        (azure(), "storage.azure"),
        (azure_application(), "storage.azure"),
        (google(), "storage.gcs"),
    ] {
        let home = scratch();
        let file = home.path().join("config.yml");
        std::fs::write(&file, config.to_string()).expect("a configuration");
        let starting = command().arg("serve").arg(&file).dir(home.path());
        // No server elsewhere is asked.
        let refused = starting
            .env("STORAGE_EMULATOR_HOST", NOWHERE)
            .env("AZURE_AUTHORITY_HOST", format!("http://{NOWHERE}"))
            .fails();
        assert!(refused.printed().contains(named), "{}", refused.printed());
        assert_hidden("a bucket", &refused.printed());
    }
}

/// Whether a key of the format's table has a value.
fn has(parent: &Value, key: &str) -> bool {
    let (segment, rest) = match key.split_once('.') {
        Some((segment, rest)) => (segment, Some(rest)),
        None => (key, None),
    };
    let name = segment.trim_end_matches("[]");
    let below: Vec<&Value> = match (name, parent.as_object()) {
        ("**", _) => return parent.to_string().contains(MARKER),
        ("*", Some(map)) => map.values().collect(),
        _ => vec![&parent[name]],
    };
    below.into_iter().any(|mut parent| {
        for _list in 0..(segment.len() - name.len()) / "[]".len() {
            parent = &parent[0];
        }
        match rest {
            Some(rest) => has(parent, rest),
            None => parent.as_str().is_some_and(|text| text.contains(MARKER)),
        }
    })
}

#[test]
fn each_secret_is_used_by_one_of_these_servers() {
    let all = [
        registry(),
        sentinels(),
        ordering(),
        bucket(),
        azure(),
        azure_application(),
        google(),
        gateway(),
        member(),
        oidc(),
        peers(),
    ];
    let all: Vec<Value> = all.into_iter().chain(mirrors()).collect();
    for setting in settings() {
        if setting.sensitivity == Sensitivity::Secret && setting.is_used {
            assert!(
                all.iter().any(|config| has(config, &setting.key)),
                "{} is not tried",
                setting.key
            );
        }
    }
}
