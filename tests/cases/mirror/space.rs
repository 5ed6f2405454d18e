//! Images that were not pulled for long make room, with their bytes.

use std::path::PathBuf;
use std::time::Duration;

use roadstead_tests::{
    Content, Fault, Image, MockUpstream, Options, Registry, scratch, wait_until,
};

use super::mirrors;
use super::pushed::{age, fetch};

/// The first pass begins some seconds after the start.
const EVICTED_WITHIN: Duration = Duration::from_mins(1);

/// A repository, the days since its image was stored, and whether that image stays.
const IMAGES: [(&str, u32, bool); 7] = [
    ("aged/library/forgotten", 10, false),
    ("aged/library/recent", 5, true),
    ("aged/library/pinned", 10, true),
    ("small/library/first", 3, false),
    ("small/library/second", 2, false),
    ("small/library/third", 1, true),
    ("team/app", 10, true),
];

/// An image of 128 KiB.
fn image(seed: u64) -> Content {
    Image::new(seed).build()
}

/// A cache whose files are as old as the table says, without its last uses.
fn aged_directory(root: &std::path::Path) {
    let upstream = MockUpstream::start();
    let settings = mirrors(&[
        ("aged", &upstream.url(), ""),
        ("small", &upstream.url(), ""),
    ]);
    let mut registry = Registry::roadstead(Options::default().root(root).yaml(&settings));
    for ((repository, ..), seed) in IMAGES.iter().zip(220..) {
        if let Some(("aged" | "small", name)) = repository.split_once('/') {
            upstream.push(name, "v1", &image(seed));
            fetch(&registry, repository, "v1", &image(seed));
        } else {
            registry.repository(repository).push("v1", &image(seed));
        }
    }
    registry.stop();
    std::fs::remove_dir_all(root.join("roadstead/mirror/uses")).expect("the last uses");
    for (repository, days, _) in IMAGES {
        age(
            &root
                .join("docker/registry/v2/repositories")
                .join(repository),
            days,
        );
    }
}

#[test]
fn images_make_room_after_their_time_and_above_the_size() {
    let root = scratch();
    aged_directory(root.path());
    let gone = MockUpstream::start();
    gone.fail(Fault::Disconnects);
    let settings = mirrors(&[
        ("aged", &gone.url(), "ttl: 168h\npinned: ['library/pinned']"),
        ("small", &gone.url(), "ttl: 0\nmaxsize: 200KB"),
    ]);
    let registry = Registry::roadstead(Options::default().root(root.path()).yaml(&settings));
    let stored = |content: &Content| -> Vec<PathBuf> {
        let blobs = root.path().join("docker/registry/v2/blobs/sha256");
        let paths = content.documents().map(|document| {
            let hex = document.digest.hex();
            let (start, _) = hex.split_at(2);
            blobs.join(start).join(hex).join("data")
        });
        paths.filter(|path| path.is_file()).collect()
    };
    for ((repository, _, stays), seed) in IMAGES.iter().zip(220..) {
        if !stays {
            let sentence = format!("the bytes of {repository} are gone");
            wait_until(&sentence, EVICTED_WITHIN, || {
                stored(&image(seed)).is_empty()
            });
        }
    }
    for ((repository, _, stays), seed) in IMAGES.iter().zip(220..) {
        let repository = registry.repository(repository);
        if *stays {
            repository.assert_serves("v1", &image(seed));
        } else {
            repository.manifest("v1").expect_status(503);
        }
    }
}
