//! Variables set keys.

use super::apply;
use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::node::{ConfigNode, parse};

/// The tree after the variables are applied, and the findings.
fn applied(text: &str, variables: &[(&str, &str)]) -> (ConfigNode, Findings) {
    let mut root = parse(text, &ValueOrigin::Line).unwrap().root;
    let mut findings = Findings::default();
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    apply(&mut root, variables, &mut findings);
    (root, findings)
}

/// The tree in YAML's flow style, after variables without mistakes.
fn tree(text: &str, variables: &[(&str, &str)]) -> String {
    let (root, findings) = applied(text, variables);
    assert_eq!(findings.mistakes, []);
    assert_eq!(findings.warnings, []);
    flow(&root)
}

fn flow(node: &ConfigNode) -> String {
    use crate::node::NodeValue;
    match &node.kind {
        NodeValue::Map(entries) => {
            let entries: Vec<_> = entries
                .iter()
                .map(|(key, value)| format!("{key}: {}", flow(value)))
                .collect();
            format!("{{{}}}", entries.join(", "))
        }
        NodeValue::Seq(items) => format!(
            "[{}]",
            items.iter().map(flow).collect::<Vec<_>>().join(", ")
        ),
        NodeValue::Scalar(text) => text.clone(),
        NodeValue::Null => "~".to_owned(),
    }
}

fn mistake(text: &str, variable: &str, value: &str) -> String {
    let (_, findings) = applied(text, &[(variable, value)]);
    assert_eq!(findings.mistakes.len(), 1, "{findings:?}");
    findings.mistakes[0].to_string()
}

fn warning(variable: &str, value: &str) -> String {
    let (root, findings) = applied("{}", &[(variable, value)]);
    assert_eq!(flow(&root), "{}", "an ignored variable changes nothing");
    assert_eq!(findings.mistakes, []);
    assert_eq!(findings.warnings.len(), 1, "{findings:?}");
    findings.warnings[0].to_string()
}

#[test]
fn missing_maps_are_created_in_lower_case() {
    let variables = [
        ("REGISTRY_AUTH_HTPASSWD_REALM", "Registry Realm"),
        ("REGISTRY_AUTH_HTPASSWD_PATH", "/auth"),
    ];
    assert_eq!(
        tree("", &variables),
        "{auth: {htpasswd: {path: /auth, realm: Registry Realm}}}"
    );
}

#[test]
fn existing_keys_are_found_in_any_case() {
    let text = "http: {headers: {X-Zone: [a]}}";
    assert_eq!(
        tree(text, &[("REGISTRY_HTTP_HEADERS_X-ZONE", "[b]")]),
        "{http: {headers: {X-Zone: [b]}}}"
    );
    assert_eq!(
        tree("", &[("REGISTRY_http_Addr", ":1")]),
        "{http: {addr: :1}}"
    );
}

#[test]
fn values_are_yaml() {
    let list = [("REGISTRY_REDIS_ADDRS", "[a:6379,b:6379]")];
    assert_eq!(tree("", &list), "{redis: {addrs: [a:6379, b:6379]}}");
    let map = [("REGISTRY_HTTP_HEADERS", "{X-Zone: [a, b]}")];
    assert_eq!(tree("", &map), "{http: {headers: {X-Zone: [a, b]}}}");
    assert_eq!(
        tree("http: {addr: ':1'}", &[("REGISTRY_HTTP_ADDR", "")]),
        "{http: {addr: ~}}"
    );
}

#[test]
fn lists_are_set_by_index_and_grow_by_one() {
    let text = "validation: {manifests: {urls: {allow: [a]}}}";
    let name = |index: usize| format!("REGISTRY_VALIDATION_MANIFESTS_URLS_ALLOW_{index}");
    let first = tree(text, &[(&name(0), "b")]);
    assert_eq!(first, "{validation: {manifests: {urls: {allow: [b]}}}}");
    let next = tree(text, &[(&name(1), "b"), (&name(2), "c")]);
    assert_eq!(
        next,
        "{validation: {manifests: {urls: {allow: [a, b, c]}}}}"
    );
    assert!(mistake(text, &name(2), "b").ends_with("sets item 2 of a list of 1; the next is 1"));
}

#[test]
fn an_item_after_the_last_may_be_a_map() {
    let variables = [
        ("REGISTRY_NOTIFICATIONS_ENDPOINTS_0_NAME", "a"),
        ("REGISTRY_NOTIFICATIONS_ENDPOINTS_0_URL", "http://a"),
    ];
    assert_eq!(
        tree("", &variables),
        "{notifications: {endpoints: [{name: a, url: http://a}]}}"
    );
}

#[test]
fn a_header_with_underscores_causes_a_hint_about_dashes() {
    let reported = mistake("", "REGISTRY_HTTP_HEADERS_X_FRAME_OPTIONS", "DENY");
    assert!(
        reported.ends_with("did you mean REGISTRY_HTTP_HEADERS_X-FRAME-OPTIONS?"),
        "{reported}"
    );
}

#[test]
fn an_index_must_be_a_number() {
    let expected = "REGISTRY_LOG_HOOKS_FIRST_TYPE: \"first\" is not the index of a list";
    assert_eq!(
        mistake("", "REGISTRY_LOG_HOOKS_FIRST_TYPE", "mail"),
        expected
    );
}

#[test]
fn registry_storage_replaces_the_driver_before_its_settings_apply() {
    let text = "storage: {filesystem: {rootdirectory: /old}, delete: {enabled: true}}";
    let variables = [
        // The order of the variables makes no difference: they are sorted.
        ("REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY", "/data"),
        ("REGISTRY_STORAGE", "filesystem"),
    ];
    assert_eq!(
        tree(text, &variables),
        "{storage: {filesystem: {rootdirectory: /data}}}"
    );
}

#[test]
fn registry_auth_selects_a_controller_without_settings() {
    assert_eq!(
        tree(
            "auth: {token: {realm: x}}",
            &[("REGISTRY_AUTH", "htpasswd")]
        ),
        "{auth: {htpasswd: ~}}"
    );
}

#[test]
fn without_a_replacement_a_second_driver_is_added() {
    let text = "storage: {filesystem: ~}";
    let expected = "{storage: {filesystem: ~, s3: {bucket: b}}}";
    assert_eq!(tree(text, &[("REGISTRY_STORAGE_S3_BUCKET", "b")]), expected);
}

#[test]
fn field_names_and_file_names_both_work() {
    for name in ["EVENTCONFIG", "EVENTS"] {
        let variable = format!("REGISTRY_NOTIFICATIONS_{name}_INCLUDEREFERENCES");
        let expected = "{notifications: {events: {includereferences: true}}}";
        assert_eq!(tree("", &[(&variable, "true")]), expected);
    }
    for name in ["FILE", "FILECHECKERS"] {
        let variable = format!("REGISTRY_HEALTH_{name}_0_FILE");
        assert_eq!(
            tree("", &[(&variable, "/down")]),
            "{health: {file: [{file: /down}]}}"
        );
    }
    for name in ["OPTIONS", "MAILOPTIONS"] {
        let variable = format!("REGISTRY_LOG_HOOKS_0_{name}_FROM");
        assert_eq!(
            tree("", &[(&variable, "a@b")]),
            "{log: {hooks: [{options: {from: a@b}}]}}"
        );
    }
}

#[test]
fn redis_variables_of_every_release_work() {
    for name in ["REGISTRY_REDIS_ADDRS_0", "REGISTRY_REDIS_OPTIONS_ADDRS_0"] {
        assert_eq!(tree("", &[(name, "a:6379")]), "{redis: {addrs: [a:6379]}}");
    }
    assert_eq!(
        tree("", &[("REGISTRY_REDIS_ADDR", "a:6379")]),
        "{redis: {addr: a:6379}}"
    );
}

#[test]
fn underscores_stand_for_the_dots_of_a_mirrors_name() {
    let set = |text: &str, name: &str, value: &str| tree(text, &[(name, value)]);
    let expected = "{mirrors: {docker.io: {username: me}}}";
    for name in [
        "REGISTRY_MIRRORS_DOCKER_IO_USERNAME",
        "REGISTRY_MIRRORS_DOCKER.IO_USERNAME",
    ] {
        assert_eq!(set("", name, "me"), expected);
        assert_eq!(set("mirrors: {docker.io: ~}", name, "me"), expected);
    }
    let text = "mirrors: {my-hub.example: ~, my-hub.example/a: ~}";
    assert_eq!(
        set(text, "REGISTRY_MIRRORS_MY_HUB_EXAMPLE_A_EXEC_COMMAND", "/c"),
        "{mirrors: {my-hub.example: ~, my-hub.example/a: {exec: {command: /c}}}}"
    );
    assert_eq!(
        set("", "REGISTRY_MIRRORS_QUAY_IO", "{ttl: 0}"),
        "{mirrors: {quay.io: {ttl: 0}}}"
    );
    assert_eq!(
        set("", "REGISTRY_MIRRORS", "{quay.io: {}}"),
        "{mirrors: {quay.io: {}}}"
    );
}

#[test]
fn a_kubernetes_service_named_registry_mirrors_adds_no_mirror() {
    for name in [
        "REGISTRY_MIRRORS_SERVICE_HOST",
        "REGISTRY_MIRRORS_PORT",
        "REGISTRY_MIRRORS_PORT_5000_TCP_ADDR",
    ] {
        let reported = warning(name, "tcp://10.0.0.1:5000");
        assert!(reported.ends_with(name), "{reported}");
    }
}

#[test]
fn a_mistyped_setting_of_a_mirror_gets_a_suggestion() {
    let variable = ("REGISTRY_MIRRORS_DOCKER_IO_PASWORD", "hunter2");
    let (_, findings) = applied("mirrors: {docker.io: ~}", &[variable]);
    let reported = findings.warnings[0].to_string();
    let expected = "did you mean REGISTRY_MIRRORS_DOCKER_IO_PASSWORD?";
    assert!(reported.ends_with(expected), "{reported}");
}

#[test]
fn free_form_maps_follow_existing_keys() {
    let text = "storage: {inmemory: {peers: {1: a}, list: [x]}}";
    let variables = [
        ("REGISTRY_STORAGE_INMEMORY_PEERS_1", "b"),
        ("REGISTRY_STORAGE_INMEMORY_LIST_1", "y"),
        ("REGISTRY_STORAGE_INMEMORY_ID", "1"),
    ];
    assert_eq!(
        tree(text, &variables),
        "{storage: {inmemory: {peers: {1: b}, list: [x, y], id: 1}}}"
    );
}

#[test]
fn unknown_variables_are_ignored_with_a_warning() {
    let expected = "Ignoring unrecognized environment variable REGISTRY_PORT";
    assert_eq!(warning("REGISTRY_PORT", "tcp://10.0.0.1:5000"), expected);
    assert_eq!(
        warning("REGISTRY_", ""),
        "Ignoring unrecognized environment variable REGISTRY_"
    );
}

#[test]
fn an_unknown_variable_gets_a_suggestion() {
    let reported = warning("REGISTRY_STORAGE_DELETE_ENABLE", "yes");
    assert!(
        reported.ends_with("; did you mean REGISTRY_STORAGE_DELETE_ENABLED?"),
        "{reported}"
    );
    let reported = warning("REGISTRY_HTP_ADRR", ":1");
    assert!(
        reported.ends_with("; did you mean REGISTRY_HTTP_ADDR?"),
        "{reported}"
    );
}

#[test]
fn an_unknown_storage_variable_is_an_error() {
    let reported = mistake("", "REGISTRY_STORAGE_DELET_ENABLED", "yes");
    let expected = "there is no storage driver or option of storage named delet; \
                    did you mean REGISTRY_STORAGE_DELETE_ENABLED?";
    assert!(reported.ends_with(expected), "{reported}");
}

#[test]
fn a_mistyped_access_controller_is_an_error_with_a_suggestion() {
    let reported = mistake("", "REGISTRY_AUTH_HTPASSWORD_REALM", "Registry Realm");
    let expected = "REGISTRY_AUTH_HTPASSWORD_REALM: there is no access controller named htpassword; \
                    did you mean REGISTRY_AUTH_HTPASSWD_REALM?";
    assert_eq!(reported, expected);
}

#[test]
fn kubernetes_service_links_are_ignored() {
    warning("REGISTRY_AUTH_SERVICE_HOST", "10.0.0.1");
    warning("REGISTRY_AUTH_PORT_5001_TCP_ADDR", "10.0.0.1");
}

#[test]
fn other_variables_and_the_path_are_left_alone() {
    let variables = [
        ("PATH", "/bin"),
        ("REGISTRYX", "1"),
        ("REGISTRY_CONFIGURATION_PATH", "/etc/c.yml"),
    ];
    assert_eq!(tree("{}", &variables), "{}");
}

#[test]
fn podmans_logins_are_no_setting_but_another_auth_file_is_a_mistake() {
    let podman = [("REGISTRY_AUTH_FILE", "/run/containers/auth.json")];
    assert_eq!(tree("{}", &podman), "{}");
    let reported = mistake("", "REGISTRY_AUTH_FILE", "/auth/htpasswd");
    assert!(reported.contains("no access controller"), "{reported}");
}

#[test]
fn no_variable_sets_the_version() {
    assert!(warning("REGISTRY_VERSION", "0.2").contains("only the file states its version"));
}

#[test]
fn an_invalid_value_is_reported_without_its_text() {
    let reported = mistake("", "REGISTRY_HTTP_HEADERS", "{X-A: *hunter2}");
    assert!(
        reported.starts_with("REGISTRY_HTTP_HEADERS: the value is not YAML ("),
        "{reported}"
    );
    assert!(!reported.contains("hunter2"), "{reported}");
}

#[test]
fn a_scalar_has_no_keys() {
    let reported = mistake("log: loud", "REGISTRY_LOG_LEVEL", "debug");
    assert!(
        reported.ends_with("sets level inside a single value, which is not a map"),
        "{reported}"
    );
    let reported = mistake("log: {hooks: {a: b}}", "REGISTRY_LOG_HOOKS_0_TYPE", "mail");
    assert!(
        reported.ends_with("sets item 0 of a map, which is not a list"),
        "{reported}"
    );
}

#[test]
fn maps_replace_empty_values() {
    assert_eq!(
        tree("auth: ''", &[("REGISTRY_AUTH_SILLY_REALM", "r")]),
        "{auth: {silly: {realm: r}}}"
    );
}

#[test]
fn values_know_their_variable() {
    let (root, _) = applied("", &[("REGISTRY_HTTP_ADDR", ":1")]);
    let addr = root.get("http").and_then(|http| http.get("addr")).unwrap();
    assert_eq!(
        addr.origin,
        ValueOrigin::Variable("REGISTRY_HTTP_ADDR".to_owned())
    );
}

#[test]
fn a_name_of_many_parts_is_too_long() {
    let variable = format!("REGISTRY_STORAGE_INMEMORY{}", "_A".repeat(200));
    assert!(mistake("", &variable, "1").ends_with("the name is too long"));
}

#[cfg(unix)]
#[test]
fn only_registry_variables_must_be_utf_8() {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    let raw = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
    let read = |name: &[u8], value: &[u8]| super::in_utf8([(raw(name), raw(value))].into_iter());
    let addr = ("REGISTRY_HTTP_ADDR".to_owned(), ":1".to_owned());
    assert_eq!(read(b"REGISTRY_HTTP_ADDR", b":1"), Ok(vec![addr]));
    assert_eq!(read(b"OTHER", b"\xff"), Ok(vec![]));
    let reported = read(b"REGISTRY_HTTP_ADDR", b"\xff")
        .unwrap_err()
        .to_string();
    assert_eq!(reported, "REGISTRY_HTTP_ADDR: the variable is not UTF-8");
    assert!(read(b"REGISTRY_\xff", b"1").is_err());
}

#[test]
fn a_name_above_the_limit_is_ignored() {
    for part in ["A_", "STORAGE_", "HTTP_HEADERS_"] {
        let long = format!("REGISTRY_{}", part.repeat(20_000));
        let reported = mistake("{}", &long, "1");
        assert!(
            reported.ends_with("...: the name is too long"),
            "{reported}"
        );
        assert!(reported.len() < 300, "{}", reported.len());
    }
}
