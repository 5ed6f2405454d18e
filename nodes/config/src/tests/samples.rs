//! Sample configurations and their settings.

use std::path::PathBuf;
use std::time::Duration;

use super::warnings;
use crate::{
    CacheKind, CheckSchedule, Config, DebugServer, DriverKind, HealthSettings, HostPort,
    HttpSettings, ListenAddr, LogFormat, LogLevel, LogSettings, ManifestUrls, NotificationSettings,
    PlatformName, RequestLimits, RequiredPlatforms, Secret, StorageSettings, UploadPurging,
    ValidationSettings,
};

pub(super) const V2_IMAGE: &str = include_str!("../../samples/v2-image.yml");
pub(super) const EVERY_KEY: &str = include_str!("../../samples/every-key.yml");
const V3_DEVELOPMENT: &str = include_str!("../../samples/v3-development.yml");

fn field(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

fn root() -> PathBuf {
    PathBuf::from("/var/lib/registry")
}

fn nosniff() -> Vec<(String, Vec<String>)> {
    vec![(
        "X-Content-Type-Options".to_owned(),
        vec!["nosniff".to_owned()],
    )]
}

/// The settings of a file without any: the defaults of the CNCF registry.
pub(super) fn plain() -> Config {
    let mut config = Config {
        storage: storage_at(root()),
        http: HttpSettings::default(),
        ..super::default_for(root())
    };
    config.ui.enabled = false;
    config.omitted.ui_enabled = true;
    config
}

/// The health checks of both images.
fn watched_storage() -> HealthSettings {
    let schedule = CheckSchedule {
        interval: Duration::from_secs(10),
        threshold: 3,
    };
    HealthSettings {
        storage_driver: Some(schedule),
        ..HealthSettings::default()
    }
}

/// The cache of both images.
fn cached() -> CacheKind {
    CacheKind::InMemory { size: Some(10_000) }
}

fn storage_at(root: PathBuf) -> StorageSettings {
    StorageSettings {
        delete_enabled: false,
        ..super::default_for(root).storage
    }
}

#[test]
fn the_configuration_of_the_v2_image_is_accepted() {
    let loaded = Config::load(V2_IMAGE, []).unwrap();
    let expected = Config {
        log: LogSettings {
            fields: vec![field("service", "registry")],
            ..LogSettings::default()
        },
        http: HttpSettings {
            headers: nosniff(),
            ..HttpSettings::default()
        },
        storage: StorageSettings {
            cache: Some(cached()),
            ..storage_at(root())
        },
        health: watched_storage(),
        ..plain()
    };
    assert_eq!(loaded.config, expected);
    assert_eq!(warnings(&loaded), Vec::<String>::new());
}

#[test]
fn the_v3_development_configuration_is_accepted() {
    let loaded = Config::load(V3_DEVELOPMENT, []).unwrap();
    let expected = Config {
        log: LogSettings {
            level: LogLevel::Debug,
            fields: vec![
                field("service", "registry"),
                field("environment", "development"),
            ],
            access_log_disabled: true,
            ..LogSettings::default()
        },
        storage: StorageSettings {
            delete_enabled: true,
            cache: Some(cached()),
            upload_purging: UploadPurging {
                enabled: false,
                ..UploadPurging::default()
            },
            ..storage_at(root())
        },
        http: HttpSettings {
            headers: nosniff(),
            drain_timeout: Duration::ZERO,
            keep_alive: Duration::from_mins(75),
            lame_duck: None,
            debug: Some(DebugServer {
                addr: ":5001".parse().unwrap(),
                metrics_path: Some("/metrics".to_owned()),
            }),
            ..HttpSettings::default()
        },
        health: watched_storage(),
        notifications: NotificationSettings {
            include_references: true,
            endpoints: Vec::new(),
            disabled: vec!["local".to_owned()],
        },
        ..plain()
    };
    assert_eq!(loaded.config, expected);
    assert_eq!(warnings(&loaded), Vec::<String>::new());
}

#[test]
fn each_key_sets_its_field() {
    let loaded = Config::load(EVERY_KEY, []).unwrap();
    assert_eq!(warnings(&loaded), Vec::<String>::new());
    assert_eq!(loaded.config.log, every_log());
    assert_eq!(loaded.config.storage, every_storage());
    assert_eq!(loaded.config.http, every_http());
    assert_eq!(loaded.config.validation, every_validation());
    assert_eq!(
        (loaded.config.catalog_max_entries, loaded.config.tags_max),
        (5000, 200)
    );
    let limits = RequestLimits {
        manifest_size: 8 << 20,
        body_idle: Duration::from_secs(30),
        memory: 32 << 20,
        requests: 1000,
        connections: 2000,
        clients: crate::ClientLimits {
            interval: Some(Duration::from_millis(100)),
            burst: Some(50),
            transfers: Some(32),
            dry_run: true,
            exempt_users: vec!["ada".to_owned()],
            exempt_networks: vec!["10.0.0.0/8".parse().unwrap()],
        },
    };
    assert_eq!(loaded.config.limits, limits);
    let cluster = loaded.config.cluster.unwrap();
    let tls = crate::ClusterTls {
        certificate: "/c.crt".into(),
        key: "/c.key".into(),
        ca: "/ca.crt".into(),
    };
    assert_eq!(
        cluster.credentials,
        Some(crate::ClusterCredentials::Tls(tls))
    );
    let member = loaded.config.metadata.unwrap();
    assert_eq!(member.addr.to_string(), "127.0.0.1:7001");
    assert_eq!(member.dir, std::path::Path::new("/var/lib/roadstead"));
}

fn every_log() -> LogSettings {
    LogSettings {
        level: LogLevel::Warn,
        formatter: LogFormat::Logstash,
        fields: vec![field("service", "registry"), field("zone", "7")],
        access_log_disabled: true,
        report_caller: true,
        hooks: Vec::new(),
    }
}

fn every_storage() -> StorageSettings {
    StorageSettings {
        driver: DriverKind::Filesystem {
            root: PathBuf::from("/srv/registry"),
            max_threads: 64,
        },
        delete_enabled: true,
        read_only: true,
        redirect_disabled: true,
        upload_purging: UploadPurging {
            enabled: true,
            age: Duration::from_hours(36),
            interval: Duration::from_mins(90),
            dry_run: true,
        },
        cache: None,
        disk_cache: None,
    }
}

fn every_http() -> HttpSettings {
    let headers = [
        ("Strict-Transport-Security", vec!["max-age=63072000"]),
        ("X-Zone", vec!["a", "b"]),
    ];
    let owned = |values: Vec<&str>| values.into_iter().map(str::to_owned).collect();
    HttpSettings {
        addr: ListenAddr::Tcp(HostPort {
            host: Some("::1".to_owned()),
            port: 0,
        }),
        tls: None,
        host: Some("https://registry.example:8443".to_owned()),
        aliases: Vec::new(),
        prefix: "/images/".to_owned(),
        secret: Some(Secret::from("0123".to_owned())),
        previous_secret: Some(crate::PreviousHttpSecret::Generated),
        relative_urls: true,
        proxy_protocol: false,
        drain_timeout: Duration::from_millis(1500),
        keep_alive: Duration::from_mins(75),
        lame_duck: None,
        headers: headers
            .map(|(name, values)| (name.to_owned(), owned(values)))
            .to_vec(),
        debug: None,
        http2_disabled: true,
    }
}

fn every_validation() -> ValidationSettings {
    let pattern = |text| crate::validation::url_pattern(text).unwrap();
    let platform = |architecture: &str| PlatformName {
        architecture: architecture.to_owned(),
        os: "linux".to_owned(),
    };
    ValidationSettings {
        disabled: true,
        allows_missing_layers: false,
        manifest_urls: ManifestUrls {
            allow: vec![pattern(r"^https?://([^/]+\.)*example\.com/")],
            deny: vec![pattern(r"^https?://www\.example\.com/")],
        },
        indexes: RequiredPlatforms::List(vec![platform("amd64"), platform("arm64")]),
    }
}
