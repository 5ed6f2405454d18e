//! Samples of `auth`, `access` and `http`.

use std::path::PathBuf;
use std::time::Duration;

use super::{in_memory, read};
use crate::{
    AccessAction, AccessRule, AccessSettings, AuthSettings, CertificateFiles, CertificateSource,
    Challenge, ClientAuth, ClientCertificates, DebugServer, ExternalAccount, HttpSettings, Jwks,
    LetsEncryptSettings, ListenAddr, ProbeMode, ProbeSettings, Secret, TlsSettings, TlsVersion,
    TokenSettings, TrustedProxies,
};

fn tls() -> TlsSettings {
    TlsSettings {
        in_kernel: false,
        identity: CertificateSource::Files(CertificateFiles {
            certificate: PathBuf::from("/certs/domain.crt"),
            key: PathBuf::from("/certs/domain.key"),
        }),
        clients: None,
        minimum: TlsVersion::Tls12,
        cipher_suites: vec![
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        ],
    }
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

#[test]
fn htpasswd() {
    let (config, reported) = read(include_str!("../../../samples/htpasswd.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.ui.enabled = true;
    expected.auth = AuthSettings::Htpasswd {
        realm: "Registry Realm".to_owned(),
        path: PathBuf::from("/auth/htpasswd"),
    };
    expected.http.tls = Some(tls());
    assert_eq!(config, expected);
}

#[test]
fn token() {
    let (config, reported) = read(include_str!("../../../samples/token.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.ui.enabled = true;
    expected.auth = AuthSettings::Token(Box::new(TokenSettings {
        realm: "https://auth.example/token".to_owned(),
        service: "registry.example".to_owned(),
        issuer: "auth.example".to_owned(),
        root_cert_bundle: Some(PathBuf::from("/certs/issuer.pem")),
        jwks: Some(Jwks::File(PathBuf::from("/certs/jwks.json"))),
        signing_algorithms: texts(&["EdDSA", "ES256"]),
        auto_redirect: Some("/token".to_owned()),
    }));
    assert_eq!(config, expected);
}

#[test]
fn the_silly_controller() {
    let (config, reported) = read(include_str!("../../../samples/silly.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.ui.enabled = true;
    expected.auth = AuthSettings::Silly {
        realm: "here".to_owned(),
        service: "registry".to_owned(),
    };
    assert_eq!(config, expected);
}

#[test]
fn tls_with_clients_certificates() {
    let (config, reported) = read(include_str!("../../../samples/tls.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.http = HttpSettings {
        addr: ListenAddr::Tcp(":443".parse().unwrap()),
        host: Some("https://registry.example".to_owned()),
        tls: Some(TlsSettings {
            clients: Some(ClientCertificates {
                authorities: vec!["/certs/ca.pem".into(), "/certs/another-ca.pem".into()],
                auth: ClientAuth::VerifyIfGiven,
            }),
            cipher_suites: vec![
                "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
                "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
            ],
            ..tls()
        }),
        ..HttpSettings::default()
    };
    assert_eq!(config, expected);
}

#[test]
fn letsencrypt() {
    let (config, reported) = read(include_str!("../../../samples/letsencrypt.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.http.tls = Some(TlsSettings {
        identity: CertificateSource::LetsEncrypt(Box::new(LetsEncryptSettings {
            cache: Some(PathBuf::from("/var/lib/acme")),
            email: Some("me@registry.example".to_owned()),
            hosts: texts(&["hub.registry.example", "registry.example"]),
            directory_url: "https://acme.example/directory".to_owned(),
            directory_ca: Some(PathBuf::from("/etc/acme/ca.pem")),
            challenge: Challenge::Http01,
            challenge_addr: Some(":80".parse().unwrap()),
            external_account: Some(ExternalAccount {
                key_id: "customer-7".to_owned(),
                key: Secret::from("aHVudGVyMg".to_owned()),
            }),
            encryption_key: Some(Secret::from("not in a cluster".to_owned())),
        })),
        ..tls()
    });
    assert_eq!(config, expected);
}

#[test]
fn every_setting_of_http() {
    let (config, reported) = read(include_str!("../../../samples/http.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.http = HttpSettings {
        addr: ListenAddr::Unix(PathBuf::from("/run/registry.sock")),
        tls: None,
        host: Some("https://registry.example".to_owned()),
        aliases: Vec::new(),
        prefix: "/images/".to_owned(),
        secret: Some(Secret::from("hunter2".to_owned())),
        previous_secret: None,
        relative_urls: true,
        proxy_protocol: false,
        drain_timeout: Duration::from_secs(30),
        keep_alive: Duration::from_mins(75),
        lame_duck: None,
        headers: vec![(
            "X-Content-Type-Options".to_owned(),
            vec!["nosniff".to_owned()],
        )],
        debug: Some(DebugServer {
            addr: "localhost:5001".parse().unwrap(),
            metrics_path: Some("/numbers".to_owned()),
        }),
        http2_disabled: true,
    };
    assert_eq!(config, expected);
}

#[test]
fn access() {
    let (config, reported) = read(include_str!("../../../samples/access.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let rule = |repositories, users, groups, actions: &[AccessAction]| AccessRule {
        repositories: texts(repositories),
        users: texts(users),
        groups: texts(groups),
        anonymous: false,
        actions: actions.to_vec(),
    };
    use AccessAction::{Catalog, Delete, Pull, Push};
    let group = |name: &str, users: &[&str]| (name.to_owned(), texts(users));
    let mut expected = in_memory();
    expected.http.host = Some("https://registry.example".to_owned());
    expected.ui.enabled = true;
    expected.auth = AuthSettings::Htpasswd {
        realm: "Images".to_owned(),
        path: PathBuf::from("/auth/htpasswd"),
    };
    expected.access = Some(AccessSettings {
        groups: [
            group("builders", &["ada", "grace"]),
            group("admins", &["linus"]),
        ]
        .into(),
        rules: vec![
            AccessRule {
                anonymous: true,
                ..rule(&["public/**"], &[], &[], &[Pull])
            },
            rule(
                &["team/**", "tools"],
                &["ken"],
                &["builders"],
                &[Pull, Push],
            ),
            rule(&["**"], &[], &["admins"], &[Pull, Push, Delete, Catalog]),
            rule(&[], &["ken"], &[], &[Catalog]),
        ],
        identities: Vec::new(),
    });
    let trusted = ["192.0.2.7/32", "2001:db8::/32", "10.0.0.0/8"];
    expected.proxies = TrustedProxies {
        trusted: trusted.iter().map(|net| net.parse().unwrap()).collect(),
    };
    expected.probes = ProbeSettings {
        root: ProbeMode::Health,
        requests: ProbeMode::Health,
        ready: ProbeMode::Health,
    };
    assert_eq!(config, expected);
}
