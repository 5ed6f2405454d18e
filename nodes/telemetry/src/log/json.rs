//! The JSON formats of logrus and Logstash.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::line::{LogLine, Value};
use super::quote::{is_printable, write_unescaped};
use crate::time_format::write_rfc3339;

/// The field names that differ between the formats.
pub(crate) struct FieldNames {
    time: &'static str,
    message: &'static str,
}

pub(crate) const LOGRUS: FieldNames = FieldNames {
    time: "time",
    message: "msg",
};
pub(crate) const LOGSTASH: FieldNames = FieldNames {
    time: "@timestamp",
    message: "message",
};

/// Field names that Logstash uses itself.
pub(crate) fn is_reserved_by_logstash(name: &str, report_caller: bool) -> bool {
    matches!(name, "@timestamp" | "@version" | "level" | "message")
        || (report_caller && matches!(name, "func" | "file"))
}

/// Writes a line as a JSON object with sorted names, like Go. `more` are additional fields of the format.
pub(crate) fn write(
    out: &mut String,
    line: &LogLine<'_>,
    names: &FieldNames,
    more: &[(&str, &str)],
) {
    let mut time = String::with_capacity(30);
    write_rfc3339(&mut time, line.time);
    let location = line.caller.as_ref().map(super::line::Caller::location);

    let mut members = BTreeMap::<&str, Value<'_>>::new();
    for (name, value) in line.fields {
        members.insert(name, *value);
    }
    for (name, text) in more {
        members.insert(name, Value::Text(text));
    }
    if let (Some(caller), Some(location)) = (&line.caller, &location) {
        members.insert("func", Value::Text(caller.module));
        members.insert("file", Value::Text(location));
    }
    members.insert(names.time, Value::Text(&time));
    members.insert("level", Value::Text(line.severity.name()));
    members.insert(names.message, Value::Text(line.message));

    let mut separator = '{';
    for (name, member) in members {
        out.push(separator);
        separator = ',';
        write_string(out, name);
        out.push(':');
        match member {
            Value::Text(text) => write_string(out, text),
            plain => {
                let _infallible = write!(out, "{plain}");
            }
        }
    }
    out.push_str("}\n");
}

/// Writes a JSON string. All characters that are not printable are escaped, so that no reader finds a line end in it.
fn write_string(out: &mut String, text: &str) {
    out.push('"');
    let rest = write_unescaped(out, text);
    for character in rest.chars() {
        let _infallible = match character {
            '"' | '\\' => write!(out, "\\{character}"),
            '\n' => out.write_str("\\n"),
            '\r' => out.write_str("\\r"),
            '\t' => out.write_str("\\t"),
            _ if is_printable(character) => out.write_char(character),
            _ => character
                .encode_utf16(&mut [0; 2])
                .iter()
                .try_for_each(|unit| write!(out, "\\u{unit:04x}")),
        };
    }
    out.push('"');
}
