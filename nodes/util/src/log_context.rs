//! The request for which a task works. Its log lines carry the request's fields.

use std::any::Any;
use std::sync::Arc;

use tracing::{Instrument as _, Span};

/// Only the log knows their type.
type Fields = Option<Arc<dyn Any + Send + Sync>>;

tokio::task_local!(static FIELDS: Fields);

#[derive(Debug, Clone)]
pub struct LogContext {
    pub fields: Fields,
    /// Disabled unless traces are exported.
    pub span: Span,
}

impl LogContext {
    pub fn current() -> Self {
        let (fields, span) = (Self::current_fields(), Span::current());
        Self { fields, span }
    }

    /// For work that a request starts, but that serves later requests, too.
    pub fn none() -> Self {
        Self {
            fields: None,
            span: Span::none(),
        }
    }

    pub fn current_fields() -> Fields {
        FIELDS.try_with(Clone::clone).ok().flatten()
    }

    pub fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        FIELDS.sync_scope(self.fields.clone(), || self.span.in_scope(work))
    }

    /// For work that another task runs.
    pub fn around<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        FIELDS.scope(self.fields, work.instrument(self.span))
    }
}
