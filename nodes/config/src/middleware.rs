//! `middleware`: programs between clients and content. Not supported.
//!
//! Middleware of `storage` changes the URLs to which clients are redirected for blobs. Content in files is served by
//! this process, so a warning is enough; with a bucket, clients would be sent to the wrong URLs, which is refused.
//! Middleware of `registry` and `repository` is compiled into the CNCF registry by its operators and may restrict
//! access: serving without it could be unsafe.

use crate::DriverKind;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::url;

const OF_STORAGE: &[&str] = &["cloudfront", "redirect", "rewrite"];
const CLOUDFRONT_NEEDS: &[(&str, &str)] = &[
    ("options.baseurl", "write the distribution's URL"),
    (
        "options.privatekey",
        "write the path of the key that signs URLs",
    ),
    ("options.keypairid", "write the id of that key"),
];
const REDIRECT_NEEDS: &[(&str, &str)] =
    &[("options.baseurl", "write where blobs are downloaded from")];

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
    reader.each("middleware.storage", |entry| storage(entry, on_bucket));
    for list in ["middleware.registry", "middleware.repository"] {
        reader.each::<()>(list, |entry| {
            if entry.flag("disabled") {
                return None;
            }
            entry.required("name", "write the name of the middleware", |_| {
                Err(InvalidValue::new(BUILT_IN))
            })
        });
    }
}

/// The options that are checked depend on the name, so the table of keys cannot check them. A disabled entry may be
/// incomplete.
fn storage(entry: &mut SettingReader<'_>, on_bucket: bool) -> Option<()> {
    let disabled = entry.flag("disabled");
    let require = |entry: &mut SettingReader<'_>, options: &[(&str, &str)]| {
        for (key, what_to_write) in options {
            if entry.text(key).is_none() && !disabled {
                entry.missing(key, what_to_write);
            }
        }
    };
    let name = entry.required("name", "write cloudfront, redirect or rewrite", |text| {
        let name = OF_STORAGE.iter().find(|name| **name == text);
        name.ok_or_else(|| scalar::not_one_of(text, OF_STORAGE))
    });
    let consequence = match *name? {
        "cloudfront" => {
            entry.read("options.baseurl", url::parse);
            require(entry, CLOUDFRONT_NEEDS);
            for key in ["duration", "updatefrequency", "updatefrenquency"] {
                entry.read(&format!("options.{key}"), scalar::positive_duration);
            }
            entry.read("options.ipfilteredby", |text| {
                scalar::word(text, &["none", "aws", "awsregion"])
            });
            if entry.text("options.ipfilteredby").as_deref() == Some("awsregion") {
                require(
                    entry,
                    &[("options.awsregion", "ipfilteredby: awsregion needs it")],
                );
            }
            entry.read("options.iprangesurl", url::parse);
            NO_OTHER_HOST
        }
        "redirect" => {
            entry.read("options.baseurl", url::parse);
            require(entry, REDIRECT_NEEDS);
            NO_OTHER_HOST
        }
        _ => NO_REWRITING,
    };
    match (disabled, on_bucket) {
        (true, _) => {}
        (false, true) => entry.mistake("name", BUCKET),
        (false, false) => entry.warning("", consequence),
    }
    Some(())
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
