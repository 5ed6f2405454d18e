//! The duration of each call of a driver, under the action names of the CNCF registry's metrics.

use std::sync::Arc;
use std::time::Duration;

use roadstead_oci::Digest;
use tokio::time::Instant;

use crate::intercepted::Intercepted;
use crate::interceptor::{CallStats, DriverCall, Interceptor, Operation};
use crate::{Driver, StorePath};

/// Receives the driver's name, the action, and the duration of each call.
pub type DriverMeter = Arc<dyn Fn(&'static str, &'static str, Duration) + Send + Sync>;

pub type MeteredDriver = Intercepted<CallTimer>;

impl MeteredDriver {
    pub fn new(driver: Arc<dyn Driver>, meter: DriverMeter) -> Self {
        Self::with(driver, CallTimer(meter))
    }
}

#[derive(derive_more::Debug)]
#[debug("CallTimer")]
pub struct CallTimer(DriverMeter);

impl Interceptor for CallTimer {
    fn link_at_hand(&self, driver: &dyn Driver, link: &StorePath) -> Option<Digest> {
        let (began, digest) = (Instant::now(), driver.link_at_hand(link)?);
        (self.0)(driver.name(), action(Operation::Get)?, began.elapsed());
        Some(digest)
    }

    async fn after(&self, call: &DriverCall<'_>, stats: &CallStats) {
        if let Some(action) = action(call.operation) {
            (self.0)(call.driver, action, stats.took);
        }
    }
}

/// The reference's name for an operation; `None` for those that its metrics do not count.
fn action(operation: Operation) -> Option<&'static str> {
    use Operation as Op;
    Some(match operation {
        Op::Stat | Op::Versions | Op::WhichExist => "Stat",
        Op::Get | Op::GetSettled | Op::GetEach => "GetContent",
        Op::Open | Op::OpenStaged => "Reader",
        Op::Put | Op::PutNew | Op::PutFenced | Op::Ensure => "PutContent",
        Op::Settle => "Settle",
        Op::Redirect => "RedirectURL",
        Op::List | Op::ListEach | Op::Staged => "List",
        Op::Remove | Op::RemoveIf | Op::RemoveEachIf | Op::RemoveFenced | Op::Discard => "Delete",
        Op::Scan | Op::Sweep => "Walk",
        Op::Stage | Op::StageWhole => "Writer",
        Op::Publish => "Move",
        // `AreStillThere` looks at names that the machine remembers.
        Op::AreStillThere
        | Op::Prune
        | Op::BeginEpoch
        | Op::Epochs
        | Op::EndEpochs
        | Op::CreatesOnce
        | Op::ProveFences => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::MemoryDriver;

    #[tokio::test]
    async fn a_metered_driver_keeps_the_contract_and_reports_actions() {
        let actions = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&actions);
        let meter: DriverMeter = Arc::new(move |driver, action, _took| {
            recorded.lock().unwrap().push((driver, action));
        });
        let make = move || {
            let driver = MeteredDriver::new(Arc::new(MemoryDriver::new()), Arc::clone(&meter));
            Box::new(driver) as Box<dyn Driver>
        };
        crate::contract::check(&make).await;
        let actions = actions.lock().unwrap();
        for action in [
            "Stat",
            "GetContent",
            "PutContent",
            "Reader",
            "Writer",
            "Move",
            "List",
            "Delete",
        ] {
            assert!(actions.contains(&("inmemory", action)), "{action}");
        }
    }
}
