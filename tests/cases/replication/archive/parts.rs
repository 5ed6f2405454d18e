//! Single platforms, images without a tag, compressed files, and the names for container engines.

use std::path::Path;

use roadstead_tests::containerd::Containerd;
use roadstead_tests::image::layout;
use roadstead_tests::{Content, Docker, Family, Network, Options, Podman, Registry, Run, scratch};
use serde_json::{Value, json};

use super::{SignedImage, assert_fails, export, file_of, import, registry, results, small};

fn platforms(seed: u64) -> [Content; 3] {
    [(0, "amd64"), (1, "arm64"), (2, "s390x")]
        .map(|(n, it)| small(seed + n).architecture(it).build())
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
    let [nameless, pulled, of_crane] = [7403, 7404, 7405].map(|seed| small(seed).build());
    for image in [&index, &nameless, &pulled, &of_crane] {
        layout::write(&path, "unused", image);
    }
    std::fs::remove_file(file_of(&path, platforms[2].root())).unwrap();
    let named = |name: &str| json!({"io.containerd.image.name": name});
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

    let source = json!({"containerd.io/distribution.source.host.example": "team/one"});
    set_entries(
        &path,
        &[
            (&pulled, source),
            (&of_crane, named("host.example/team/one:i-was-a-digest")),
        ],
    );
    import(&target.config(), &path, &[]).ok();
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
        "a platform of the index",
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
    export(
        &source.config(),
        Path::new(&ours),
        &["--repositories", "team/app"],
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
    assert_eq!(containerd.digest(name), index.root().digest.to_string());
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
