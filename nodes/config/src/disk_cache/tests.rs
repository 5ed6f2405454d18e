//! `storage.cache.disk`, key by key.

use super::*;
use crate::{CacheKind, Config, LoadedConfig, Mistakes};

const BUCKET: &str = "s3: {bucket: images, region: eu-west-1}";

fn load(storage: &str, variables: &[(&str, &str)]) -> Result<LoadedConfig, Mistakes> {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let text = format!("version: 0.1\nstorage: {{{storage}}}\n");
    Config::load(&text, variables)
}

fn with_disk(disk: &str) -> Result<LoadedConfig, Mistakes> {
    load(&format!("{BUCKET}, cache: {{disk: {disk}}}"), &[])
}

#[test]
fn a_directory_and_a_size_are_enough() {
    let loaded = with_disk("{dir: /cache, maxsize: 200GB}").unwrap();
    let expected = DiskCacheSettings {
        dir: "/cache".into(),
        max_size: 200_000_000_000,
        stale: Duration::from_hours(12),
        pinned: Vec::new(),
    };
    assert_eq!(loaded.config.storage.disk_cache, Some(expected));
    assert_eq!(loaded.config.storage.cache, None);
    assert!(loaded.warnings.is_empty());
}

#[test]
fn variables_set_all_keys_beside_the_cache_of_descriptors() {
    let variables = [
        ("REGISTRY_STORAGE_CACHE_DISK_DIR", "/cache"),
        ("REGISTRY_STORAGE_CACHE_DISK_MAXSIZE", "1Gi"),
        ("REGISTRY_STORAGE_CACHE_DISK_STALE", "2d"),
        ("REGISTRY_STORAGE_CACHE_DISK_PINNED", "[prod/**, base/*]"),
    ];
    let storage = format!("{BUCKET}, cache: {{blobdescriptor: inmemory}}");
    let storage = load(&storage, &variables).unwrap().config.storage;
    let expected = DiskCacheSettings {
        dir: "/cache".into(),
        max_size: 1 << 30,
        stale: Duration::from_hours(48),
        pinned: vec!["prod/**".to_owned(), "base/*".to_owned()],
    };
    assert_eq!(storage.disk_cache, Some(expected));
    assert!(matches!(storage.cache, Some(CacheKind::InMemory { .. })));
}

#[test]
fn an_empty_section_is_no_cache() {
    for disk in ["~", "{}", "{dir: '', maxsize: ~}"] {
        assert_eq!(with_disk(disk).unwrap().config.storage.disk_cache, None);
    }
}

#[test]
fn mistakes_name_the_key_and_a_remedy() {
    for (disk, key, remedy) in [
        ("{maxsize: 1GB}", "disk.dir", "/var/cache/roadstead"),
        ("{dir: /c}", "disk.maxsize", "50GB"),
        ("{dir: /c, maxsize: 200}", "disk.maxsize", "with a unit"),
        ("{dir: /c, maxsize: 0}", "disk.maxsize", "for no cache"),
        ("{dir: /c, maxsize: 80%}", "disk.maxsize", "50GB"),
        (
            "{dir: /c, maxsize: 1GB, stale: long}",
            "disk.stale",
            "duration",
        ),
        ("/c", "storage.cache.disk", "map"),
    ] {
        let text = with_disk(disk).unwrap_err().to_string();
        assert!(text.contains(key) && text.contains(remedy), "{text}");
    }
}

#[test]
fn a_pattern_that_matches_nothing_and_a_driver_without_a_bucket_cause_warnings() {
    let loaded = with_disk("{dir: /c, maxsize: 1GB, pinned: ['prod/.*']}").unwrap();
    assert!(loaded.warnings[0].to_string().contains("prod/**"));
    let storage = "filesystem: {}, cache: {disk: {dir: /c, maxsize: 1GB}}";
    let loaded = load(storage, &[]).unwrap();
    assert_eq!(loaded.config.storage.disk_cache, None);
    assert!(loaded.warnings[0].to_string().contains("has no effect"));
}

#[test]
fn a_path_for_a_shell_and_seconds_without_a_unit_cause_warnings() {
    for (settings, words) in [
        ("dir: ~/c", "not expanded"),
        ("dir: '/var/${NAME}'", "not expanded"),
        ("dir: $HOME/c", "not expanded"),
        ("dir: /c, stale: 3600", "if it counts seconds, write 1h"),
    ] {
        let loaded = with_disk(&format!("{{maxsize: 1GB, {settings}}}")).unwrap();
        let text = loaded.warnings[0].to_string();
        assert!(text.contains(words), "{text}");
    }
}
