//! Sorting or hashing millions of objects takes seconds. The renewal of this node's lease must not wait for that.

use std::future::poll_fn;

use futures::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// Runs `work`, and lets another thread take the other tasks whenever it computes.
#[expect(
    clippy::disallowed_methods,
    reason = "the futures of the same task would wait for the computation anyway"
)]
pub(super) async fn beside_other_tasks<T>(mut work: BoxFuture<'_, T>) -> T {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return work.await;
    }
    poll_fn(|context| block_in_place(|| work.as_mut().poll(context))).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn another_task_runs_while_the_only_worker_computes() {
        let computing = tokio::spawn(beside_other_tasks(Box::pin(async {
            let (renew, renewed) = std::sync::mpsc::channel();
            tokio::spawn(async move { renew.send(()) });
            renewed.recv_timeout(Duration::from_mins(1))
        })));
        computing.await.unwrap().unwrap();
    }
}
