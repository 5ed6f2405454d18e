//! `roadstead export` and `roadstead import`.

mod clients;
mod parts;
mod protections;
mod signatures;

use std::path::{Path, PathBuf};

use roadstead_tests::registry::{command, program};
use roadstead_tests::{
    Content, Document, Family, Image, MockUpstream, Options, Registry, Repository, Run, Seaweed,
    scratch,
};
use serde_json::Value;

use crate::cluster::nodes::{Cluster, DEADLINE};

fn export(config: &Path, layout: &Path, more: &[&str]) -> Run {
    command()
        .arg("export")
        .arg(layout)
        .arg("--config")
        .arg(config)
        .args(more)
}

/// In the directory of the configuration.
fn import(config: &Path, layout: &Path, more: &[&str]) -> Run {
    let run = command()
        .dir(config.parent().expect("a directory"))
        .deadline(DEADLINE);
    run.arg("import")
        .arg(layout)
        .arg("--config")
        .arg(config)
        .args(more)
}

/// `name result` of each image.
#[track_caller]
fn results(run: Run) -> Vec<String> {
    let output = run.arg("--json").output();
    let report = output.json();
    assert_eq!(output.status.success(), report["failed"] == 0, "{output:?}");
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let images = report["images"].as_array().expect("a list").iter();
    let mut results: Vec<_> = images
        .map(|it| text(&it["name"]) + " " + &text(&it["result"]))
        .collect();
    results.sort();
    results
}

#[track_caller]
fn assert_fails(run: Run, words: &str) {
    let output = run.fails();
    assert!(output.stderr.contains(words), "{}", output.printed());
    assert_eq!(output.status.code(), Some(1));
}

fn registry() -> Registry {
    Registry::roadstead(Options::default())
}

fn small(seed: u64) -> Image {
    Image::new(seed).layers(1).layer_size(1000)
}

fn file_of(layout: &Path, document: &Document) -> PathBuf {
    layout.join("blobs/sha256").join(document.digest.hex())
}

/// An index with every kind of attachment.
struct SignedImage {
    /// In the order of their pushes.
    references: Vec<(String, Content)>,
}

impl SignedImage {
    fn new(seed: u64) -> Self {
        let platforms = [
            small(seed).build(),
            small(seed + 1).architecture("arm64").build(),
        ];
        let index = Content::index(Family::Oci, &platforms);
        let referrer = |seed, subject| {
            small(seed)
                .artifact_type("text/example")
                .subject(subject)
                .build()
        };
        let sbom = referrer(seed + 2, index.root());
        let of_sbom = referrer(seed + 3, sbom.root());
        let of_platform = referrer(seed + 4, platforms[1].root());
        let signature = format!("sha256-{}.sig", index.root().digest.hex());
        let mut references = vec![
            ("v1".to_owned(), index),
            (signature, small(seed + 5).build()),
        ];
        references
            .extend([sbom, of_sbom, of_platform].map(|it| (it.root().digest.to_string(), it)));
        Self { references }
    }

    fn index(&self) -> &Content {
        &self.references[0].1
    }

    fn signature(&self) -> &(String, Content) {
        &self.references[1]
    }

    fn push(&self, repository: &Repository) {
        for (reference, content) in &self.references {
            repository.push(reference, content);
        }
    }

    #[track_caller]
    fn assert_in(&self, repository: &Repository) {
        for (reference, content) in &self.references {
            repository.assert_serves(reference, content);
        }
        assert_eq!(repository.referrers(&self.index().root().digest).len(), 1);
    }
}

#[test]
fn images_cross_with_their_attachments_as_a_directory_and_as_a_tar_file() {
    let (source, home, signed) = (registry(), scratch(), SignedImage::new(7100));
    let plain = Image::new(7110)
        .family(Family::Docker)
        .layer_size(1_200_000)
        .build();
    signed.push(&source.repository("team/app"));
    source.repository("docker.io/web").push("latest", &plain);
    for name in ["directory", "file.tar"] {
        let (layout, target) = (home.path().join(name), registry());
        let exported = export(&source.config(), &layout, &[]).ok();
        assert!(
            exported
                .text()
                .contains("exported team/app:v1, with 4 attachments"),
            "{exported:?}"
        );
        assert_eq!(exported.stderr, "");
        let all =
            |result| ["docker.io/web:latest", "team/app:v1"].map(|it| format!("{it} {result}"));
        assert_eq!(
            results(import(&target.config(), &layout, &["--dry-run"])),
            all("imported")
        );
        assert_eq!(target.client().catalog(), [""; 0]);
        assert_eq!(
            results(import(&target.config(), &layout, &[])),
            all("imported")
        );
        signed.assert_in(&target.repository("team/app"));
        target
            .repository("docker.io/web")
            .assert_serves("latest", &plain);
        // The order of other commands' arguments.
        let again = command().arg("import").arg(target.config()).arg(&layout);
        assert_eq!(results(again), all("unchanged"));
        assert_eq!(
            std::fs::read_dir(target.root().join("roadstead/uploads"))
                .unwrap()
                .count(),
            0
        );
        assert_fails(export(&source.config(), &layout, &[]), "--overwrite");
    }
}

#[test]
fn a_prefetched_image_crosses_with_its_attachments() {
    let hub = MockUpstream::start();
    let signed = SignedImage::new(7120);
    for (reference, content) in &signed.references {
        hub.push("app", reference, content);
    }

    let mirrors = format!("mirrors: {{hub: {{remoteurl: '{}'}}}}", hub.url());
    let mirror = Registry::roadstead(Options::default().yaml(&mirrors));
    let prefetch = [
        "mirror",
        "prefetch",
        "--platform",
        "all",
        "hub/app:v1",
        "--config",
    ];
    command().args(prefetch).arg(mirror.config()).ok();

    let layout = scratch();
    let target = registry();
    export(
        &mirror.config(),
        layout.path(),
        &["--repositories", "hub/app", "--overwrite"],
    )
    .ok();
    import(&target.config(), layout.path(), &[]).ok();
    signed.assert_in(&target.repository("hub/app"));
}

#[test]
fn patterns_select_images_and_their_attachments_follow() {
    let (source, home, signed) = (registry(), scratch(), SignedImage::new(7120));
    let (app, untagged) = (source.repository("team/app"), small(7130).build());
    signed.push(&app);
    app.push("dev", &small(7131).build());
    app.push(untagged.root().digest.as_str(), &untagged);
    source
        .repository("team/deep/web")
        .push("v2", &small(7132).build());
    source.repository("other").push("v1", &small(7133).build());
    let layout = home.path().join("layout");
    let run = |more: &[&str]| export(&source.config(), &layout, more).arg("--overwrite");
    assert_fails(
        run(&["--repositories", "team/app,team/ap"]),
        "no image in team/ap;",
    );
    assert_fails(
        run(&["--repositories", "localhost:5000/team/app"]),
        "registry's address",
    );
    assert_fails(run(&["--tags", "v[12]"]), "pattern for tags");
    assert!(!layout.try_exists().unwrap());
    assert_eq!(
        results(run(&["--repositories", "team/*", "--tags", "v*"])),
        ["team/app:v1 exported"]
    );
    assert!(file_of(&layout, signed.signature().1.root()).is_file());
    assert!(!file_of(&layout, untagged.root()).is_file());
    assert_eq!(
        results(run(&["--repositories", "team/app:dev,other"])),
        ["other:v1 exported", "team/app:dev exported"]
    );
    assert_eq!(
        results(run(&["--repositories", "team/**", "--untagged"])).len(),
        4
    );

    let target = registry();
    let run = |more: &[&str]| import(&target.config(), &layout, more);
    let selected = run(&[
        "--repositories",
        "team/app",
        "--tags",
        "v1",
        "--prefix",
        "in/",
    ]);
    assert_eq!(results(selected), ["in/team/app:v1 imported"]);
    signed.assert_in(&target.repository("in/team/app"));
    assert_fails(run(&["--to", "one:tag"]), "has 4 images");
    assert_eq!(
        results(run(&["--to", "one:tag", "--tags", "v2"])),
        ["one:tag imported"]
    );
    run(&[]).ok();
    target
        .repository("team/app")
        .assert_serves(untagged.root().digest.as_str(), &untagged);
}

#[test]
fn later_exports_omit_the_blobs_of_all_earlier_ones() {
    let (source, target, home) = (registry(), registry(), scratch());
    let images = [1, 2, 3].map(|layers| small(7140).layers(layers).build());
    let layouts = ["first.tar", "second", "third"].map(|it| home.path().join(it));
    let kept = home.path().join("kept.json");
    let since = [None, Some(&layouts[0]), Some(&kept)];
    for (n, (layout, since)) in layouts.iter().zip(since).enumerate() {
        source.repository("app").push(&format!("v{n}"), &images[n]);
        let since = since.map(|it| format!("--since={}", it.display()));
        export(&source.config(), layout, &[]).args(since).ok();
        if n == 1 {
            std::fs::copy(layout.join("index.json"), &kept).unwrap();
        }
    }
    for blob in images[2].blobs() {
        assert_eq!(
            file_of(&layouts[2], blob).is_file(),
            !images[1].blobs().contains(blob)
        );
    }
    assert!(
        images[0]
            .blobs()
            .iter()
            .any(|it| images[2].blobs().contains(it))
    );
    assert_fails(
        import(&target.config(), &layouts[2], &[]),
        "import the earlier exports first",
    );
    assert_eq!(target.client().catalog(), [""; 0]);
    for layout in &layouts {
        import(&target.config(), layout, &[]).ok();
    }
    target.repository("app").assert_serves("v2", &images[2]);
}

#[test]
fn an_export_leaves_out_a_damaged_image_and_continues_an_interrupted_one() {
    let (mut source, home) = (registry(), scratch());
    let (sound, damaged) = (small(7150).build(), small(7151).build());
    source.repository("app").push("sound", &sound);
    source.repository("app").push("damaged", &damaged);
    source.stop();
    let layer = &damaged.blobs()[1];
    let (first, hex) = (layer.digest.hex().get(..2).unwrap(), layer.digest.hex());
    let stored = source.root().join(format!(
        "docker/registry/v2/blobs/sha256/{first}/{hex}/data"
    ));
    std::fs::write(&stored, vec![0; layer.bytes.len()]).unwrap();
    let layout = home.path().join("layout");
    assert_fails(export(&source.config(), &layout, &[]), "roadstead verify");
    assert!(!file_of(&layout, layer).is_file());
    assert_eq!(
        results(import(&source.config(), &layout, &["-d"])),
        ["app:sound unchanged"]
    );

    std::fs::write(&stored, &layer.bytes).unwrap();
    std::fs::remove_file(layout.join("index.json")).unwrap();
    std::fs::write(file_of(&layout, &sound.blobs()[1]), "torn").unwrap();
    assert_fails(import(&source.config(), &layout, &[]), "interrupted");
    let report = export(&source.config(), &layout, &["--json"]).ok().json();
    let all: usize = sound
        .documents()
        .chain(damaged.documents())
        .map(|it| it.bytes.len())
        .sum();
    assert!(report["bytes"].as_u64().unwrap() < all as u64, "{report}");
    for document in sound.documents().chain(damaged.documents()) {
        assert!(std::fs::read(file_of(&layout, document)).unwrap() == document.bytes);
    }
}

#[test]
fn a_stopped_registry_is_filled_and_a_terminal_shows_the_progress() {
    let (source, home, signed) = (registry(), scratch(), SignedImage::new(7160));
    signed.push(&source.repository("app"));
    let [layout, config, root] = ["layout", "config.yml", "new"].map(|it| home.path().join(it));
    export(&source.config(), &layout, &[]).ok();
    let settings = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}",
        root.display()
    );
    std::fs::write(&config, settings).unwrap();
    let import_from = |directory: &Path| {
        let run = command().dir(directory);
        let run = run.env("REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY", "data");
        run.arg("import").arg(&layout).arg(&config)
    };
    import_from(home.path()).ok();
    let elsewhere = scratch();
    assert_fails(import_from(elsewhere.path()), "add --create");
    assert!(!elsewhere.path().join("data").is_dir());
    import_from(elsewhere.path()).arg("--create").ok();
    let line = format!("{} import layout config.yml", program().display());
    let terminal =
        Run::new("script").args(["--quiet", "--return", "--command", &line, "typescript"]);
    let shown = terminal.dir(home.path()).ok().text();
    for words in [
        "new storage",
        "0 of 1 images",
        "(100%), storing",
        "1 imported",
    ] {
        assert!(shown.contains(words), "{shown:?}");
    }
    signed.assert_in(&Registry::roadstead(Options::default().root(root)).repository("app"));
}

#[test]
fn images_go_from_a_cluster_in_a_directory_to_one_in_a_bucket_and_back() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, home, signed) = (Seaweed::start(), scratch(), SignedImage::new(7170));
    let (directory, mut bucket) = (Cluster::start(2), Cluster::start(0));
    bucket.share(&seaweed, "shared");
    bucket.add();
    bucket.add();
    signed.push(&directory.node(0).repository("app"));
    let configs = [&directory, &bucket].map(|it| it.node_with("", None));
    let (there, back) = (home.path().join("there"), home.path().join("back.tar"));
    export(&configs[0], &there, &[]).ok();
    import(&configs[1], &there, &[]).ok();
    export(&configs[1], &back, &[]).ok();
    import(&configs[0], &back, &["--prefix", "back"]).ok();
    for n in 0..2 {
        signed.assert_in(&bucket.node(n).repository("app"));
        signed.assert_in(&directory.node(n).repository("back/app"));
    }
    assert_eq!(seaweed.keys("shared/roadstead/uploads/"), [""; 0]);
}

#[test]
fn a_single_registry_in_a_bucket_imports_while_it_runs_and_while_it_is_stopped() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, home, image) = (Seaweed::start(), scratch(), Image::new(7180).build());
    roadstead_tests::image::layout::write(home.path(), "v1", &image);
    let mut target = Registry::roadstead(Options::default().storage(seaweed.storage("single")));
    let (config, elsewhere) = (target.config(), scratch());
    let run = |name| {
        let importing = import(&config, home.path(), &["--to", name]);
        importing.dir(elsewhere.path()).ok()
    };
    let printed = run("running").printed();
    assert!(!printed.contains("claim"), "{printed}");
    target.stop();
    run("stopped");
    assert!(!elsewhere.path().join("data").is_dir());
    target.restart();
    for name in ["running", "stopped"] {
        target.repository(name).assert_serves("v1", &image);
    }
}
