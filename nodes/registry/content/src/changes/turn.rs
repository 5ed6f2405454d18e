//! Lets changes that are written side by side enter the history in a given order. Retention and the peers take that for the
//! order of the pushes.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// The history's times are in milliseconds.
const STEP: Duration = Duration::from_millis(1);

/// The place of a change in its series. The default is the first.
#[derive(Debug, Clone, Default)]
pub struct HistoryTurn {
    previous: Option<CancellationToken>,
    own: CancellationToken,
}

impl HistoryTurn {
    #[must_use]
    pub fn next(&self) -> Self {
        Self {
            previous: Some(self.own.clone()),
            own: CancellationToken::new(),
        }
    }

    /// Runs `act` after all earlier turns. Each turn has to be taken, also for a change that has failed; a repetition does not wait.
    pub async fn take<T>(&self, act: impl FnOnce() -> T) -> T {
        if let Some(previous) = self.previous.as_ref().filter(|_| !self.own.is_cancelled()) {
            previous.cancelled().await;
            tokio::time::sleep(STEP).await;
        }

        let result = act();
        self.own.cancel();
        result
    }
}
