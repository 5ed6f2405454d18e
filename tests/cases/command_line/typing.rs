//! Arguments as people type and paste them either work, or get a message that names the cause.

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, Run, scratch};

const HOST_HINT: &str = "if registry.example.com is the host of this registry, leave it out: app";

fn run(registry: &Registry, words: &[&str]) -> Run {
    command().args(words).arg("--config").arg(registry.config())
}

#[test]
fn a_name_with_its_host_is_explained() {
    let rule = "immutable: [{repositories: [registry.example.com/app], tags: [v*]}]\n";
    let registry = Registry::roadstead(Options::default().yaml(rule));
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());

    for words in [
        &["restore", "registry.example.com/app:v1"][..],
        &["history", "registry.example.com/app"],
        &["check"],
    ] {
        let said = run(&registry, words).output().stderr;
        assert!(said.contains(HOST_HINT), "{words:?}: {said}");
    }
}

#[test]
fn a_new_token_takes_a_list_with_spaces_and_shows_its_expiry_and_a_doubtful_host() {
    let home = scratch();
    let users = home.path().join("htpasswd");
    let adding = command().args(["htpasswd", "-cb"]).arg(&users);
    adding.args(["ann", "secret"]).ok();
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
        users.display()
    );
    let registry = Registry::roadstead(Options::default().yaml(&auth));

    let said = run(&registry, &["token", "create", "ci", "--expires", "6m"])
        .args(["--actions", "pull, push"])
        .args(["--repositories", "team/**, registry.example.com/app"])
        .ok()
        .stderr;

    assert!(said.contains("It expires at 2"), "{said}");
    assert!(said.contains(HOST_HINT), "{said}");
}

#[test]
fn a_list_may_have_windows_line_ends() {
    let registry = Registry::roadstead(Options::default().yaml(super::SETTINGS));
    for tag in ["v1", "v2"] {
        registry
            .repository("team/app")
            .push(tag, &Image::new(1).build());
    }

    let list = ["team/app:v1\r", "\r", "team/app:v2\r"];
    let marked = run(&registry, &["retention", "mark", "--json"]).args(list);

    assert_eq!(marked.ok().json()["marked"], 2);
}

#[test]
fn a_day_in_words_gets_the_forms_of_a_time() {
    let asked = command().args(["history", "app", "--since", "yesterday"]);

    let refused = asked.fails().stderr;

    assert!(refused.contains("such as 1h, or a time"), "{refused}");
}
