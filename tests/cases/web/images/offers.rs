//! The commands that pages offer, run with their real clients, and the way from a deleted image to its history.

use std::path::Path;

use roadstead_tests::{Options, Registry, Run, tools};
use serde_json::json;

use super::{attach, blob, image, page, push, rows};
use crate::web::{Visitor, assert_in_order};

fn run_in(directory: &Path, command: &str) {
    let (client, arguments) = command.split_once(' ').expect("arguments");
    let run = Run::new(tools::conda(client)).args(arguments.split(' '));
    run.env("HOME", directory).dir(directory).ok();
}

/// The commands at the top of a page.
fn offered(registry: &Registry, path: &str) -> Vec<String> {
    let text = page(registry, path).text();
    let (_, rest) = text.split_once("Commands to pull").expect("commands");
    let (list, _) = rest.split_once("</dl>").expect("their end");
    let commands = list.split("<code>").skip(1);
    commands
        .filter_map(|rest| Some(rest.split_once("</code>")?.0.to_owned()))
        .collect()
}

#[test]
fn a_library_chart_is_offered_for_a_pull_and_not_for_an_installation() {
    let registry = Registry::roadstead(Options::default());
    let home = roadstead_tests::scratch();
    let chart = home.path().join("source");
    std::fs::create_dir(&chart).expect("a directory");
    let description = "{apiVersion: v2, name: common, version: 1.0.0, type: library}";
    std::fs::write(chart.join("Chart.yaml"), description).expect("a file");

    let packed = "packed/common-1.0.0.tgz";
    let charts = format!("oci://{}/charts", registry.addr());
    run_in(home.path(), "helm package source --destination packed");
    run_in(
        home.path(),
        &format!("helm push {packed} {charts} --plain-http"),
    );

    let pull = format!("helm pull {charts}/common --version 1.0.0 --plain-http");
    for path in ["/ui/charts/common", "/ui/charts/common:1.0.0"] {
        assert_eq!(offered(&registry, path), [pull.as_str()], "{path}");
    }
    run_in(home.path(), &pull);
    assert!(home.path().join("common-1.0.0.tgz").is_file());
}

#[test]
fn the_command_of_an_artifact_writes_its_content_with_or_without_a_file_name() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let subject = image(1);
    repository.push("v1", &subject);
    let nameless = attach(&repository, subject.root(), "a/attestation", "wanted text");

    let mut file = blob(&repository, "text/plain", "wanted text");
    file["annotations"] = json!({"org.opencontainers.image.title": "notes.txt"});
    let fields = json!({"artifactType": "a/notes", "layers": [file]});
    let named = push(&repository, "", fields);

    for artifact in [nameless, named] {
        let home = roadstead_tests::scratch();
        let commands = offered(&registry, &format!("/ui/a@{}", artifact.digest));
        run_in(home.path(), &commands[0]);
        let search = Run::new("grep").args(["--recursive", "wanted text"]);
        search.arg(home.path()).ok();
    }
}

#[test]
fn the_highest_build_number_is_offered_whatever_its_digits() {
    let registry = Registry::roadstead(Options::default());
    for number in [100, 101, 98, 99] {
        let repository = registry.repository("a");
        repository.push(&number.to_string(), &image(number));
    }

    let by_version = page(&registry, "/ui/a?order=version");
    assert_eq!(rows(&by_version), ["101", "100", "99", "98"]);
    assert_in_order(&by_version, &["/a:101</code>"]);
}

#[test]
fn the_reference_of_a_deleted_image_leads_to_its_history() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let deleted = image(1);
    repository.push("v1", &deleted);
    repository.push("v2", &image(2));
    let visitor = Visitor::anonymous(registry.client());
    visitor.click_through("/ui/a:v1", &["Delete the image", "Delete 1 image"]);

    for reference in ["a:v1".to_owned(), format!("a@{}", deleted.root().digest)] {
        let found = visitor.get(&format!("/ui/?q={reference}"));
        let shown = visitor.get(found.expect_status(303).location());
        let said = format!("{reference} was deleted");
        assert_in_order(&shown.expect_status(404), &[&said, "?show=history"]);
    }
    assert_in_order(&visitor.get("/ui/a:v3"), &["Not found"]);
}
