//! The text format of logrus: `time="…" level=info msg="…" key=value`, with sorted fields.

use super::fields::RecordedFields;
use super::line::{LogLine, Value};
use super::quote::write_value;
use crate::time_format::write_rfc3339;

/// Names that the format uses itself.
pub(crate) fn is_reserved(name: &str, report_caller: bool) -> bool {
    matches!(name, "time" | "level" | "msg" | "logrus_error")
        || (report_caller && matches!(name, "func" | "file"))
}

/// The constant text of a kind of line: the names, and the fields of the process.
#[derive(Default)]
pub(super) struct Template {
    /// The text before each recorded value, and that value's index.
    parts: Vec<(String, usize)>,
    end: String,
}

impl Template {
    pub(super) fn new(own: &[(String, String)], sorted: &[(String, usize)]) -> Self {
        let Self { mut parts, mut end } = Self::default();
        for (name, index) in sorted {
            pair(&mut end, name, own.get(*index).map_or("", |it| &it.1));
            if let Some(recorded) = index.checked_sub(own.len()) {
                parts.push((std::mem::take(&mut end), recorded));
            }
        }
        end.push('\n');
        Self { parts, end }
    }
}

pub(super) fn write(out: &mut String, line: &LogLine<'_>, of: &Template, fields: &RecordedFields) {
    out.push_str("time=\"");
    write_rfc3339(out, line.time);
    out.push_str("\" level=");
    out.push_str(line.severity.name());
    if !line.message.is_empty() {
        pair(out, "msg", line.message);
    }
    if let Some(caller) = &line.caller {
        pair(out, "func", caller.module);
        pair(out, "file", &caller.location());
    }
    for (before, index) in &of.parts {
        out.push_str(before);
        match fields.value(*index) {
            Value::Text(text) => write_value(out, text),
            Value::Unsigned(number) => out.push_str(itoa::Buffer::new().format(number)),
            other => write_value(out, &other.to_string()),
        }
    }
    out.push_str(&of.end);
}

pub(crate) fn pair(out: &mut String, name: &str, value: &str) {
    out.push(' ');
    out.push_str(name);
    out.push('=');
    write_value(out, value);
}
