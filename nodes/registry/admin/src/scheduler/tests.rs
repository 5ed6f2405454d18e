use roadstead_config::Config;
use roadstead_content::Content;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_storage_driver::MemoryDriver;
use roadstead_util::system_clock;
use tokio::sync::mpsc;

use super::*;

/// Fails in its second scheduled run.
struct TestJob {
    began: Instant,
    scheduled_runs: usize,
    /// The second of each scheduled run.
    runs: mpsc::UnboundedSender<u64>,
}

impl Job for TestJob {
    const NAME: &str = "test";
    const NEEDS: Needs = Needs::Nothing;

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: Duration::from_secs(10),
            retry_delay: Duration::from_secs(30),
            ..Schedule::every(Some(Duration::from_secs(100)))
        }
    }

    async fn run(&mut self, _turn: Turn<'_>) -> NextRun {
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
async fn a_job_runs_after_its_delays() {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let content = Content::open(Arc::new(MemoryDriver::new()), metadata, Config::default());
    let backend = content.await.unwrap().backend.clone();
    tokio::time::pause();
    let drain = CancellationToken::new();
    let scheduler = Scheduler::of(&backend, drain.clone());
    let (runs, mut seconds) = mpsc::unbounded_channel();
    let job = TestJob {
        began: Instant::now(),
        scheduled_runs: 0,
        runs,
    };
    let running = tokio::spawn(scheduler.run(job));
    let mut before = 0;
    for delay in [10, 100, 30, 100] {
        let second = seconds.recv().await.unwrap();
        assert!((delay..=delay + 1).contains(&(second - before)), "{second}");
        before = second;
    }
    drain.cancel();
    running.await.unwrap();
}
