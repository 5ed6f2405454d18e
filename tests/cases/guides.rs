//! The commands and settings of the guides, as they stand in their pages, on a machine without a way out.
//!
//! Each page has a script in `guides/`. It prepares what the page takes for granted, follows the page's blocks by name, and
//! looks at their effects; `guides/reader.sh` has its functions. A block that the script neither follows nor lists with a
//! reason fails the case.
//!
//! The pages about a single registry are followed twice: with the Debian package under systemd, and with the manual's
//! Compose file. The scripts in `guides/installations/` have the differences.

mod blocks;
mod settings;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_tests::{Machine, Run, Systemd, registry, scratch, seaweed, tools, wait_for_work};

use crate::packages::deploy;
use blocks::blocks_of;

/// The time for a script under systemd, on an idle machine. It only ends a script that hangs.
const ENDS_WITHIN: Duration = Duration::from_mins(4);

/// The commands of one block, for a case that needs another kind of machine.
#[track_caller]
pub(crate) fn commands(page: &str, name: &str) -> String {
    let block = blocks_of(page).into_iter().find(|it| it.name == name);
    block.expect(name).text
}

/// Runs the script of a page with the program alone, and with these programs from conda-forge.
#[track_caller]
pub(crate) fn follow(page: &str, programs: &[&str], start: impl FnOnce() -> Machine) {
    follow_with("program", page, programs, start);
}

/// `installation` names a script in `guides/installations/`.
#[track_caller]
fn follow_with(installation: &str, page: &str, programs: &[&str], start: impl FnOnce() -> Machine) {
    let programs = paths_of(programs);
    let machine = start();
    let root = machine.path("/");
    prepare(&root, page, &programs);
    fs::copy(registry::program(), root.join("usr/local/bin/roadstead")).expect("the program");

    machine.run(&format!("bash /guide/{page}.sh {installation}"));
    assert_has_seen_all_blocks(&root, page);
}

#[track_caller]
fn follow_with_compose(page: &str, programs: &[&str]) {
    let start = || Machine::with_registry(&["roadstead:latest"]);
    follow_with("compose", page, programs, start);
}

#[track_caller]
fn follow_with_the_package(page: &str, programs: &[&str]) {
    let programs = paths_of(programs);
    let target = scratch();
    let build = deploy("packages/deb", target.path()).arg("--program");
    let package = build.arg(registry::program()).ok().text();

    let machine = Systemd::start();
    let root = machine.path("/");
    prepare(&root, page, &programs);
    fs::copy(package, root.join("guide/roadstead.deb")).expect("the package");

    // The script runs in the background, since it may take longer than a command of this machine is allowed.
    machine.run(&format!(
        "(set +e; HOME=/root bash /guide/{page}.sh package; echo $? >/guide/status) </dev/null &>/guide/output &"
    ));
    let read = |name: &str| fs::read_to_string(root.join("guide").join(name)).unwrap_or_default();
    wait_for_work("the script ended", ENDS_WITHIN, || {
        !read("status").is_empty()
    });
    assert_eq!(read("status"), "0\n", "{}", read("output"));
    assert_has_seen_all_blocks(&root, page);
}

fn paths_of(programs: &[&str]) -> Vec<(String, PathBuf)> {
    let path_of = |name: &str| match name {
        "weed" => seaweed::program(),
        _ => tools::conda(name),
    };
    programs
        .iter()
        .map(|&name| (name.to_owned(), path_of(name)))
        .collect()
}

/// Gives the machine with this root directory the programs, the scripts, and the blocks of the page and of the page on Compose.
fn prepare(root: &Path, page: &str, programs: &[(String, PathBuf)]) {
    for (name, program) in programs {
        fs::copy(program, root.join("usr/local/bin").join(name)).expect(name);
    }

    let guide = root.join("guide");
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    Run::new("cp")
        .arg("--recursive")
        .arg(tests.join("cases/guides"))
        .arg(&guide)
        .ok();
    let alerts = tests.join("../deploy/helm/monitoring/alerts.yml");
    fs::copy(alerts, guide.join("alerts.yml")).expect("the alerts");
    fs::write(guide.join("seen"), "").expect("the list of blocks");

    for (source, directory) in [(page, "blocks"), ("compose", "compose")] {
        let directory = guide.join(directory);
        fs::create_dir(&directory).expect("a directory");
        for block in blocks_of(source) {
            let file = directory.join(format!("{}.{}", block.name, block.language));
            fs::write(file, block.text).expect("a block");
        }
    }
}

#[track_caller]
fn assert_has_seen_all_blocks(root: &Path, page: &str) {
    let seen = fs::read_to_string(root.join("guide/seen")).expect("the list of blocks");
    let names = blocks_of(page).into_iter().map(|block| block.name);
    let new: Vec<_> = names
        .filter(|name| !seen.lines().any(|line| line == name.as_str()))
        .collect();
    assert!(
        new.is_empty(),
        "docs/{page}.md has the blocks {new:?}; follow them in tests/cases/guides/{page}.sh, or list them with `cannot`"
    );
}

/// For each line `case: page, programs;`, a module with a case for each of the two installations.
macro_rules! with_both_installations {
    ($($case:ident: $page:literal, $programs:expr;)*) => {
        $(mod $case {
            #[test]
            fn with_the_package() {
                super::follow_with_the_package($page, &$programs);
            }

            #[test]
            fn with_compose() {
                super::follow_with_compose($page, &$programs);
            }
        })*
    };
}

with_both_installations! {
    images_are_deleted_and_restored: "undo", ["crane"];
    disk_space_is_freed: "free-space", ["crane"];
    tokens_are_created_renewed_and_revoked: "tokens", ["crane"];
    users_and_access_rules_apply: "authentication", ["crane"];
    retention_keeps_what_its_rules_say: "retention", ["crane"];
    immutable_tags_and_quotas_apply: "quotas", ["crane"];
    images_cross_an_air_gap: "air-gap", ["crane", "oras"];
    a_mirror_is_set_up_and_managed: "mirroring", ["crane"];
    a_backup_is_restored_and_verified: "backup", ["crane", "weed"];
    a_webhook_gets_the_event_of_a_push: "notifications", ["crane"];
    a_registry_is_checked_and_an_image_blocked: "security", ["crane"];
    images_pass_caddy_traefik_and_apache: "balancers", ["crane", "caddy", "traefik"];
    certificates_come_from_files: "tls", ["crane"];
    a_registry_is_configured_and_run: "running", ["crane"];
    a_registry_is_monitored: "monitoring", ["crane"];
    a_second_site_copies_and_decides: "replication", ["crane"];
}

#[test]
fn each_client_pushes_and_pulls() {
    let programs = [
        "crane",
        "cosign",
        "oras",
        "helm",
        "kubectl",
        "etcd",
        "kube-apiserver",
    ];
    follow("clients", &programs, || {
        let machine = Machine::start();
        machine.add_image("app");
        machine
    });
}

#[test]
fn a_team_joins_and_leaves_three_running_machines() {
    follow("teams", &["crane"], Machine::start);
}

#[test]
fn the_api_answers_curl() {
    follow("api", &["crane"], Machine::start);
}

#[test]
fn a_cluster_is_changed_and_recovered() {
    follow("cluster-operation", &["crane"], Machine::start);
}

#[test]
fn a_registry_switches_over_and_back() {
    follow("migrating", &["crane", "oras"], || {
        Machine::with_registry(&["roadstead:latest"])
    });
}

#[test]
fn the_chart_is_installed_and_changed() {
    let programs = ["helm", "kubectl", "etcd", "kube-apiserver"];
    follow("kubernetes", &programs, || {
        let machine = Machine::start();
        let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
        Run::new("cp")
            .args(["--recursive", deploy])
            .arg(machine.path("/srv"))
            .ok();
        machine.write(
            "/srv/custom_resources.yml",
            include_str!("kubernetes/custom_resources.yml"),
        );
        machine
    });
}
