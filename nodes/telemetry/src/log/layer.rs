//! Converts events to lines: collects the fields of the process, the spans and the event, then writes and mails the
//! line.

use std::sync::Arc;

use roadstead_config::LogFormat;
use roadstead_util::Clock;
use smallvec::SmallVec;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::{LookupSpan, SpanRef};

use super::fields::RecordedFields;
use super::line::{Caller, LogLine, Severity, Value};
use super::order::FieldOrder;
use super::quote::plain_name;
use super::{LogOptions, Output, json, terminal, text};
use crate::line_writer::with_line;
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

    /// Writes the line in the configured format.
    fn write(&self, out: &mut String, line: &LogLine<'_>) {
        match self.format {
            LogFormat::Text if self.is_terminal => terminal::write(out, line),
            LogFormat::Text => text::write(out, line),
            LogFormat::Json => json::write(out, line, &json::LOGRUS, &[]),
            LogFormat::Logstash => json::write(out, line, &json::LOGSTASH, &[("@version", "1")]),
        }
    }
}

impl<S: Subscriber + for<'span> LookupSpan<'span>> Layer<S> for LogLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if let Some(span) = context.span(id) {
            let mut fields = RecordedFields::new();
            attributes.record(&mut fields);
            span.extensions_mut().replace(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        // Before the span is locked: formatting a value may log.
        let mut more = RecordedFields::new();
        values.record(&mut more);
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<RecordedFields>()
        {
            fields.inherit(&more);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut recorded = RecordedFields::new();
        if let Some(span) = context.event_span(event) {
            inherit(&mut recorded, &span);
        }
        event.record(&mut recorded);
        let order = FieldOrder::of(&self.own, &recorded, |name| self.written_name(name));
        let value = |index: usize| match self.own.get(index) {
            Some((_, text)) => Value::Text(text),
            None => recorded.value(index - self.own.len()),
        };
        let mut fields = SmallVec::<[_; 32]>::new();
        fields.extend(order.sorted.iter().map(|it| (it.0.as_str(), value(it.1))));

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
        with_line(|out| self.write(out, &line), &*self.output);
        for mailer in &*self.mailers {
            mailer.offer(&line);
        }
    }
}

/// Adds the fields of a span and of those around it, the outermost first.
fn inherit<'a>(recorded: &mut RecordedFields, span: &SpanRef<'a, impl LookupSpan<'a>>) {
    if let Some(parent) = span.parent() {
        inherit(recorded, &parent);
    }
    if let Some(fields) = span.extensions().get::<RecordedFields>() {
        recorded.inherit(fields);
    }
}
