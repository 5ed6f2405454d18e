//! Damage in the storage: `roadstead verify` finds it, no registry serves it as good, and pushes heal it.

mod as_root;
mod command;
mod healing;
mod ownership;
mod serving;

use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_oci::Digest;
use roadstead_tests::image::layout;
use roadstead_tests::registry::command;
use roadstead_tests::{Answer, Content, Output, Repository, scratch, tools};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(90);

/// The place of a blob's bytes below the root.
fn key(digest: &Digest) -> String {
    let hex = digest.hex();
    let first = hex.get(..2).expect("a digest");
    format!("docker/registry/v2/blobs/sha256/{first}/{hex}/data")
}

fn in_repository(root: &Path, name: &str, rest: &str) -> PathBuf {
    root.join(format!("docker/registry/v2/repositories/{name}/{rest}"))
}

fn layer_link(root: &Path, name: &str, digest: &Digest) -> PathBuf {
    in_repository(root, name, &format!("_layers/sha256/{}/link", digest.hex()))
}

fn manifest_link(root: &Path, name: &str, digest: &Digest) -> PathBuf {
    in_repository(
        root,
        name,
        &format!("_manifests/revisions/sha256/{}/link", digest.hex()),
    )
}

fn tag_link(root: &Path, name: &str) -> PathBuf {
    in_repository(root, name, "_manifests/tags/v1/current/link")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    /// One byte is another hex digit: in a link or a manifest, one of a digest.
    Flipped,
    Truncated,
    Emptied,
    Removed,
}

impl Harm {
    fn of(self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        match self {
            Self::Flipped => {
                let digest = bytes.windows(7).rposition(|it| it == b"sha256:");
                let at = digest.map_or(bytes.len() / 2, |at| at + 20);
                bytes[at] = if bytes[at] == b'0' { b'1' } else { b'0' };
            }
            Self::Truncated => bytes.truncate(bytes.len() / 2),
            Self::Emptied | Self::Removed => bytes.clear(),
        }
        bytes
    }

    fn to(self, file: &Path) {
        let bytes = std::fs::read(file).expect("a file");
        match self {
            Self::Removed => std::fs::remove_file(file).expect("a removal"),
            _ => std::fs::write(file, self.of(&bytes)).expect("a write"),
        }
    }
}

/// Runs `roadstead verify`, and expects this exit code.
#[track_caller]
fn verify(config: &Path, options: &[&str], code: i32) -> Output {
    let run = command().arg("verify").args(options).arg(config);
    // A repair in a bucket makes its default `metadata.dir` in the working directory.
    let directory = scratch();
    let output = run.dir(directory.path()).deadline(SOON).output();
    assert_eq!(output.status.code(), Some(code), "{}", output.printed());
    output
}

/// Each finding of a list as its kind and its images.
fn findings(list: &Value) -> Vec<String> {
    let line = |finding: &Value| {
        let images = finding["images"].as_array().expect("images").iter();
        let words = std::iter::once(&finding["kind"]).chain(images);
        words
            .filter_map(Value::as_str)
            .collect::<Vec<_>>()
            .join(" ")
    };
    list.as_array().expect("a list").iter().map(line).collect()
}

fn head(repository: &Repository, digest: &Digest) -> Answer {
    repository
        .client()
        .head(&repository.path(&format!("blobs/{digest}")))
}

/// An ordinary push, which uploads only what the registry denies to have.
#[track_caller]
fn skopeo_push(run: fn(&[&str]) -> Output, image: &str, content: &Content) -> Output {
    let directory = scratch();
    layout::write(directory.path(), "v1", content);
    let (from, to) = (
        format!("oci:{}:v1", directory.path().display()),
        format!("docker://{image}:v1"),
    );
    run(&[
        "copy",
        "--all",
        "--preserve-digests",
        "--dest-tls-verify=false",
        &from,
        &to,
    ])
}

#[track_caller]
fn push_again(image: &str, content: &Content) {
    skopeo_push(tools::skopeo, image, content);
}

#[track_caller]
fn assert_damaged(answer: Answer) {
    let text = answer.expect_status(404).text();
    assert!(
        text.contains("is damaged in the registry's storage"),
        "{text}"
    );
}
