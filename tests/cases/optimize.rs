//! `deploy/optimize`, with stand-ins for the programs that take half an hour.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use roadstead_tests::{Output, Run, scratch};

fn stand_in(path: &Path, script: &str) {
    std::fs::create_dir_all(path.parent().expect("a directory")).expect("directories");
    std::fs::write(path, format!("#!/bin/sh\n{script}\n")).expect("a file");
    std::fs::set_permissions(path, Permissions::from_mode(0o755)).expect("permissions");
}

/// The script with a rustc of LLVM 99, and an `llvm-profdata` of this version. Stand-ins print their steps.
fn optimize(home: &Path, profdata: &str, benchmark: &str) -> Run {
    let (bin, target) = (home.join("bin"), home.join("my target"));
    let rustc = r#"case "$*" in *host-tuple) echo host ;; *) echo "LLVM version: 99.1.2" ;; esac"#;
    stand_in(&bin.join("rustc"), rustc);
    let cargo = r#"echo "step: cargo $6 $CARGO_ENCODED_RUSTFLAGS" | tr '\37' ,"#;
    stand_in(&bin.join("cargo"), cargo);
    let profdata = format!(
        r#"case $1 in merge) echo "step: merge" >&2 ;; *) echo "LLVM version {profdata}" ;; esac"#
    );
    stand_in(&bin.join("llvm-profdata"), &profdata);
    stand_in(&target.join("release/roadstead-bench"), benchmark);
    for file in ["pgo/host/dist/roadstead", "pgo/merged.profdata"] {
        stand_in(&target.join(file), "roadstead_api.12ab-cgu.0");
    }
    Run::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/optimize"))
        .env("PATH", format!("{}:/usr/bin:/bin", bin.display()))
        .env("CARGO_TARGET_DIR", target)
}

fn steps(output: &Output) -> Vec<&str> {
    let lines = output.stderr.lines();
    let steps = lines.filter_map(|line| line.strip_prefix("step: "));
    steps.map(str::trim).collect()
}

#[test]
fn the_program_is_built_with_the_profile_of_a_benchmark() {
    let home = scratch();
    let output = optimize(home.path(), "99.1.8", r#"echo "step: benchmark $2""#).output();
    assert!(output.status.success(), "{}", output.printed());
    let home = home.path().canonicalize().expect("a directory");
    let work = format!("{}/my target/pgo", home.display());
    let program = format!("{work}/host/dist/roadstead");
    let expected = [
        "cargo roadstead-bench",
        &format!(
            "cargo roadstead -Cdebuginfo=0,-Cprofile-generate={work}/samples,-Clto=off,-Clinker-plugin-lto=no"
        ),
        &format!("benchmark {program}"),
        "merge",
        &format!("cargo roadstead -Cdebuginfo=0,-Cprofile-use={work}/merged.profdata"),
    ];
    assert_eq!(steps(&output), expected);
    assert_eq!(output.text(), program);
}

#[test]
fn both_programs_are_built_for_an_older_glibc() {
    let home = scratch();
    let script = optimize(home.path(), "99.1.8", "true");
    stand_in(&home.path().join("bin/cargo"), r#"echo "step: $1 $8""#);
    let output = script.args(["--glibc", "2.17"]).ok();
    let expected = ["build", "zigbuild host.2.17", "merge", "zigbuild host.2.17"];
    assert_eq!(steps(&output), expected);
}

#[test]
fn a_profile_that_does_not_fit_gives_no_program() {
    let home = scratch();
    let script = optimize(home.path(), "99.1.8", "true");
    stand_in(
        &home.path().join("my target/pgo/merged.profdata"),
        "roadstead_api.34cd-cgu.0",
    );
    let output = script.fails();
    assert!(
        output.stderr.contains("does not fit"),
        "{}",
        output.printed()
    );
    assert_eq!(output.text(), "");
}

#[test]
fn a_profile_is_kept_only_for_the_same_build() {
    let home = scratch();
    let counted = ["", "", "-Ctarget-cpu=native"].map(|flags| {
        let script = optimize(home.path(), "99.1.8", "true");
        steps(&script.env("RUSTFLAGS", flags).ok()).len()
    });
    assert_eq!(counted, [4, 1, 4]);
}

#[test]
fn another_version_of_llvm_is_refused_before_the_first_build() {
    let output = optimize(scratch().path(), "19.1.7", "true").output();
    assert!(!output.status.success());
    assert!(steps(&output).is_empty(), "{}", output.printed());
    let remedy = "rustup component add llvm-tools";
    for words in ["llvm-profdata 99", remedy] {
        assert!(output.stderr.contains(words), "{}", output.printed());
    }
}

#[test]
fn a_failed_benchmark_gives_no_program() {
    let output = optimize(scratch().path(), "99.1.8", "exit 1").output();
    assert!(!output.status.success());
    assert_eq!(steps(&output).len(), 2, "{}", output.printed());
    assert_eq!(output.text(), "");
}

#[test]
fn no_image_is_built_of_another_program_when_the_path_is_empty() {
    let home = scratch();
    stand_in(&home.path().join("cargo"), "echo cargo has run");
    let output = Run::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/image/build"))
        .args(["--program", "", "roadstead:latest"])
        .env("PATH", format!("{}:/usr/bin:/bin", home.path().display()))
        .fails();
    let message = output.printed();
    assert_eq!(message.trim(), "deploy/image/build: --program needs a path");
}
