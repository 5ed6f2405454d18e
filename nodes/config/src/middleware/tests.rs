//! The options and the order of middleware.

use std::time::Duration;

use super::{CloudFrontSettings, RedirectSettings, RedirectTarget};
use crate::Config;

const BUCKET: &str = "{s3: {bucket: b, region: r, rootdirectory: /a/b/}}";
const CLOUDFRONT: &str =
    "{name: cloudfront, options: {baseurl: cdn.example, privatekey: k.pem, keypairid: K}}";
const REDIRECT: &str = "{name: redirect, options: {baseurl: 'HTTPS://files.example:8443//a/'}}";
const REWRITE: &str = "{name: rewrite, options: {host: other.example}}";

/// The settings and the warnings, or the mistakes.
fn load(storage: &str, middleware: &str) -> Result<(RedirectSettings, String), String> {
    let text = format!("version: 0.1\nstorage: {storage}\nmiddleware: {{{middleware}}}\n");
    let loaded = Config::load(&text, []).map_err(|refused| refused.to_string())?;
    let warnings: Vec<_> = loaded.warnings.iter().map(ToString::to_string).collect();
    Ok((loaded.config.redirects, warnings.join("\n")))
}

fn chain(storage: &str, entries: &[&str]) -> (RedirectSettings, String) {
    load(storage, &format!("storage: [{}]", entries.join(", "))).unwrap()
}

fn cloudfront(more: &str) -> (CloudFrontSettings, String) {
    let entry = CLOUDFRONT.replace("}}", &format!(", {more}}}}}"));
    let (settings, warnings) = chain(BUCKET, &[&entry]);
    let RedirectTarget::CloudFront(cloudfront) = settings.target else {
        panic!("{settings:?}");
    };
    (*cloudfront, warnings)
}

#[test]
fn cloudfront_has_the_defaults_of_the_cncf_registry() {
    let (settings, warnings) = cloudfront("ipfilteredby: ' AWS '");
    assert_eq!(warnings, "");
    assert_eq!(settings.base_url, "https://cdn.example/");
    assert_eq!(settings.root, "a/b");
    assert_eq!(settings.duration, Duration::from_mins(20));
    let ranges = settings.direct.unwrap();
    let amazon = "https://ip-ranges.amazonaws.com/ip-ranges.json";
    assert_eq!(ranges.url.as_str(), amazon);
    assert_eq!(ranges.interval, Duration::from_hours(12));
    assert_eq!(cloudfront("ipfilteredby: none").0.direct, None);
}

#[test]
fn regions_and_both_spellings_of_the_interval_are_read() {
    for (keys, hours) in [
        ("updatefrequency: 1h", 1),
        ("updatefrenquency: 2h", 2),
        ("updatefrequency: 1h, updatefrenquency: 2h", 2),
    ] {
        let more = format!("ipfilteredby: awsregion, awsregion: 'US-East-1, eu-west-1,', {keys}");
        let ranges = cloudfront(&more).0.direct.unwrap();
        assert_eq!(ranges.regions, ["us-east-1", "eu-west-1"]);
        assert_eq!(ranges.interval, Duration::from_hours(hours));
    }
}

#[test]
fn a_duration_without_a_unit_is_the_default() {
    for number in ["3000", "1200000"] {
        let (settings, warnings) = cloudfront(&format!("duration: {number}"));
        assert_eq!(settings.duration, Duration::from_mins(20));
        assert!(warnings.contains("has no unit"), "{warnings}");
    }
}

#[test]
fn each_entry_wraps_those_before_it() {
    let (settings, warnings) = chain(BUCKET, &[CLOUDFRONT, REWRITE, REWRITE]);
    assert!(matches!(settings.target, RedirectTarget::CloudFront(_)));
    assert_eq!((settings.rewrites.len(), warnings.as_str()), (2, ""));

    let (settings, warnings) = chain(BUCKET, &[REWRITE, CLOUDFRONT]);
    assert_eq!(settings.target, RedirectTarget::Store);
    assert!(warnings.contains("move it to the top"), "{warnings}");

    let (settings, warnings) = chain(BUCKET, &[CLOUDFRONT, REWRITE, REDIRECT]);
    let files = RedirectTarget::BaseUrl("https://files.example:8443/a".to_owned());
    assert_eq!((settings.target, settings.rewrites.len()), (files, 0));
    assert!(warnings.contains("replaces all URLs"), "{warnings}");

    let (settings, warnings) = chain("inmemory", &[REDIRECT, REWRITE]);
    assert_eq!((settings.rewrites.len(), warnings.as_str()), (1, ""));
}

#[test]
fn middleware_without_an_effect_causes_a_warning() {
    let without_redirects = "{s3: {bucket: b, region: r}, redirect: {disable: true}}";
    for (storage, entry, reason) in [
        ("inmemory", CLOUDFRONT, "needs storage.s3"),
        ("inmemory", REWRITE, "has no URLs"),
        (without_redirects, CLOUDFRONT, "storage.redirect.disable"),
        (without_redirects, REDIRECT, "storage.redirect.disable"),
    ] {
        let (settings, warnings) = chain(storage, &[entry]);
        assert_eq!(settings, RedirectSettings::default());
        assert!(warnings.contains(reason), "{warnings}");
    }
}

#[test]
fn disabled_middleware_has_no_effect_and_may_be_incomplete() {
    let complete = REDIRECT.replace("options", "disabled: true, options");
    let loaded = chain(BUCKET, &["{name: cloudfront, disabled: true}", &complete]);
    assert_eq!(loaded, (RedirectSettings::default(), String::new()));
}

#[test]
fn variables_set_a_whole_list_or_single_options() {
    let text = format!("version: 0.1\nstorage: {BUCKET}\n");
    let read = |variables: &[(&str, &str)]| {
        let variables = variables.iter().map(|(name, value)| {
            let name = format!("REGISTRY_MIDDLEWARE_STORAGE{name}");
            (name, (*value).to_owned())
        });
        Config::load(&text, variables).unwrap().config.redirects
    };
    let expected = chain(BUCKET, &[CLOUDFRONT]).0;
    assert_eq!(read(&[("", &format!("- {CLOUDFRONT}"))]), expected);
    let single = [
        ("_0_NAME", "cloudfront"),
        ("_0_OPTIONS_BASEURL", "https://cdn.example"),
        ("_0_OPTIONS_PRIVATEKEY", "k.pem"),
        ("_0_OPTIONS_KEYPAIRID", "K"),
    ];
    assert_eq!(read(&single), expected);
}

#[test]
fn mistakes_name_their_remedy() {
    let given = "storage: [{name: cloudfrond}, {}, {name: cloudfront, options: {baseurl: 'cdn?hunter2', \
         keypairid: k, duration: 0s, ipfilteredby: awsregion}}, {name: redirect}, \
         {name: redirect, options: {baseurl: cdn}}, {name: rewrite, options: {host: 'https://cdn'}}]";
    let reported = load(BUCKET, given).unwrap_err();
    for expected in [
        "[0].name (line 3): \"cloudfrond\" is not one of cloudfront, redirect, rewrite; did you mean cloudfront?",
        "[1].name (line 3): is missing; write cloudfront, redirect or rewrite",
        "write only scheme, host and path",
        "[2].options.privatekey (line 3): is missing; write the path of the key that signs URLs",
        "[2].options.duration (line 3): \"0s\" must be longer than zero",
        "[2].options.awsregion (line 3): is missing; ipfilteredby: awsregion needs it",
        "[3].options.baseurl (line 3): is missing; write where blobs are downloaded from",
        "[4].options.baseurl (line 3): \"cdn\" is not a URL; write for example https://registry.example",
        "is not a host; write for example cdn.example",
    ] {
        assert!(reported.contains(expected), "{expected}\n{reported}");
    }
    assert!(!reported.contains("hunter2"), "{reported}");
}

#[test]
fn middleware_that_may_restrict_access_is_refused_unless_disabled() {
    for list in ["registry", "repository"] {
        let with = |entry: &str| load("inmemory", &format!("{list}: [{{{entry}}}]"));
        let expected = format!("middleware.{list}[0].name (line 3): \"guard\" is not supported");
        let refused = with("name: guard").unwrap_err();
        assert!(refused.starts_with(&expected), "{refused}");
        assert!(with("name: guard, disabled: true, options: {a: b}").is_ok());
        let nameless = with("").unwrap_err();
        assert!(nameless.contains("is missing; write the name of the middleware"));
    }
}
