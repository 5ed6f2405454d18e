//! Valid and invalid values of settings, in the output of `roadstead check` and at the start of a server.

use roadstead_config::{Sensitivity, settings};
use roadstead_tests::{registry, scratch};
use serde_json::{Value, json};

use super::{MARKER, assert_hidden, put};

/// The output for this configuration.
fn checked(text: &str) -> String {
    let dir = scratch();
    let file = dir.path().join("config.yml");
    std::fs::write(&file, text).expect("a configuration");
    let serve = registry::command().arg("serve").arg(&file).dir(dir.path());
    format!(
        "{}{}",
        registry::command()
            .arg("check")
            .arg(&file)
            .output()
            .printed(),
        serve.fails().printed()
    )
}

fn base() -> Value {
    // The server must fail to start, because only its output matters.
    json!({"version": "0.1", "storage": {"inmemory": {}, "delete": {"enabled": "perhaps"}}})
}

#[test]
fn an_invalid_secret_is_not_repeated() {
    let shapes = [
        json!(MARKER),
        json!([MARKER]),
        json!({MARKER: MARKER}),
        json!({"a": [MARKER]}),
        json!(format!("{MARKER}\n{MARKER}")),
        json!(format!("\u{0}{MARKER}\"'")),
        json!(format!("{MARKER} é")),
    ];
    for shape in shapes {
        let mut all = base();
        for setting in settings() {
            if setting.sensitivity == Sensitivity::Secret {
                put(&mut all, &setting.key, shape.clone());
            }
        }
        assert_hidden(&shape.to_string(), &checked(&all.to_string()));
    }
}

/// Any setting, because a URL with a password may be typed anywhere.
#[test]
fn a_password_in_a_url_is_not_repeated() {
    for address in [
        format!("https://ann:{MARKER}@127.0.0.1:1/a?token={MARKER}"),
        format!("redis://:{MARKER}@127.0.0.1:1"),
        format!("ann:{MARKER}@127.0.0.1:1"),
    ] {
        let mut all = base();
        for setting in settings() {
            let is_open = setting.key.ends_with("**") || setting.key == "version";
            if setting.sensitivity == Sensitivity::Plain && !is_open {
                put(&mut all, &setting.key, json!(address));
            }
        }
        all["version"] = json!("0.1");
        let message = checked(&all.to_string());
        assert!(message.contains("http.addr"), "{message}");
        assert_hidden(&address, &message);
    }
}

/// Each setting alone, so that the configuration may be valid and its summary appears. People type special characters of
/// passwords as they are.
#[test]
fn a_password_in_the_only_url_is_not_repeated() {
    for sign in ["", "#"] {
        let address = format!("https://ann:{MARKER}{sign}{MARKER}@127.0.0.1:1/a");
        for setting in settings() {
            let is_open = setting.key.ends_with("**") || setting.key == "version";
            if setting.sensitivity != Sensitivity::Plain || is_open || !setting.is_used {
                continue;
            }
            let storage = match setting.key.split('.').nth(1) {
                Some("s3") => json!({"s3": {"region": "a", "bucket": "a"}}),
                Some("azure") => {
                    json!({"azure": {"accountname": "a", "container": "a", "accountkey": "YQ=="}})
                }
                Some("gcs") => json!({"gcs": {"bucket": "a"}}),
                _ => json!({"inmemory": {}}),
            };
            let mut config = json!({"version": "0.1", "storage": storage});
            put(&mut config, &setting.key, json!(address));
            let dir = scratch();
            let file = dir.path().join("config.yml");
            std::fs::write(&file, config.to_string()).expect("a configuration");
            let checked = registry::command()
                .arg("check")
                .arg(&file)
                .output()
                .printed();
            assert_hidden(&format!("{} with {sign:?}", setting.key), &checked);
        }
    }
}

/// Typing errors: an additional quote, a missing space, a broken line.
#[test]
fn an_invalid_yaml_line_with_a_secret_is_not_repeated() {
    for line in [
        "secret: \"MARKER",
        "secret: MARKER\"x\": y",
        "secret: 'MARKER' MARKER",
        "secret:MARKER",
        "{secret:MARKER}",
        "secret: [MARKER",
        "secret: {MARKER",
        "secret: *MARKER",
        "secret: &MARKER",
        "secret: !MARKER MARKER",
        "secret: @MARKER",
        "secret: %MARKER",
        "secret: `MARKER",
        "secret: \"\\MARKER\"",
        "secret: MARKER: MARKER",
        "secret: MARKER\n\tMARKER",
        "secret: >MARKER",
        "secret: |MARKER",
        "secret: MARKER\n  secret: MARKER",
        "secret: MARKER\n MARKER",
    ] {
        let line = line.replace("MARKER", MARKER);
        let text = format!("version: 0.1\nstorage: inmemory\nhttp:\n  {line}\n  addr: nowhere:x\n");
        assert_hidden(&line, &checked(&text));
    }
}

#[test]
fn a_secret_in_a_variable_is_not_repeated() {
    for setting in settings()
        .iter()
        .filter(|setting| setting.sensitivity == Sensitivity::Secret)
    {
        let name = setting
            .key
            .replace("[]", "_0")
            .replace(".**", "_x")
            .replace(".*", "_x");
        let name = format!("REGISTRY_{}", name.replace('.', "_").to_uppercase());
        for value in [
            format!("{{{MARKER}"),
            format!("\"{MARKER}"),
            format!("[{MARKER}]"),
            format!("*{MARKER}"),
        ] {
            let checked = registry::command().arg("check").env(&name, &value);
            assert_hidden(&format!("{name}={value}"), &checked.output().printed());
        }
    }
}
