//! Telemetry of a process: logs, mails about log lines, access log, metrics and traces.
//!
//! This crate knows neither the configuration nor the server. Options are plain values, and observations are method
//! calls. Names and formats are those of the CNCF registry, so that existing dashboards, alerts and log pipelines work.

pub mod access;
mod byte_set;
mod clock;
mod line_writer;
pub mod log;
pub mod mail;
pub mod metrics;
pub mod redact;
pub mod request;
pub mod startup;
pub mod traces;

pub use clock::{Clock, system_clock};
