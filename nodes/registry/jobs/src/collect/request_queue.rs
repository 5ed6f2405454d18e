//! Requests of operators: a preview runs beside the present collection, a collection waits for its end, and a
//! cancellation ends it at once.

use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_config::GcSettings;
use roadstead_verify::Repair;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::collector::Collector;
use super::coordinator::{Coordinator, StopReason};
use super::report::CollectObservers;
use crate::retention::RetentionCommand;

/// Requested collections that wait for the present one.
const WAITING: usize = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GcCommand {
    /// Lists the objects that a collection would remove.
    Preview,
    Collect,
    /// Ends the present collection. Objects whose removal has begun are removed.
    Cancel,
    /// Removes or restores tags, beside the present collection.
    Retention(RetentionCommand),
    /// Repairs damage, beside the present collection.
    Repair(Vec<Repair>),
}

#[derive(Debug)]
pub struct GcRequest {
    pub command: GcCommand,
    /// Removes untagged manifests, too, even if the configuration does not.
    pub untagged: bool,
    /// Receives the output line by line. The last line is [`DONE`], or begins with [`FAILED`].
    pub output: mpsc::UnboundedSender<String>,
}

pub const DONE: &str = "done";
pub const FAILED: &str = "failed: ";

impl GcRequest {
    /// Sends the last line.
    pub fn finish(self, reason: Option<&StopReason>) {
        match reason {
            None => self.send(DONE.to_owned()),
            Some(reason) => self.fail(&reason.to_string()),
        }
    }

    fn fail(self, reason: &str) {
        self.send(format!("{FAILED}{reason}"));
    }

    fn send(self, line: String) {
        let _reader_gone = self.output.send(line);
    }
}

/// Cancels the present collection.
#[derive(Debug, Default)]
pub(super) struct CancelSwitch(Mutex<CancellationToken>);

impl CancelSwitch {
    /// The token for the next turn. A turn that continues a run also obeys a cancellation from before it.
    pub(super) fn begin(&self, continues_run: bool) -> CancellationToken {
        let mut token = self.0.lock();
        if !continues_run {
            *token = CancellationToken::new();
        }
        token.clone()
    }

    pub(super) fn end(&self) {
        *self.0.lock() = CancellationToken::new();
    }

    fn cancel(&self) {
        self.0.lock().cancel();
    }
}

pub(super) struct RequestQueue<'a> {
    collector: &'a Collector,
    settings: GcSettings,
    observers: CollectObservers,
    collections: mpsc::Sender<GcRequest>,
    retentions: mpsc::Sender<GcRequest>,
    switch: &'a CancelSwitch,
}

/// Requests that are carried out one after the other.
pub(super) struct WaitingRequests {
    pub(super) collections: mpsc::Receiver<GcRequest>,
    pub(super) retentions: mpsc::Receiver<GcRequest>,
}

impl<'a> RequestQueue<'a> {
    /// Returns the queue, and the receivers of the requests that it passes on.
    pub(super) fn new(
        collector: &'a Collector,
        settings: GcSettings,
        observers: CollectObservers,
        switch: &'a CancelSwitch,
    ) -> (Self, WaitingRequests) {
        let (collections, waiting_collections) = mpsc::channel(WAITING);
        let (retentions, waiting_retentions) = mpsc::channel(WAITING);
        let queue = Self {
            collector,
            settings,
            observers,
            collections,
            retentions,
            switch,
        };
        let waiting = WaitingRequests {
            collections: waiting_collections,
            retentions: waiting_retentions,
        };
        (queue, waiting)
    }

    /// Runs until cancelled, or until all senders of requests are gone.
    pub(super) async fn run(
        self,
        mut requests: mpsc::Receiver<GcRequest>,
        cancelled: &CancellationToken,
    ) {
        let (mut previews, mut repairs) = (JoinSet::new(), JoinSet::new());
        while let Some(Some(request)) = cancelled.run_until_cancelled(requests.recv()).await {
            while previews.try_join_next().is_some() || repairs.try_join_next().is_some() {}
            match request.command {
                GcCommand::Cancel => {
                    self.switch.cancel();
                    request.finish(None);
                }
                GcCommand::Collect => {
                    if let Some(refusal) = &self.collector.refusal {
                        request.fail(refusal);
                    } else if let Err(full) = self.collections.try_send(request) {
                        full.into_inner()
                            .fail("another collection is already waiting");
                    }
                }
                GcCommand::Retention(_) => {
                    if let Err(full) = self.retentions.try_send(request) {
                        full.into_inner()
                            .fail("another run of retention is already waiting");
                    }
                }
                GcCommand::Repair(_) => {
                    repairs.spawn(self.repair(request));
                }
                // Each preview reads the whole store.
                GcCommand::Preview if !previews.is_empty() => {
                    request.fail("another preview is running");
                }
                GcCommand::Preview => {
                    previews.spawn(self.preview(request));
                }
            }
        }
        previews.shutdown().await;
        repairs.shutdown().await;
    }

    fn repair(&self, request: GcRequest) -> impl Future<Output = ()> + use<> {
        let repairer = Arc::clone(&self.collector.repairer);
        async move {
            if let GcCommand::Repair(repairs) = &request.command {
                let print = |line: String| {
                    let _reader_gone = request.output.send(line);
                };
                repairer.carry_out(repairs, &print).await;
            }
            request.finish(None);
        }
    }

    fn preview(&self, request: GcRequest) -> impl Future<Output = ()> + use<> {
        let mut settings = self.settings;
        settings.untagged |= request.untagged;
        let observers = self.observers.clone();
        let mut coordinator = Coordinator::new(self.collector.clone(), settings, observers);
        coordinator.report.copy_to(Some(request.output.clone()));
        async move {
            let previewed = coordinator.preview().await;
            request.finish(previewed.as_ref().err());
        }
    }
}
