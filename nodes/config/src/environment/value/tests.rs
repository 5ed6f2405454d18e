//! Values of variables, for each kind of setting.

use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::node::{ConfigNode, NodeValue, parse};
use crate::schema;

/// Texts that YAML would shorten, change or refuse.
const NASTY: &[&str] = &[
    "#S3cret",
    "Team #1 registry",
    "!pass",
    "!pass word",
    "&pass",
    "*pass",
    "[pass",
    "{pass",
    "{a: b}",
    "%pass",
    "@pass",
    "`pass",
    "|",
    ">pass",
    "'tis",
    "\"half",
    "\"a\" and \"b\"",
    "a: b",
    "- a",
    "? a",
    "yes",
    "null",
    "~",
    "0123",
    "1_000",
    "1e3",
    "0x10",
    "trailing  ",
    "  leading",
    "back\\slash\\n",
    "a,b",
    "---",
];

/// The tree with this variable alone, and the warnings.
fn set(variable: &str, value: &str) -> (ConfigNode, Vec<String>) {
    let mut root = parse("", &ValueOrigin::Line).unwrap().root;
    let mut findings = Findings::default();
    let variables = [(variable.to_owned(), value.to_owned())];
    super::super::apply(&mut root, variables, &mut findings);
    assert_eq!(findings.mistakes, [], "{variable}={value:?}");
    let reported = findings.warnings.iter().map(ToString::to_string);
    (root, reported.collect())
}

/// The only value of the tree.
fn only(node: &ConfigNode) -> Option<&str> {
    match &node.kind {
        NodeValue::Map(entries) => only(&entries[0].1),
        NodeValue::Seq(items) if items.len() == 1 => only(&items[0]),
        NodeValue::Scalar(text) => Some(text),
        NodeValue::Seq(_) | NodeValue::Null => None,
    }
}

#[test]
fn text_is_not_parsed() {
    for variable in [
        "REGISTRY_HTTP_SECRET",
        "REGISTRY_AUTH_HTPASSWD_REALM",
        "REGISTRY_REDIS_PASSWORD",
        "REGISTRY_REDIS_USERNAME",
        "REGISTRY_STORAGE_S3_SECRETKEY",
        "REGISTRY_LOG_FIELDS_TEAM",
        "REGISTRY_LOG_HOOKS_0_OPTIONS_SMTP_PASSWORD",
        "REGISTRY_NOTIFICATIONS_ENDPOINTS_0_HEADERS_AUTHORIZATION_0",
        "REGISTRY_CLUSTER_SECRET",
    ] {
        for text in NASTY {
            let (root, reported) = set(variable, text);
            assert_eq!(only(&root), Some(*text), "{variable}");
            assert_eq!(reported, [""; 0], "{variable}={text:?}");
        }
    }
}

#[test]
fn white_space_around_a_path_is_removed() {
    const VARIABLE: &str = "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY";
    for text in NASTY {
        let (root, _) = set(VARIABLE, text);
        assert_eq!(only(&root), Some(text.trim()));
    }
    let (_, reported) = set(VARIABLE, "/data # the big disk");
    assert!(
        reported[0].contains("the path is the whole value"),
        "{reported:?}"
    );
}

#[test]
fn quotes_around_a_whole_value_are_removed() {
    for (value, text) in [
        ("\"#S3cret\"", "#S3cret"),
        ("'it''s'", "it's"),
        ("'\"both\"'", "\"both\""),
        ("S3cret\n", "S3cret"),
        ("S3cret\r\n", "S3cret"),
    ] {
        for variable in ["REGISTRY_HTTP_SECRET", "REGISTRY_AUTH_HTPASSWD_PATH"] {
            assert_eq!(
                only(&set(variable, value).0),
                Some(text),
                "{variable}={value:?}"
            );
        }
    }
    let (_, reported) = set("REGISTRY_HTTP_SECRET", "\"hunter2\"");
    assert!(reported[0].starts_with("REGISTRY_HTTP_SECRET: the quotes around the value"));
    assert!(!reported[0].contains("hunter2"), "{reported:?}");
}

#[test]
fn other_values_are_parsed_as_yaml() {
    for (variable, value, text) in [
        ("REGISTRY_STORAGE_DELETE_ENABLED", "yes # for now", "yes"),
        ("REGISTRY_STORAGE_DELETE_ENABLED", "\"true\"", "true"),
        ("REGISTRY_HTTP_ADDR", " :5000 ", ":5000"),
        ("REGISTRY_HTTP_ADDR", "[::1]:5000", "[::1]:5000"),
        ("REGISTRY_HTTP_ADDR", "*:5000", "*:5000"),
        ("REGISTRY_REDIS_ADDRS", "[::1]:6379", "[::1]:6379"),
    ] {
        assert_eq!(
            only(&set(variable, value).0),
            Some(text),
            "{variable}={value:?}"
        );
    }
}

#[test]
fn a_single_value_is_a_list_of_one() {
    for (variable, value, text) in [
        (
            "REGISTRY_HTTP_HEADERS_ACCESS-CONTROL-ALLOW-ORIGIN",
            "*",
            "*",
        ),
        (
            "REGISTRY_HTTP_HEADERS_ACCESS-CONTROL-ALLOW-ORIGIN",
            "[*]",
            "*",
        ),
        (
            "REGISTRY_HTTP_HEADERS_ACCESS-CONTROL-ALLOW-ORIGIN",
            "['*']",
            "*",
        ),
        (
            "REGISTRY_HTTP_HEADERS_SERVER",
            "Team #1: ours",
            "Team #1: ours",
        ),
        (
            "REGISTRY_HTTP_TLS_CLIENTCAS",
            "/certs/ca.pem",
            "/certs/ca.pem",
        ),
        (
            "REGISTRY_HTTP_TLS_LETSENCRYPT_HOSTS",
            "a.example",
            "a.example",
        ),
        (
            "REGISTRY_VALIDATION_MANIFESTS_URLS_ALLOW",
            "^https?://",
            "^https?://",
        ),
    ] {
        let (root, reported) = set(variable, value);
        assert_eq!(only(&root), Some(text), "{variable}={value:?}");
        assert_eq!(reported, [""; 0]);
    }
}

#[test]
fn several_values_without_brackets_are_a_mistake_except_in_headers() {
    let load = |variable: &str, value: &str| {
        let variables = [(variable.to_owned(), value.to_owned())];
        let loaded = crate::Config::load("version: 0.1\nstorage: inmemory\n", variables);
        loaded.map(|loaded| loaded.config.http.headers)
    };
    for (variable, value) in [
        ("REGISTRY_VALIDATION_MANIFESTS_URLS_DENY", "a,b"),
        ("REGISTRY_REDIS_ADDRS", "a:1, b:1"),
        ("REGISTRY_ACCESS_GROUPS_TEAM", "ann,bob"),
    ] {
        let reported = load(variable, value).unwrap_err().to_string();
        let expected =
            "expected a list, found a single value; several values are written as [a, b]";
        assert!(reported.contains(expected), "{reported}");
    }
    let headers = load("REGISTRY_HTTP_HEADERS_ALLOW", "GET, HEAD").unwrap();
    assert_eq!(
        headers,
        [("allow".to_owned(), vec!["GET, HEAD".to_owned()])]
    );
}

#[test]
fn every_secret_is_text() {
    for variable in [
        "http.secret",
        "cluster.secret",
        "proxy.password",
        "storage.s3.secretkey",
        "storage.s3aws.secretkey",
        "gateway.tls.letsencrypt.encryptionkey",
    ] {
        let path: Vec<_> = variable.split('.').map(str::to_owned).collect();
        let target = schema::follow(&path).unwrap();
        let text = schema::ValueShape::Single(schema::ValueSyntax::Text);
        assert_eq!((target.secret, target.shape), (true, text), "{variable}");
    }
}
