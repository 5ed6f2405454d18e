//! No value and no configured name can forge a log line, or control a terminal.

use proptest::prelude::*;

use super::*;

#[test]
fn configured_names_stay_within_their_line() {
    let mut options = options(LogFormat::Text);
    options.settings.fields = vec![("a\nlevel=x \"b".to_owned(), "v".to_owned())];
    let lines = logged(&options, || tracing::info!("here"));
    assert_eq!(parse_text(&lines).unwrap()["a_level_x__b"], "v");
}

fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![
        any::<String>(),
        "[ -~]{0,20}",
        "(\n|\r|\u{85}|\u{2028}|\u{2029}|\u{202e}|\x1b\\[2J|\x7f|\u{feff}|\u{a0}|é|a| |=|\"|\\\\|𐀀|\u{e0001}){0,12}",
    ]
}

/// Checks that the line has no character that a reader could take for a line end, or that controls a terminal.
fn assert_one_line(line: &str) {
    let content = line.strip_suffix('\n').expect("a line");
    let harm = |character: char| {
        character.is_control()
            || matches!(character, '\u{2028}' | '\u{2029}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
    };
    assert!(!content.contains(harm), "{content:?}");
}

proptest! {
    #[test]
    fn any_value_makes_one_line_of_text_that_reads_back(message in any_text(), value in any_text(), other in any_text()) {
        let line = logged(&options(LogFormat::Text), || {
            of_command(&value, "", None).in_scope(|| tracing::info!(other, "{message}"));
        });
        assert_one_line(&line);
        let pairs = parse_text(&line).expect("pairs");
        prop_assert_eq!(&pairs["http.request.id"], &value);
        prop_assert_eq!(&pairs["other"], &other);
        prop_assert_eq!(pairs.get("msg").cloned().unwrap_or_default(), message);
        prop_assert_eq!(&pairs["level"], "info");
    }

    #[test]
    fn any_value_makes_one_line_of_json_that_reads_back(message in any_text(), value in any_text()) {
        for (format, name) in [(LogFormat::Json, "msg"), (LogFormat::Logstash, "message")] {
            let line = logged(&options(format), || tracing::info!(a.b = value, "{message}"));
            assert_one_line(&line);
            let object: Json = serde_json::from_str(&line).expect("JSON");
            prop_assert_eq!(object["a.b"].as_str(), Some(value.as_str()));
            prop_assert_eq!(object[name].as_str(), Some(message.as_str()));
        }
    }

    #[test]
    fn any_value_makes_one_line_on_a_terminal(message in any_text(), value in any_text()) {
        let line = logged(&on_terminal(), || tracing::info!(value, "{message}"));
        let content = line.replace("\x1b[2m", "").replace("\x1b[0m", "").replace("\x1b[32m", "");
        assert_one_line(&content);
    }
}
