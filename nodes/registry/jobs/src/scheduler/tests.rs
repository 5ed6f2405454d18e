use std::sync::Arc;

use roadstead_config::Config;
use roadstead_content::Content;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_storage_driver::MemoryDriver;
use roadstead_util::system_clock;

use super::*;

/// Fails in its second scheduled run, and on every request.
struct TestJob {
    began: Instant,
    scheduled_runs: usize,
    /// The second of each scheduled run.
    runs: mpsc::UnboundedSender<u64>,
}

impl Job for TestJob {
    const NAME: &str = "test";
    type Command = ();

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: Duration::from_secs(10),
            retry_delay: Duration::from_secs(30),
            ..Schedule::every(Some(Duration::from_secs(100)))
        }
    }

    async fn run(&mut self, turn: Turn<'_, ()>) -> NextRun {
        if turn.request.is_some() {
            return Err(StopReason::NotRemoved(7));
        }
        self.runs.send(self.began.elapsed().as_secs()).unwrap();
        self.scheduled_runs += 1;
        match self.scheduled_runs {
            2 => Err(StopReason::NotRemoved(1)),
            _ => Ok(Some(Schedule::INTERVAL)),
        }
    }

    fn failed(&mut self) {}
}

#[tokio::test]
async fn a_job_runs_after_its_delays_whatever_requests_return() {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let content = Content::open(Arc::new(MemoryDriver::new()), metadata, Config::default());
    let backend = content.await.unwrap().backend.clone();
    tokio::time::pause();
    let drain = CancellationToken::new();
    let scheduler = Scheduler {
        lease: backend.lease,
        collection: backend.collection,
        drain: drain.clone(),
    };
    let ((runs, mut seconds), (queue, requests)) = (mpsc::unbounded_channel(), queue());
    let job = TestJob {
        began: Instant::now(),
        scheduled_runs: 0,
        runs,
    };
    let running = tokio::spawn(scheduler.run(job, requests));
    let submit = || queue.submit((), mpsc::unbounded_channel().0, "full");
    assert!(matches!(submit().await, Err(StopReason::NotRemoved(7))));
    let mut before = 0;
    for delay in [10, 100, 30, 100] {
        let second = seconds.recv().await.unwrap();
        assert!((delay..=delay + 1).contains(&(second - before)), "{second}");
        before = second;
    }
    drain.cancel();
    running.await.unwrap();
    assert!(matches!(submit().await, Err(StopReason::Stopping)));
}
