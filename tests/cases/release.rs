//! `deploy/release`, the versions of packages, and the workflow that runs it.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::{Run, registry, scratch, tools};

use crate::packages::deploy;
use crate::version::shell;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Packing strips and compresses a debug build several times.
const PACKED_WITHIN: Duration = Duration::from_mins(5);

/// The files that all packages have, below their prefix.
const SHARED: [&str; 7] = [
    "bin/roadstead",
    "share/man/man1/roadstead.1",
    "share/man/man1/roadstead-token-create.1",
    "share/bash-completion/completions/roadstead",
    "/_roadstead",
    "share/fish/vendor_completions.d/roadstead.fish",
    "share/doc/roadstead/licenses",
];

#[test]
fn the_packing_steps_make_all_files_with_one_program() {
    let syft = tools::conda("syft");
    let target = scratch();
    let test_tools = syft.ancestors().nth(3).expect("the directory of tools");
    std::os::unix::fs::symlink(test_tools, target.path().join("test-tools")).expect("a link");
    let made = deploy("release", target.path())
        .args(["--trial", "--image", "registry.example.com/a/roadstead"])
        .arg("--program")
        .arg(registry::program())
        .args(["package", "test-files"]);
    let image = format!("image: registry.example.com/a/roadstead:{VERSION}");
    assert!(made.deadline(PACKED_WITHIN).ok().text().contains(&image));

    let files = target.path().join("release-files");
    let list = |script: &str| shell(&files, script).ok().text();
    let (machine, architecture) = (list("uname -m"), list("dpkg --print-architecture"));
    let expected = [
        format!("roadstead-{VERSION}-image.tar"),
        format!("roadstead-{VERSION}-linux-{machine}.tar.gz"),
        format!("roadstead-{VERSION}.cdx.json"),
        format!("roadstead-{VERSION}.tgz"),
        format!("roadstead_{VERSION}_{architecture}.deb"),
    ];
    let expected = expected.join("\n");
    assert_eq!(list("ls"), format!("SHA256SUMS\n{expected}"));
    assert_eq!(list("cut -c 67- SHA256SUMS | sort"), expected);

    let layer = "tar -xOf *-image.tar manifest.json | grep -o '[^\"]*\"]}' | tr -d '\"]}'";
    let in_image = format!("tar -xOf *-image.tar \"$({layer})\" | tar -tz");
    for script in ["tar -tf *.tar.gz", "dpkg-deb --contents *.deb", &in_image] {
        let content = list(script);
        for file in SHARED {
            assert!(content.contains(file), "{script} lacks {file}:\n{content}");
        }
    }
    for script in ["tar -tf *.tar.gz", "dpkg-deb --contents *.deb"] {
        assert!(list(script).contains("docs/html/index.html"), "{script}");
    }
    let sbom = list("cat *.cdx.json");
    assert!(sbom.contains("pkg:cargo/rustls@"), "{sbom}");
    assert!(!sbom.contains("pkg:cargo/proptest@"), "only tests have it");
}

/// Makes a repository with the scripts, and a program that has the version of its commit.
fn repository_in(dir: &Path) {
    let script = r#"
        cp -r "$ROOT/deploy" "$ROOT/.gitignore" .
        printf '[workspace.package]\nversion = "1.0.0"\n' >Cargo.toml
        printf 'version: 1.0.0\nappVersion: 1.0.0\n' >deploy/helm/Chart.yaml
        printf '#!/bin/sh\necho "roadstead 1.0.0+$(git rev-parse --short=7 HEAD)"\n' >program
        chmod +x program
        git init --quiet; git add .; git commit --quiet --message first"#;
    shell(dir, script).env("ROOT", ROOT).ok();
}

#[test]
fn a_release_is_refused_unless_tree_tag_and_program_agree() {
    let dir = scratch();
    repository_in(dir.path());
    let release = |change: &str, options: &str| {
        let script = format!("{change}\ndeploy/release --program program {options} build");
        shell(dir.path(), &script)
    };
    let refused = |change: &str, words: &str| {
        let message = release(change, "").fails().stderr;
        assert!(message.contains(words), "{change}: {message}");
    };
    release("", "").ok();
    refused("touch new", "uncommitted");
    release("", "--trial").ok();
    refused("rm new; git tag v1.0.1", "the tag v1.0.1 differs");
    release("git tag -d v1.0.1; git tag -m release v1.0.0", "").ok();
    let later = "git commit --quiet --allow-empty --message later";
    refused(later, "another commit");
    let stale = "git tag -d v1.0.0; sed -i 's/HEAD/HEAD~/' program; git commit -qam stale";
    refused(stale, "build and package");
    let raised = "sed -i 's/1.0.0/1.1.0/' Cargo.toml; git commit -qam raised";
    refused(raised, "appVersion in deploy/helm/Chart.yaml differs");

    let missing = shell(dir.path(), "deploy/release").fails();
    assert!(missing.stdout.is_empty(), "{}", missing.printed());
    let remedy = "tests/setup --release";
    for words in ["syft", remedy] {
        assert!(missing.stderr.contains(words), "{}", missing.stderr);
    }
}

#[test]
fn debian_orders_packages_by_commit_and_tag() {
    let dir = scratch();
    repository_in(dir.path());
    let script = r#"
        package() { bash -c '. deploy/packages/common.sh; options --program ./program; echo "$version"'; }
        commit() { GIT_COMMITTER_DATE="$1-01-01T00:00:00Z" git commit --quiet --allow-empty --message next; }
        echo 0.1.0+20991231000000.fffffff
        commit 2030; package
        commit 2031; package
        commit 2032; git tag --message release v1.0.0; package
        commit 2033; package
        commit 2034; package
        echo 1.0.1~20350101000000.0000000"#;
    let versions = shell(dir.path(), script).ok().text();
    let versions: Vec<&str> = versions.lines().collect();
    assert_eq!((versions.len(), versions[3]), (7, "1.0.0"));
    for pair in versions.windows(2) {
        let comparison = ["--compare-versions", pair[0], "lt", pair[1]];
        Run::new("dpkg").args(comparison).ok();
    }
}

#[test]
fn the_workflow_passes_actionlint() {
    let actionlint = tools::conda("actionlint");
    let workflow = Path::new(ROOT).join(".github/workflows/ci.yml");
    Run::new(actionlint).arg(&workflow).ok();
    let text = std::fs::read_to_string(workflow).expect("the workflow");
    let toolchain = concat!("image: rust:", env!("CARGO_PKG_RUST_VERSION"), ".");
    assert!(text.contains(toolchain), "{toolchain}");
}

#[test]
fn the_workflow_and_the_manual_of_the_tests_have_each_part_of_the_full_tier() {
    let parts = Run::new(Path::new(ROOT).join("tests/run"))
        .arg("--parts")
        .ok()
        .text();
    let parts: Vec<&str> = parts.lines().collect();

    // The gate has a job of its own.
    let workflow = include_str!("../../.github/workflows/ci.yml");
    assert_eq!(parts[0], "gate");
    let matrix = format!("part: [{}]", parts[1..].join(", "));
    assert!(workflow.contains(&matrix), "the workflow lacks `{matrix}`");

    for part in parts {
        let row = format!("\n| `{part}` |");
        assert!(include_str!("../README.md").contains(&row), "{part}");
    }
}
