//! The short format for a terminal: time, level, message, and the fields that differ between lines.

use super::line::{LogLine, Severity, Value};
use super::quote::{plain_name, write_words};
use super::text::pair;
use crate::time_format::write_time_of_day;

const RESET: &str = "\x1b[0m";
const DIM: &str = "\x1b[2m";

pub(crate) fn write(out: &mut String, line: &LogLine<'_>) {
    let (colour, name) = match line.severity {
        Severity::Debug => ("\x1b[34m", "DEBUG"),
        Severity::Info => ("\x1b[32m", "INFO "),
        Severity::Warning => ("\x1b[33m", "WARN "),
        Severity::Error => ("\x1b[31m", "ERROR"),
        Severity::Fatal => ("\x1b[31m", "FATAL"),
        Severity::Panic => ("\x1b[31m", "PANIC"),
    };
    out.push_str(DIM);
    write_time_of_day(out, line.time);
    out.extend([RESET, " ", colour, name, RESET, " "]);
    write_words(out, line.message);
    for (name, value) in line.fields {
        let same_on_all = |(own, same): &(String, String)| {
            plain_name(own) == *name && Value::Text(same) == *value
        };
        if !line.own.iter().any(same_on_all) {
            pair(out, name, &value.to_string());
        }
    }
    if let Some(caller) = &line.caller {
        pair(out, "file", &caller.location());
    }
    out.push('\n');
}
