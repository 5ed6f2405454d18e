//! Damaged or unusual manifests do not stop a collection.

use roadstead_oci::Digest;
use roadstead_tests::registry::command;
use roadstead_tests::{Document, Image, Options, Registry, Repository, scratch, wait_until};

use super::{DEADLINE, GC, blobs};

fn data(registry: &Registry, digest: &Digest) -> std::path::PathBuf {
    let (algorithm, hex) = (digest.algorithm(), digest.hex());
    let blobs = registry.root().join("docker/registry/v2/blobs");
    let first = hex.get(..2).expect("two characters");
    blobs.join(format!("{algorithm}/{first}/{hex}/data"))
}

fn push_and_lose(repository: &Repository, seed: u64) -> Vec<Digest> {
    let lost = Image::new(seed).build();
    repository.push("lost", &lost);
    repository.delete_manifest("lost").expect_status(202);
    lost.documents().map(|it| it.digest.clone()).collect()
}

#[test]
fn a_damaged_manifest_protects_only_its_own_repository() {
    let (root, image) = (scratch(), Image::new(82).build());
    let before = Registry::roadstead(Options::default().root(root.path()));
    before.repository("damaged").push("tag", &image);
    std::fs::write(data(&before, &image.root().digest), "{\"schemaV").expect("a torn file");
    drop(before);
    let registry = Registry::roadstead(Options::default().root(root.path()).yaml(GC));
    let (damaged, other) = (registry.repository("damaged"), registry.repository("other"));
    let kept = push_and_lose(&damaged, 83);
    let lost = push_and_lose(&other, 84);
    let is_gone = || lost.iter().all(|digest| !data(&registry, digest).is_file());
    wait_until(
        "deleted content of the other repository is gone",
        DEADLINE,
        is_gone,
    );
    for digest in kept {
        assert!(data(&registry, &digest).is_file(), "{digest}");
    }
    let location = format!(
        "repositories/damaged/_manifests/revisions/sha256/{}",
        image.root().digest.hex()
    );
    let log = registry.log();
    let output: Vec<&str> = log
        .lines()
        .filter(|line| line.contains(&location))
        .collect();
    assert_eq!(output.len(), 1, "{log}");
    assert!(output[0].contains("Push the image again"), "{}", output[0]);
    damaged.push("tag", &image);
    wait_until("all other content is gone", DEADLINE, || {
        blobs(registry.root()) == image.documents().count()
    });
    damaged.assert_serves("tag", &image);
}

/// An image with a field that no specification defines.
fn odd_image(repository: &Repository, n: usize, member: &str) -> Vec<Digest> {
    let layer = format!("layer {n}").into_bytes();
    let layer = Document::new("application/vnd.oci.image.layer.v1.tar", layer);
    let config = Document::new("application/vnd.oci.image.config.v1+json", "{}");
    for blob in [&layer, &config] {
        let pushed = repository.push_blob(&blob.bytes, &blob.digest);
        pushed.expect_status(201);
    }
    let (config, one) = (config.descriptor(), layer.descriptor());
    let json = format!(r#"{{"schemaVersion":2,"config":{config},"layers":[{one}],{member}}}"#);
    let manifest = Document::new("application/vnd.oci.image.manifest.v1+json", json);
    let tag = format!("t{n}");
    repository.push_manifest(&tag, &manifest).expect_status(201);
    vec![manifest.digest, layer.digest]
}

#[test]
fn manifests_with_ambiguous_fields_are_collected_like_others() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    let repository = registry.repository("odd");
    let deep = format!(r#""x":{}{}"#, "[".repeat(127), "]".repeat(127));
    let odd = [
        r#""x":{"digest":""}"#,
        r#""MediaType":"text/plain""#,
        r#""x":"\ud800""#,
        r#""x":1e999"#,
        &deep,
    ];
    let images: Vec<Vec<Digest>> = (0..)
        .zip(odd)
        .map(|(n, member)| odd_image(&repository, n, member))
        .collect();
    let (lost, kept) = images.split_first().expect("some");
    repository.delete_manifest("t0").expect_status(202);
    wait_until("the deleted content is gone", DEADLINE, || {
        lost.iter().all(|digest| !data(&registry, digest).is_file())
    });
    for digest in kept.iter().flatten() {
        assert!(data(&registry, digest).is_file(), "{digest}");
    }
    let log = registry.log();
    assert!(!log.contains("nothing was removed"), "{log}");
}

/// Collects while the registry serves, and then after it has stopped. Returns what each command said.
fn collect_both_ways(registry: &mut Registry) -> [String; 2] {
    let config = registry.config();
    let collect = || {
        let collecting = command().args(["garbage-collect", "-m"]).arg(&config);
        collecting.deadline(DEADLINE).ok().printed()
    };
    let serving = collect();
    registry.stop();
    [serving, collect()]
}

const AT_ONCE: &str = "gc: {grace: 0s, window: 1s}\n";

#[test]
fn one_wrong_digit_or_a_lost_link_costs_no_layer() {
    let mut registry = Registry::roadstead(Options::default().yaml(AT_ONCE));
    let images = [85, 86, 87].map(|seed| Image::new(seed).build());
    for (name, image) in ["manifest", "link", "tag"].into_iter().zip(&images) {
        registry.repository(name).push("v1", image);
    }
    let replace = |file: std::path::PathBuf, digest: &Digest| {
        let (start, last) = digest.hex().split_at(63);
        let wrong = format!("{start}{}", u8::from(last == "0"));
        let text = std::fs::read_to_string(&file).expect("a file");
        std::fs::write(file, text.replace(digest.hex(), &wrong)).expect("a file");
    };
    let [manifest, _, tagged] = &images;
    replace(
        data(&registry, &manifest.root().digest),
        &manifest.config().digest,
    );
    let repositories = registry.root().join("docker/registry/v2/repositories");
    std::fs::remove_dir_all(repositories.join("link/_manifests/revisions")).expect("a link");
    let tag = repositories.join("tag/_manifests/tags/v1/current/link");
    replace(tag, &tagged.root().digest);
    let before = blobs(registry.root());
    for output in collect_both_ways(&mut registry) {
        for name in ["manifest", "link", "tag"] {
            let location = format!("repositories/{name}/_manifests/");
            assert!(output.contains(&location), "{location}: {output}");
        }
    }
    assert_eq!(blobs(registry.root()), before);
}

/// The page removes the directory of a deleted repository's manifests.
#[test]
fn the_last_deleted_repository_is_collected_and_an_empty_directory_refused() {
    let mut registry = Registry::roadstead(Options::default().yaml(AT_ONCE));
    let (last, image) = (registry.repository("last"), Image::new(88).build());
    last.push("v1", &image);
    let (root, config) = (registry.root().to_owned(), registry.config());
    let repository = root.join("docker/registry/v2/repositories/last");
    std::fs::rename(&repository, root.join("unmounted")).expect("a repository");
    let collecting = command().arg("garbage-collect").arg(config);
    let output = collecting.deadline(DEADLINE).fails().printed();
    assert!(output.contains("is mounted"), "{output}");
    std::fs::rename(root.join("unmounted"), &repository).expect("a repository");
    last.delete_manifest(&image.root().digest.to_string())
        .expect_status(202);
    std::fs::remove_dir_all(repository.join("_manifests")).expect("manifests");
    collect_both_ways(&mut registry);
    assert_eq!(blobs(&root), 0);
}

#[test]
fn no_clean_up_empties_a_directory_to_which_a_symbolic_link_leads() {
    let (root, image) = (scratch(), Image::new(89).build());
    let mut registry = Registry::roadstead(Options::default().root(root.path()));
    registry.repository("app").push("v1", &image);
    registry
        .repository("app")
        .delete_manifest(&image.root().digest.to_string())
        .expect_status(202);
    registry.stop();
    let blob = data(&registry, &image.config().digest);
    let [temporary, uploads] = ["tmp", "uploads"].map(|it| root.path().join("roadstead").join(it));
    let links = [
        temporary,
        uploads,
        blob.parent().expect("a directory").to_owned(),
    ];
    let shared = [0, 1, 2].map(|n| root.path().join(format!("shared-{n}")));
    for (link, shared) in links.iter().zip(&shared) {
        std::fs::rename(link, shared).expect("a directory");
        std::fs::write(shared.join("foreign"), "of another program").expect("a file");
        std::os::unix::fs::symlink(shared, link).expect("a link");
    }
    let left = shared[0].join("0f8fad5bd9cb469fa16570867728950e");
    std::fs::write(&left, "of a crash").expect("a file");
    registry.restart();
    wait_until("the registry's own file is gone", DEADLINE, || {
        !left.is_file()
    });
    registry.stop();
    command().arg("garbage-collect").arg(registry.config()).ok();
    for shared in shared {
        assert!(shared.join("foreign").is_file(), "{}", shared.display());
    }
}
