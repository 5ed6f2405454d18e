//! Whole configurations: defaults, mistakes and warnings of files and variables.

mod golden;
mod manual;
mod panics;
mod pasted;
pub(crate) mod recipe;
mod samples;

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::{Config, DriverKind, LoadedConfig, LogLevel, ProgramName, RequestLimits};

/// The expected configuration without a file.
fn default_for(root: PathBuf) -> Config {
    let mut config = Config::default();
    config.storage.driver = DriverKind::Filesystem {
        root,
        max_threads: 100,
    };
    config.storage.delete_enabled = true;
    config.http.addr = crate::ListenAddr::Tcp("localhost:5000".parse().unwrap());
    config.ui.enabled = true;
    config.omitted.ui_enabled = false;
    config
}

/// A key without the marks for lists and free-form maps.
pub(crate) fn bare_key(key: &str) -> String {
    key.replace("[]", "").replace(".**", "").replace(".*", "")
}

fn pairs(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    variables.iter().map(owned).collect()
}

fn warnings(loaded: &LoadedConfig) -> Vec<String> {
    loaded.warnings.iter().map(ToString::to_string).collect()
}

#[test]
fn the_default_equals_a_configuration_without_settings() {
    let loaded = Config::load_without_file(PathBuf::from("/data"), []).unwrap();
    assert_eq!(loaded.warnings, []);
    assert_eq!(loaded.config, default_for(PathBuf::from("/data")));
    assert_eq!(loaded.config.http.addr.to_string(), "localhost:5000");
    assert!(loaded.config.storage.delete_enabled);
}

#[test]
fn variables_work_without_a_file() {
    let variables = pairs(&[
        ("REGISTRY_HTTP_ADDR", "0.0.0.0:5000"),
        ("REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY", "/elsewhere"),
        ("REGISTRY_STORAGE_DELETE_ENABLED", "no"),
        ("REGISTRY_LIMITS_MANIFESTSIZE", "1_000"),
        ("REGISTRY_LIMITS_BODYIDLE", "10s"),
    ]);
    let config = Config::load_without_file(PathBuf::from("/data"), variables)
        .unwrap()
        .config;
    assert_eq!(config.http.addr.to_string(), "0.0.0.0:5000");
    let driver = DriverKind::Filesystem {
        root: PathBuf::from("/elsewhere"),
        max_threads: 100,
    };
    assert_eq!(config.storage.driver, driver);
    assert!(!config.storage.delete_enabled);
    assert_eq!(
        config.limits,
        RequestLimits {
            manifest_size: 1000,
            body_idle: Duration::from_secs(10),
            ..Config::default().limits
        }
    );
}

#[test]
fn all_mistakes_are_reported_together_one_per_line() {
    let text = "\
version: 0.1
log:
  level: warning
storage:
  filesystem:
  delete:
    enabled: maybe
http: :5000
auth:
  htpasswd:
    path: /auth
    user: me
proxy:
  remoteurl: https://a.example
tags: {maxtags: -1}
limits: {manifestsize: 0}
";
    let reported = Config::load(text, []).unwrap_err();
    let expected = "\
http (line 8): expected a map, found a single value
log.level (line 3): \"warning\" is not one of error, warn, info, debug; did you mean warn?
storage.delete.enabled (line 7): \"maybe\" is not a boolean; write true or false
auth.htpasswd.realm (line 10): is missing; write the name that clients show to their users
tags.maxtags (line 15): \"-1\" must not be negative
limits.manifestsize (line 16): \"0\" must be more than zero
warning: auth.htpasswd.user (line 12): ignoring a key that the configuration format does not have";
    assert_eq!(reported.to_string(), expected);
    assert_eq!(reported.mistakes[2].origin, crate::ValueOrigin::Line(7));
    assert_eq!(reported.mistakes[2].value.as_deref(), Some("maybe"));
}

#[test]
fn a_mistyped_access_controller_in_the_file_is_an_error() {
    let text = "version: 0.1\nstorage: inmemory\nauth:\n  htpassword:\n    realm: r\n";
    let reported = Config::load(text, []).unwrap_err().to_string();
    assert_eq!(
        reported,
        "auth.htpassword (line 4): there is no such access controller; did you mean htpasswd?"
    );
}

#[test]
fn an_unknown_key_causes_a_warning_with_line_and_suggestion() {
    let text = "version: 0.1\nstorage: inmemory\nhttp:\n  adrr: :1\n  Prefix: /\nredis:\n  adrs: [a]\nzebra: 1\n";
    let loaded = Config::load(text, []).unwrap();
    let expected = [
        "http.adrr (line 4): ignoring a key that the configuration format does not have; did you mean addr?",
        "http.Prefix (line 5): ignoring a key that the configuration format does not have; did you mean prefix?",
        "redis.adrs (line 7): ignoring a key that the configuration format does not have; did you mean addrs?",
        "zebra (line 8): ignoring a key that the configuration format does not have",
        "redis (line 6): has no effect without redis.addrs",
    ];
    assert_eq!(warnings(&loaded), expected);
}

#[test]
fn roadsteads_own_keys_are_known() {
    let text = "version: 0.1\nstorage: inmemory\ncluster: {secret: 0123456789abcdef, metadata: ['a:1'], advertise: 'b:1'}\n\
                metadata: {id: 1, dir: d, peers: {1: 'a:1'}}\ngateway: {upstreams: ['a:1'], health: {expect: auto}}\ngc: {interval: 24h}\n";
    assert_eq!(warnings(&Config::load(text, []).unwrap()), [""; 0]);
}

#[test]
fn machines_that_cannot_reach_each_other_get_a_warning() {
    for (addr, host, count) in [
        ("127.0.0.1:5000", "reg", 1),
        (":5000", "reg", 0),
        ("127.0.0.1:5000", "127.0.0.", 0),
    ] {
        let text = format!(
            "storage: inmemory\nhttp: {{addr: '{addr}'}}\n\
             cluster: {{secret: 0123456789abcdef, machines: ['{host}1:7000', '{host}2:7000', '{host}3:7000']}}\n"
        );
        let warnings = warnings(&Config::load(&text, []).unwrap()).join("\n");
        assert_eq!(
            warnings.matches("cannot reach this address").count(),
            count,
            "{text}"
        );
    }
}

#[test]
fn settings_of_other_releases_are_known() {
    let text = "version: 0.1\nstorage: {inmemory: ~, cache: {layerinfo: redis}}\nredis: {addr: 'a:1', pool: {maxidle: 1}, tls: {enabled: true}}\n\
                compatibility: {schema1: {enabled: true}}\nreporting: {bugsnag: {apikey: k}}\n";
    let reported = "these settings have no effect in this version: compatibility, reporting";
    assert_eq!(warnings(&Config::load(text, []).unwrap()), [reported]);
}

#[test]
fn only_version_0_1_is_read() {
    let reported = |text: &str| Config::load(text, []).unwrap_err().to_string();
    assert_eq!(
        reported("version: 0.2\nhttp: 1\n"),
        "version (line 1): \"0.2\" is an unsupported version; write 0.1"
    );
    assert!(reported("").contains("unsupported version: there is none"));
    assert!(reported("storage: inmemory\n").contains("unsupported version"));
}

#[test]
fn control_characters_in_keys_are_escaped() {
    let text = "version: 0.1\nstorage: inmemory\n\"\\e[31mred\\n\\u202e\\\"'\": 1\n";
    let loaded = Config::load(text, []).unwrap();
    let reported: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    let key = r#""\u{1b}[31mred\n\u{202e}"'" (line 3): "#;
    assert!(
        reported.iter().any(|line| line.starts_with(key)),
        "{reported:?}"
    );
    let text = format!(
        "version: 0.1\nstorage: {{inmemory: {{\"{}\": 1}}}}\n",
        "k".repeat(5000)
    );
    let loaded = Config::load(&text, []).unwrap();
    assert!(
        loaded
            .warnings
            .iter()
            .all(|line| line.to_string().len() < 500)
    );
    let text = "version: 0.1\nstorage: {\"\\e[31mred\": {}}\n";
    let mistakes = Config::load(text, []).unwrap_err().to_string();
    assert!(!mistakes.contains('\u{1b}'), "{mistakes:?}");
}

#[test]
fn broken_yaml_is_one_mistake_with_its_line() {
    let reported = Config::load("version: 0.1\nhttp: [\n", []).unwrap_err();
    assert_eq!(reported.mistakes.len(), 1);
    assert_eq!(reported.mistakes[0].key, "configuration");
}

#[test]
fn page_sizes_equal_those_of_the_cncf_registry() {
    let load = |text: &str| {
        let loaded = Config::load(&format!("version: 0.1\nstorage: inmemory\n{text}\n"), []);
        loaded.map(|loaded| (loaded.config.catalog_max_entries, loaded.config.tags_max))
    };
    assert_eq!(load("catalog: {maxentries: 0}").unwrap(), (1000, 1000));
    assert_eq!(
        load("catalog: {maxentries: -5}\ntags: {maxtags: 0}").unwrap(),
        (1000, 1000)
    );
    assert_eq!(
        load("catalog: {maxentries: 7}\ntags: {maxtags: 8}").unwrap(),
        (7, 8)
    );
    assert!(load("tags: {maxtags: -1}").is_err());
}

#[test]
fn log_level_overrides_the_deprecated_loglevel() {
    let level = |text: &str| {
        let loaded = Config::load(&format!("version: 0.1\nstorage: inmemory\n{text}\n"), []);
        loaded.unwrap().config.log.level
    };
    assert_eq!(level("loglevel: debug"), LogLevel::Debug);
    assert_eq!(
        level("loglevel: debug\nlog: {level: error}"),
        LogLevel::Error
    );
}

#[test]
fn the_programs_name_is_the_last_part_of_its_path() {
    assert_eq!(
        ProgramName::of(Path::new("/usr/bin/htpasswd")),
        ProgramName::Htpasswd
    );
    assert_eq!(
        ProgramName::of(Path::new("/bin/registry")),
        ProgramName::Registry
    );
    assert_eq!(
        ProgramName::of(Path::new("registry")),
        ProgramName::Registry
    );
    for own in [
        "roadstead",
        "roadstead-1.2",
        "docker-registry",
        "/registry/roadstead",
        "",
        "/",
    ] {
        assert_eq!(ProgramName::of(Path::new(own)), ProgramName::Roadstead);
    }
}

#[test]
fn mistakes_can_cross_threads_as_errors() {
    fn error<T: std::error::Error + Send + Sync + 'static>() {}
    error::<crate::Mistakes>();
}

#[test]
fn a_non_breaking_space_is_named() {
    let text = "version: 0.1\nstorage: inmemory\n'log':\u{a0}\n  level: info\n";
    let reported = Config::load(text, []).unwrap_err().to_string();
    assert!(reported.contains("no-break space"), "{reported}");
}

#[test]
fn tabs_in_the_indentation_are_refused_with_the_remedy() {
    let text = "version: 0.1\nstorage:\n\tinmemory:\n";
    let reported = Config::load(text, []).unwrap_err().to_string();
    assert!(reported.ends_with("; indent with spaces"), "{reported}");
}
