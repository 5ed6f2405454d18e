//! What all commands have in common: the configuration file, JSON, progress, pipes, completions and manual pages.

mod endpoints;
mod json;
mod typing;

use std::path::Path;
use std::process::{Command, Stdio};

use roadstead_tests::registry::{command, program};
use roadstead_tests::{Image, MockUpstream, Options, Registry, Run, scratch};

/// Garbage goes within seconds, and only `v3` is retained.
const SETTINGS: &str = "gc: {grace: 0s, window: 1s}
retention: {interval: 0, rules: [{repositories: [team/**], tags: [v3], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}
";

#[test]
fn a_file_may_be_named_twice_but_two_files_are_refused() {
    let home = scratch();
    for name in ["a.yml", "b.yml"] {
        let settings = "version: 0.1\nstorage: {inmemory: {}}\n";
        std::fs::write(home.path().join(name), settings).unwrap();
    }
    let run = |line: &str| command().args(line.split(' ')).dir(home.path());
    let checked = run("--config ./a.yml check a.yml --json").ok().json();
    assert_eq!(checked["ok"], true, "{checked}");
    for line in [
        "serve a.yml --config b.yml",
        "token --config a.yml list --config b.yml",
        "export a.yml layout --config b.yml",
    ] {
        let refused = run(line).fails();
        assert_eq!(refused.status.code(), Some(2), "{line}");
        let is_clear = refused.stderr.contains("two configuration files");
        assert!(is_clear, "{line}: {}", refused.stderr);
    }
    let link = home.path().join("registry");
    std::os::unix::fs::symlink(program(), &link).unwrap();
    let collect = Run::new(link).args(["garbage-collect", "--config", "a.yml"]);
    let refused = collect.dir(home.path()).fails().stderr;
    assert!(refused.contains("storage.inmemory"), "{refused}");
}

#[test]
fn a_forgotten_configuration_and_another_directory_are_named() {
    const WARNING: &str = "no configuration file";
    let home = scratch();
    let run = |line: &str| command().args(line.split(' ')).dir(home.path());
    for line in ["usage", "token list", "cluster status"] {
        let said = run(line).fails().stderr;
        assert!(said.contains(WARNING), "{line}: {said}");
    }
    let said = run("check").ok().stderr;
    assert!(said.contains(WARNING), "{said}");
    let said = run("check").env("REGISTRY_HTTP_ADDR", ":8000").ok().stderr;
    assert!(!said.contains(WARNING), "{said}");

    let settings = "version: 0.1
storage: {filesystem: {rootdirectory: data}}
auth: {htpasswd: {realm: test, path: users}}
";
    std::fs::write(home.path().join("a.yml"), settings).unwrap();
    let said = run("token list --config a.yml").fails().stderr;
    let storage = home.path().canonicalize().unwrap().join("data");
    assert!(said.contains(&*storage.to_string_lossy()), "{said}");
}

#[test]
fn words_of_other_programs_get_one_tip() {
    for (line, tip) in [
        ("version", "'roadstead --version'"),
        ("user add ann", "'roadstead htpasswd'"),
        ("-c a.yml", "'--config FILE'"),
        ("check -c a.yml", "'--config FILE'"),
        ("serve.yml", "'--config FILE'"),
        ("verfy", "'verify'"),
    ] {
        let refused = command().args(line.split(' ')).fails();
        let said = &refused.stderr;
        let is_clear = said.contains(tip) && said.matches("tip:").count() == 1;
        assert!(is_clear, "{line}: {said}");
        assert_eq!(refused.status.code(), Some(2), "{line}");
    }
}

#[test]
fn a_reader_that_has_ended_changes_no_exit_status() {
    let registry = Registry::roadstead(Options::default().yaml(SETTINGS));
    let image = Image::new(3301).build();
    registry.repository("team/app").push("v1", &image);
    for line in [
        "--help",
        "completions bash",
        "check",
        "usage --json",
        "verify",
        "retention preview",
        "retention restore",
        "garbage-collect --dry-run",
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let ended = Command::new(program())
            .args(line.split(' '))
            .env_clear()
            .env("REGISTRY_CONFIGURATION_PATH", registry.config())
            .stdin(Stdio::null())
            .stdout(writer)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert_eq!((ended.status.code(), &*said), (Some(0), ""), "{line}");
    }
}

/// Runs a command with standard error on a terminal. Its standard output must be JSON, and its last progress be erased.
#[track_caller]
fn shows(config: &Path, arguments: &str, wanted: &[&str]) {
    let (home, program) = (scratch(), program());
    let line = format!("{} {arguments} --json >out.json", program.display());
    let terminal = Run::new("script").args(["--quiet", "--return", "--command", &line, "log"]);
    let terminal = terminal.env("REGISTRY_CONFIGURATION_PATH", config);
    let shown = String::from_utf8(terminal.dir(home.path()).ok().stdout).expect("text");
    for words in wanted {
        assert!(shown.contains(words), "{arguments}: {shown:?}");
    }
    assert!(shown.ends_with("  \r"), "{arguments}: {shown:?}");
    let printed = std::fs::read(home.path().join("out.json")).expect("the output");
    serde_json::from_slice::<serde_json::Value>(&printed).expect("one document");
}

#[test]
fn a_terminal_shows_progress_with_a_running_and_a_stopped_registry() {
    let (hub, image) = (MockUpstream::start(), Image::new(3302).build());
    hub.push("library/alpine", "3", &Image::new(3303).build());
    let mirrors = format!(
        "{SETTINGS}mirrors: {{hub: {{remoteurl: {:?}}}}}\n",
        hub.url()
    );
    let mut registry = Registry::roadstead(Options::default().yaml(&mirrors));
    let (config, repository) = (&registry.config(), registry.repository("team/app"));
    repository.push("v3", &image);
    repository.push("v1", &Image::new(3304).build());
    let prefetch = "mirror prefetch hub/library/alpine:3";
    shows(config, prefetch, &["1 of 3 blobs", "3 of 3 blobs"]);
    shows(config, "usage", &["counting the repositories"]);
    shows(config, "verify", &["checking"]);
    shows(config, "retention run", &["on the tags"]);
    let lost = Image::new(3305).build();
    repository.push("lost", &lost);
    let digest = lost.root().digest.as_str();
    repository.delete_manifest(digest).expect_status(202);
    shows(
        config,
        "garbage-collect",
        &["s left", "the registry removes"],
    );
    registry.stop();
    shows(config, "garbage-collect", &["marking", "removing"]);
}

#[test]
fn shells_complete_commands_options_and_files() {
    let home = scratch();
    std::fs::write(home.path().join("site.yml"), "").unwrap();
    let run = |shell: &str, lines: &str| {
        let script = command().args(["completions", shell]).ok().stdout;
        std::fs::write(home.path().join("script"), script).unwrap();
        let shell = Run::new(shell).args(["-c", lines]).env("HOME", home.path());
        shell.dir(home.path()).ok().text()
    };
    let lines = r#"source ./script
        offer() {
            COMP_WORDS=(roadstead "$@") COMP_CWORD=$#
            _roadstead roadstead "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
            echo "${COMPREPLY[*]};"
        }
        offer token cr; offer garbage-collect --dr; offer token list --config si; offer serve ''"#;
    // Without an offer, bash completes files by itself.
    assert_eq!(run("bash", lines), "create;\n--dry-run;\nsite.yml;\n;");

    let lines = "source ./script
        for line in 'token cr' 'garbage-collect --dr' 'token list --config si' 'serve si' 'completions z'
            complete -C \"roadstead $line\" | cut -f 1 | head -n 1
        end";
    assert_eq!(
        run("fish", lines),
        "create\n--dry-run\nsite.yml\nsite.yml\nzsh"
    );

    let lines = "autoload compinit; compinit -D -u; source ./script; print $_comps[roadstead]";
    assert_eq!(run("zsh", lines), "_roadstead");
}

#[test]
fn man_shows_the_pages_without_warnings() {
    let home = scratch();
    command().args(["manual", "man1"]).dir(home.path()).ok();
    for (page, words) in [
        ("roadstead", "roadstead-garbage-collect(1)"),
        ("roadstead-token-create", "--expires <LIFETIME>"),
        ("roadstead-verify", "damage was found"),
    ] {
        let man = Run::new("man").args(["--warnings", "--local-file", &format!("man1/{page}.1")]);
        let shown = man.dir(home.path()).ok();
        assert_eq!(shown.stderr, "", "{page}");
        for words in [
            words,
            "EXIT STATUS",
            "REGISTRY_CONFIGURATION_PATH",
            "/usr/share/doc/roadstead/docs",
            "EXAMPLES",
        ] {
            assert!(shown.text().contains(words), "{}", shown.text());
        }
    }
}

#[test]
fn a_token_is_created_from_another_directory_than_that_of_a_registry_on_a_bucket() {
    let store = roadstead_tests::Seaweed::start();
    let home = scratch();
    let login = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}/users'}}}}",
        home.path().display()
    );
    let registry = Registry::roadstead(
        Options::default()
            .storage(store.storage("tokens"))
            .yaml(&login),
    );

    let creation = command().dir(home.path()).args([
        "token",
        "create",
        "ci",
        "--expires=1d",
        "--repositories=app",
        "--actions=pull",
        "--config",
    ]);
    let token = creation.arg(registry.config()).ok().text();
    let answer = roadstead_tests::tools::curl(&[
        "--user",
        &format!("ci:{token}"),
        &format!("{}/v2/", registry.url()),
    ])
    .answer;
    answer.expect_status(200);
}
