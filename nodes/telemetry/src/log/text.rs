//! The text format of logrus: `time="…" level=info msg="…" key=value`, with sorted fields.

use super::line::{LogLine, Value};
use super::quote::write_value;
use crate::time_format::write_rfc3339;

/// Names that the format uses itself.
pub(crate) fn is_reserved(name: &str, report_caller: bool) -> bool {
    matches!(name, "time" | "level" | "msg" | "logrus_error")
        || (report_caller && matches!(name, "func" | "file"))
}

pub(crate) fn write(out: &mut String, line: &LogLine<'_>) {
    out.push_str("time=\"");
    write_rfc3339(out, line.time);
    out.push('"');
    pair(out, "level", line.severity.name());
    if !line.message.is_empty() {
        pair(out, "msg", line.message);
    }
    if let Some(caller) = &line.caller {
        pair(out, "func", caller.module);
        pair(out, "file", &caller.location());
    }
    for (name, value) in line.fields {
        match value {
            Value::Text(text) => pair(out, name, text),
            Value::Unsigned(number) => pair(out, name, itoa::Buffer::new().format(*number)),
            other => pair(out, name, &other.to_string()),
        }
    }
    out.push('\n');
}

pub(crate) fn pair(out: &mut String, name: &str, value: &str) {
    out.push(' ');
    out.push_str(name);
    out.push('=');
    write_value(out, value);
}
