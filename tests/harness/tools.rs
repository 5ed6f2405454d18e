//! Clients without a local store: skopeo, curl and oras.

use std::path::{Path, PathBuf};

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::client::Answer;
use crate::registry::target_profile;
use crate::run::{CLIENT, Run};

/// Accepts any image, because signatures are not tested here. The machine's own policy file might differ.
pub const POLICY: &str = r#"{"default":[{"type":"insecureAcceptAnything"}]}"#;

/// Runs `skopeo` with an empty home directory: without the machine's credentials, signature policy and aliases. (As
/// root it keeps hints about layers under `/var/lib/containers/cache`, which cannot be turned off.)
#[track_caller]
pub fn skopeo(args: &[&str]) -> crate::Output {
    let home = crate::scratch();
    skopeo_at(home.path(), args).ok()
}

/// Runs `skopeo`, and expects a failure.
#[track_caller]
pub fn skopeo_fails(args: &[&str]) -> crate::Output {
    let home = crate::scratch();
    skopeo_at(home.path(), args).fails()
}

fn skopeo_at(home: &Path, args: &[&str]) -> Run {
    std::fs::write(home.join("registries.conf"), "").expect("a configuration file");
    Run::new("skopeo")
        .deadline(CLIENT)
        .arg("--insecure-policy")
        .arg("--tmpdir")
        .arg(home)
        .args(args)
        .env("HOME", home)
        .env("XDG_RUNTIME_DIR", home)
        .env("CONTAINERS_REGISTRIES_CONF", home.join("registries.conf"))
}

/// The output of curl.
#[derive(Debug)]
pub struct CurlOutput {
    /// Status, headers and body of the last response.
    pub answer: Answer,
    /// The status line of each response, including an interim `100 Continue`: `HTTP/1.1 202 Accepted`.
    pub status_lines: Vec<String>,
}

/// Runs `curl` with these arguments, which include a URL, and returns the complete response, whatever its status.
#[track_caller]
pub fn curl(args: &[&str]) -> CurlOutput {
    let dir = crate::scratch();
    let (head, body) = (dir.path().join("head"), dir.path().join("body"));
    Run::new("curl")
        .args(["--silent", "--show-error", "--disable", "--dump-header"])
        .arg(&head)
        .arg("--output")
        .arg(&body)
        .args(args)
        .env("HOME", dir.path())
        .ok();
    let head = std::fs::read_to_string(&head).expect("curl's file of response heads");
    // Without a body, curl writes no file.
    let body = std::fs::read(&body).unwrap_or_default();
    curled(args, &head, body)
}

fn curled(args: &[&str], heads: &str, body: Vec<u8>) -> CurlOutput {
    let mut status_lines = Vec::new();
    let mut headers = HeaderMap::new();
    for line in heads.lines() {
        if line.starts_with("HTTP/") {
            status_lines.push(line.trim_end().to_owned());
            headers.clear();
        } else if let Some((name, value)) = line.split_once(':') {
            let name: HeaderName = name.parse().expect("the name of a header");
            let value = HeaderValue::from_str(value.trim()).expect("the value of a header");
            headers.append(name, value);
        }
    }
    let status = status_lines
        .last()
        .and_then(|line| line.split(' ').nth(1))
        .and_then(|status| status.parse().ok())
        .unwrap_or_else(|| panic!("curl {args:?} got no status: {heads}"));
    CurlOutput {
        answer: Answer {
            request: format!("curl {}", args.join(" ")),
            status,
            headers,
            body,
        },
        status_lines,
    }
}

/// Runs a python script with the libraries that `tests/setup` has installed beside the build.
#[track_caller]
pub fn python(script: &Path, args: &[&str], dir: &Path) -> crate::Output {
    Run::new(of_setup("python"))
        .arg("-B")
        .arg(script)
        .args(args)
        .dir(dir)
        .env("HOME", dir)
        .ok()
}

/// A program that `tests/setup` has installed beside the build.
#[track_caller]
pub fn of_setup(program: &str) -> PathBuf {
    let path = test_tools().join("venv/bin").join(program);
    assert!(
        path.is_file(),
        "{program} is not installed ({} is missing): run tests/setup",
        path.display()
    );
    path
}

/// A program that `tests/setup` has installed from conda-forge, with or without `--long`.
#[track_caller]
pub fn conda(program: &str) -> PathBuf {
    let found = ["conda", "conda-long", "conda-helm3", "conda-release"]
        .into_iter()
        .map(|environment| test_tools().join(environment).join("bin").join(program))
        .find(|path| path.is_file());
    let Some(path) = found else {
        panic!(
            "{program} is not installed: run tests/setup, or tests/setup --long for the full tier"
        );
    };
    path
}

/// Fails the case unless it runs as root.
#[track_caller]
pub fn require_root() {
    let is_root = rustix::process::geteuid().is_root();
    assert!(
        is_root,
        "this case needs root; tests/run --quick runs those that do not"
    );
}

fn test_tools() -> PathBuf {
    let profile = target_profile();
    profile
        .parent()
        .expect("the target directory")
        .join("test-tools")
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "no-such-client is not installed: run tests/setup")]
    fn a_missing_program_from_conda_forge_fails_the_case() {
        super::conda("no-such-client");
    }
}
