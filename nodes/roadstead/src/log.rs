//! Logging on standard error, with mails and traces: in the CNCF registry's formats or, on a terminal, in a shorter
//! one.

use std::io::IsTerminal as _;

use anyhow::{Context as _, Error, Result};
use roadstead_config::{LogSettings, MailHook, ProxyVariables, proxy_variables, trace_collector};
use roadstead_http_client::{Proxies, Variables};
use roadstead_server::LAST_LINES_WITHIN;
use roadstead_telemetry::log::{LogHandle, LogOptions, ProcessIdentity, start as start_log};
use roadstead_telemetry::mail::LogMailer;
use roadstead_telemetry::traces::Traces;
use roadstead_util::error_chain;

use crate::output;

/// The running logs, mails and traces.
pub(crate) struct Logging {
    pub(crate) lines: LogHandle,
    traces: Option<Traces>,
}

impl Logging {
    /// Blocks until the last lines, mails and traces are sent, or the time limit is over. Later lines are lost.
    /// `failed` is the error that ends the process; it is mailed if a hook has the level `fatal`.
    pub(crate) fn finish(self, failed: Option<&Error>) {
        if let Some(error) = failed {
            self.lines.mail_fatal(&causes(error));
        }
        if let Some(traces) = self.traces {
            traces.finish(LAST_LINES_WITHIN);
        }
        self.lines.finish(LAST_LINES_WITHIN);
    }
}

/// Starts logging, with mails by these hooks, and traces if the environment names a collector. Each line has the name
/// `instance`.
pub(crate) fn start(log: &LogSettings, hooks: &[MailHook], instance: &str) -> Result<Logging> {
    roadstead_telemetry::set_program_version(crate::VERSION);
    let identity = ProcessIdentity {
        version: roadstead_telemetry::program_version().to_owned(),
        instance: instance.to_owned(),
    };
    let collector = trace_collector();
    let traced = collector
        .as_ref()
        .map(|collector| Traces::start(collector, &identity));
    // A registry also serves without traces.
    let (traces, untraced) = match traced.transpose() {
        Ok(traces) => (traces, None),
        Err(error) => (None, Some(error)),
    };
    let options = LogOptions {
        settings: log.clone(),
        is_terminal: std::io::stderr().is_terminal(),
        identity,
    };
    let mails = hooks.iter().map(LogMailer::start);
    let mails = mails.collect::<Result<_, _>>().context("log.hooks")?;
    let lines = start_log(&options, traces.as_ref(), mails).context("the log")?;
    name_proxies();
    if let Some(error) = untraced {
        tracing::error!(%error, "traces are disabled");
    }
    let ignored = collector.map_or_default(|collector| collector.ignored);
    if !ignored.is_empty() {
        tracing::warn!(
            "traces are exported by OTLP over HTTP; these variables or their values have no effect: {}",
            ignored.join(", ")
        );
    }
    Ok(Logging { lines, traces })
}

/// To be called before the first HTTP client is built.
pub(crate) fn use_proxies_of_the_environment() {
    let ProxyVariables { http, https, no } = proxy_variables();
    let variables = Variables { http, https, no };
    roadstead_http_client::use_proxies(Proxies::new(variables));
}

fn name_proxies() {
    for (variable, proxy) in roadstead_http_client::proxies().named() {
        let scheme = variable.trim_end_matches("_PROXY").to_lowercase();
        if let Some(proxy) = proxy {
            tracing::info!(
                "{variable}: {scheme} servers other than those in NO_PROXY are reached through {proxy}"
            );
        } else {
            tracing::warn!(
                "{variable} is not the URL of a proxy and is not used; write for example http://proxy.example:3128"
            );
        }
    }
}

/// Prints a warning of a command. A closed standard error is ignored.
pub(crate) fn warn(text: &str) {
    output::note(format_args!("warning: {text}"));
}

/// Prints the error that ends the process. A closed standard error is ignored.
pub(crate) fn fatal(error: &Error) {
    output::note(format_args!("roadstead: {}", causes(error)));
}

/// An error with its causes, the nearest first. Causes that an error repeats are printed once.
pub(crate) fn causes(error: &Error) -> String {
    error_chain(error.as_ref())
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::causes;

    #[test]
    fn each_cause_is_printed_once() {
        let error = anyhow!("No such file")
            .context("a.pem: No such file")
            .context("http.tls");
        assert_eq!(causes(&error), "http.tls: a.pem: No such file");
    }
}
