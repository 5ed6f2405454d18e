//! Single platforms, images without a tag, compressed files, and the names for container engines.

use std::path::Path;

use roadstead_tests::containerd::Containerd;
use roadstead_tests::image::layout;
use roadstead_tests::{
    Content, Docker, Document, Family, Network, Options, Podman, Registry, Run, scratch,
};
use serde_json::{Value, json};

use super::{SignedImage, assert_fails, export, file_of, import, registry, results, small};

fn platforms(seed: u64) -> [Content; 3] {
    [(0, "amd64"), (1, "arm64"), (2, "s390x")]
        .map(|(n, it)| small(seed + n).architecture(it).build())
}

fn named(name: &str) -> Value {
    json!({"io.containerd.image.name": name})
}

fn set_entries(layout: &Path, entries: &[(&Content, Value)]) {
    let entries = entries.iter().map(|(image, annotations)| {
        let mut entry = image.root().descriptor();
        entry["annotations"] = annotations.clone();
        entry
    });
    let index = json!({"schemaVersion": 2, "manifests": entries.collect::<Vec<_>>()});
    std::fs::write(layout.join("index.json"), index.to_string()).expect("a file");
}

#[test]
fn a_compressed_layout_brings_the_platforms_that_it_has_and_no_image_gets_anothers_name() {
    let (target, home, platforms) = (registry(), scratch(), platforms(7400));
    let (index, path) = (
        Content::index(Family::Oci, &platforms),
        home.path().join("layout"),
    );
    let nameless = small(7403).build();
    for image in [&index, &nameless] {
        layout::write(&path, "unused", image);
    }
    std::fs::remove_file(file_of(&path, platforms[2].root())).unwrap();
    set_entries(
        &path,
        &[
            (&index, named("host.example/team/app:v1")),
            (&platforms[0], json!({})),
            (&nameless, json!({})),
        ],
    );
    let pack = "tar -cf ../plain.tar . && cd .. && gzip <plain.tar >a.tgz && \
                (head -c 3000 plain.tar | zstd && tail -c +3001 plain.tar | zstd) >a.tar.zst";
    Run::new("sh").args(["-c", pack]).dir(&path).ok();
    for (file, result) in [("a.tar.zst", "imported"), ("a.tgz", "unchanged")] {
        let expected = [
            format!("{} failed", nameless.root().digest),
            format!("team/app:v1 {result}"),
        ];
        assert_eq!(
            results(import(&target.config(), &home.path().join(file), &[])),
            expected
        );
    }
    assert_fails(
        import(&target.config(), &path, &["-d"]),
        "has only some of its platforms",
    );
    let app = target.repository("team/app");
    let present: Value =
        serde_json::from_slice(&Content::index(Family::Oci, &platforms[..2]).root().bytes).unwrap();
    assert_eq!(app.manifest("v1").json(), present);
    app.assert_serves(platforms[1].root().digest.as_str(), &platforms[1]);
    app.manifest(nameless.root().digest.as_str())
        .expect_status(404);
    images_by_digest_get_no_tag(&target, &path);
}

fn images_by_digest_get_no_tag(target: &Registry, path: &Path) {
    let [pulled, of_crane] = [7404, 7405].map(|seed| small(seed).build());
    for image in [&pulled, &of_crane] {
        layout::write(path, "unused", image);
    }
    let source = json!({"containerd.io/distribution.source.host.example": "team/one"});
    set_entries(
        path,
        &[
            (&pulled, source),
            (&of_crane, named("host.example/team/one:i-was-a-digest")),
        ],
    );
    import(&target.config(), path, &[]).ok();
    for image in [&pulled, &of_crane] {
        target
            .repository("team/one")
            .assert_serves(image.root().digest.as_str(), image);
    }
    target
        .repository("team/one")
        .manifest("i-was-a-digest")
        .expect_status(404);
}

#[test]
fn an_export_selects_a_digest_and_a_later_one_has_the_platforms_that_were_missing() {
    let partial =
        || Options::default().yaml("validation: {manifests: {indexes: {platforms: none}}}");
    let (source, target, home) = (
        Registry::roadstead(partial()),
        Registry::roadstead(partial()),
        scratch(),
    );
    let (signed, platforms, path) = (SignedImage::new(7410), platforms(7420), |it| {
        home.path().join(it)
    });
    let (app, digest) = (
        source.repository("app"),
        signed.index().root().digest.to_string(),
    );
    signed.push(&app);
    let run = |name, more: &[&str]| export(&source.config(), &path(name), more);
    let pinned = results(run("pinned", &["--repositories", &format!("app@{digest}")]));
    assert_eq!(pinned, [format!("app@{digest} exported")]);
    let tagged = results(run(
        "tagged",
        &["--repositories", &format!("app:v1@{digest}")],
    ));
    assert_eq!(tagged, ["app:v1 exported"]);
    import(&target.config(), &path("pinned"), &[]).ok();
    target
        .repository("app")
        .assert_serves(&digest, signed.index());
    assert_eq!(
        target.repository("app").tags(),
        [signed.signature().0.clone()]
    );
    // A platform that the export did not leave out is lost.
    std::fs::remove_file(file_of(&path("tagged"), &signed.index().manifests()[0])).unwrap();
    assert_fails(
        import(&registry().config(), &path("tagged"), &[]),
        "validation.manifests.indexes.platforms",
    );
    let unknown = format!("app@{}", platforms[0].root().digest);
    assert_fails(
        run("none", &["--repositories", &unknown]),
        "with the digest",
    );
    assert_fails(run("none", &["--tags", "v1,v9"]), "the tag v9");

    let index = Content::index(Family::Oci, &platforms);
    app.push(platforms[0].root().digest.as_str(), &platforms[0]);
    app.push_manifest("v2", index.root()).expect_status(201);
    run("first", &["--tags", "v2"]).ok();
    import(&target.config(), &path("first"), &[]).ok();
    std::fs::copy(path("first").join("index.json"), path("kept.json")).unwrap();
    app.push("v2", &index);
    for (name, since) in [("second", "first"), ("third", "kept.json")] {
        run(name, &["--tags", "v2", "--since"])
            .arg(path(since))
            .ok();
        let has = |it: &Content| file_of(&path(name), it.config()).is_file();
        assert_eq!(platforms.each_ref().map(has), [false, true, true], "{name}");
    }
    import(&target.config(), &path("third"), &[]).ok();
    target.repository("app").assert_serves("v2", &index);
}

#[test]
fn containerd_podman_and_docker_load_an_export_and_one_platform_returns() {
    let (source, target, home, platforms) = (registry(), registry(), scratch(), platforms(7430));
    let (index, single) = (
        Content::index(Family::Oci, &platforms),
        small(7433).family(Family::Docker).build(),
    );
    source.repository("team/app").push("v1", &index);
    source.repository("team/app").push("v2", &single);
    let [ours, theirs] =
        ["ours.tar", "theirs.tar"].map(|it| home.path().join(it).display().to_string());
    let selected = format!("team/app:v1@{},team/app:v2", index.root().digest);
    export(
        &source.config(),
        Path::new(&ours),
        &["--repositories", &selected],
    )
    .ok();
    let (docker, podman) = (Docker::start(), Podman::new());
    docker.run(&["load", "--input", &ours]);
    podman.run(&["load", "--input", &ours]);
    assert_eq!(docker.id("team/app:v2"), single.config().digest.to_string());
    for name in ["team/app:v1", "team/app:v2"] {
        assert!(
            docker
                .id(name)
                .ends_with(podman.id(name).trim_start_matches("sha256:"))
        );
    }

    let network = Network::start();
    let host = network.join();
    let (containerd, name) = (Containerd::on(&host), "docker.io/team/app:v1");
    containerd.ctr(&["images", "import", "--all-platforms", "--no-unpack", &ours]);
    let digest = index.root().digest.to_string();
    for name in [name, &format!("docker.io/team/app@{digest}")] {
        assert_eq!(containerd.digest(name), digest);
    }
    let pinned = format!("docker.io/team/pinned@{}", single.root().digest);
    containerd.ctr(&["images", "tag", "docker.io/team/app:v2", &pinned]);
    containerd.ctr(&[
        "images",
        "export",
        "--platform",
        "linux/amd64",
        &theirs,
        name,
        &pinned,
    ]);
    import(&target.config(), Path::new(&theirs), &[]).ok();
    target
        .repository("team/app")
        .assert_serves("v1", &platforms[0]);
    target
        .repository("team/pinned")
        .assert_serves(single.root().digest.as_str(), &single);
}

#[test]
fn the_list_of_docker_25_corrects_a_manifest_with_no_or_reordered_layers() {
    let (target, home) = (registry(), scratch());
    let (path, image) = (home.path(), small(7440).layers(2).build());
    layout::write(path, "unused", &image);
    let files = image
        .blobs()
        .iter()
        .map(|it| format!("blobs/sha256/{}", it.digest.hex()));
    let files: Vec<_> = files.collect();
    let list = json!([{"Config": files[0], "RepoTags": ["app:v1"], "Layers": files[1..]}]);
    std::fs::write(path.join("manifest.json"), list.to_string()).unwrap();
    let mut manifest: Value = serde_json::from_slice(&image.root().bytes).unwrap();
    let right = manifest["layers"].take();
    for (tag, layers) in [
        ("none", Value::Null),
        ("reordered", json!([right[1], right[0]])),
        ("right", right.clone()),
    ] {
        manifest["layers"] = layers;
        manifest["annotations"] = json!({"kept": "yes"});
        let saved = Document::new(
            "application/vnd.oci.image.manifest.v1+json",
            manifest.to_string(),
        );
        std::fs::write(file_of(path, &saved), &saved.bytes).unwrap();
        let index = json!({"manifests": [saved.descriptor()]});
        std::fs::write(path.join("index.json"), index.to_string()).unwrap();
        import(&target.config(), path, &["--to", &format!("app:{tag}")]).ok();
        let stored = target.repository("app").manifest(tag).json();
        assert_eq!(stored["layers"], right, "{tag}");
        assert_eq!(stored == manifest, tag == "right");
    }
}

#[test]
fn an_image_that_podman_saved_by_digest_warns_of_its_new_one() {
    let (target, home, podman) = (registry(), scratch(), Podman::new());
    let image = small(7441).family(Family::Docker).build();
    target.repository("app").push("v1", &image);
    let name = format!(
        "{}/app@{}",
        target.url().trim_start_matches("http://"),
        image.root().digest
    );
    podman.run(&["pull", "--tls-verify=false", &name]);
    for format in ["oci-archive", "docker-archive"] {
        let file = home.path().join(format);
        podman.run(&[
            "save",
            "--format",
            format,
            "--output",
            file.to_str().unwrap(),
            &name,
        ]);
        let warned = import(&target.config(), &file, &["--to", "copy"])
            .ok()
            .stderr;
        assert!(warned.contains("new digest"), "{format}: {warned}");
    }
}

#[test]
fn a_file_may_be_packed_twice() {
    let (target, home) = (registry(), scratch());
    let path = home.path().join("layout");
    layout::write(&path, "app:v1", &small(7442).build());
    Run::new("tar")
        .args(["-cf", "../a.tar", ".", "index.json"])
        .dir(&path)
        .ok();
    import(&target.config(), &home.path().join("a.tar"), &[]).ok();
}
