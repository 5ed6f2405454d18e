//! `roadstead check --connect`, and the trial of a push at the start.

mod certificates;
mod cluster;
mod mirrors;
mod permissions;
mod servers;
mod start;
pub(crate) mod storage;
mod verdict;

use std::path::Path;
use std::time::Duration;

use roadstead_tests::{Run, registry, scratch};
use serde_json::Value;

const SOON: Duration = Duration::from_mins(2);

const IN_MEMORY: &str = "storage: inmemory\n";

/// The result of `check --connect --json`.
struct Checked(Value);

/// The command, with enough time for a busy machine.
fn command(config: &Path) -> Run {
    let run = registry::command().args(["check", "--connect", "--timeout", "1m"]);
    run.arg(config).deadline(SOON)
}

impl Checked {
    /// Runs the command, whose exit code must agree with its report.
    #[track_caller]
    fn by(command: Run) -> Self {
        let output = command.arg("--json").output();
        assert!(!output.stdout.is_empty(), "{}", output.printed());
        let report = output.json();
        let code = i32::from(report["ok"] != true);
        assert_eq!(output.status.code(), Some(code), "{report:#}");
        Self(report)
    }

    #[track_caller]
    fn file(config: &Path) -> Self {
        Self::by(command(config))
    }

    /// Checks a configuration with these top-level keys.
    #[track_caller]
    fn yaml(keys: &str) -> Self {
        Self::with(keys, |run| run)
    }

    #[track_caller]
    fn with(keys: &str, prepare: impl FnOnce(Run) -> Run) -> Self {
        let home = scratch();
        let file = home.path().join("config.yml");
        std::fs::write(&file, format!("version: 0.1\n{keys}")).expect("a configuration");
        Self::by(prepare(command(&file).dir(home.path())))
    }

    fn checks(&self) -> impl Iterator<Item = &Value> {
        self.0["checks"].as_array().expect("a list").iter()
    }

    /// A check has this name and status, and these words in its detail or remedy.
    #[track_caller]
    fn has(&self, name: &str, status: &str, words: &str) -> &Self {
        let says = |it: &Value| format!("{} {}", it["detail"], it["remedy"]).contains(words);
        let is_it = |it: &Value| it["name"] == name && it["status"] == status && says(it);
        assert!(
            self.checks().any(is_it),
            "{name}, {status}, {words}: {:#}",
            self.0
        );
        self
    }

    /// Exactly these checks have failed, each with a remedy.
    #[track_caller]
    fn fails(&self, names: &[&str]) -> &Self {
        let failed: Vec<&Value> = self
            .checks()
            .filter(|it| it["status"] == "failed")
            .collect();
        let found: Vec<_> = failed.iter().filter_map(|it| it["name"].as_str()).collect();
        assert_eq!(found, names, "{:#}", self.0);
        assert!(
            failed.iter().all(|it| it["remedy"].is_string()),
            "{:#}",
            self.0
        );
        assert_eq!(self.0["ok"], names.is_empty());
        self
    }

    #[track_caller]
    fn passes(&self) -> &Self {
        self.fails(&[])
    }

    #[track_caller]
    fn hides(&self, secret: &str) -> &Self {
        assert!(!self.0.to_string().contains(secret), "{:#}", self.0);
        self
    }
}

#[test]
fn an_invalid_configuration_is_a_failed_check() {
    let checked = Checked::yaml("storage: {nothing: {}}\n");
    checked
        .fails(&["configuration"])
        .has("configuration", "failed", "nothing");
}

#[test]
fn a_silent_server_fails_its_check_at_the_time_limit_and_only_with_connect() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let (addr, home) = (silent.local_addr().expect("an address"), scratch());
    let file = home.path().join("config.yml");
    let yaml = format!(
        "version: 0.1\nstorage: {{inmemory: {{}}, cache: {{blobdescriptor: redis}}}}\nredis: {{addr: '{addr}'}}\n\
         proxy: {{remoteurl: 'http://{addr}'}}\n"
    );
    std::fs::write(&file, yaml).expect("a configuration");
    let check = || registry::command().arg("check").arg(&file);
    assert_eq!(
        check()
            .ok()
            .text()
            .lines()
            .filter(|it| !it.starts_with("warning"))
            .count(),
        1
    );
    let text = check()
        .args(["--connect", "--timeout", "300ms"])
        .fails()
        .text();
    let failed: Vec<_> = text.lines().filter(|it| it.starts_with("FAILED")).collect();
    assert!(
        failed[0].contains("redis") && failed[1].contains("within 300ms"),
        "{text}"
    );
    assert_eq!(text.matches("remedy: ").count(), 2, "{text}");
    let warnings = text.lines().filter(|it| it.starts_with("warning")).count();
    let summary = format!(
        "0 ok, {warnings} with a warning, 2 failed, 0 skipped; no login, no TLS, deletion off"
    );
    assert!(text.ends_with(&summary), "{text}");
}

#[test]
fn warnings_of_the_configuration_count_in_the_summary() {
    let home = scratch();
    let file = home.path().join("config.yml");
    let yaml = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: '{}'}}}}\n\
         notifications: {{endpoints: [{{name: ci, url: 'not a url'}}]}}\n",
        home.path().display()
    );
    std::fs::write(&file, yaml).expect("a configuration");
    let text = command(&file).ok().text();
    let warnings = text.lines().filter(|it| it.starts_with("warning")).count();
    let counted = format!(" ok, {warnings} with a warning");
    assert!(warnings > 0 && text.contains(&counted), "{text}");
    assert_eq!(Checked::file(&file).0["summary"]["warning"], warnings);
}

#[test]
fn blocked_digests_are_no_rules_for_single_sign_on() {
    let (issuer, digest) = (roadstead_tests::gateway::unused_address(), "ab".repeat(32));
    let checked = Checked::yaml(&format!(
        "{IN_MEMORY}access: {{blocked: [{digest}]}}\n\
         ui: {{oidc: {{issuer: 'https://{issuer}', clientid: a, clientsecret: the-secret}}}}\n"
    ));
    checked.has("configuration", "failed", "access.rules");
}
