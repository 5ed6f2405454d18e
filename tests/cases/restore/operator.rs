//! The operator at the command line: their name in the history, their Ctrl-C, and the cost of many tags.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roadstead_tests::fault_proxy::ProxyFault;
use roadstead_tests::image::layout;
use roadstead_tests::process::Process;
use roadstead_tests::registry::{command, program};
use roadstead_tests::wait::{wait_for, wait_until};
use roadstead_tests::{Client, FaultProxy, Options, Registry, Seaweed, scratch, seaweed};
use rustix::process::Signal;
use serde_json::json;

use super::{DEADLINE, Receiver, UNDO, digest, image, succeeds};

const RULES: &str =
    "retention: {interval: 0, rules: [{repositories: [app], tags: ['*'], keep: {newest: 1}}]}\n";
const RESTORE_ALL: &str = "restore app --since 1h";
const TAGS: &str = "docker/registry/v2/repositories/app/_manifests/tags";
const IN_DIRECTORY: usize = 10_000;
const IN_BUCKET: usize = 100;

fn start(registry: &Registry, words: &str) -> Process {
    let (mut command, log) = (Command::new("env"), registry.config().with_extension("out"));
    // A shell's background jobs ignore SIGINT, and so would their children.
    command.arg("--default-signal=INT").arg(program());
    command.current_dir(log.parent().expect("a directory"));
    command.args(words.split(' ')).env("DOCKER_CONFIG", ".");
    if !words.contains("--server") {
        command.arg("--config").arg(registry.config());
    }
    Process::start(command, &log)
}

fn listed(command: &Process) -> usize {
    command
        .log()
        .lines()
        .filter(|it| it.starts_with("app:"))
        .count()
}

fn interrupt_midway(registry: &Registry, words: &str) -> Process {
    let mut command = start(registry, words);
    wait_until("a tag is listed", DEADLINE, || {
        assert_eq!(command.ended(), None);
        listed(&command) > 0
    });
    command.signal(Signal::INT);
    command
}

/// Returns the number of tags that the command has listed.
#[track_caller]
fn stopped(mut command: Process) -> usize {
    let status = wait_for("the command ends", DEADLINE, || command.ended());
    let log = command.log();
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()), "{log}");
    assert!(log.contains("listed tags"), "{log}");
    listed(&command)
}

fn in_directory() -> Registry {
    let registry = Registry::roadstead(Options::default().yaml(RULES));
    registry.repository("app").push("v0", &image(1));
    let link = digest(&image(1));
    for tag in 1..IN_DIRECTORY {
        let current = registry.root().join(format!("{TAGS}/v{tag}/current"));
        std::fs::create_dir_all(&current).expect("a directory");
        std::fs::write(current.join("link"), &link).expect("a link");
    }
    registry
}

fn stored_tags(registry: &Registry) -> usize {
    let tags = registry.root().join(TAGS).read_dir().expect("a directory");
    tags.flatten()
        .filter(|it| {
            it.path()
                .join("current/link")
                .try_exists()
                .expect("an answer")
        })
        .count()
}

fn delete_image(registry: &Registry) {
    let app = Client::with_timeout(&registry.url(), DEADLINE).repository("app");
    app.delete_manifest(&digest(&image(1))).expect_status(202);
}

fn deleted_in_bucket(seaweed: &Seaweed, options: Options) -> (FaultProxy, Registry) {
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "operator");
    let registry = Registry::roadstead(options.storage(storage).yaml(UNDO));
    let (app, content) = (registry.repository("app"), image(1));
    app.push("v0", &content);
    for tag in 1..IN_BUCKET {
        let tagged = app.push_manifest(&format!("v{tag}"), content.root());
        tagged.expect_status(201);
    }
    delete_image(&registry);
    let _earlier = proxy.seen();
    (proxy, registry)
}

#[test]
fn ctrl_c_stops_a_restoration_with_a_running_or_stopped_registry() {
    let mut registry = in_directory();
    delete_image(&registry);
    let first = stopped(interrupt_midway(&registry, RESTORE_ALL));
    registry.stop();
    assert_eq!(stored_tags(&registry), first);
    let steps = registry.log().matches("with many tags").count();
    assert_eq!(steps, IN_DIRECTORY / 1000);
    let both = first + stopped(interrupt_midway(&registry, RESTORE_ALL));
    assert_eq!(stored_tags(&registry), both);
    assert!(both < IN_DIRECTORY);
    let history = succeeds(&registry.config(), "history app --limit 0");
    let changes = history["changes"].as_array().unwrap().iter();
    let restored = changes.filter(|it| it["cause"] == "restore" && it["tag"].is_string());
    assert_eq!(restored.count(), both);
}

#[test]
fn ctrl_c_stops_a_run_of_retention_whose_removals_can_be_undone() {
    let registry = in_directory();
    registry.repository("app").push("newest", &image(2));
    let removed = stopped(interrupt_midway(&registry, "retention run"));
    assert!(removed < IN_DIRECTORY);
    assert_eq!(stored_tags(&registry), IN_DIRECTORY + 1 - removed);
    succeeds(&registry.config(), "retention restore app");
    assert_eq!(stored_tags(&registry), IN_DIRECTORY + 1);
}

#[test]
fn ctrl_c_stops_a_remote_restoration() {
    let mut open = in_directory();
    delete_image(&open);
    open.stop();
    let users = open.config().with_file_name("users");
    let hash = bcrypt::hash("secret", 4).unwrap();
    std::fs::write(&users, format!("ann:{hash}\n")).unwrap();
    let auth = json!({"htpasswd": {"realm": "r", "path": users}});
    let options = Options::default().root(open.root());
    let registry = Registry::roadstead(options.yaml(&format!("auth: {auth}\n")));
    let login = json!({"auth": BASE64_STANDARD.encode("ann:secret")});
    let logins = json!({"auths": {registry.addr().to_string(): login}});
    std::fs::write(
        registry.config().with_file_name("config.json"),
        logins.to_string(),
    )
    .unwrap();
    let words = format!("--server {} {RESTORE_ALL}", registry.url());
    let mut command = interrupt_midway(&registry, &words);
    let status = wait_for("the command ends", DEADLINE, || command.ended());
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()));
    assert!(command.log().contains("more changes than are listed"));

    let has_stopped = || registry.log().contains("command was interrupted");
    wait_until("the registry logs the stop", DEADLINE, has_stopped);
    assert!(stored_tags(&registry) < IN_DIRECTORY);
}

#[test]
fn ctrl_c_stops_a_restoration_in_a_bucket_and_a_repetition_finishes_it() {
    let (seaweed, state) = (Seaweed::start(), scratch());
    let keys = format!("metadata: {}\n", json!({"dir": state.path()}));
    let (proxy, mut registry) = deleted_in_bucket(&seaweed, Options::default().yaml(&keys));
    let app = registry.repository("app");
    let wait_for_put = |text: &str| {
        let is_it = |it: &String| it.starts_with("PUT") && it.contains(text);
        wait_until(text, DEADLINE, || proxy.seen().iter().any(is_it));
    };

    // Without a socket, the commands take the mailbox.
    for file in state.path().read_dir().unwrap().flatten() {
        if file.path().extension().is_some_and(|it| it == "sock") {
            std::fs::remove_file(file.path()).unwrap();
        }
    }

    // Before the registry has taken the command.
    registry.process().signal(Signal::STOP);
    let mut command = start(&registry, RESTORE_ALL);
    wait_for_put("/command-");
    command.signal(Signal::INT);
    wait_for_put("/0-stop");
    proxy.set(ProxyFault::Late(Duration::from_millis(100)));
    registry.process().signal(Signal::CONT);
    assert_eq!(stopped(command), 0);

    let mut command = start(&registry, RESTORE_ALL);
    wait_for_put("/current/link");
    command.signal(Signal::INT);
    let restored = stopped(command);
    proxy.set(ProxyFault::None);
    assert_eq!(app.tags().len(), restored);
    assert!(restored < IN_BUCKET);
    succeeds(&registry.config(), RESTORE_ALL);
    assert_eq!(app.tags().len(), IN_BUCKET);
}

#[test]
fn usage_reads_a_deleted_image_once_for_all_its_tags() {
    let seaweed = Seaweed::start();
    let (proxy, registry) = deleted_in_bucket(&seaweed, Options::default());
    succeeds(&registry.config(), "usage");
    let data = format!("{}/data", image(1).root().digest.hex());
    let asked = proxy.seen().iter().filter(|it| it.contains(&data)).count();
    assert!((1..10).contains(&asked), "{asked} requests");
}

#[test]
fn tags_of_one_repository_are_restored_side_by_side() {
    let seaweed = Seaweed::start();
    let (proxy, registry) = deleted_in_bucket(&seaweed, Options::default());
    proxy.set(ProxyFault::Late(Duration::from_millis(30)));
    succeeds(&registry.config(), RESTORE_ALL);
    // Each tag is read back before its turn ends, so two writes in a row overlap.
    let mut seen = proxy.seen();
    seen.retain(|it| it.contains("/current/link"));
    let are_writes = |pair: &[String]| pair.iter().all(|it| it.starts_with("PUT"));
    assert!(seen.windows(2).any(are_writes), "no writes overlap");
}

#[test]
fn history_webhooks_and_log_name_the_account_of_a_local_command() {
    let (receiver, from) = (Receiver::start(), scratch());
    let options = Options::default().yaml(RULES);
    let mut registry = Registry::roadstead(options.yaml(&receiver.endpoint_settings()));
    let (config, system) = (&registry.config(), rustix::system::uname());
    let name = |account: &str| format!("local:{account}@{}", system.nodename().to_string_lossy());
    let run_as = |variable: &str, account: &str, words: &str, cause: &str| {
        let run = command().env("LOGNAME", "roadstead").env(variable, account);
        run.args(words.split(' ')).arg("--config").arg(config).ok();
        let last = &succeeds(config, "history app")["changes"][0];
        assert_eq!([&last["cause"], &last["user"]], [cause, &name(account)]);
    };
    layout::write(from.path(), "v1", &image(1));
    let import = format!("import {} --to app", from.path().display());
    run_as("USER", "ann", &import, "import");
    assert_eq!(receiver.next()["actor"]["name"], name("ann"));
    registry.repository("app").push("v2", &image(2));
    assert!(receiver.next()["actor"]["name"].is_null());
    run_as("SUDO_USER", "bob", "retention run", "retention");
    run_as("USER", "eve", "restore app:v1", "restore");
    registry.repository("app").push("v2", &image(3));
    registry.stop();
    let log = registry.log();
    let line = log.lines().find(|it| it.contains("image restored"));
    assert!(line.unwrap().contains(&name("eve")), "{log}");
    run_as("USER", "joe", "restore app:v2", "restore");
}
