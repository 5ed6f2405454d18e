//! Stops a writing process at random points, ends its epoch, and resumes it.

use std::fs;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use super::super::*;
use crate::{Existing, FencedPut, FencedWrites as _, FencingToken, FileVersion};

/// Variables that pass the root and the epoch to the writer.
const ROOT: &str = "ROADSTEAD_TEST_FENCE_ROOT";
const EPOCH: &str = "ROADSTEAD_TEST_FENCE_EPOCH";

/// Generous, for busy machines.
const DEADLINE: Duration = Duration::from_mins(1);

const ROUNDS: u64 = 30;

#[expect(clippy::disallowed_methods, reason = "set by the parent test")]
fn told(key: &str) -> String {
    std::env::var(key).expect("is run by the test below")
}

#[tokio::test]
#[ignore = "the process that is stopped, run by the test below"]
async fn writer() {
    let driver = FilesystemDriver::open(Path::new(&told(ROOT))).unwrap();
    let epoch = told(EPOCH).parse().unwrap();
    let is_held = &|| true;
    for n in 0_u64.. {
        let path = format!("/links/{epoch}/{n}/link").parse().unwrap();
        let content = "x".into();
        let put = driver.put_fenced(
            FencingToken { epoch, is_held },
            vec![Put { path, content }.into()],
        );
        match put.await {
            Ok(()) => {}
            Err(StoreError::Fenced) => return,
            Err(error) => panic!("{error}"),
        }
    }
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < DEADLINE, "{what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn links(root: &Path, epoch: u64) -> Vec<u64> {
    let Ok(directories) = fs::read_dir(root.join(format!("links/{epoch}"))) else {
        return Vec::new();
    };
    let directories = directories.map(|entry| entry.unwrap().path());
    let linked = directories.filter(|directory| directory.join("link").is_file());
    let numbers = linked.map(|it| it.file_name().unwrap().to_str().unwrap().parse().unwrap());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

fn is_stopped(child: &Child) -> bool {
    let tasks = fs::read_dir(format!("/proc/{}/task", child.id())).unwrap();
    let mut tasks = tasks.map(|task| fs::read_to_string(task.unwrap().path().join("stat")));
    tasks.all(|stat| {
        // A thread may have ended while this was read.
        stat.map_or(true, |stat| {
            let (_, state) = stat.rsplit_once(')').unwrap();
            state.trim_start().starts_with('T')
        })
    })
}

/// Killed when the test fails.
struct Writer(Child);

impl Drop for Writer {
    fn drop(&mut self) {
        let _gone_already = self.0.kill();
        let _reaped = self.0.wait();
    }
}

fn process(root: &Path, epoch: u64, test: &str) -> Writer {
    let mut writer = Command::new(std::env::current_exe().unwrap());
    let writer = writer
        .args(["--ignored", "--exact", test])
        .env(ROOT, root)
        .env(EPOCH, epoch.to_string());
    Writer(writer.spawn().unwrap())
}

async fn stop(writer: &Writer) -> Pid {
    let pid = Pid::from_child(&writer.0);
    kill_process(pid, Signal::STOP).unwrap();
    until("all of it stands still", || is_stopped(&writer.0)).await;
    pid
}

async fn ends_well(writer: &mut Writer) {
    until("the writer ends", || writer.0.try_wait().unwrap().is_some()).await;
    assert!(writer.0.wait().unwrap().success());
}

#[tokio::test]
async fn a_stopped_writer_is_fenced_at_any_point() {
    let root = tempfile::tempdir().unwrap();
    let driver = FilesystemDriver::open(root.path()).unwrap();
    for epoch in 1..=ROUNDS {
        driver.begin_epoch(epoch).await.unwrap();
        let mut writer = process(root.path(), epoch, "filesystem::tests::fences::writer");
        let enough = usize::try_from(epoch).unwrap();
        until("the writer writes", || {
            links(root.path(), epoch).len() >= enough
        })
        .await;
        let pid = stop(&writer).await;
        driver.end_epochs(&[epoch]).await.unwrap();
        let before = links(root.path(), epoch);
        kill_process(pid, Signal::CONT).unwrap();
        ends_well(&mut writer).await;
        assert_eq!(links(root.path(), epoch), before, "nothing came late");
    }
    let temporary = fs::read_dir(root.path().join("roadstead/tmp")).unwrap();
    assert_eq!(temporary.count(), 0, "no leftovers");
}

fn tag(n: usize) -> StorePath {
    format!("/links/1/{n}/link").parse().unwrap()
}

async fn move_tag(
    driver: &FilesystemDriver,
    epoch: u64,
    path: StorePath,
    seen: FileVersion,
    content: &str,
) {
    let content = content.to_owned().into();
    let put = Put { path, content };
    let is_held = &|| true;
    let existing = Existing::KeepNewer(seen);
    let moved = driver.put_fenced(
        FencingToken { epoch, is_held },
        vec![FencedPut { put, existing }],
    );
    moved.await.unwrap();
}

#[tokio::test]
#[ignore = "the process that is stopped, run by the test below"]
async fn mover() {
    let root = told(ROOT);
    let driver = FilesystemDriver::open(Path::new(&root)).unwrap();
    let epoch = told(EPOCH).parse().unwrap();
    for n in 0.. {
        let seen = driver.versions(&[tag(n)]).await.unwrap().pop().unwrap();
        // A push that begins after the stop is newer.
        if fs::exists(Path::new(&root).join("stopped")).unwrap() {
            return;
        }
        move_tag(&driver, epoch, tag(n), seen, "late").await;
    }
}

#[tokio::test]
async fn a_stopped_writer_moves_no_tag_back() {
    for round in 1..=ROUNDS {
        let root = tempfile::tempdir().unwrap();
        let driver = FilesystemDriver::open(root.path()).unwrap();
        for epoch in [1, 2] {
            driver.begin_epoch(epoch).await.unwrap();
        }
        let mut writer = process(root.path(), 1, "filesystem::tests::fences::mover");
        let enough = usize::try_from(round % 7 + 1).unwrap();
        until("the writer moves tags", || {
            links(root.path(), 1).len() >= enough
        })
        .await;
        let pid = stop(&writer).await;
        fs::write(root.path().join("stopped"), "").unwrap();
        let next = links(root.path(), 1).len();
        // The writer was moving one of these tags.
        for n in [next - 1, next] {
            for content in ["retried", "moved on"] {
                let seen = driver.versions(&[tag(n)]).await.unwrap().pop().unwrap();
                move_tag(&driver, 2, tag(n), seen, content).await;
            }
        }
        kill_process(pid, Signal::CONT).unwrap();
        ends_well(&mut writer).await;
        for n in [next - 1, next] {
            let left = driver.get(&tag(n), 100).await.unwrap();
            assert_eq!(left, "moved on", "tag {n} of {next}, round {round}");
        }
    }
}
