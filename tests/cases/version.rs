//! The version with its commit: where the program shows it, and how its build script finds the commit.

use std::path::Path;

use roadstead_tests::{Options, Output, Run, registry, scratch};

use crate::operations::observed_with;

/// The version in `roadstead --version`.
pub(crate) fn printed() -> String {
    let line = Run::new(registry::program()).arg("--version").ok().text();
    line.strip_prefix("roadstead ").expect("a name").to_owned()
}

#[test]
fn the_option_the_log_and_the_metrics_have_one_version() {
    let version = printed();
    let number = version.split('+').next();
    assert_eq!(number, Some(env!("CARGO_PKG_VERSION")));

    let (registry, debug) = observed_with(Options::default());
    let log = registry.log();
    assert!(log.contains(&format!(" version={version}\n")), "{log}");
    let metrics = debug.get("/metrics").expect_status(200).text();
    let series = format!("roadstead_build_info{{version=\"{version}\"}} 1");
    assert!(metrics.contains(&series), "{metrics}");
}

/// Runs a script with this machine's cargo, and without its settings of git. `version` builds and runs a program.
pub(crate) fn shell(dir: &Path, script: &str) -> Run {
    let script = format!("version() {{ cargo run --offline; }}\n{script}");
    let toolchain = Path::new(env!("CARGO")).parent().expect("a directory");
    Run::new("sh")
        .args(["-ec", &script])
        .dir(dir)
        .env("PATH", format!("{}:/usr/bin:/bin", toolchain.display()))
        .env("HOME", dir)
        .env("GIT_AUTHOR_NAME", "test")
        .env("GIT_COMMITTER_NAME", "test")
        .env("EMAIL", "test@example.com")
}

/// Makes `clone`: a repository with the real build script, and a program that only prints its version.
fn clone_in(dir: &Path) {
    let script = r#"
        mkdir -p clone/nodes/roadstead/src; cd clone
        cp "$ROOT/.gitattributes" "$ROOT/.gitignore" .
        echo 'workspace = { members = ["nodes/roadstead"], resolver = "3" }' >Cargo.toml
        cd nodes/roadstead
        # In a source archive, the commit has replaced the placeholder.
        sed '/^const ARCHIVED/s/".*"/"$Format:%H$"/' "$ROOT/nodes/roadstead/build.rs" >build.rs
        echo 'package = { name = "roadstead", version = "1.2.3", edition = "2024" }' >Cargo.toml
        echo 'fn main() { println!(env!("ROADSTEAD_VERSION")); }' >src/main.rs
        cd ../..
        cargo generate-lockfile --offline
        git init --quiet; git add .; git commit --quiet --message first"#;
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    shell(dir, script).env("ROOT", root).ok();
}

fn version_of_head(repository: &Path) -> String {
    let commit = shell(repository, "git rev-parse HEAD | cut -c 1-7").ok();
    format!("1.2.3+{}", commit.text())
}

fn has_compiled(output: &Output) -> bool {
    output.stderr.contains("Compiling")
}

#[test]
fn a_clone_and_a_worktree_are_rebuilt_only_for_a_new_commit() {
    let dir = scratch();
    clone_in(dir.path());
    let (clone, worktree) = (dir.path().join("clone"), dir.path().join("worktree"));
    shell(&clone, "git worktree add ../worktree").ok();
    let commit = "git commit --quiet --allow-empty --message \"$PWD\"";
    for (tree, change) in [
        (&clone, "git pack-refs --all"),
        (&clone, commit),
        (&worktree, commit),
        (&worktree, commit),
        (&worktree, "git checkout --quiet --detach HEAD~"),
    ] {
        let built = shell(tree, &format!("{change}; version")).ok();
        assert_eq!(built.text(), version_of_head(tree), "{change}");
        assert!(has_compiled(&built), "{}", built.stderr);
        let again = shell(tree, "version").ok();
        assert!(!has_compiled(&again), "{change}: {}", again.stderr);
    }
}

#[test]
fn sources_outside_their_repository_have_their_own_commit_or_none() {
    let dir = scratch();
    let dir = dir.path();
    clone_in(dir);
    let version = version_of_head(&dir.join("clone"));
    let foreign = "git init --quiet; git commit --quiet --allow-empty --message foreign";
    shell(dir, foreign).ok();

    let installed =
        r#"cargo install --debug --git "file://$PWD/clone" --root . roadstead; bin/roadstead"#;
    assert_eq!(shell(dir, installed).ok().text(), version);
    let archived = "git -C clone archive --prefix archive/ HEAD | tar -x; cd archive; version";
    assert_eq!(shell(dir, archived).ok().text(), version);

    let copy = dir.join("clone");
    assert_eq!(shell(&copy, "rm -r .git; version").ok().text(), "1.2.3");
    assert!(!has_compiled(&shell(&copy, "version").ok()));
    let given = |commit| shell(&copy, "version").env("ROADSTEAD_COMMIT", commit);
    assert_eq!(given("ABC1234def").ok().text(), "1.2.3+abc1234");
    let refused = given("main").fails().stderr;
    assert!(refused.contains("git rev-parse HEAD"), "{refused}");
}
