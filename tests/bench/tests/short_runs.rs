//! Runs the whole program with tiny sizes, and checks that it reports each row. The measured values are not checked.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

#[test]
fn every_row_of_one_node_and_of_proxies_is_measured() {
    let rows = rows();
    let (elsewhere, here): (Vec<&String>, Vec<&String>) = rows
        .iter()
        .filter(|row| !row.starts_with("production-") && !row.starts_with("replication-"))
        .filter(|row| !row.starts_with("large-") && !row.starts_with("trips-"))
        .partition(|row| row.starts_with("s3-") || row.starts_with("cluster-"));
    assert!(here.len() > 15 && elsewhere.len() > 5, "{rows:?}");
    let here: Vec<&str> = here.into_iter().map(String::as_str).collect();
    let printed = measured(&here);
    assert_eq!(printed.matches("| bare ").count(), 5, "{printed}");
}

#[test]
fn an_earlier_build_is_compared_with_the_same_server_of_this_one() {
    let home = tempfile::tempdir().expect("a directory");
    let program = Path::new(env!("CARGO_BIN_EXE_roadstead-bench")).with_file_name("roadstead");
    let program = program.to_str().expect("text");

    let arguments = [
        "base",
        "proxy-pull-tls",
        "--peers",
        "roadstead",
        "--earlier",
        program,
    ];
    let (printed, report) = run(&arguments, home.path());

    let lines = report["lines"].as_array().expect("lines");
    for server in [
        "roadstead, earlier build",
        "roadstead gateway, earlier build",
    ] {
        let line = lines.iter().find(|line| line["server"] == server);
        let ratio = line.and_then(|line| line["rate_ratio"]["median"].as_f64());
        assert!(ratio > Some(0.0), "{server}: {printed}");
    }
}

#[test]
fn every_row_of_buckets_is_measured() {
    measured(&["s3-"]);
}

#[test]
fn every_request_about_a_large_repository_is_measured() {
    let home = tempfile::tempdir().expect("a directory");
    let (printed, _) = run(&["large-2k-"], home.path());
    let counted = printed.matches("roadstead cluster, 2,000 tags");
    assert_eq!(counted.count(), 5, "{printed}");
}

#[test]
fn every_row_of_clusters_is_measured() {
    let printed = measured(&["cluster-"]);
    let unharmed = printed.matches("beside a greedy client: 0 failures; p99 ");
    assert_eq!(unharmed.count(), 2, "{printed}");
    assert!(printed.contains("roadstead machines"), "{printed}");
}

#[test]
fn the_production_set_up_is_measured_against_its_aims() {
    let home = tempfile::tempdir().expect("a directory");
    let (printed, report) = run(&["production-"], home.path());
    let lines = report["lines"].as_array().expect("lines");
    let line = |row: &str, server: &str| {
        let is_it = |line: &&Value| line["row"] == row && line["server"] == server;
        let found = lines.iter().find(is_it);
        found.unwrap_or_else(|| panic!("{row} lacks {server}: {printed}"))
    };
    for row in rows().iter().filter(|row| row.starts_with("production-")) {
        line(row, "roadstead cluster");
    }
    line("production-mix", "nginx (files)");
    line("production-rollout", "nginx (files), haproxy");
    // The reference shares no reads and remembers no tags, so it shows that the door counts and fails.
    let copies = line("production-rollout", "docker-registry")["copies"].as_f64();
    assert!(copies >= Some(2.0), "{printed}");
    let succeeded = &line("production-outage", "docker-registry")["rate"]["median"];
    assert_eq!(*succeeded, 0.0, "{printed}");
    // All but the comparison with an earlier build, and the cluster without caches.
    let aims = report["aims"].as_array().expect("aims");
    assert_eq!(aims.len(), 10, "{printed}");
}

#[test]
fn round_trips_are_counted_against_their_aims() {
    let home = tempfile::tempdir().expect("a directory");
    let (printed, report) = run(&["trips-"], home.path());

    let aims = report["aims"].as_array().expect("aims");
    assert_eq!(aims.len(), 5, "{printed}");
    for aim in aims {
        assert!(aim["measured"].as_f64() > Some(0.0), "{printed}");
    }

    let of_peer = printed.matches("docker-registry, round trips: ");
    assert_eq!(of_peer.count(), 4, "{printed}");
}

#[test]
fn replication_is_measured_against_its_aims() {
    let home = tempfile::tempdir().expect("a directory");
    let (printed, report) = run(&["replication-"], home.path());
    let aims = report["aims"].as_array().expect("aims");
    assert_eq!(aims.len(), 4, "{printed}");
    for aim in aims {
        assert!(aim["measured"].as_f64() > Some(0.0), "{printed}");
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "there is no runtime to stall")]
fn no_server_and_no_file_is_left_when_the_benchmark_is_killed() {
    let home = tempfile::tempdir().expect("a directory");
    let mut bench = Command::new(env!("CARGO_BIN_EXE_roadstead-bench"))
        .args(["proxy-manifest", "--seconds", "600", "--peers", "roadstead"])
        .env("TMPDIR", home.path())
        .stdout(Stdio::null())
        .spawn()
        .expect("the benchmark starts");
    // Only servers and the process that ends them have this directory among their arguments.
    let running = |command: &str| {
        let processes = std::fs::read_dir("/proc").expect("processes").flatten();
        let lines = processes.filter_map(|it| std::fs::read(it.path().join("cmdline")).ok());
        let mut lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
        lines.any(|line| line.contains(command) && line.contains(&*home.path().to_string_lossy()))
    };
    let eventually = |holds: &dyn Fn() -> bool| {
        (0..2400).any(|_| {
            std::thread::sleep(Duration::from_millis(50));
            holds()
        })
    };
    let has_started = eventually(&|| running("\0gateway\0"));
    bench.kill().expect("a signal");
    bench.wait().expect("its end");
    assert!(has_started, "no gateway has started");
    assert!(eventually(&|| !running("")), "a server is left");
    let files = || home.path().read_dir().expect("a directory").count();
    assert!(eventually(&|| files() == 0), "a file is left");
}

#[test]
fn the_mix_loses_nothing_and_is_never_refused_under_collections_and_faults() {
    soak(&[]);
}

#[test]
fn the_mix_loses_nothing_and_is_never_refused_on_machines() {
    soak(&["--machines"]);
}

fn soak(more: &[&str]) {
    let ran = Command::new(env!("CARGO_BIN_EXE_roadstead-bench"))
        .args(["--quick", "--soak", "0"])
        .args(more)
        .output()
        .expect("the soak starts");
    let printed = String::from_utf8_lossy(&ran.stdout);
    assert!(
        ran.status.success(),
        "{printed}{}",
        String::from_utf8_lossy(&ran.stderr)
    );
    assert!(
        printed.contains("\n0 refused pushes, 0 failed or wrong reads; 0 of "),
        "{printed}"
    );
    for idle in [" 0 images pushed", "without a quorum: 0 reads"] {
        assert!(!printed.contains(idle), "{printed}");
    }
}

/// The names of all rows.
fn rows() -> Vec<String> {
    let program = env!("CARGO_BIN_EXE_roadstead-bench");
    let listed = Command::new(program)
        .arg("--list")
        .output()
        .expect("a list");
    let listed = String::from_utf8(listed.stdout).expect("text");
    let names = listed
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    names.map(str::to_owned).collect()
}

/// Runs the rows with these prefixes, and returns the output and the report.
fn run(chosen: &[&str], home: &Path) -> (String, Value) {
    let program = Path::new(env!("CARGO_BIN_EXE_roadstead-bench"));
    let roadstead = program.with_file_name("roadstead");
    assert!(
        roadstead.is_file(),
        "{} is missing: build the workspace",
        roadstead.display()
    );
    let ran = Command::new(program)
        .args(chosen)
        .args(["--quick", "--output", "report"])
        .current_dir(home)
        .output()
        .expect("the benchmark starts");
    let printed = String::from_utf8_lossy(&ran.stdout);
    assert!(
        ran.status.success(),
        "{printed}{}",
        String::from_utf8_lossy(&ran.stderr)
    );
    // The benchmark only notes a missing peer.
    assert!(!printed.contains("is not installed"), "{printed}");

    let report = std::fs::read(home.join("report.json")).expect("a report");
    let report = serde_json::from_slice(&report).expect("JSON");
    (printed.into_owned(), report)
}

/// Runs the rows with these prefixes, checks that each is reported, and returns the output.
fn measured(chosen: &[&str]) -> String {
    let home = tempfile::tempdir().expect("a directory");
    let (printed, report) = run(chosen, home.path());
    let lines = report["lines"].as_array().expect("lines");
    let picture = std::fs::read_to_string(home.path().join("report.svg")).expect("a picture");
    let is_chosen = |row: &&String| chosen.iter().any(|name| row.starts_with(*name));
    for row in rows().iter().filter(is_chosen) {
        let of_store = lines.iter().filter(|line| line["row"] == row.as_str());
        let counted = of_store.filter_map(|line| line["asked_store"].as_f64());
        assert_eq!(
            counted.filter(|asked| *asked > 0.0).count() > 0,
            row.starts_with("s3-"),
            "{row}"
        );
        let servers: Vec<&str> = lines
            .iter()
            .filter(|line| {
                line["row"] == row.as_str() && line["rate"]["median"].as_f64() > Some(0.0)
            })
            .filter_map(|line| line["server"].as_str())
            .collect();
        let ours = if row.starts_with("proxy") {
            "roadstead gateway"
        } else if row.starts_with("cluster") {
            "roadstead cluster"
        } else {
            "roadstead"
        };
        assert!(servers.contains(&ours), "{row}: {servers:?}");
        assert!(
            servers.len() > 1 || row == "cluster-failover",
            "{row} is compared with no server: {servers:?}"
        );
        assert_eq!(picture.contains(&format!("{row}: ")), servers.len() > 1);
    }
    printed
}
