//! `health`, key by key.

use crate::Config;

/// The mistakes of a configuration with this map, or else its warnings.
fn reported(yaml: &str) -> Vec<String> {
    let text = format!("version: 0.1\nstorage: inmemory\n{yaml}\n");
    match Config::load(&text, []) {
        Ok(loaded) => loaded.warnings.iter().map(ToString::to_string).collect(),
        Err(refused) => refused.to_string().lines().map(str::to_owned).collect(),
    }
}

#[test]
fn each_check_has_a_target() {
    let expected = [
        "health.http[0].uri (line 3): is missing; write the URL to ask",
        "health.tcp[0].addr (line 3): is missing; write for example db.example:5432",
        "warning: health.file[0] (line 3): has no file, so nothing is checked; write its path",
    ];
    assert_eq!(
        reported("health: {file: [{interval: 1s}], http: [{}], tcp: [{}]}"),
        expected
    );
}

#[test]
fn values_out_of_range_are_mistakes() {
    for (yaml, reason) in [
        ("storagedriver: {interval: -1s}", "must not be negative"),
        ("storagedriver: {interval: 10}", "did you mean 10s?"),
        (
            "http: [{uri: 'http://a', statuscode: 42}]",
            "is not a status of HTTP",
        ),
        ("http: [{uri: a}]", "is not a URL"),
        ("tcp: [{addr: a}]", "has no port"),
        ("tcp: [{addr: 'a:0'}]", "names no port to connect to"),
    ] {
        let reported = reported(&format!("health: {{{yaml}}}"));
        assert!(reported[0].contains(reason), "{reported:?}");
    }
}

#[test]
fn zero_selects_the_default() {
    let text = "version: 0.1\nstorage: inmemory\nhealth: {storagedriver: {enabled: true, interval: 0, threshold: 0}}\n";
    let driver = Config::load(text, []).unwrap().config.health.storage_driver;
    let (interval, threshold) = (std::time::Duration::from_secs(10), 1);
    assert_eq!(
        driver,
        Some(super::CheckSchedule {
            interval,
            threshold
        })
    );
}

#[test]
fn checks_are_off_by_default() {
    let text = "version: 0.1\nstorage: inmemory\nhealth: {storagedriver: {interval: 5s}}\n";
    assert_eq!(
        Config::load(text, []).unwrap().config.health,
        super::HealthSettings::default()
    );
}

#[test]
fn old_names_of_variables_work() {
    let variables = [
        ("REGISTRY_HEALTH_FILECHECKERS_0_FILE", "/down"),
        ("REGISTRY_HEALTH_HTTPCHECKERS_0_URI", "http://a.example"),
        ("REGISTRY_HEALTH_TCPCHECKERS_0_ADDR", "a.example:1"),
        ("REGISTRY_HEALTH_STORAGEDRIVER_ENABLED", "on"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let health = Config::load("version: 0.1\nstorage: inmemory\n", variables)
        .unwrap()
        .config
        .health;
    assert_eq!(
        (health.files.len(), health.http.len(), health.tcp.len()),
        (1, 1, 1)
    );
    assert!(health.storage_driver.is_some());
}
