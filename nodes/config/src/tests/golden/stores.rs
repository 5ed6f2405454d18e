//! Samples of `storage` and `redis`.

use std::path::PathBuf;
use std::time::Duration;

use super::{in_memory, plain, read};
use crate::{
    AzureCredentials, AzureSettings, CacheKind, DriverKind, GcsCredentials, GcsSettings, HostPort,
    HttpSettings, RedisCredentials, RedisIdentity, RedisServers, RedisSettings, RedisTimeouts,
    RedisTls, S3Credentials, S3Encryption, S3Parts, S3Settings, S3Variants, Secret,
    StorageSettings, UploadPurging,
};

fn secret(text: &str) -> Secret {
    Secret::from(text.to_owned())
}

fn address(text: &str) -> HostPort {
    text.parse().unwrap()
}

fn milliseconds(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[test]
fn filesystem() {
    let (config, reported) = read(include_str!("../../../samples/filesystem.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = plain();
    expected.storage = StorageSettings {
        driver: DriverKind::Filesystem {
            root: PathBuf::from("/srv/images"),
            max_threads: 50,
        },
        delete_enabled: true,
        redirect_disabled: true,
        upload_purging: UploadPurging {
            age: Duration::from_hours(72),
            interval: Duration::from_hours(12),
            ..UploadPurging::default()
        },
        ..plain().storage
    };
    assert_eq!(config, expected);
}

#[test]
fn inmemory() {
    let (config, reported) = read(include_str!("../../../samples/inmemory.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let mut expected = in_memory();
    expected.http = HttpSettings {
        addr: crate::ListenAddr::Tcp("127.0.0.1:5000".parse().unwrap()),
        ..HttpSettings::default()
    };
    assert_eq!(config, expected);
}

#[test]
fn s3() {
    let (config, reported) = read(include_str!("../../../samples/s3.yml"));
    let expected = "warning: these settings have no effect in this version: storage.s3.loglevel";
    let (variants, others): (Vec<_>, Vec<_>) = reported
        .iter()
        .partition(|it| it.contains("has no effect with regionendpoint"));
    assert_eq!(variants.len(), 2, "{reported:?}");
    assert_eq!(others, [expected]);
    let s3 = S3Settings {
        bucket: "images".to_owned(),
        region: Some("eu-central-1".to_owned()),
        endpoint: Some("https://objects.example".to_owned()),
        force_path_style: true,
        root: "registry".to_owned(),
        credentials: Some(S3Credentials {
            access_key: secret("AKIAEXAMPLE").into(),
            secret_key: secret("hunter2").into(),
            session_token: Some(secret("hunter3")),
        }),
        skip_verify: false,
        encryption: S3Encryption::Kms("key-1".to_owned()),
        storage_class: Some("STANDARD_IA".to_owned()),
        object_acl: "bucket-owner-full-control".to_owned(),
        parts: S3Parts {
            chunk: 5 << 20,
            copy_chunk: 32 << 20,
            copy_concurrency: 50,
            copy_threshold: 32 << 20,
        },
        variants: S3Variants {
            dual_stack: true,
            accelerate: false,
            fips: true,
        },
        redirect_endpoint: Some("https://downloads.example".to_owned()),
        user_agent: Some("images".to_owned()),
    };
    assert_eq!(config.storage.driver, DriverKind::S3(Box::new(s3)));
}

#[test]
fn gcs() {
    let (config, reported) = read(include_str!("../../../samples/gcs.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let key = [
        ("type", "service_account"),
        ("client_email", "images@example.iam.gserviceaccount.com"),
        ("private_key", "hunter2"),
    ];
    let key = key.map(|(name, value)| (name.to_owned(), secret(value)));
    let gcs = GcsSettings {
        root: "registry".to_owned(),
        ..GcsSettings::new("images", GcsCredentials::Key(key.into()))
    };
    assert_eq!(config.storage.driver, DriverKind::Gcs(Box::new(gcs)));
}

#[test]
fn azure() {
    let (config, reported) = read(include_str!("../../../samples/azure.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let login = AzureCredentials::ClientSecret {
        client_id: "c".to_owned(),
        tenant_id: "t".to_owned(),
        secret: secret("hunter2"),
    };
    let azure = AzureSettings::new("images", "registry", login);
    assert_eq!(config.storage.driver, DriverKind::Azure(Box::new(azure)));
}

/// One Redis server with default settings.
fn redis(servers: RedisServers) -> RedisSettings {
    RedisSettings {
        servers,
        client_name: None,
        db: 0,
        protocol: 3,
        credentials: RedisCredentials::default(),
        tls: None,
        timeouts: RedisTimeouts {
            dial: milliseconds(5000),
            read: Some(milliseconds(3000)),
            write: Some(milliseconds(3000)),
            redirects: 3,
        },
        reads_from_replicas: false,
        identity: RedisIdentity::Plain,
    }
}

#[test]
fn redis_of_the_third_release() {
    let (config, reported) = read(include_str!("../../../samples/redis-v3.yml"));
    assert_eq!(reported, Vec::<String>::new());
    assert_eq!(config.storage.cache, Some(CacheKind::Redis));
    let expected = RedisSettings {
        client_name: Some("registry".to_owned()),
        db: 2,
        protocol: 2,
        credentials: RedisCredentials {
            username: Some("registry".to_owned()),
            password: Some(secret("hunter2")),
        },
        tls: Some(RedisTls {
            identity: Some(("/tls/client.pem".into(), "/tls/client.key".into())),
            authorities: vec!["/tls/ca.pem".into()],
        }),
        timeouts: RedisTimeouts {
            dial: milliseconds(10),
            read: Some(milliseconds(20)),
            write: Some(milliseconds(30)),
            redirects: 4,
        },
        reads_from_replicas: true,
        identity: RedisIdentity::Suffix("x".to_owned()),
        ..redis(RedisServers::Single(address("redis.example:6379")))
    };
    assert_eq!(config.redis, Some(expected));
}

#[test]
fn redis_of_the_second_release() {
    let (config, reported) = read(include_str!("../../../samples/redis-v2.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let plain = redis(RedisServers::Single(address("localhost:6379")));
    let expected = RedisSettings {
        credentials: RedisCredentials {
            username: None,
            password: Some(secret("hunter2")),
        },
        tls: Some(RedisTls::default()),
        timeouts: RedisTimeouts {
            dial: milliseconds(10),
            read: Some(milliseconds(10)),
            write: Some(milliseconds(10)),
            ..plain.timeouts
        },
        ..redis(RedisServers::Single(address("localhost:6379")))
    };
    assert_eq!(config.redis, Some(expected));
}

#[test]
fn redis_in_a_cluster() {
    let (config, reported) = read(include_str!("../../../samples/redis-cluster.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let nodes = ["a:6379", "b:6379", "c:6379"].map(address).to_vec();
    let plain = redis(RedisServers::Cluster(nodes.clone()));
    let expected = RedisSettings {
        timeouts: RedisTimeouts {
            read: None,
            write: None,
            ..plain.timeouts
        },
        identity: RedisIdentity::Hidden,
        ..redis(RedisServers::Cluster(nodes))
    };
    assert_eq!(config.redis, Some(expected));
}

#[test]
fn redis_behind_sentinels() {
    let (config, reported) = read(include_str!("../../../samples/redis-sentinel.yml"));
    assert_eq!(reported, Vec::<String>::new());
    let expected = redis(RedisServers::Sentinel {
        master: "main".to_owned(),
        sentinels: vec![address("a:26379")],
        credentials: RedisCredentials {
            username: Some("watcher".to_owned()),
            password: Some(secret("hunter2")),
        },
    });
    assert_eq!(config.redis, Some(expected));
}
