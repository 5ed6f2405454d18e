//! `validation`, key by key.

use super::{PlatformName, RequiredPlatforms, ValidationSettings, url_pattern};
use crate::{Config, LoadedConfig};

fn load(yaml: &str) -> LoadedConfig {
    let text = format!("version: 0.1\nstorage: inmemory\nvalidation:\n  {yaml}\n");
    Config::load(&text, []).unwrap()
}

fn validation(yaml: &str) -> ValidationSettings {
    let LoadedConfig {
        config, warnings, ..
    } = load(yaml);
    assert_eq!(warnings, []);
    config.validation
}

fn mistakes(yaml: &str) -> String {
    let text = format!("version: 0.1\nstorage: inmemory\nvalidation:\n  {yaml}\n");
    Config::load(&text, []).unwrap_err().to_string()
}

#[test]
fn enabled_overrides_disabled() {
    assert!(!validation("disabled: false").disabled);
    assert!(load("disabled: true").config.validation.disabled);
    assert!(!validation("{enabled: true, disabled: true}").disabled);
    assert!(!validation("enabled: false").disabled);
}

#[test]
fn disabled_allows_missing_layers_with_a_warning_unless_layers_is_set() {
    let LoadedConfig {
        config, warnings, ..
    } = load("disabled: true");
    assert!(config.validation.allows_missing_layers);
    assert_eq!(warnings.len(), 1);
    assert!(!validation("{disabled: true, manifests: {layers: all}}").allows_missing_layers);
    assert!(validation("{disabled: true, manifests: {layers: none}}").allows_missing_layers);
}

#[test]
fn expressions_compile_and_keep_their_text() {
    let urls =
        validation("manifests: {urls: {allow: ['^https://a/'], deny: [b, c]}}").manifest_urls;
    let pattern = |text| url_pattern(text).unwrap();
    assert_eq!(urls.allow, [pattern("^https://a/")]);
    assert_eq!(urls.deny, ["b", "c"].map(pattern));
    let reported = mistakes("manifests: {urls: {allow: [a, '(']}}");
    let expected = "validation.manifests.urls.allow[1] (line 4): \"(\" is not a regular expression: unclosed group";
    assert_eq!(reported, expected);
}

#[test]
fn an_index_needs_all_its_manifests_by_default() {
    assert_eq!(
        validation("disabled: false").indexes,
        RequiredPlatforms::All
    );
    assert_eq!(
        validation("manifests: {indexes: {platforms: all}}").indexes,
        RequiredPlatforms::All
    );
    assert_eq!(
        validation("manifests: {indexes: {platforms: NONE}}").indexes,
        RequiredPlatforms::None
    );
    let reported = mistakes("manifests: {indexes: {platforms: some}}");
    assert!(
        reported.ends_with("\"some\" is not one of all, none, list; did you mean none?"),
        "{reported}"
    );
}

#[test]
fn a_list_names_platforms() {
    let list =
        "manifests: {indexes: {platforms: list, platformlist: [{architecture: amd64, os: linux}]}}";
    let platform = PlatformName {
        architecture: "amd64".to_owned(),
        os: "linux".to_owned(),
    };
    assert_eq!(
        validation(list).indexes,
        RequiredPlatforms::List(vec![platform])
    );
    let reported = mistakes("manifests: {indexes: {platforms: list, platformlist: [{os: linux}]}}");
    assert!(
        reported.contains("platformlist[0] (line 4): is incomplete"),
        "{reported}"
    );
}

#[test]
fn a_platform_list_causes_a_warning_unless_it_is_used() {
    for (choice, expected) in [
        ("all", RequiredPlatforms::All),
        ("none", RequiredPlatforms::None),
        ("~", RequiredPlatforms::All),
    ] {
        let loaded = load(&format!(
            "manifests: {{indexes: {{platforms: {choice}, platformlist: [{{architecture: a, os: b}}]}}}}"
        ));
        assert_eq!(loaded.config.validation.indexes, expected);
        assert!(
            loaded.warnings[0]
                .to_string()
                .contains("has no effect unless")
        );
    }
}
