//! Access tokens end with their owner, also if the name comes back.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{scratch, wait_until};

use super::access_tokens::{created, status, token};
use super::{COST, Guarded, guarded};
use crate::cluster::nodes::{Cluster, DEADLINE};

fn line(user: &str) -> String {
    format!("{user}:{}\n", bcrypt::hash("secret", COST).expect("a hash"))
}

fn write(file: &Path, lines: &[&str]) {
    std::fs::write(file, lines.concat()).expect("a file");
}

fn login(url: &str, secret: &str) -> u16 {
    status(url, secret, "GET", "/v2/")
}

/// A registry with the tokens of ann and dan.
fn two_owners() -> (Guarded, [String; 2]) {
    let guarded = guarded(&["ann", "dan"], "");
    let secrets =
        ["ann", "dan"].map(|user| created(&guarded.registry, &["laptop", "--owner", user]));
    (guarded, secrets)
}

fn logins(guarded: &Guarded, secrets: &[String; 2]) -> [u16; 2] {
    secrets
        .each_ref()
        .map(|secret| login(&guarded.registry.url(), secret))
}

fn state_of_dans(guarded: &Guarded) -> serde_json::Value {
    let listed = token(
        &guarded.registry.config(),
        &["list", "--json", "--owner", "dan"],
    );
    listed.ok().json()[0]["state"].clone()
}

#[test]
fn a_token_stays_ended_when_the_name_of_its_owner_comes_back() {
    for restarts in [false, true] {
        let (mut guarded, secrets) = two_owners();
        let (file, ann) = (guarded.home.path().join("htpasswd"), line("ann"));
        write(&file, &[&ann]);
        if restarts {
            guarded.registry.restart();
        }
        assert_eq!(
            logins(&guarded, &secrets),
            [200, 401],
            "a new password, and a removal"
        );
        if restarts {
            guarded.registry.stop();
        }
        let while_removed = state_of_dans(&guarded);
        write(&file, &[&ann, &line("dan")]);
        if restarts {
            guarded.registry.restart();
        }
        assert_eq!(
            logins(&guarded, &secrets),
            [200, 401],
            "another dan; restarts: {restarts}"
        );
        assert_eq!(while_removed, "owner-removed");
        wait_until("the token is revoked", DEADLINE, || {
            state_of_dans(&guarded) == "revoked"
        });
        let own = created(&guarded.registry, &["laptop", "--owner", "dan"]);
        assert_eq!(login(&guarded.registry.url(), &own), 200);
    }
}

#[test]
fn a_removal_by_the_htpasswd_command_counts_although_no_registry_saw_it() {
    let (mut guarded, secrets) = two_owners();
    guarded.registry.stop();
    let htpasswd = |args: &[&str]| {
        command()
            .dir(guarded.home.path())
            .arg("htpasswd")
            .args(args)
            .ok()
    };
    htpasswd(&["-Bb", "htpasswd", "ann", "another"]);
    htpasswd(&["-D", "htpasswd", "dan"]);
    htpasswd(&["-Bb", "htpasswd", "dan", "another"]);
    let while_stopped = state_of_dans(&guarded);
    guarded.registry.restart();
    assert_eq!(logins(&guarded, &secrets), [200, 401]);
    assert_eq!(while_stopped, "owner-removed");
    let own = created(&guarded.registry, &["desk", "--owner", "dan"]);
    assert_eq!(login(&guarded.registry.url(), &own), 200);
}

#[test]
fn a_file_that_is_created_anew_records_the_removal_of_its_other_users() {
    let (mut guarded, secrets) = two_owners();
    guarded.registry.stop();
    for (options, user) in [("-cBb", "ann"), ("-cBb", "ann"), ("-Bb", "dan")] {
        let htpasswd = command().dir(guarded.home.path()).arg("htpasswd");
        htpasswd.args([options, "htpasswd", user, "another"]).ok();
    }

    guarded.registry.restart();
    assert_eq!(logins(&guarded, &secrets), [200, 401]);
}

#[test]
fn a_file_that_was_incomplete_for_a_time_ends_no_token() {
    let (mut guarded, secrets) = two_owners();
    let (file, [ann, dan]) = (
        guarded.home.path().join("htpasswd"),
        ["ann", "dan"].map(line),
    );
    let unsupported = "dan:$apr1$a$b\n";
    for (before, after) in [
        (String::new(), [ann.as_str(), &dan].concat()),
        (ann.clone(), [ann.as_str(), &dan].concat()),
        (
            [ann.as_str(), unsupported].concat(),
            line("ann") + &line("dan"),
        ),
    ] {
        write(&file, &[&before]);
        assert_eq!(
            login(&guarded.registry.url(), &secrets[1]),
            401,
            "{before:?}"
        );
        write(&file, &[&after]);
        assert_eq!(logins(&guarded, &secrets), [200, 200], "after {before:?}");
        guarded.registry.restart();
    }
    assert_eq!(logins(&guarded, &secrets), [200, 200]);
}

#[test]
fn a_file_that_is_built_anew_ends_no_token() {
    let guarded = guarded(&["ann", "bob", "dan"], "");
    let (file, url) = (guarded.home.path().join("htpasswd"), guarded.registry.url());
    let secret = created(&guarded.registry, &["laptop", "--owner", "dan"]);
    let mut lines = String::new();
    for (user, expected) in [("ann", 401), ("bob", 401), ("dan", 200)] {
        lines += &line(user);
        write(&file, &[&lines]);
        assert_eq!(login(&url, &secret), expected, "with the line of {user}");
    }
}

#[test]
fn a_node_with_an_outdated_file_ends_no_token() {
    let (home, mut cluster) = (scratch(), Cluster::start(0));
    let files = ["current", "outdated"].map(|name| home.path().join(name));
    let keys = files.each_ref().map(|file| {
        format!(
            "http:\n  addr: 127.0.0.1:0\nauth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
            file.display()
        )
    });
    let ann = line("ann");
    write(&files[0], &[&ann, &line("dan")]);
    write(&files[1], &[&ann]);
    cluster.add_with(&keys[0], None);
    let create = ["create", "laptop", "--owner", "dan", "--expires", "1d"];
    let secret = token(&cluster.node_with(&keys[0], None), &create)
        .ok()
        .text();
    cluster.add_with(&keys[1], None);
    let logins = || [0, 1].map(|n| login(&cluster.node(n).url(), &secret));
    assert_eq!(logins(), [200, 401]);

    let dan = line("dan");
    write(&files[0], &[&ann, &dan]);
    assert_eq!(logins(), [200, 401], "after a new password");
    write(&files[1], &[&ann, &dan]);
    wait_until("both nodes accept the token", DEADLINE, || {
        logins() == [200, 200]
    });
}

#[test]
fn a_read_only_registry_names_the_revocations_that_it_cannot_store() {
    let (mut guarded, secrets) = two_owners();
    let log = guarded.registry.log();
    assert!(!log.contains("could not answer"), "{log}");
    let config = guarded.registry.config();
    let settings = std::fs::read_to_string(&config).expect("the configuration");
    let read_only = "storage:\n  maintenance: {readonly: {enabled: true}}\n";
    std::fs::write(&config, settings.replacen("storage:\n", read_only, 1)).expect("a file");
    guarded.registry.restart();
    let (file, ann) = (guarded.home.path().join("htpasswd"), line("ann"));
    write(&file, &[&ann]);
    assert_eq!(logins(&guarded, &secrets), [200, 401]);
    write(&file, &[&ann, &line("dan")]);
    wait_until("the log names the remedy", DEADLINE, || {
        guarded
            .registry
            .log()
            .contains("run `roadstead token revoke`")
    });
    token(&config, &["revoke", "laptop", "--owner", "dan"]).ok();
    guarded.registry.stop();
    std::fs::write(&config, settings).expect("a file");
    guarded.registry.restart();
    assert_eq!(logins(&guarded, &secrets), [200, 401]);
}
