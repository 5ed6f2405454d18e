//! The verdict of `roadstead check` without connections, and its last line.

use roadstead_tests::run::Output;
use roadstead_tests::{registry, scratch};
use serde_json::json;

/// Abbreviations in the cases.
const PARTS: [(&str, &str); 7] = [
    ("MEMORY", "storage: inmemory"),
    ("LOGIN", "auth: {htpasswd: {realm: r, path: users}}"),
    ("FILES", "certificate: c, key: k"),
    ("NODES", "upstreams: ['127.0.0.1:1']"),
    (
        "MEMBER",
        "metadata: {id: 1, dir: d, peers: {1: '127.0.0.1:1'}}",
    ),
    ("SECRET", "secret: hunter2hunter2hunter2"),
    (
        "ACME",
        "letsencrypt: {hosts: [a.example], directoryurl: 'https://127.0.0.1:1/'}",
    ),
];

fn run(arguments: &[&str], keys: &str, variable: &str) -> Output {
    let home = scratch();
    let text = PARTS
        .iter()
        .fold(format!("version: 0.1\n{keys}\n"), |text, (from, to)| {
            text.replace(from, to)
        });
    std::fs::write(home.path().join("c.yml"), text).expect("a configuration");
    let (name, value) = variable.split_once('=').unwrap_or(("UNUSED", ""));
    let command = registry::command().args(arguments).arg("c.yml");
    command.env(name, value).dir(home.path()).output()
}

#[track_caller]
fn assert_refused(command: &str, (keys, variable): (&str, &str), words: &str) {
    let output = run(&[command], keys, variable);
    let text = output.printed();
    assert!(
        output.status.code() == Some(1) && text.contains(words),
        "{command} {keys} {variable}: {text}"
    );
}

/// A server, settings that it refuses, and the reason.
const REFUSED: &[(&str, &str, &str)] = &[
    (
        "serve",
        "MEMORY\nLOGIN\naccess: {rules: [{repositories: [Team/*], users: [a], actions: [pull]}]}",
        "matches no repository",
    ),
    (
        "serve",
        "MEMORY\nhttp: {tls: {ACME}}",
        "cachefile is missing",
    ),
    (
        "serve",
        "MEMORY\nhttp: {addr: '127.0.0.1:1', debug: {addr: ':1'}}",
        "in use by http.addr",
    ),
    (
        "serve",
        "MEMORY\nnotifications: {endpoints: [{name: a, url: 'http://127.0.0.1:1/<key>'}]}",
        "not a URL",
    ),
    (
        "serve",
        "storage: {azure: {accountname: a, container: a, accountkey: '?', serviceurl: 'http://127.0.0.1:1'}}",
        "Base64",
    ),
    (
        "registry",
        "storage: {filesystem: {rootdirectory: d}}\ncluster: {metadata: ['127.0.0.1:1']}",
        "cluster.secret is missing",
    ),
    (
        "registry",
        "storage: {inmemory: {a: b}}\ncluster: {SECRET, metadata: ['127.0.0.1:1']}",
        "share their storage",
    ),
    ("metadata", "MEMBER", "cluster.secret is missing"),
    ("gateway", "gateway: {addr: ':0'}", "upstreams is missing"),
    (
        "gateway",
        "gateway: {NODES, fallback: ['127.0.0.1:2']}",
        "gateway.fallback",
    ),
];

#[test]
fn the_check_refuses_the_settings_that_a_start_refuses() {
    for (server, keys, words) in REFUSED {
        assert_refused("check", (keys, ""), words);
        assert_refused(server, (keys, ""), words);
    }
}

/// Keys, a variable, and words of the message.
const LOST: &[(&str, &str, &str)] = &[
    ("", "REGISTRY_AUTH = htpasswd", "\"REGISTRY_AUTH \""),
    ("", " REGISTRY_AUTH_HTPASSWD_PATH=u", "without a login"),
    ("", "\"REGISTRY_AUTH=htpasswd\"", "without a login"),
    ("", "REGISTY_AUTH_TOKEN_REALM=r", "without a login"),
    ("LOGIN", "REGISTRY_AUTH=", "variable \"REGISTRY_AUTH\""),
    ("LOGIN\nauth:", "", "on line 4"),
    ("auth.htpasswd.path: u", "", "without a login"),
    ("LOGIN", " REGISTRY_ACCESS_RULES=[]", "every user"),
    ("", "ROADSTEAD_AUTH_HTPASSWD_PATH=u", "without a login"),
    ("redis: {addr: 'a:1', enableTLS: true}", "", "set redis.tls"),
    ("http: {tls: {FILES, minimumTLS: tls1.3}}", "", "TLS 1.2"),
    ("tls: {FILES}", "", "set http.tls"),
    ("http: {ssl: {FILES}}", "", "set http.tls"),
    ("http: {tls: , FILES}", "", "set http.tls"),
    ("http: {ACME}", "", "set http.tls"),
    ("http: {tls: {certificate: '', key: ''}}", "", "is empty"),
    ("http: {tls: {FILES}}", "REGISTRY_HTTP_TLS=", "no TLS"),
    ("", "REGISTRY_HTTP_TLS_CERTIFICATE =c", "no TLS"),
    ("http: {tls: {FILES, clientCAs: [a]}}", "", "no certificate"),
    ("http: {tls: {FILES}, clientcas: [a]}", "", "no certificate"),
    (
        "http: {tls: {FILES, clientcas: ['']}}",
        "",
        "no certificate",
    ),
    (
        "http: {tls: {FILES}}",
        "REGISTRY_HTTP_TLS_CLIENTCAS=",
        "no certificate",
    ),
    (
        "gateway: {NODES, upstream_tls: {ca: a}}",
        "",
        "set gateway.upstreamtls",
    ),
    (
        "maintenance: {readonly: {enabled: true}}",
        "",
        "path is storage.maintenance\n",
    ),
];

#[test]
fn the_check_fails_for_a_protection_that_is_not_in_force() {
    for (keys, variable, words) in LOST {
        assert_refused("check", (&format!("MEMORY\n{keys}"), variable), words);
    }
    let keys = "gateway: {NODES}\nhttp: {tls: {FILES}}";
    assert_refused("check", (keys, ""), "set gateway.tls");
}

const OPEN: &str = "; no login, no TLS, deletion off";

/// Keys, a variable, and the end of the last line.
const VALID: &[(&str, &str, &str)] = &[
    ("MEMORY\nLOGIN", "REGISTRY_AUTH=none", OPEN),
    (
        "MEMORY\ndatabase: {enabled: false}",
        "REGISTRY_AUTH_FILE=",
        OPEN,
    ),
    (
        "MEMORY\nredis: {addr: 'a:1', enableTLS: false}",
        "REGISTRY_AUTH_PREFERENCE=docker",
        OPEN,
    ),
    (
        "MEMORY\nhttp: {tls: {FILES, minimumTLS: tls1.2}}",
        "REGISTRY_AUTH_FILE=/run/.dockerconfigjson",
        "TLS on, deletion off",
    ),
    (
        "MEMORY\nauth:\nhttp: {tls: }",
        "REGISTRY_TLS_VERIFY=1",
        OPEN,
    ),
    ("MEMORY", "REGISTRY_AUTH_TOKEN_SERVICE_HOST=a", OPEN),
    (
        "MEMORY\nhttp: {debug: {tls: {enabled: true, FILES}}}\ndatabase: {sslcert: c}",
        "REGISTRY_OAUTH_TOKEN=a",
        OPEN,
    ),
    (
        "MEMORY\nLOGIN\nhttp: {tls: {FILES, clientcas: [a]}}",
        "REGISTRY_STORAGE_DELETE_ENABLED=true",
        "; login by htpasswd, TLS on with client certificates, deletion on",
    ),
    (
        "gateway: {NODES}",
        "",
        "no TLS, deletion as the nodes decide",
    ),
    (
        "MEMBER\ncluster: {SECRET}",
        "",
        "credentials, TLS on, deletion as the nodes decide",
    ),
];

#[test]
fn the_last_line_says_what_is_in_force() {
    for (keys, variable, end) in VALID {
        let output = run(&["check"], keys, variable);
        let text = output.text();
        let last = text.lines().last().unwrap_or_default();
        let is_right = last.starts_with("the configuration is valid") && last.ends_with(end);
        assert!(is_right, "{keys} {variable}: {}", output.printed());
    }
    assert!(
        run(&["check", "--connect"], "MEMORY", "")
            .text()
            .ends_with(OPEN)
    );
    let expected = json!([{"role": "registry", "login": "htpasswd", "tls": false,
        "client_certificates": false, "deletion": false}]);
    assert_eq!(
        run(&["check", "--json"], "MEMORY\nLOGIN", "").json()["in_force"],
        expected
    );
}

#[test]
fn nothing_is_collected_beside_the_database_of_gitlab() {
    let storage = "storage: {filesystem: {rootdirectory: .}}";
    for (keys, variable) in [
        ("database: {enabled: true}", ""),
        ("database: {enabled: prefer}", ""),
        ("", "REGISTRY_DATABASE_ENABLED=true"),
    ] {
        for command in ["check", "garbage-collect"] {
            assert_refused(
                command,
                (&format!("{storage}\n{keys}"), variable),
                "metadata database",
            );
        }
    }
}

#[test]
fn the_check_names_the_settings_whose_files_are_missing() {
    let keys = "MEMORY\nhttp: {tls: {certificate: c.yml, key: k}}";
    let said = run(&["check"], keys, "").printed();
    assert!(said.contains("http.tls.key names no file"), "{said}");
    assert!(!said.contains("certificate names no file"), "{said}");
}

#[test]
fn a_login_in_place_of_an_access_controller_is_not_repeated() {
    let said = run(&["check"], "MEMORY", "REGISTRY_AUTH=YTpodW50ZXIy").printed();
    assert!(said.contains("no such") && !said.contains("YTpo"), "{said}");
}
