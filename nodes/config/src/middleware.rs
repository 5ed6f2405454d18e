//! `middleware`: programs between clients and content. Not supported.
//!
//! Middleware of `storage` changes the URLs to which clients are redirected for blobs. Content in files is served by
//! this process, so a warning is enough; with a bucket, clients would be sent to the wrong URLs, which is refused.
//! Middleware of `registry` and `repository` is compiled into the CNCF registry by its operators and may restrict
//! access: serving without it could be unsafe.

use crate::DriverKind;
use crate::reader::SettingReader;
use crate::scalar;
use crate::suggest;

const OF_STORAGE: &[&str] = &["cloudfront", "redirect", "rewrite"];
const FILTERS: &[(&str, ())] = &[("none", ()), ("aws", ()), ("awsregion", ())];

const NO_OTHER_HOST: &str =
    "clients are not sent to its baseurl for blobs; remove it, or write disabled: true";
const NO_REWRITING: &str = "the URLs that clients are redirected to are not rewritten; write disabled: true, and \
     storage.redirect.disable: true if clients do not reach the store by its own name";
const BUCKET: &str = "is not supported with a bucket yet: clients would be sent to the bucket instead; remove it, or \
     write disabled: true and storage.redirect.disable: true";
const BUILT_IN: &str =
    "is not supported, and serving without it could be unsafe; remove it, or write disabled: true";

/// Reports mistakes and unsupported middleware.
pub(crate) fn check(reader: &mut SettingReader<'_>, driver: &DriverKind) {
    let on_bucket = matches!(
        driver,
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_)
    );
    let _nothing: Vec<()> = reader.each("middleware.storage", |entry| {
        let state = match is_disabled(entry) {
            true => MiddlewareTarget::Disabled,
            false if on_bucket => MiddlewareTarget::OnBucket,
            false => MiddlewareTarget::OnFiles,
        };
        storage(entry, state);
        None
    });
    for list in ["middleware.registry", "middleware.repository"] {
        let _nothing: Vec<()> = reader.each(list, |entry| {
            if !is_disabled(entry) {
                named(entry, BUILT_IN);
            }
            None
        });
    }
}

fn is_disabled(entry: &mut SettingReader<'_>) -> bool {
    entry.read("disabled", scalar::boolean) == Some(true)
}

/// The kind of content that an entry of `middleware.storage` would apply to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MiddlewareTarget {
    Disabled,
    OnFiles,
    OnBucket,
}

/// Refuses the entry, at its name.
fn named(entry: &mut SettingReader<'_>, reason: &str) {
    let _name: Option<()> = entry.required("name", "write the name of the middleware", |_| {
        Err(scalar::InvalidValue::new(reason))
    });
}

fn storage(entry: &mut SettingReader<'_>, state: MiddlewareTarget) {
    let name = entry.text("name");
    match name.as_deref() {
        Some("cloudfront") => cloudfront(entry, state),
        Some("redirect") => redirect(entry, state),
        Some("rewrite") => has_no_effect(entry, state, NO_REWRITING),
        Some(other) => {
            let meant = suggest::nearest(other, OF_STORAGE.iter().copied()).map(str::to_owned);
            let reason = format!("is not one of {}", OF_STORAGE.join(", "));
            let invalid = scalar::InvalidValue::new(reason).suggest(meant);
            let _name: Option<()> = entry.read("name", |_| Err(invalid));
        }
        None => entry.missing("name", "write cloudfront, redirect or rewrite"),
    }
}

fn has_no_effect(entry: &mut SettingReader<'_>, state: MiddlewareTarget, text: &str) {
    match state {
        MiddlewareTarget::Disabled => {}
        MiddlewareTarget::OnFiles => entry.warning("", text),
        MiddlewareTarget::OnBucket => entry.mistake("name", BUCKET),
    }
}

fn redirect(entry: &mut SettingReader<'_>, state: MiddlewareTarget) {
    if base(entry).is_none() && state != MiddlewareTarget::Disabled {
        entry.missing("options.baseurl", "write where blobs are downloaded from");
    }
    has_no_effect(entry, state, NO_OTHER_HOST);
}

/// `None` without the key; a wrong URL is reported.
fn base(entry: &mut SettingReader<'_>) -> Option<String> {
    let _url: Option<_> = entry.read("options.baseurl", crate::url::parse);
    entry.text("options.baseurl")
}

fn cloudfront(entry: &mut SettingReader<'_>, state: MiddlewareTarget) {
    let needed = [
        (base(entry), "baseurl", "write the distribution's URL"),
        (
            entry.text("options.privatekey"),
            "privatekey",
            "write the path of the key that signs URLs",
        ),
        (
            entry.text("options.keypairid"),
            "keypairid",
            "write the id of that key",
        ),
    ];
    for (value, key, what_to_write) in needed {
        if value.is_none() && state != MiddlewareTarget::Disabled {
            entry.missing(&format!("options.{key}"), what_to_write);
        }
    }
    for key in ["duration", "updatefrequency", "updatefrenquency"] {
        let _time: Option<_> = entry.read(&format!("options.{key}"), scalar::positive_duration);
    }
    let _filter: Option<()> =
        entry.read("options.ipfilteredby", |text| scalar::one_of(text, FILTERS));
    let by_region = entry.text("options.ipfilteredby").as_deref() == Some("awsregion");
    if by_region && entry.text("options.awsregion").is_none() && state != MiddlewareTarget::Disabled
    {
        entry.missing("options.awsregion", "ipfilteredby: awsregion needs it");
    }
    let _url: Option<_> = entry.read("options.iprangesurl", crate::url::parse);
    has_no_effect(entry, state, NO_OTHER_HOST);
}

#[cfg(test)]
mod tests {
    use crate::Config;

    fn reported(middleware: &str) -> Vec<String> {
        let text = format!("version: 0.1\nstorage: inmemory\nmiddleware: {{{middleware}}}\n");
        let lines = match Config::load(&text, []) {
            Ok(loaded) => {
                let warnings = loaded.warnings.iter().map(ToString::to_string);
                warnings.collect::<Vec<_>>().join("\n")
            }
            Err(refused) => refused.to_string(),
        };
        let unsupported = "have no effect in this version yet: middleware";
        lines
            .lines()
            .filter(|line| !line.contains(unsupported))
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn mistakes_in_unsupported_middleware_are_reported() {
        let given = "storage: [{name: cloudfrond}, {}, {name: cloudfront, options: {baseurl: cdn, \
             keypairid: k, duration: 0s, ipfilteredby: awsregion, basurl: x}}, {name: redirect}]";
        let expected = [
            "middleware.storage[0].name (line 3): \"cloudfrond\" is not one of cloudfront, redirect, rewrite; did \
             you mean cloudfront?",
            "middleware.storage[1].name (line 3): is missing; write cloudfront, redirect or rewrite",
            "middleware.storage[2].options.baseurl (line 3): \"cdn\" is not a URL; write for example \
             https://registry.example",
            "middleware.storage[2].options.privatekey (line 3): is missing; write the path of the key that signs URLs",
            "middleware.storage[2].options.duration (line 3): \"0s\" must be longer than zero",
            "middleware.storage[2].options.awsregion (line 3): is missing; ipfilteredby: awsregion needs it",
            "middleware.storage[3].options.baseurl (line 3): is missing; write where blobs are downloaded from",
        ];
        let reported = reported(given);
        let mistakes: Vec<_> = reported
            .iter()
            .filter(|line| !line.starts_with("warning: "))
            .collect();
        assert_eq!(mistakes, expected.iter().collect::<Vec<_>>());
        let report_unknown_key = "warning: middleware.storage[2].options.basurl (line 3): ignoring a key that the configuration \
             format does not have; did you mean baseurl?";
        assert!(
            reported.iter().any(|line| line == report_unknown_key),
            "{reported:?}"
        );
    }

    #[test]
    fn middleware_that_may_restrict_access_is_refused_unless_disabled() {
        for list in ["registry", "repository"] {
            let reported_for =
                |rest: &str| reported(&format!("{list}: [{{name: guard{rest}}}]")).concat();
            let expected =
                format!("middleware.{list}[0].name (line 3): \"guard\" is not supported");
            assert!(
                reported_for("").starts_with(&expected),
                "{}",
                reported_for("")
            );
            assert_eq!(reported_for(", disabled: true, options: {a: b}"), "");
            let nameless = reported(&format!("{list}: [{{}}]")).concat();
            assert!(
                nameless.contains("is missing; write the name of the middleware"),
                "{nameless}"
            );
        }
    }

    #[test]
    fn disabled_middleware_may_be_incomplete() {
        assert_eq!(
            reported("storage: [{name: cloudfront, disabled: true}]"),
            Vec::<String>::new()
        );
    }
}
