//! A mirror with a doubtful setting evicts nothing.

use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, wait_until};

use super::{hub, mirrors};

#[test]
fn a_mirror_with_a_doubtful_setting_keeps_its_images_while_others_expire() {
    let image = Image::new(1).build();
    let hub = hub(&image);
    let settings = mirrors(&[
        ("doubtful", &hub.url(), "ttl: 1s\npined: ['library/*']"),
        ("pinning", &hub.url(), "ttl: 1s\npinned: ['lib.*']"),
        (
            "proper",
            &hub.url(),
            "ttl: 1000000000\nmaxsize:\npinned: ['base.*']",
        ),
    ]);
    let registry = Registry::roadstead(Options::default().yaml(&settings));
    let is_cached = |mirror: &str| {
        let hex = image.root().digest.hex();
        let link = format!("{mirror}/library/alpine/_manifests/revisions/sha256/{hex}/link");
        registry
            .root()
            .join("docker/registry/v2/repositories")
            .join(link)
            .is_file()
    };
    let deadline = Duration::from_mins(2);
    for mirror in ["doubtful", "pinning", "proper"] {
        registry
            .repository(&format!("{mirror}/library/alpine"))
            .assert_serves("3", &image);
        wait_until("the image is cached", deadline, || is_cached(mirror));
    }
    wait_until("the other mirror evicts", deadline, || !is_cached("proper"));
    let text = std::fs::read_to_string(registry.config()).expect("the configuration");
    let corrected = registry.config().with_extension("corrected");
    std::fs::write(&corrected, text.replace("pined", "pinned")).expect("a file");
    for file in [registry.config(), corrected] {
        let evict = command().args(["mirror", "evict", "doubtful/library/alpine", "--config"]);
        let output = evict.arg(file).fails().printed();
        assert!(output.contains("doubtful removes nothing"), "{output}");
    }
    assert!(is_cached("doubtful") && is_cached("pinning"));
}
