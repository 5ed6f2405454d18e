//! The alerts for Prometheus and the dashboard for Grafana.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use roadstead_tests::process::Process;
use roadstead_tests::{Options, Registry, Run, free_ports, scratch, tools, wait_for_work};
use serde_json::{Value, json};

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../deploy/helm/monitoring")
        .join(name)
}

fn case(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("cases/monitoring")
        .join(name)
}

#[test]
fn each_alert_fires_for_its_cause_and_only_then() {
    Run::new("promtool")
        .args(["test", "rules"])
        .arg(case("alerts_test.yml"))
        .ok();
}

/// The answer of Prometheus' API.
fn asked(port: u16, path: &str) -> Value {
    let url = format!("http://127.0.0.1:{port}/api/v1/{path}");
    let answer = tools::curl(&["--globoff", &url]).answer;
    serde_json::from_slice(&answer.body).unwrap_or_default()
}

#[test]
fn a_healthy_registry_raises_no_alert() {
    let [metrics, port] = free_ports();
    let debug = format!("  debug: {{addr: '127.0.0.1:{metrics}', prometheus: {{enabled: true}}}}");
    let _registry = Registry::roadstead(Options::default().yaml(&debug));
    let home = scratch();
    let configuration = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [shipped("alerts.yml")],
        "scrape_configs": [{
            "job_name": "registry",
            "static_configs": [{"targets": [format!("127.0.0.1:{metrics}")]}],
        }],
    });
    let file = home.path().join("prometheus.yml");
    std::fs::write(&file, configuration.to_string()).expect("a configuration");
    let mut command = Command::new("prometheus");
    command
        .arg(format!("--config.file={}", file.display()))
        .arg(format!(
            "--storage.tsdb.path={}",
            home.path().join("data").display()
        ))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"));
    let mut prometheus = Process::start(command, &home.path().join("log"));
    prometheus.wait_for_log("Prometheus answers", Duration::from_secs(30), |log| {
        log.contains("ready to receive web requests").then_some(())
    });
    wait_for_work("the alerts were evaluated", Duration::from_secs(30), || {
        // Rules are evaluated as often as metrics are read.
        let read = asked(
            port,
            "query?query=count_over_time(roadstead_build_info[1m])",
        );
        let times = read["data"]["result"][0]["value"][1].as_str();
        times.is_some_and(|times| times.parse().is_ok_and(|times: u32| times > 3))
    });
    // Pending ones are listed, too.
    assert_eq!(asked(port, "alerts")["data"]["alerts"], json!([]));
    let rules = asked(port, "rules").to_string();
    assert!(!rules.contains("lastError"), "{rules}");
}

#[test]
fn each_alert_is_tested() {
    let rules = std::fs::read_to_string(shipped("alerts.yml")).expect("the alerts");
    let tests = std::fs::read_to_string(case("alerts_test.yml")).expect("their tests");
    let alerts = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    for alert in alerts {
        assert!(tests.contains(&format!("alertname=\"{alert}\"")), "{alert}");
    }
}

/// Grafana ignores settings that it does not know, and shows a panel without data for a query that is not valid.
#[test]
fn grafana_knows_all_settings_of_the_dashboard_and_its_queries_are_valid() {
    let scratch = scratch();
    let dashboard = shipped("dashboard.json").display().to_string();
    let queries = tools::python(&case("dashboard.py"), &[&dashboard], scratch.path()).json();
    let queries = queries.as_array().expect("a list of queries");
    assert!(queries.len() > 15, "{queries:?}");
    let rules: Vec<Value> = queries
        .iter()
        .map(|query| json!({"record": "panel", "expr": query}))
        .collect();
    let file = scratch.path().join("queries.yml");
    let group = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    std::fs::write(&file, group.to_string()).expect("a file");
    Run::new("promtool")
        .args(["check", "rules", "--lint=none"])
        .arg(&file)
        .ok();
}
