//! A store that hangs may carry out an attempt after its retry has succeeded.
//!
//! By then, a client may have deleted what the request wrote, or pushed again what it removed. So such a request succeeds
//! only when its hung attempts have expired.

use std::pin::pin;
use std::time::Duration;

use roadstead_storage_driver::budget::RequestBudget;
use roadstead_util::scaled;
use tokio::time::{Instant, sleep};

use crate::fence::EXPIRY;
use crate::{Failure, StoreAttempts};

/// The attempts of one signed write or removal that the store may still carry out.
#[derive(Debug)]
pub(crate) struct HungAttempts {
    /// Judges a failed attempt that has taken this long.
    is_hung: fn(&Failure, Duration) -> bool,
    last_sent_at: Option<Instant>,
}

impl HungAttempts {
    /// Only timeouts count. Connections break all the time, and pushes must not wait for that.
    pub(crate) fn of_write() -> Self {
        Self {
            is_hung: Failure::is_timeout,
            last_sent_at: None,
        }
    }

    /// Broken connections count, too, since a late removal would lose an image.
    pub(crate) fn of_removal() -> Self {
        Self {
            is_hung: |failure, _took| failure.is_unanswered(),
            last_sent_at: None,
        }
    }

    /// Makes one attempt, and remembers it if it hangs.
    pub(crate) async fn send(
        &mut self,
        attempts: &mut StoreAttempts<'_>,
        what: &str,
        sending: impl Future<Output = Result<(), Failure>> + Send,
    ) -> Result<(), Failure> {
        let sent_at = Instant::now();
        let sent = attempts.once(what, pin!(sending)).await;

        if let Err(failure) = &sent
            && (self.is_hung)(failure, sent_at.elapsed())
        {
            self.last_sent_at = Some(sent_at);
        }
        sent
    }

    /// Returns when the store refuses all these attempts, and at once if there are none.
    pub(crate) async fn wait_for_expiry(self, key: &str) {
        let Some(sent_at) = self.last_sent_at else {
            return;
        };
        let left = scaled(EXPIRY).saturating_sub(sent_at.elapsed());

        tracing::warn!(
            key,
            seconds = left.as_secs_f32().round(),
            "the storage did not answer a change, and its retry succeeded: waiting until the first attempt can no longer take effect"
        );
        Box::pin(sleep(left)).await;

        // The store was not asked meanwhile, so this time does not count against the client's deadline.
        if let Some(budget) = RequestBudget::current() {
            budget.progress();
        }
    }
}
