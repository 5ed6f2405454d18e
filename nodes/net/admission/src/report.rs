//! Log lines and metrics. Each request counts in the metrics; the log names a client once a minute.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_telemetry::metrics::AdmissionMetrics;
use tokio::time::Instant;

use crate::client::Client;
use crate::refusal::Refusal;

const PERIOD: Duration = Duration::from_mins(1);

/// Lines of each kind in a period: many clients must not flood the log either.
const LINES: usize = 10;

#[derive(Debug)]
pub(crate) struct Reporter {
    pub(crate) metrics: AdmissionMetrics,
    logged: Mutex<Vec<(Instant, &'static str, Client)>>,
}

impl Reporter {
    pub(crate) fn new(metrics: AdmissionMetrics) -> Self {
        Self {
            metrics,
            logged: Mutex::default(),
        }
    }

    pub(crate) fn refused(&self, client: &Client, refusal: Refusal) {
        self.metrics.refused(refusal.reason());
        let line = match refusal {
            Refusal::Overload => "overload: refused requests of a client that found no room",
            Refusal::Transfers => "refused requests of a client above limits.clients.transfers",
            Refusal::Rate(_) => "refused requests of a client above limits.clients.rate",
        };
        self.log(client, line);
    }

    pub(crate) fn above_rate(&self, client: &Client, is_dry_run: bool) {
        self.metrics.over_limit("rate");
        let line = if is_dry_run {
            "a client exceeds limits.clients.rate; dry run: its requests are served"
        } else {
            "a client exceeds limits.clients.rate; its requests wait"
        };
        self.log(client, line);
    }

    pub(crate) fn above_transfers(&self, client: &Client, is_dry_run: bool) {
        self.metrics.over_limit("transfers");
        let line = if is_dry_run {
            "a client exceeds limits.clients.transfers; dry run: its requests are served"
        } else {
            "a client exceeds limits.clients.transfers; its requests wait"
        };
        self.log(client, line);
    }

    pub(crate) fn began_pacing(&self, client: &Client) {
        self.log(
            client,
            "overload: delaying the request loop of a client in favour of other clients",
        );
    }

    pub(crate) fn ended(&self, clients: &[Client]) {
        for client in clients {
            self.metrics.ended();
            self.log(
                client,
                "overload: ended stalled transfers of a client to make room",
            );
        }
    }

    fn log(&self, client: &Client, line: &'static str) {
        if self.is_due(client, line) {
            tracing::warn!(client = client.to_string(), "{line}");
        }
    }

    fn is_due(&self, client: &Client, line: &'static str) -> bool {
        let (mut logged, now) = (self.logged.lock(), Instant::now());
        logged.retain(|(at, ..)| now - *at < PERIOD);
        let same = || logged.iter().filter(|(_, before, _)| *before == line);
        let is_due = same().count() < LINES && same().all(|(.., before)| before != client);
        if is_due {
            logged.push((now, line, client.clone()));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn few_clients_are_logged_and_each_once_a_minute() {
        let reporter = Reporter::new(AdmissionMetrics::default());
        let is_due = |n: u8, line| reporter.is_due(&Client::anonymous(Some([n; 4].into())), line);
        assert!(is_due(0, "a") && !is_due(0, "a"));
        assert_eq!((1..100).filter(|n| is_due(*n, "a")).count(), LINES - 1);
        assert!(is_due(0, "b"));
        tokio::time::advance(PERIOD).await;
        assert!(is_due(0, "a"));
    }
}
