//! A killed process loses no recorded event.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use super::*;

/// Events recorded before the kill, at least.
const BEFORE: usize = 40;

/// Runs in a process of its own: records events in a directory, and reports each.
#[tokio::test]
#[ignore = "run by the test below, in a process that it kills"]
async fn record_until_killed() {
    let mut told = String::new();
    std::io::stdin().read_line(&mut told).unwrap();
    assert!(!told.is_empty(), "the test below says where");
    let home = on_disk(Path::new(told.trim_end()));
    let running = Running::start(options(home, [endpoint("a", "http://127.0.0.1:1")]));
    for number in 0..=u64::MAX {
        running.record([number]).await;
        println!("recorded {number}");
    }
}

#[tokio::test]
async fn recorded_events_survive_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "killed::record_until_killed",
            "--ignored",
            "--nocapture",
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut told = child.stdin.take().unwrap();
    writeln!(told, "{}", directory.path().display()).unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let number = |line: String| line.rsplit_once("recorded ")?.1.parse::<u64>().ok();
    let mut recorded: Vec<u64> = Vec::new();
    while recorded.len() < BEFORE {
        let line = lines.next().expect("the child goes on").unwrap();
        recorded.extend(number(line));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    recorded.extend(lines.map_while(Result::ok).filter_map(number));
    assert_eq!(recorded, (0..recorded.len() as u64).collect::<Vec<_>>());

    let mut receiver = Receiver::always(reply(200));
    let home = on_disk(directory.path());
    let running = Running::start(options(home, [endpoint("a", receiver.url())]));
    assert_eq!(receiver.numbers(recorded.len()).await, recorded);
    running.stop().await;
}
