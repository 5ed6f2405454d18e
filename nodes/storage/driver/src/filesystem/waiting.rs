//! Waits for a disk that may hang. A system call cannot be cancelled: at the request's deadline the client gets an error,
//! while the call continues and keeps the request's resources.

use std::pin::pin;
use std::sync::Arc;

use super::tree::Tree;
use crate::budget::RequestBudget;

/// Waits for the lookup of one file.
pub(super) async fn lookup<T>(work: impl Future<Output = T>) -> T {
    let Some(budget) = RequestBudget::current() else {
        return work.await;
    };
    let mut work = pin!(work);
    let done = budget.wait(&mut work).await;
    finish(&budget, done, work).await
}

/// Waits for work that may take any time, such as a sync.
pub(super) async fn long<T>(tree: &Arc<Tree>, work: impl Future<Output = T>) -> T {
    let Some(budget) = RequestBudget::current() else {
        return work.await;
    };
    let probe = || {
        let tree = Arc::clone(tree);
        async move {
            let probing = tokio::task::spawn_blocking(move || tree.probe());
            probing.await.is_ok()
        }
    };
    let mut work = pin!(work);
    let done = budget.wait_long(&mut work, probe).await;
    finish(&budget, done, work).await
}

async fn finish<T>(budget: &RequestBudget, done: Option<T>, work: impl Future<Output = T>) -> T {
    let Some(done) = done else {
        return work.await;
    };
    budget.progress();
    done
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::budget::BudgetOptions;

    #[tokio::test(start_paused = true)]
    async fn a_hanging_call_ends_its_request_and_is_still_awaited() {
        let (limit, began) = (Duration::from_secs(25), Instant::now());
        let budget = RequestBudget::new(BudgetOptions {
            limit,
            ..BudgetOptions::default()
        });
        let call = RequestBudget::scope(Some(budget.clone()), lookup(sleep(limit * 4)));
        let expiry = async {
            budget.expired().await;
            began.elapsed()
        };
        let ((), expired_after) = tokio::join!(call, expiry);
        assert_eq!((expired_after, began.elapsed()), (limit, limit * 4));
    }
}
