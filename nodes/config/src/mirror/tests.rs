//! `proxy` and `mirrors`, key by key.

use std::time::Duration;

use super::{AnonymousPulls, MirrorCredentials, MirrorSettings};
use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::{Config, Secret, SettingReader, node};

/// The mistakes of a configuration with this map, or else its warnings.
fn reported(yaml: &str) -> Vec<String> {
    let text = format!("version: 0.1\nstorage: inmemory\n{yaml}\n");
    match Config::load(&text, []) {
        Ok(loaded) => loaded.warnings.iter().map(ToString::to_string).collect(),
        Err(refused) => refused.to_string().lines().map(str::to_owned).collect(),
    }
}

/// `proxy` and `mirrors` of a text, and the mistakes and warnings.
fn read(yaml: &str) -> (Option<MirrorSettings>, Vec<MirrorSettings>, Vec<String>) {
    let mut tree = node::parse(yaml, &ValueOrigin::Line).unwrap().root;
    crate::schema::complete_lists(&mut tree);
    let mut findings = Findings::default();
    let reader = &mut SettingReader::new(&tree, &mut findings);
    let (proxy, mirrors) = (
        MirrorSettings::read_proxy(reader),
        MirrorSettings::read_mirrors(reader),
    );
    let mistakes = findings.mistakes.iter().map(ToString::to_string);
    let warnings = findings.warnings.iter().map(ToString::to_string);
    (proxy, mirrors, mistakes.chain(warnings).collect())
}

#[test]
fn a_user_name_needs_a_password() {
    let half = |yaml: &str| reported(&format!("proxy: {{{yaml}}}"))[0].clone();
    let expected = "proxy.password (line 3): is missing; it belongs to the username";
    assert_eq!(half("username: me"), expected);
    let expected = "proxy.username (line 3): is missing; it belongs to the password";
    assert_eq!(half("password: hunter2"), expected);
}

#[test]
fn a_credential_helper_overrides_the_user_name() {
    let (proxy, _, reported) = read(
        "proxy: {remoteurl: 'https://a.example', username: me, password: p, exec: {command: /c}}",
    );
    let credentials = MirrorCredentials::Exec {
        command: "/c".into(),
        lifetime: None,
    };
    assert_eq!(proxy.unwrap().credentials, credentials);
    assert_eq!(
        reported,
        ["proxy.username (line 1): has no effect beside exec.command"]
    );
}

#[test]
fn the_url_may_have_the_login() {
    let (proxy, _, reported) = read("proxy: {remoteurl: 'https://me:s%3Acret@a.example'}");
    assert_eq!(reported, [""; 0]);
    let credentials = MirrorCredentials::Password {
        username: "me".to_owned(),
        password: Secret::from("s:cret".to_owned()).into(),
    };
    assert_eq!(proxy.unwrap().credentials, credentials);
}

#[test]
fn a_ttl_of_zero_keeps_content_for_ever() {
    let (proxy, ..) = read(
        "proxy: {remoteurl: 'https://a.example', ttl: 0, exec: {command: /helper, lifetime: 0}}",
    );
    let proxy = proxy.unwrap();
    assert_eq!(proxy.ttl, None);
    let credentials = MirrorCredentials::Exec {
        command: "/helper".into(),
        lifetime: Some(Duration::ZERO),
    };
    assert_eq!(proxy.credentials, credentials);
    assert_eq!(proxy.anonymous, AnonymousPulls::All);
    assert_eq!(proxy.freshness, Duration::ZERO);
}

#[test]
fn the_key_of_a_mirror_gives_its_url_and_namespace() {
    let (_, mirrors, reported) = read(
        "mirrors:\n  docker.io:\n  quay.io: {maxsize: 1.5GiB, bandwidth: 100MB, pinned: a/b}\n  \
         inner: {remoteurl: 'http://a.example:5000', ns: 'A.example:5000', token: hunter2}",
    );
    assert_eq!(reported, [""; 0]);
    let shown = |mirror: &MirrorSettings| {
        let prefix = mirror.prefix.as_ref().unwrap();
        format!("{prefix} {} {:?}", mirror.remote_url, mirror.namespaces)
    };
    let shown: Vec<String> = mirrors.iter().map(shown).collect();
    let expected = [
        "docker.io https://registry-1.docker.io [\"docker.io\"]",
        "quay.io https://quay.io [\"quay.io\"]",
        "inner http://a.example:5000 [\"a.example:5000\"]",
    ];
    assert_eq!(shown, expected);
    assert_eq!(mirrors[0].anonymous, AnonymousPulls::Public);
    assert_eq!(mirrors[0].freshness, Duration::from_mins(5));
    assert_eq!(mirrors[1].max_size, Some(3 << 29));
    assert_eq!(mirrors[1].bandwidth, Some(100_000_000));
    assert_eq!(mirrors[1].pinned, ["a/b"]);
    let token = Secret::from("hunter2".to_owned());
    assert_eq!(
        mirrors[2].credentials,
        MirrorCredentials::IdentityToken(token)
    );
}

#[test]
fn a_limit_without_a_unit_causes_a_warning() {
    for key in ["maxsize", "bandwidth"] {
        let yaml =
            |value: u64| format!("proxy: {{remoteurl: 'https://a.example', {key}: {value}}}");
        let expected =
            format!("proxy.{key} (line 1): is only 50 bytes; did you mean 50MB or 50GB?");
        assert_eq!(read(&yaml(50)).2, [expected]);
        assert_eq!(read(&yaml(0)).2, [""; 0]);
        assert_eq!(read(&yaml(50_000_000)).2, [""; 0]);
    }
}

#[test]
fn mistakes_of_mirrors_name_their_remedy() {
    let (_, _, reported) = read(
        "proxy: {remoteurl: 'https://a.example'}\nmirrors:\n  hub:\n  Quay.io: {}\n  \
         a.example: {realms: 'https://b.example', maxsize: huge, anonymous: yes}\n  \
         b: {remoteurl: 'https://a.example', ns: a.example}",
    );
    let expected = [
        "mirrors.hub.remoteurl (line 3): is missing; write the URL of the registry to mirror",
        "mirrors.Quay.io (line 4): is not the beginning of a repository's name; write lower-case letters, digits and \
         . _ - /, and the registry's address under remoteurl",
        "mirrors.a.example.anonymous (line 5): \"yes\" is not one of all, public, none",
        "mirrors.a.example.maxsize (line 5): \"huge\" is not a size; write for example 500MB, 50GB or 1TiB",
        "mirrors.a.example.realms[0] (line 5): \"https://b.example\" is not a host name; write for example \
         registry.example or registry.example:5000",
        "mirrors (line 2): cannot be used together with proxy, which makes the whole registry a mirror; move proxy \
         here, for example under docker.io",
        "mirrors (line 2): a.example and b both answer for ns=a.example; write ns under each, with different names",
    ];
    assert_eq!(reported, expected);
}

#[test]
fn a_misspelt_limit_of_access_is_a_mistake() {
    let head = "version: 0.1\nstorage: inmemory\n";
    let url = "remoteurl: 'https://a.example'";
    for (key, is_refused) in [
        ("anonymus", true),
        ("annonymous", true),
        ("repository", true),
        ("timeout", false),
    ] {
        for yaml in [
            format!("proxy: {{{url}, {key}: none}}"),
            format!("mirrors: {{m: {{{url}, {key}: none}}}}"),
        ] {
            let loaded = Config::load(&format!("{head}{yaml}"), []);
            assert_eq!(loaded.is_err(), is_refused, "{yaml}");
        }
    }
    let variable = ("REGISTRY_PROXY_ANONYMUS".to_owned(), "none".to_owned());
    assert!(Config::load(&format!("{head}proxy: {{{url}}}"), [variable]).is_err());
    let warnings = reported(&format!("proxy: {{{url}, repositories: []}}"));
    assert!(
        warnings[0].contains("allows all repositories"),
        "{warnings:?}"
    );
}
