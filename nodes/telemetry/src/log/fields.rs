//! The recorded fields of a span or an event. All texts share one buffer, since each request has some twenty.

use std::fmt::{self, Write as _};
use std::ops::Range;

use tracing::field::{Field, Visit};

use super::line::Value;

/// Enough for the line of a usual request.
const TEXT_BYTES: usize = 768;
const FIELDS: usize = 16;

/// Fields in the order of their recording. A name may be repeated: the last value counts.
#[derive(Debug)]
pub(crate) struct RecordedFields {
    texts: String,
    message: Range<usize>,
    named: Vec<(&'static str, RecordedValue)>,
}

#[derive(Debug)]
enum RecordedValue {
    /// A range of the shared buffer.
    Text(Range<usize>),
    Plain(Value<'static>),
}

impl RecordedFields {
    pub(crate) fn new() -> Self {
        Self {
            texts: String::with_capacity(TEXT_BYTES),
            message: 0..0,
            named: Vec::with_capacity(FIELDS),
        }
    }

    pub(crate) fn message(&self) -> &str {
        self.text(&self.message)
    }

    /// All fields but the message.
    pub(crate) fn named(&self) -> impl Iterator<Item = (&str, Value<'_>)> {
        self.named.iter().map(|(name, value)| match value {
            RecordedValue::Text(range) => (*name, Value::Text(self.text(range))),
            RecordedValue::Plain(value) => (*name, *value),
        })
    }

    /// Adds the fields of a span.
    pub(crate) fn inherit(&mut self, span: &Self) {
        let at = self.texts.len();
        self.texts.push_str(&span.texts);
        let moved = span.named.iter().map(|(name, value)| match value {
            RecordedValue::Text(text) => {
                (*name, RecordedValue::Text(at + text.start..at + text.end))
            }
            RecordedValue::Plain(value) => (*name, RecordedValue::Plain(*value)),
        });
        self.named.extend(moved);
    }

    fn text(&self, range: &Range<usize>) -> &str {
        self.texts.get(range.clone()).unwrap_or_default()
    }

    fn add_text(&mut self, field: &Field, write: impl FnOnce(&mut String) -> fmt::Result) {
        if !is_logged(field) {
            return;
        }
        let start = self.texts.len();
        // If formatting fails, what it wrote so far is logged.
        let _incomplete = write(&mut self.texts);
        let text = start..self.texts.len();
        match field.name() {
            "message" => self.message = text,
            name => self.named.push((name, RecordedValue::Text(text))),
        }
    }

    fn add_plain(&mut self, field: &Field, value: Value<'static>) {
        if field.name() == "message" {
            self.add_text(field, |out| write!(out, "{value}"));
        } else if is_logged(field) {
            self.named.push((field.name(), RecordedValue::Plain(value)));
        }
    }
}

/// `log.*` fields hold the origin of records of the `log` crate; `otel.*` fields are for traces only.
fn is_logged(field: &Field) -> bool {
    !field.name().starts_with("log.") && !field.name().starts_with("otel.")
}

impl Visit for RecordedFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add_text(field, |out| write!(out, "{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add_text(field, |out| out.write_str(value));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.add_text(field, |out| write!(out, "{value}"));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add_plain(field, Value::Unsigned(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add_plain(field, Value::Signed(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add_plain(field, Value::Truth(value));
    }
}
