//! Sets `ROADSTEAD_VERSION`: the package's version, with the commit if it is known (`1.0.0+abc1234`).
//!
//! Only this crate depends on the commit, so a new commit rebuilds no other.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Names the commit of sources without `.git`, as in the Dockerfile.
const VARIABLE: &str = "ROADSTEAD_COMMIT";

/// `git archive` replaces this text with the commit (see .gitattributes).
const ARCHIVED: &str = "$Format:%H$";

/// Fixed, unlike git's abbreviation, so that each build of a commit has the same version.
const DIGITS: usize = 7;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = std::env::var_os(VARIABLE).unwrap_or_default();
    let given = given.to_string_lossy();
    if !given.is_empty() && abbreviated(&given).is_none() {
        println!(
            "cargo::error={VARIABLE} is {given:?}; write at least {DIGITS} digits of a commit, as `git rev-parse HEAD` prints it"
        );
    }
    let commit = abbreviated(&given)
        .or_else(|| abbreviated(ARCHIVED))
        .or_else(checked_out);
    let commit = commit.map_or_default(|it| format!("+{it}"));
    let number = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=ROADSTEAD_VERSION={number}{commit}");
}

fn abbreviated(commit: &str) -> Option<String> {
    let commit = commit.trim();
    let is_commit = commit.bytes().all(|it| it.is_ascii_hexdigit());
    let digits = commit.get(..DIGITS).filter(|_| is_commit)?;
    Some(digits.to_ascii_lowercase())
}

/// The commit of a clone or worktree. Cargo runs this script again when it changes.
fn checked_out() -> Option<String> {
    let commit = abbreviated(&git(&["rev-parse", "--verify", "HEAD"])?)?;
    let own = PathBuf::from(git(&["rev-parse", "--git-dir"])?);
    let common = PathBuf::from(git(&["rev-parse", "--git-common-dir"])?);
    let mut watched = vec![
        own.join("HEAD"),
        own.join("reftable"),
        common.join("reftable"),
    ];
    if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]) {
        // A packed branch has no file until its next commit, which changes the directory.
        let file = common.join(branch);
        let nearest = file.ancestors().find(|it| it.metadata().is_ok());
        watched.extend(nearest.map(Path::to_owned));
    }
    // For a missing path, cargo would run this script in each build.
    for path in watched.iter().filter(|path| path.metadata().is_ok()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    Some(commit)
}

/// Asks only the repository at the workspace's root: a repository further up is another project's.
fn git(arguments: &[&str]) -> Option<String> {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR")?);
    let repository = package.ancestors().nth(2)?.join(".git");
    let mut git = Command::new("git");
    git.arg("--git-dir").arg(repository).args(arguments);
    let output = git.output().ok().filter(|it| it.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
