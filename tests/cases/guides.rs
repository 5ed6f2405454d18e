//! The commands and settings of the guides, as they stand in their pages, on a machine without a way out.
//!
//! Each page has a script in `guides/`. It prepares what the page takes for granted, follows the page's blocks by name, and
//! looks at their effects; `guides/reader.sh` has its functions. A block that the script neither follows nor lists with a
//! reason fails the case.

mod blocks;
mod settings;

use std::fs;
use std::path::Path;

use roadstead_tests::{Machine, Run, registry, seaweed, tools};

use blocks::blocks_of;

/// The commands of one block, for a case that needs another kind of machine.
#[track_caller]
pub(crate) fn commands(page: &str, name: &str) -> String {
    let block = blocks_of(page).into_iter().find(|it| it.name == name);
    block.expect(name).text
}

/// Runs the script of a page, with these programs from conda-forge.
#[track_caller]
pub(crate) fn follow(page: &str, programs: &[&str], start: impl FnOnce() -> Machine) {
    let programs: Vec<_> = programs.iter().map(|name| tools::conda(name)).collect();
    let machine = start();
    let install = |file: &Path, path: &str| {
        fs::copy(file, machine.path(path)).expect(path);
    };
    install(&registry::program(), "/usr/local/bin/roadstead");
    for program in &programs {
        let name = program.file_name().expect("a program").display();
        install(program, &format!("/usr/local/bin/{name}"));
    }
    machine.write("/guide/seen", "");
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("cases/guides");
    for name in [
        "reader.sh",
        "typist.py",
        "service.py",
        &format!("{page}.sh"),
    ] {
        install(&scripts.join(name), &format!("/guide/{name}"));
    }
    let blocks = blocks_of(page);
    for block in &blocks {
        let path = format!("/guide/blocks/{}.{}", block.name, block.language);
        machine.write(&path, &block.text);
    }
    machine.run(&format!("bash /guide/{page}.sh"));
    let seen = fs::read_to_string(machine.path("/guide/seen")).expect("the list of blocks");
    let names = blocks.iter().map(|block| block.name.as_str());
    let new: Vec<_> = names
        .filter(|name| !seen.lines().any(|line| line == *name))
        .collect();
    assert!(
        new.is_empty(),
        "docs/{page}.md has the blocks {new:?}; follow them in tests/cases/guides/{page}.sh, or list them with `cannot`"
    );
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
fn images_are_deleted_and_restored() {
    follow("undo", &["crane"], Machine::start);
}

#[test]
fn disk_space_is_freed() {
    follow("free-space", &["crane"], Machine::start);
}

#[test]
fn tokens_are_created_renewed_and_revoked() {
    follow("tokens", &["crane"], Machine::start);
}

#[test]
fn users_and_access_rules_apply() {
    follow("authentication", &["crane"], Machine::start);
}

#[test]
fn a_team_joins_and_leaves_three_running_machines() {
    follow("teams", &["crane"], Machine::start);
}

#[test]
fn retention_keeps_what_its_rules_say() {
    follow("retention", &["crane"], Machine::start);
}

#[test]
fn immutable_tags_and_quotas_apply() {
    follow("quotas", &["crane"], Machine::start);
}

#[test]
fn images_cross_an_air_gap() {
    follow("air-gap", &["crane", "oras"], Machine::start);
}

#[test]
fn a_mirror_is_set_up_and_managed() {
    follow("mirroring", &["crane"], Machine::start);
}

#[test]
fn a_backup_is_restored_and_verified() {
    follow("backup", &["crane"], || {
        let machine = Machine::start();
        fs::copy(seaweed::program(), machine.path("/usr/local/bin/weed")).expect("SeaweedFS");
        machine
    });
}

#[test]
fn a_webhook_gets_the_event_of_a_push() {
    follow("notifications", &["crane"], Machine::start);
}

#[test]
fn a_registry_is_checked_and_an_image_blocked() {
    follow("security", &["crane"], Machine::start);
}

#[test]
fn images_pass_caddy_traefik_and_apache() {
    follow("balancers", &["crane", "caddy", "traefik"], Machine::start);
}

#[test]
fn certificates_come_from_files() {
    follow("tls", &["crane"], Machine::start);
}

#[test]
fn a_registry_is_configured_and_run() {
    follow("running", &["crane"], Machine::start);
}

#[test]
fn a_registry_is_monitored() {
    follow("monitoring", &["crane"], || {
        let machine = Machine::start();
        let alerts = include_str!("../../deploy/helm/monitoring/alerts.yml");
        machine.write("/guide/alerts.yml", alerts);
        machine
    });
}

#[test]
fn the_api_answers_curl() {
    follow("api", &["crane"], Machine::start);
}

#[test]
fn a_second_site_copies_and_decides() {
    follow("replication", &["crane"], Machine::start);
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
