//! Imperfect configurations that the reference accepts: Roadstead accepts them as well, and logs a warning.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use roadstead_tests::process::Process;
use roadstead_tests::{registry, scratch};

const SOON: Duration = Duration::from_secs(30);

/// Lines of a configuration file, and the expected warning.
const FILES: &[(&str, &str)] = &[
    (
        "http: {prefix: /test}",
        "http.prefix (line 4): is read as /test/",
    ),
    (
        "http: {host: registry.example.test}",
        "https://registry.example.test?",
    ),
    (
        "redis: {addr: 'redis://user:@host:6379'}",
        "redis.addr (line 4): is read as host:6379",
    ),
    ("redis: {addr: host}", "as host:6379"),
    (
        "notifications: {endpoints: [{name: a, url: a.example/in}]}",
        "notifications.endpoints[0].url (line 4)",
    ),
    (
        "notifications: {endpoints: [{name: a, url: 'http://127.0.0.1:1'}, {name: a, url: 'http://127.0.0.1:1/b'}]}",
        "another endpoint",
    ),
    (
        "notifications: {endpoints: [{name: a, url: 'http://127.0.0.1:1', ignore: {actions: [read]}}]}",
        "ignore.actions[0]",
    ),
    (
        "log: {hooks: [{type: mail, levels: [panic]}]}",
        "nothing is mailed",
    ),
    (
        "log: {level: info}\nlog: {level: debug}",
        "the key log is repeated",
    ),
    (
        "policy: {repository: {classes: [chart]}}",
        "policy.repository.classes[0]",
    ),
    (
        "health: {storagedriver: {enabled: true, interval: 10s, threshold: -3}}",
        "the configuration is valid",
    ),
    (
        "validation: {disabled: true, manifests: {urls: {allow: ['(']}}}",
        "regular expression",
    ),
];

/// Variables, and the expected warning.
const VARIABLES: &[(&str, &str, &str)] = &[
    (
        "REGISTRY_HTTP_PREFIX",
        "/test",
        "http.prefix (REGISTRY_HTTP_PREFIX): is read as /test/",
    ),
    (
        "REGISTRY_HTTP_HOST",
        "registry.example.test",
        "http.host (REGISTRY_HTTP_HOST): \"registry.example.test\"",
    ),
    (
        "REGISTRY_REDIS_ADDR",
        "redis://user:@host:6379",
        "redis.addr (REGISTRY_REDIS_ADDR): is read as host:6379",
    ),
    (
        "REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR",
        "memory",
        "unknown cache",
    ),
    (
        "REGISTRY_STORAGE_FILESYSTEM_MAXTHREADS",
        "-5",
        "the configuration is valid",
    ),
    (
        "REGISTRY_HTTP_DEBUG_PROMETHEUS_PATH",
        "metrics",
        "the configuration is valid",
    ),
];

fn write(file: &Path, lines: &str) {
    let root = file.with_file_name("root");
    let yaml = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\n{}\n{lines}\n",
        root.display(),
        "# The lines in question follow."
    );
    std::fs::write(file, yaml).expect("a configuration");
}

/// The reference serves with the configuration, on a port that the system chooses.
fn reference_starts(file: &Path, variable: Option<(&str, &str)>) {
    let mut command = Command::new("docker-registry");
    command.arg("serve").arg(file).env_clear();
    command
        .env("REGISTRY_HTTP_ADDR", "127.0.0.1:0")
        .envs(variable);
    let mut process = Process::start(command, &file.with_file_name("log"));
    process.wait_for_log("the reference listens", SOON, |log| {
        log.contains("listening on").then_some(())
    });
    process.kill();
}

#[test]
fn files_that_the_reference_starts_with_are_accepted_with_a_warning() {
    let home = scratch();
    let file = home.path().join("config.yml");
    for (lines, output) in FILES {
        write(&file, lines);
        reference_starts(&file, None);
        let checked = registry::command().arg("check").arg(&file).ok().text();
        assert!(checked.contains(output), "{lines}: {checked}");
    }
}

#[test]
fn variables_that_the_reference_starts_with_are_accepted_with_a_warning() {
    let home = scratch();
    let file = home.path().join("config.yml");
    write(&file, "");
    for (name, value, output) in VARIABLES {
        reference_starts(&file, Some((name, value)));
        let checked = registry::command().arg("check").arg(&file).env(name, value);
        let checked = checked.ok().text();
        assert!(checked.contains(output), "{name}={value}: {checked}");
    }
}
