//! The parts of one object, each sent by a task.

use roadstead_storage_driver::budget;
use tokio::task::{JoinError, JoinSet};

use crate::{Failure, SentPart};

/// Dropping this cancels the tasks.
#[derive(Debug, Default)]
pub struct PartTasks {
    running: JoinSet<Result<SentPart, Failure>>,
    sent: Vec<SentPart>,
}

impl PartTasks {
    /// Begins to send a part as soon as fewer than `window` are in flight.
    pub async fn spawn(
        &mut self,
        window: usize,
        send: impl Future<Output = Result<SentPart, Failure>> + Send + 'static,
    ) -> Result<(), Failure> {
        self.wait_below(window).await?;
        self.running.spawn(budget::inherit(send));
        Ok(())
    }

    /// Waits for all parts, and returns them in order.
    pub async fn finish(&mut self) -> Result<Vec<SentPart>, Failure> {
        self.wait_below(1).await?;
        self.sent.sort_by_key(|part| part.index);
        Ok(std::mem::take(&mut self.sent))
    }

    /// The parts in flight, or the failure of one that has ended.
    pub(super) fn in_flight(&mut self) -> Result<usize, Failure> {
        while let Some(ended) = self.running.try_join_next() {
            self.record(ended)?;
        }
        Ok(self.running.len())
    }

    pub(super) async fn wait_below(&mut self, window: usize) -> Result<(), Failure> {
        while self.running.len() >= window
            && let Some(ended) = self.running.join_next().await
        {
            self.record(ended)?;
        }
        Ok(())
    }

    /// Cancels the tasks, and waits for their end.
    pub(super) async fn shutdown(mut self) {
        self.running.shutdown().await;
    }

    fn record(
        &mut self,
        ended: Result<Result<SentPart, Failure>, JoinError>,
    ) -> Result<(), Failure> {
        let sent = ended.map_err(|lost| Failure::invalid("send a part", lost.to_string()));
        self.sent.push(sent??);
        Ok(())
    }
}
