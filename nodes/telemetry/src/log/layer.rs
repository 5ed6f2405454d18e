//! Converts events to lines: collects the fields of the process, the request and the event, then writes and mails the
//! line.

use std::sync::Arc;

use roadstead_config::LogFormat;
use roadstead_util::Clock;
use smallvec::SmallVec;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::fields::RecordedFields;
use super::line::{Caller, LogLine, Severity, Value};
use super::order::FieldOrder;
use super::quote::plain_name;
use super::{LogOptions, Output, is_audit, json, terminal, text};
use crate::line_writer::{Priority, with_line};
use crate::mail::LogMailer;

/// Writes each event as a line.
pub(crate) struct LogLayer {
    format: LogFormat,
    is_terminal: bool,
    report_caller: bool,
    /// The fields of the process, on each line.
    own: Arc<[(String, String)]>,
    clock: Clock,
    output: Output,
    mailers: Arc<[LogMailer]>,
}

impl LogLayer {
    pub(crate) fn new(
        options: &LogOptions,
        clock: Clock,
        output: Output,
        mailers: Arc<[LogMailer]>,
    ) -> Self {
        let identity = &options.identity;
        let rust = concat!("rust", env!("CARGO_PKG_RUST_VERSION"));
        let identity = [
            ("go.version", rust),
            ("instance.id", identity.instance.as_str()),
            ("version", identity.version.as_str()),
        ];
        let mut own = Vec::from(identity.map(|(name, value)| (name.to_owned(), value.to_owned())));
        own.extend(options.settings.fields.clone());
        Self {
            format: options.settings.formatter,
            is_terminal: options.is_terminal,
            report_caller: options.settings.report_caller,
            own: own.into(),
            clock,
            output,
            mailers,
        }
    }

    /// A field's name as it is written. Names that the format uses itself get the prefix `fields.`.
    fn written_name(&self, name: &str) -> String {
        let is_reserved = match self.format {
            LogFormat::Logstash => json::is_reserved_by_logstash(name, self.report_caller),
            LogFormat::Text | LogFormat::Json => text::is_reserved(name, self.report_caller),
        };
        match self.format {
            _ if is_reserved => format!("fields.{name}"),
            LogFormat::Text => plain_name(name),
            LogFormat::Json | LogFormat::Logstash => name.to_owned(),
        }
    }
}

impl<S: Subscriber> Layer<S> for LogLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut recorded = RecordedFields::of_request();
        event.record(&mut recorded);
        let order = FieldOrder::of(&self.own, &recorded, |name| self.written_name(name));
        let value = |index: usize| match self.own.get(index) {
            Some((_, text)) => Value::Text(text),
            None => recorded.value(index - self.own.len()),
        };
        let mut fields = SmallVec::<_, 32>::new();
        // The text format needs only its template.
        if self.format != LogFormat::Text || self.is_terminal || !self.mailers.is_empty() {
            fields.extend(order.sorted.iter().map(|it| (it.0.as_str(), value(it.1))));
        }

        let metadata = event.metadata();
        let caller = self.report_caller.then(|| Caller {
            module: metadata.module_path().unwrap_or_default(),
            file: metadata.file().unwrap_or_default(),
            line: metadata.line().unwrap_or_default(),
        });
        let line = LogLine {
            time: (self.clock)(),
            severity: Severity::of(metadata),
            message: recorded.message(),
            caller,
            fields: &fields,
            own: &self.own,
        };
        let write = |out: &mut String| match self.format {
            LogFormat::Text if self.is_terminal => terminal::write(out, &line),
            LogFormat::Text => text::write(out, &line, &order.template, &recorded),
            LogFormat::Json => json::write(out, &line, &json::LOGRUS, &[]),
            LogFormat::Logstash => json::write(out, &line, &json::LOGSTASH, &[("@version", "1")]),
        };
        let priority = if is_audit(metadata) {
            Priority::High
        } else {
            Priority::Normal
        };
        with_line(write, |text| (self.output)(priority, text));
        for mailer in &*self.mailers {
            mailer.offer(&line);
        }
    }
}
