//! `cluster` and `metadata`, key by key.

use super::*;
use crate::Config;

const MEMBER: &str = "version: 0.1
storage: inmemory
cluster:
  metadata: [meta-1:7000, meta-2:7000, meta-3:7000]
  secret: hunter2hunter2hunter2
  advertise: node-a:5000
metadata:
  id: 2
  dir: /var/lib/roadstead
  peers: {1: meta-1:7000, 2: meta-2:7001, 3: meta-3:7000}
";

fn load(text: &str) -> Config {
    Config::load(text, []).unwrap().config
}

fn reported(text: &str) -> String {
    Config::load(text, []).unwrap_err().to_string()
}

#[test]
fn a_member_has_every_setting() {
    let config = load(MEMBER);
    let cluster = config.cluster.unwrap();
    assert_eq!(cluster.metadata.len(), 3);
    assert!(matches!(
        cluster.credentials,
        Some(ClusterCredentials::Secret(_))
    ));
    let member = config.metadata.unwrap();
    assert_eq!(
        (member.id, member.addr.to_string()),
        (2, ":7001".to_owned())
    );
    assert_eq!(member.peers[&3], "meta-3:7000");
}

#[test]
fn variables_set_members() {
    let env = [
        ("REGISTRY_METADATA_ID", "1"),
        ("REGISTRY_METADATA_ADDR", "127.0.0.1:0"),
        ("REGISTRY_METADATA_PEERS_3", "other:7000"),
    ];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let member = Config::load(MEMBER, env).unwrap().config.metadata.unwrap();
    assert_eq!((member.id, member.addr.port), (1, 0));
    assert_eq!(member.peers[&3], "other:7000");
}

#[test]
fn certificates_override_the_secret() {
    let tls = "\n  tls: {certificate: a.crt, key: a.key, ca: ca.crt}\n  advertise";
    let cluster = load(&MEMBER.replace("\n  advertise", tls)).cluster.unwrap();
    assert!(matches!(
        cluster.credentials,
        Some(ClusterCredentials::Tls(_))
    ));
}

#[test]
fn a_previous_secret_needs_a_different_current_one() {
    const OLD: &str = "previoussecret: hunter2-as-it-was-before";
    let file = |keys: &str| format!("version: 0.1\nstorage: inmemory\ncluster: {{{keys}}}\n");
    let new = "secret: hunter2hunter2hunter2";
    let cluster = load(&file(&format!("{new}, {OLD}"))).cluster.unwrap();
    let previous = cluster.previous_secret.unwrap();
    assert_eq!(previous.expose(), "hunter2-as-it-was-before");
    let tls = "tls: {certificate: a.crt, key: a.key, ca: ca.crt}";
    for (keys, words) in [
        (OLD.to_owned(), "needs cluster.secret"),
        (
            format!("{new}, previous{new}"),
            "the same as cluster.secret",
        ),
        (format!("{new}, previoussecret: hunter2"), "is too short"),
        (format!("{new}, {OLD}, {tls}"), "no effect with cluster.tls"),
    ] {
        let reported = reported(&file(&keys));
        let is_named = reported.contains("cluster.previoussecret") && reported.contains(words);
        assert!(is_named && !reported.contains("hunter2"), "{reported}");
    }
}

#[test]
fn mistakes_name_their_settings() {
    let cases = [
        ("hunter2hunter2hunter2", "hunter2", "cluster.secret"),
        (
            "  advertise",
            "  tls: {key: a}\n  advertise",
            "cluster.tls.certificate",
        ),
        ("[meta-1:7000,", "[meta-1,", "cluster.metadata[0]"),
        ("  id: 2\n", "", "metadata.id"),
        ("  id: 2\n", "  id: 7\n", "metadata.peers"),
        ("  dir: /var/lib/roadstead\n", "", "metadata.dir"),
        (", 3: meta-3:7000}", "}", "metadata.peers"),
        ("3: meta-3:7000}", "x: meta-3:7000}", "metadata.peers.x"),
        ("3: meta-3:7000}", "3: meta-3}", "metadata.peers.3"),
        ("3: meta-3:7000}", "3: meta-1:7000}", "metadata.peers"),
        ("  id: 2\n", "  id: 2\n  addr: nowhere\n", "metadata.addr"),
    ];
    for (right, wrong, setting) in cases {
        let reported = reported(&MEMBER.replacen(right, wrong, 1));
        assert!(reported.contains(setting), "{wrong}: {reported}");
        assert!(!reported.contains("hunter2"), "{reported}");
    }
}

/// Only a registry needs storage; metadata members and operators do not.
#[test]
fn members_and_operators_need_no_storage() {
    let without = MEMBER.replace("storage: inmemory\n", "");
    let config = load(&without);
    assert_eq!(config.storage.driver, crate::DriverKind::Unnamed);
    assert_eq!(config.metadata.unwrap().debug, None);
    let only = "version: 0.1\ncluster: {secret: hunter2hunter2hunter2, metadata: ['a:1']}\n";
    assert_eq!(load(only).storage.driver, crate::DriverKind::Unnamed);
    let empty = MEMBER.replace("storage: inmemory", "storage: {delete: {enabled: true}}");
    assert!(reported(&empty).contains("no storage driver is configured"));
    assert!(reported("version: 0.1\n").contains("no storage driver is configured"));
}

#[test]
fn a_member_may_have_a_debug_address() {
    let debug = MEMBER.replace("  id: 2\n", "  id: 2\n  debug: {addr: 'localhost:7002'}\n");
    let member = load(&debug).metadata.unwrap();
    assert_eq!(member.debug.unwrap().to_string(), "localhost:7002");
}

const MACHINES: &str = "storage: inmemory
cluster:
  machines: [a:7000, b:7000, c:7000, d:7000, e:7000, f:7000]
  secret: hunter2hunter2hunter2
";

#[test]
fn the_first_five_machines_are_the_members() {
    let config = load(&format!("{MACHINES}metadata: {{addr: ':7001'}}"));
    assert_eq!((&config.metadata, config.machine()), (&None, None));
    assert_eq!(config.machines().unwrap().all.len(), 6);
    assert_eq!(config.cluster.unwrap().metadata.last().unwrap(), "e:7000");
}

#[test]
fn settings_that_contradict_the_machines_are_mistakes() {
    for (text, expected) in [
        (format!("{MACHINES}  self: g:7000"), "write one of a:7000"),
        (format!("{MACHINES}  metadata: [a:7000]"), "follows from"),
        (format!("{MACHINES}metadata: {{id: 1}}"), "follows from"),
        (MACHINES.replace("b:", "A:"), "twice"),
        (MACHINES.replace("b:7000", "b"), "meta-1:7000"),
        (MEMBER.replace("advertise", "self"), "cluster.machines"),
    ] {
        let found = reported(&text);
        assert!(found.contains(expected), "{found}");
    }
}
