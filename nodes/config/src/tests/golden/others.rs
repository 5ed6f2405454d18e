//! Samples of notifications, health checks, mirrors, middleware and logs.

use std::path::PathBuf;
use std::time::Duration;

use super::{in_memory, read};
use crate::{
    AnonymousPulls, CheckSchedule, CloudFrontSettings, Endpoint, EventAction, FileCheck,
    HealthSettings, HookLevel, HttpCheck, HttpUrl, IpRangeSettings, LogFormat, LogLevel,
    LogSettings, MailHook, MirrorCredentials, MirrorSettings, NotificationSettings,
    RedirectSettings, RedirectTarget, Secret, TcpCheck, UrlRewrite,
};

fn url(text: &str) -> HttpUrl {
    crate::url::parse(text).unwrap()
}

fn authorization(value: &str) -> Vec<(String, Vec<Secret>)> {
    let value = Secret::from(value.to_owned());
    vec![("Authorization".to_owned(), vec![value])]
}

fn schedule(seconds: u64, threshold: u32) -> CheckSchedule {
    let interval = Duration::from_secs(seconds);
    CheckSchedule {
        interval,
        threshold,
    }
}

#[test]
fn notifications() {
    let (config, reported) = read(include_str!("../../../samples/notifications.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let first = Endpoint {
        name: "alistener".to_owned(),
        url: url("https://my.listener.example/event"),
        headers: authorization("Bearer hunter2"),
        header_files: Vec::new(),
        timeout: Duration::from_millis(500),
        threshold: 5,
        backoff: Duration::from_secs(2),
        ordered: false,
        ignored_media_types: vec![
            "application/octet-stream".to_owned(),
            "application/json".to_owned(),
        ],
        ignored_actions: vec![EventAction::Pull],
    };
    let second = Endpoint {
        name: "http://...@other.example/".to_owned(),
        url: url("http://me:hunter3@other.example/"),
        headers: Vec::new(),
        header_files: Vec::new(),
        timeout: Duration::from_secs(1),
        threshold: 10,
        backoff: Duration::from_secs(1),
        ordered: false,
        ignored_media_types: Vec::new(),
        ignored_actions: Vec::new(),
    };
    let mut expected = in_memory();
    expected.notifications = NotificationSettings {
        include_references: true,
        endpoints: vec![first, second],
        disabled: vec!["gone".to_owned()],
    };
    assert_eq!(config, expected);
}

#[test]
fn health() {
    let (config, reported) = read(include_str!("../../../samples/health.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.health = HealthSettings {
        storage_driver: Some(schedule(10, 3)),
        files: vec![FileCheck {
            file: PathBuf::from("/run/down"),
            schedule: schedule(5, 1),
        }],
        http: vec![
            HttpCheck {
                uri: url("https://server.example/ok"),
                headers: authorization("Basic hunter2"),
                status: 204,
                timeout: Duration::from_secs(3),
                schedule: schedule(20, 2),
            },
            HttpCheck {
                uri: url("http://other.example"),
                headers: Vec::new(),
                status: 200,
                timeout: Duration::from_secs(10),
                schedule: schedule(10, 1),
            },
        ],
        tcp: vec![TcpCheck {
            addr: "redis.example:6379".parse().unwrap(),
            timeout: Duration::from_secs(3),
            schedule: schedule(10, 3),
        }],
    };
    assert_eq!(config, expected);
}

#[test]
fn proxy() {
    let (config, reported) = read(include_str!("../../../samples/proxy.yml"));
    assert_eq!(reported, [""; 0]);
    let proxy = MirrorSettings {
        prefix: None,
        namespaces: Vec::new(),
        remote_url: url("https://registry-1.docker.io"),
        credentials: MirrorCredentials::Password {
            username: "me".to_owned(),
            password: Secret::from("hunter2".to_owned()).into(),
        },
        repositories: Vec::new(),
        anonymous: AnonymousPulls::All,
        freshness: Duration::ZERO,
        delay: Duration::ZERO,
        ttl: Some(Duration::from_hours(48)),
        cache_write_timeout: Duration::from_mins(1),
        max_size: None,
        pinned: Vec::new(),
        bandwidth: None,
        realms: Vec::new(),
        ca_cert: None,
        identity: None,
    };
    assert_eq!(config.proxy, Some(proxy));
}

#[test]
fn mirrors() {
    let (config, reported) = read(include_str!("../../../samples/mirrors.yml"));
    assert_eq!(reported, [""; 0]);
    let mirror = |prefix: &str, remote_url: &str, namespaces: &[&str]| MirrorSettings {
        prefix: Some(prefix.parse().unwrap()),
        namespaces: namespaces.iter().map(|&name| name.to_owned()).collect(),
        remote_url: url(remote_url),
        credentials: MirrorCredentials::Anonymous,
        repositories: Vec::new(),
        anonymous: AnonymousPulls::Public,
        freshness: Duration::from_mins(5),
        delay: Duration::ZERO,
        ttl: Some(Duration::from_hours(168)),
        cache_write_timeout: Duration::from_mins(5),
        max_size: None,
        pinned: Vec::new(),
        bandwidth: None,
        realms: Vec::new(),
        ca_cert: None,
        identity: None,
    };
    let amazon = "123456789012.dkr.ecr.eu-west-1.amazonaws.com";
    let expected = [
        MirrorSettings {
            credentials: MirrorCredentials::Password {
                username: "me".to_owned(),
                password: Secret::from("hunter2".to_owned()).into(),
            },
            freshness: Duration::from_mins(10),
            max_size: Some(50_000_000_000),
            pinned: vec!["library/postgres".to_owned()],
            ..mirror("docker.io", "https://registry-1.docker.io", &["docker.io"])
        },
        MirrorSettings {
            credentials: MirrorCredentials::IdentityToken(Secret::from("hunter3".to_owned())),
            repositories: vec!["our-team/**".to_owned()],
            anonymous: AnonymousPulls::None,
            ttl: None,
            ..mirror("ghcr.io", "https://ghcr.io", &["ghcr.io"])
        },
        MirrorSettings {
            credentials: MirrorCredentials::Exec {
                command: "docker-credential-ecr-login".into(),
                lifetime: None,
            },
            bandwidth: Some(100_000_000),
            ..mirror("amazon", &format!("https://{amazon}"), &[amazon])
        },
        MirrorSettings {
            realms: vec!["login.example".to_owned()],
            ca_cert: Some("/etc/ssl/inner.pem".into()),
            cache_write_timeout: Duration::from_mins(1),
            ..mirror(
                "inner",
                "https://registry.example:5000",
                &["registry.example:5000", "registry.test"],
            )
        },
    ];
    assert_eq!(config.mirrors, expected);
}

#[test]
fn middleware() {
    let (config, reported) = read(include_str!("../../../samples/middleware.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let cloudfront = CloudFrontSettings {
        base_url: "https://cdn.example/".to_owned(),
        root: "registry".to_owned(),
        private_key: "/secrets/cloudfront.pem".into(),
        key_pair_id: "K1".to_owned(),
        duration: Duration::from_mins(20),
        direct: Some(IpRangeSettings {
            url: url("https://ranges.example/ip.json"),
            interval: Duration::from_hours(12),
            regions: vec!["eu-central-1".to_owned(), "eu-west-1".to_owned()],
        }),
    };
    let expected = RedirectSettings {
        target: RedirectTarget::CloudFront(Box::new(cloudfront)),
        rewrites: vec![UrlRewrite {
            scheme: Some("https"),
            host: Some("downloads.example".to_owned()),
            trim_path_prefix: Some("/registry".to_owned()),
        }],
    };
    assert_eq!(config.redirects, expected);
}

#[test]
fn log() {
    let (config, reported) = read(include_str!("../../../samples/log.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let field = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let log = LogSettings {
        level: LogLevel::Debug,
        formatter: LogFormat::Json,
        fields: vec![
            field("service", "registry"),
            field("environment", "staging"),
        ],
        access_log_disabled: true,
        report_caller: true,
        hooks: vec![MailHook {
            levels: vec![HookLevel::Panic, HookLevel::Warn],
            host: "mail.example".to_owned(),
            port: 25,
            username: Some("mailuser".to_owned()),
            password: Some(Secret::from("hunter2".to_owned())),
            insecure: true,
            from: "sender@example.com".to_owned(),
            to: vec!["errors@example.com".to_owned()],
        }],
    };
    assert_eq!(config.log, log);
}

#[test]
fn policy_and_what_older_releases_had() {
    let (_, reported) = read(include_str!("../../../samples/policy.yml"));
    let expected =
        "warning: these settings have no effect in this version: policy, compatibility, reporting";
    assert_eq!(reported, [expected]);
}
