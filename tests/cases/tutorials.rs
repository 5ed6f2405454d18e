//! The tutorials and the README's first commands, as they stand in their pages: typed into the shell of a user without root,
//! on a machine without a way out. Each step must print what its page promises.

mod page;
mod terminal;

use roadstead_tests::Machine;

use page::{Step, shows, steps};
use terminal::{Terminal, laptop};

const TUTORIAL: &str = include_str!("../../docs/tutorial.md");
const CLUSTER_TUTORIAL: &str = include_str!("../../docs/tutorial-cluster.md");
const README: &str = include_str!("../../README.md");

/// Fails if the reader has a process of the program, or a file outside the checkout and the clients' own directories.
#[track_caller]
fn assert_clean(machine: &Machine) {
    let left = machine.run(
        "grep --files-with-matches --no-messages --line-regexp roadstead /proc/[0-9]*/comm || true
         find /tmp /home/reader -mindepth 1 -maxdepth 1 -user reader ! -name '.*' ! -name checkout",
    );
    assert_eq!(left.text(), "");
}

#[test]
fn the_first_tutorial_works_twice_with_and_without_docker() {
    let machine = laptop();
    let mut terminal = Terminal::open(&machine, "first");
    for with_docker in [true, false] {
        let mut has_seen_the_web_ui = false;
        for step in steps(TUTORIAL) {
            if step.heading.ends_with("Remove old tags") && !has_seen_the_web_ui {
                look_at_the_web_ui(&mut terminal);
                has_seen_the_web_ui = true;
            }
            if with_docker || step.heading != "The same with docker" {
                terminal.follow(&step);
            }
        }
        assert!(has_seen_the_web_ui);
        assert_clean(&machine);
    }
}

/// Logs in by the form, and follows the links that the tutorial names.
fn look_at_the_web_ui(terminal: &mut Terminal<'_>) {
    let mut visit = |path: &str, form: &str| {
        terminal.run(&format!(
            "curl --silent --show-error --fail --location --cookie cookies --cookie-jar cookies {form} 'https://localhost:5443{path}'"
        ))
    };
    let form = visit("/ui/-/login", "");
    let token = between(&form, r#"name="token" value=""#, "\"");
    let fields =
        format!("--data user=ann --data password=ann-secret --data-urlencode 'token={token}'");
    visit("/ui/-/login", &fields);
    let start = visit("/ui/", "");
    for (link, path, shown) in [
        ("hello", "/ui/team/hello", "localhost:5443/team/hello"),
        ("Tokens", "/ui/-/tokens", "pull and push in all of team/"),
        ("Status", "/ui/-/status", "All is well"),
    ] {
        assert!(TUTORIAL.contains(&format!("**{link}**")), "{link}");
        assert!(start.contains(&format!("href=\"{path}\"")), "{start}");
        let view = visit(path, "");
        assert!(view.contains(link) && view.contains(shown), "{view}");
    }
}

#[test]
fn a_push_survives_the_kill_in_the_cluster_tutorial_of_five_commands() {
    let steps = <[Step; 5]>::try_from(steps(CLUSTER_TUTORIAL)).expect("five steps");
    for step in &steps {
        let is_one = !step.commands.trim_end().contains(['\n', ';', '&', '|']);
        assert!(is_one, "{}", step.commands);
    }
    let [start, push, kill, status, remove] = &steps;
    let machine = laptop();
    let mut first = Terminal::open(&machine, "first");
    let mut second = Terminal::open(&machine, "second");
    // The second round begins with the cluster that lacks a machine, as the page suggests.
    for _round in 0..2 {
        first.follow(start);
        first.begin(push.commands);
        let killed = second.run(kill.commands);
        assert!(
            shows(&killed, "machine 3 is receiving an upload"),
            "{killed}"
        );
        first.see(kill.outputs[0]);
        let pushed = first.finish();
        assert!(!pushed.contains("at byte 0"), "{pushed}");
        let listed = first.run(&format!("{} || true", status.commands.trim_end()));
        assert!(
            listed.contains("serving") && listed.contains("127.0.0.1:5113"),
            "{listed}"
        );
    }
    first.run("docker pull localhost:5100/demo");
    let web_ui = first.run("curl --silent --fail http://localhost:5100/ui/");
    assert!(web_ui.contains("href=\"/ui/demo\""), "{web_ui}");
    first.follow(remove);
    assert_clean(&machine);
    first.follow(start);
    first.follow(remove);
}

#[test]
fn the_local_cluster_names_its_obstacles_and_keeps_a_foreign_directory() {
    let machine = laptop();
    let mut terminal = Terminal::open(&machine, "first");
    let mut refused = |command: &str, reason: &str| {
        let output = terminal.run(&format!("{command} && echo succeeded"));
        let is_refused = output.contains(reason) && !output.contains("succeeded");
        assert!(is_refused, "{command}: {output}");
    };
    refused("deploy/local-cluster push", "local-cluster start");
    refused("deploy/local-cluster busy", "local-cluster start");
    refused("PATH=/usr/bin:/bin deploy/local-cluster start", "PATH");
    machine.write("/home/reader/roadstead-cluster/notes", "mine");
    machine.run("chown --recursive reader: /home/reader");
    refused("deploy/local-cluster start", "move it away");
    refused("deploy/local-cluster remove", "there is no cluster");
    machine.run("rm /home/reader/roadstead-cluster/notes; rmdir /home/reader/roadstead-cluster");
    machine.run("REGISTRY_HTTP_ADDR=127.0.0.1:5112 roadstead > log 2>&1 &");
    machine.until("a port is taken", "roadstead probe http://127.0.0.1:5112/");
    refused("deploy/local-cluster start", "5112 is in use: stop");
    terminal.run("deploy/local-cluster remove");
}

/// A build would take minutes, so `cargo run` starts the tested program. `docker pull alpine` needs the internet.
#[test]
fn the_first_commands_of_the_readme_serve_a_push_and_a_pull() {
    let steps = steps(README);
    let (serve, push) = (&steps[0], &steps[1]);
    let workspace = include_str!("../../Cargo.toml");
    let profile = between(serve.commands, "cargo run --profile ", " ");
    assert!(workspace.contains(&format!("\n[profile.{profile}]\n")));
    assert!(workspace.contains("\ndefault-members = [\"nodes/roadstead\", \"tests/features\"]\n"));
    let machine = laptop();
    machine.add_image("alpine");
    let mut first = Terminal::open(&machine, "first");
    first.run("cargo() { roadstead; }");
    first.begin(serve.commands);
    first.see("…listening on 127.0.0.1:5000…");
    let mut second = Terminal::open(&machine, "second");
    second.run(r#"docker() { [ "$*" = "pull alpine" ] || command docker "$@"; }"#);
    let pushed = second.follow(push);
    assert!(shows(&pushed, "latest: digest: sha256:…"), "{pushed}");
    let web_ui = second.run("test -d data/docker; curl --silent --fail http://localhost:5000/ui/");
    assert!(web_ui.contains("href=\"/ui/alpine\""), "{web_ui}");
}

#[track_caller]
fn between<'t>(text: &'t str, before: &str, after: &str) -> &'t str {
    let found = text.split_once(before);
    let found = found.and_then(|(_, rest)| rest.split_once(after));
    assert!(found.is_some(), "`{before}` is missing: {text}");
    found.unwrap_or_default().0
}
