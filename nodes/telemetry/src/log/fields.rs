//! The recorded fields of a request or an event. All texts share one buffer, since each request has some twenty.

use std::any::Any;
use std::cell::RefCell;
use std::fmt::{self, Write as _};
use std::mem::take;
use std::ops::Range;

use parking_lot::{Mutex, MutexGuard};
use roadstead_util::LogContext;
use tracing::field::{Field, Visit};

use super::line::Value;

/// Each thread keeps so many buffers for reuse, unless they have grown far beyond the line of a usual request.
const KEPT: usize = 8;
const KEPT_BYTES: usize = 4096;

type NamedValues = Vec<(&'static str, RecordedValue)>;

thread_local! {
    static UNUSED: RefCell<Vec<(String, NamedValues)>> = const { RefCell::new(Vec::new()) };
}

/// Fields in the order of their recording. A name may be repeated: the last value counts.
#[derive(Debug)]
pub(crate) struct RecordedFields {
    texts: String,
    message: Range<usize>,
    named: NamedValues,
}

#[derive(Debug, Clone, Copy)]
enum RecordedValue {
    /// A range of the shared buffer.
    Text(usize, usize),
    Plain(Value<'static>),
}

impl RecordedFields {
    pub(crate) fn new() -> Self {
        let unused = UNUSED.try_with(|it| it.borrow_mut().pop()).ok().flatten();
        let (texts, named) =
            unused.unwrap_or_else(|| (String::with_capacity(768), Vec::with_capacity(16)));
        Self {
            texts,
            message: 0..0,
            named,
        }
    }

    pub(crate) fn message(&self) -> &str {
        self.text(&self.message)
    }

    /// The names of all fields but the message.
    pub(crate) fn names(&self) -> impl ExactSizeIterator<Item = &'static str> {
        self.named.iter().map(|it| it.0)
    }

    pub(crate) fn value(&self, index: usize) -> Value<'_> {
        match &self.named[index].1 {
            RecordedValue::Text(start, end) => Value::Text(self.text(&(*start..*end))),
            RecordedValue::Plain(value) => *value,
        }
    }

    /// The fields of a [`LogContext`]. Nothing may log while they are locked.
    pub(crate) fn lock(fields: Option<&(dyn Any + Send + Sync)>) -> Option<MutexGuard<'_, Self>> {
        fields?.downcast_ref().map(Mutex::lock)
    }

    /// A copy of the fields of this task's request.
    pub(crate) fn of_request() -> Self {
        let mut copy = Self::new();
        if let Some(request) = Self::lock(LogContext::current_fields().as_deref()) {
            copy.texts.push_str(&request.texts);
            copy.named.extend_from_slice(&request.named);
        }
        copy
    }

    pub(crate) fn add(&mut self, name: &'static str, text: &str) {
        let start = self.texts.len();
        self.texts.push_str(text);
        let value = RecordedValue::Text(start, self.texts.len());
        self.named.push((name, value));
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
            name => self
                .named
                .push((name, RecordedValue::Text(start, text.end))),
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

impl Drop for RecordedFields {
    fn drop(&mut self) {
        self.texts.clear();
        self.named.clear();
        let _at_exit = UNUSED.try_with(|unused| {
            let mut unused = unused.borrow_mut();
            if unused.len() < KEPT && self.texts.capacity() <= KEPT_BYTES {
                unused.push((take(&mut self.texts), take(&mut self.named)));
            }
        });
    }
}

/// `log.*` fields hold the origin of records of the `log` crate.
fn is_logged(field: &Field) -> bool {
    !field.name().starts_with("log.")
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
