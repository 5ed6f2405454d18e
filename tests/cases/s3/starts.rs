//! Starting on a bucket: errors name the setting, and two servers cannot use one prefix.

use std::path::{Path, PathBuf};
use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::seaweed::bucket;
use roadstead_tests::{Options, Output, Registry, Run, Seaweed, registry, scratch, wait_for};
use rustix::process::Signal;

use super::{SOON, serve};

#[test]
fn a_start_reports_wrong_settings_and_locks_the_bucket() {
    let seaweed = Seaweed::start();
    errors_name_the_setting(&seaweed);
    where_sessions_are_kept(&seaweed);
    a_second_server_is_refused(&seaweed);
}

fn start(directory: &Path, storage: &str) -> Process {
    let file = configure(directory, storage);
    let mut command = Command::new(registry::program());
    command.arg("serve").arg(file).current_dir(directory);
    command.env_clear();
    Process::start(command, &directory.join("log"))
}

fn listening(process: &mut Process) -> String {
    process.wait_for_log("the server listens", SOON, |log| {
        log.contains("listening on").then(|| log.to_owned())
    })
}

fn configure(directory: &Path, storage: &str) -> PathBuf {
    let file = directory.join("config.yml");
    let yaml = format!("version: 0.1\nstorage:\n{storage}http: {{addr: '127.0.0.1:0'}}\n");
    std::fs::write(&file, yaml).expect("a configuration");
    file
}

fn run(directory: &Path, command: &str, storage: &str) -> Run {
    let file = configure(directory, storage);
    registry::command().dir(directory).arg(command).arg(file)
}

pub(super) fn refused(storage: &str) -> Output {
    let directory = scratch();
    let refused = run(directory.path(), "serve", storage).fails();
    let output = refused.printed();
    assert!(!output.contains("-secret-of-the-tests"), "{output}");
    refused
}

fn errors_name_the_setting(seaweed: &Seaweed) {
    let right = seaweed.storage("starts");
    let port = format!(":{}", seaweed.addr().port());
    for (what, instead, expected) in [
        (
            bucket(),
            "no-such-bucket",
            &["storage.s3.bucket: ", "no bucket"][..],
        ),
        ("admins-key", "nobodys-key", &["storage.s3.accesskey: "]),
        (
            "a-secret-of-the-tests",
            "wrong",
            &["storage.s3.secretkey: "],
        ),
        (
            port.as_str(),
            ":9",
            &["storage.s3.regionendpoint: ", "cannot be reached"],
        ),
        (
            "regionendpoint: http://",
            "regionendpoint: ",
            &["storage.s3.regionendpoint: ", "write http://"],
        ),
    ] {
        let output = refused(&right.replace(what, instead)).printed();
        for words in expected {
            assert!(output.contains(words), "{instead}: {output}");
        }
    }
    let reader = right
        .replace("admins-key", "readers-key")
        .replace("a-secret-of", "another-secret-of");
    let mut denied = Registry::roadstead(Options::default().storage(reader.clone()));
    denied
        .repository("nothing")
        .manifest("v1")
        .expect_status(404);
    denied.stop();
    assert!(
        denied.log().contains("these credentials"),
        "{}",
        denied.log()
    );
    let read_only = format!("{reader}  maintenance: {{readonly: {{enabled: true}}}}\n");
    let mut reads = Registry::roadstead(Options::default().storage(read_only));
    reads
        .repository("nothing")
        .manifest("v1")
        .expect_status(404);
    reads.stop();
    let directory = scratch();
    let checked = run(directory.path(), "check", &right).ok().text();
    assert!(checked.contains("the configuration is valid"), "{checked}");
    assert!(!checked.contains("-secret-of-the-tests"), "{checked}");
}

fn where_sessions_are_kept(seaweed: &Seaweed) {
    let home = |registry: &Registry| registry.config().parent().expect("a directory").to_owned();
    let unnamed = serve(seaweed, "sessions/unnamed");
    assert!(
        home(&unnamed)
            .join("data/roadstead/sessions.redb")
            .is_file()
    );
    let directory = scratch();
    let named = directory.path().join("kept/here");
    let yaml = format!("metadata: {{dir: {}}}", named.display());
    let options = || Options::default().storage(seaweed.storage("sessions/named"));
    let first = Registry::roadstead(options().yaml(&yaml));
    assert!(home(&first).is_dir() && named.join("sessions.redb").is_file());
    let other = scratch();
    let output = run(other.path(), "serve", &seaweed.storage("sessions/other"))
        .env("REGISTRY_METADATA_DIR", named.as_os_str())
        .fails();
    assert!(
        output.printed().contains("metadata.dir: "),
        "{}",
        output.printed()
    );
    for words in ["another roadstead", "stop that one"] {
        assert!(output.printed().contains(words), "{}", output.printed());
    }
    // A file in place of the directory.
    std::fs::write(directory.path().join("data"), "").expect("a file");
    let mut forgetful = start(directory.path(), &seaweed.storage("sessions/memory"));
    let log = listening(&mut forgetful);
    assert!(log.contains("not survive"), "{log}");
    assert!(log.contains("metadata.dir"), "{log}");
}

fn a_second_server_is_refused(seaweed: &Seaweed) {
    let mut first = serve(seaweed, "one/at/a/time");
    let storage = seaweed.storage("one/at/a/time");
    let output = refused(&storage).printed();
    for words in [
        "storage.s3.rootdirectory: \"one/at/a/time\"",
        bucket(),
        "another roadstead on",
        "stop that one",
    ] {
        assert!(output.contains(words), "{words}: {output}");
    }
    assert!(seaweed.has("one/at/a/time/roadstead/server"));
    first.stop();
    assert!(
        !seaweed.has("one/at/a/time/roadstead/server"),
        "the claim is released"
    );
    // After a long pause the server has lost the bucket to another server, and exits when it resumes.
    let mut second = serve(seaweed, "one/at/a/time");
    // The server answers once its start is complete; if it is paused earlier, it exits with another message.
    second.client().get("/v2/").expect_status(200);
    second.process().signal(Signal::STOP);
    let directory = scratch();
    let mut third = start(directory.path(), &storage);
    let log = listening(&mut third);
    assert!(log.contains("waiting up to"), "{log}");
    second.process().signal(Signal::CONT);
    let ended = wait_for("the paused server exits", SOON, || second.process().ended());
    assert_eq!(ended.code(), Some(1));
    assert!(
        second.log().contains("another roadstead on"),
        "{}",
        second.log()
    );
    // A killed server restarts at once, because it recognizes its own name.
    third.kill();
    let log = listening(&mut start(directory.path(), &storage));
    assert!(!log.contains("waiting up to"), "{log}");
}
