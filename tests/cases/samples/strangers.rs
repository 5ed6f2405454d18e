//! No sample, and no block of the README or the manual, lets strangers push: each stays on loopback, or has a login.

use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn files(directory: &str, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(ROOT).join(directory)).expect(directory);
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect()
}

/// Each sample and each block, with its file.
fn setups() -> Vec<(PathBuf, String)> {
    let read = |path: &PathBuf| fs::read_to_string(path).expect("a text");
    let samples = [
        files("deploy/samples", "yml"),
        files("deploy/samples", "socket"),
        files("deploy/compose", "yml"),
        files("deploy/kubernetes", "yml"),
    ];
    let mut setups = Vec::new();
    for sample in samples.concat() {
        setups.push((sample.clone(), read(&sample)));
    }

    for page in [files("docs", "md"), files(".", "md")].concat() {
        let text = read(&page);
        let blocks = text.split("```").skip(1).step_by(2);
        setups.extend(blocks.map(|block| (page.clone(), block.to_owned())));
    }
    setups
}

fn is_loopback(address: &str) -> bool {
    let address = address.trim_start_matches([' ', '"', '\'', '[', '-', '\n']);
    address.starts_with("127.0.0.1:") || address.starts_with("localhost:")
}

/// Whether a configuration serves a registry to other machines. A block with only a part of one may leave the address out.
fn listens_everywhere(text: &str) -> bool {
    let is_whole = text.contains("\nversion:") || text.contains("\ncluster:");
    let addr = ["\nhttp:\n  addr:", "\nhttp: {addr:"]
        .iter()
        .find_map(|key| text.split_once(key));

    match addr {
        Some((_, addr)) => !is_loopback(addr),
        // The chart's values have `storage: s3`.
        None => is_whole && text.contains("\nstorage:") && !text.contains("\nsecrets:"),
    }
}

fn publishes_a_port(text: &str) -> bool {
    let keys = [
        "ports:",
        "docker run -p ",
        "docker run -d -p ",
        "ListenStream=",
    ];
    let mut addresses = keys.iter().flat_map(|key| text.split(key).skip(1));
    addresses.any(|address| !is_loopback(address))
}

#[test]
fn each_sample_and_block_stays_on_loopback_or_has_a_login() {
    let setups = setups();
    assert!(setups.len() > 100, "{}", setups.len());

    let mut open = Vec::new();
    for (file, text) in setups {
        let lines = text.lines().filter(|it| !it.trim_start().starts_with('#'));
        let text: String = lines.flat_map(|line| ["\n", line]).collect();

        // A pull-through cache accepts no pushes.
        let guards = ["\nauth:", "REGISTRY_AUTH_HTPASSWD_PATH", "\nproxy:"];
        let is_guarded = guards.iter().any(|guard| text.contains(guard));
        if !is_guarded && (listens_everywhere(&text) || publishes_a_port(&text)) {
            open.push(format!("{}:{text}", file.display()));
        }
    }
    assert!(open.is_empty(), "{}", open.join("\n\n"));
}
