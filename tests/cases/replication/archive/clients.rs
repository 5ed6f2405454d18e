//! Real programs read an export, and an import reads what they write.

use std::path::Path;

use roadstead_tests::image::{layout, noise};
use roadstead_tests::tools::{conda, skopeo};
use roadstead_tests::{Content, Docker, Family, Run, scratch};

use super::{SignedImage, assert_fails, export, import, registry, results, small};

/// With its own home, so without the machine's logins.
fn client(program: &Path, home: &Path, args: &[&str]) -> Run {
    Run::new(program).args(args).dir(home).env("HOME", home)
}

#[test]
fn skopeo_reads_and_writes_layouts() {
    let (source, target, home) = (registry(), registry(), scratch());
    let signed = SignedImage::new(7300);
    signed.push(&source.repository("team/app"));
    let path = |name: &str| home.path().join(name);
    let at = |transport, name, image| format!("{transport}:{}:{image}", path(name).display());
    let copy = |from: &str, to: &str| {
        skopeo(&[
            "copy",
            "--all",
            "--preserve-digests",
            "--src-tls-verify=false",
            from,
            to,
        ])
    };
    for (transport, name, pattern, image) in [
        ("oci", "one", "team/app", "v1"),
        ("oci-archive", "all.tar", "team/**", "team/app:v1"),
    ] {
        export(&source.config(), &path(name), &["--repositories", pattern]).ok();
        let read = scratch();
        copy(
            &at(transport, name, image),
            &format!("oci:{}:read", read.path().display()),
        );
        layout::assert_holds(read.path(), signed.index());
    }

    let from = format!("docker://{}", source.image("team/app:v1"));
    copy(&from, &at("oci", "tag", "v1"));
    assert_fails(
        import(&target.config(), &path("tag"), &[]),
        "--to REPOSITORY",
    );
    import(&target.config(), &path("tag"), &["--to", "by/tag"]).ok();
    copy(
        &from,
        &at(
            "oci-archive",
            "full.tar",
            "registry.example:5000/by/name:v1",
        ),
    );
    import(&target.config(), &path("full.tar"), &[]).ok();
    for name in ["by/tag", "by/name"] {
        target.repository(name).assert_serves("v1", signed.index());
    }
}

#[test]
fn skopeo_and_oras_find_images_with_the_media_types_of_docker() {
    let (source, target, home) = (registry(), registry(), scratch());
    let platforms =
        ["amd64", "arm64"].map(|it| small(7330).family(Family::Docker).architecture(it).build());
    let list = Content::index(Family::Docker, &platforms);
    source.repository("app").push("single", &platforms[0]);
    source.repository("app").push("list", &list);
    let layout = home.path().join("layout");
    export(&source.config(), &layout, &["--repositories", "app"]).ok();
    for (tag, flag, image) in [
        ("single", "--override-arch=amd64", &platforms[0]),
        ("list", "--override-arch=arm64", &platforms[1]),
    ] {
        let (from, to) = (
            format!("oci:{}:{tag}", layout.display()),
            format!("docker://{}", target.image("skopeo")),
        );
        skopeo(&[
            flag,
            "copy",
            "--dest-tls-verify=false",
            &from,
            &format!("{to}:{tag}"),
        ]);
        target.repository("skopeo").assert_serves(tag, image);
    }
    import(&target.config(), &layout, &[]).ok();
    target.repository("app").assert_serves("list", &list);
    assert_eq!(
        results(import(&source.config(), &layout, &[])),
        ["app:list unchanged", "app:single unchanged"]
    );
    let oras = conda("oras");
    for (tag, image) in [("single", &platforms[0]), ("list", &list)] {
        let (from, to) = (
            format!("layout:{tag}"),
            target.image(&format!("oras:{tag}")),
        );
        client(
            &oras,
            home.path(),
            &["cp", "--from-oci-layout", "--to-plain-http", &from, &to],
        )
        .ok();
        target.repository("oras").assert_serves(tag, image);
    }
}

#[test]
fn oras_reads_and_writes_layouts_with_referrers() {
    let oras = conda("oras");
    let (source, target, home) = (registry(), registry(), scratch());
    let oras = |args: &[&str]| {
        client(&oras, home.path(), &["cp", "--recursive"])
            .args(args)
            .ok()
    };
    let signed = SignedImage::new(7310);
    signed.push(&source.repository("team/app"));
    let assert_referrers_in = |name| {
        let by_api = signed
            .references
            .iter()
            .filter(|it| it.0 != signed.signature().0);
        for (reference, content) in by_api {
            target.repository(name).assert_serves(reference, content);
        }
    };
    let by_digest = format!("all@{}", signed.index().root().digest);
    for (name, pattern, from) in [
        ("one.tar", "team/app", "one.tar:v1"),
        ("all", "**", &by_digest),
    ] {
        export(
            &source.config(),
            &home.path().join(name),
            &["--repositories", pattern],
        )
        .ok();
        oras(&[
            "--from-oci-layout",
            "--to-plain-http",
            from,
            &target.image(&format!("{name}:v1")),
        ]);
        assert_referrers_in(name);
    }

    oras(&[
        "--from-plain-http",
        "--to-oci-layout",
        &source.image("team/app:v1"),
        "written:v1",
    ]);
    let imported = import(
        &target.config(),
        &home.path().join("written"),
        &["--to", "imported"],
    );
    assert_eq!(results(imported), ["imported:v1 imported"]);
    assert_referrers_in("imported");
}

#[test]
fn the_formats_of_crane_and_cosign_are_imported() {
    let crane = conda("crane");
    let cosign = conda("cosign");
    let (source, target, home) = (registry(), registry(), scratch());
    let crane = |args: &[&str]| client(&crane, home.path(), args).ok();
    let run =
        |name, more: &[&str]| results(import(&target.config(), &home.path().join(name), more));
    let (image, name) = (small(7320).build(), source.image("team/app:v1"));
    source.repository("team/app").push("v1", &image);

    crane(&["pull", "--format=oci", "--annotate-ref", &name, "named"]);
    assert_eq!(run("named", &[]), ["team/app:v1 imported"]);
    crane(&["pull", "--format=oci", &name, "nameless"]);
    assert_eq!(
        run("nameless", &["--to", "nameless:v1"]),
        ["nameless:v1 imported"]
    );
    target.repository("nameless").assert_serves("v1", &image);
    crane(&["pull", &name, "default.tar"]);
    assert_eq!(
        run("default.tar", &["--prefix", "tar"]),
        ["tar/team/app:v1 imported"]
    );
    crane(&["validate", "--remote", &target.image("tar/team/app:v1")]);

    export(&source.config(), &home.path().join("ours"), &[]).ok();
    crane(&["push", "ours", &target.image("pushed:v1")]);
    target.repository("pushed").assert_serves("v1", &image);

    let (tag, signature) = (
        format!("sha256-{}.sig", image.root().digest.hex()),
        small(7321).build(),
    );
    source.repository("team/app").push(&tag, &signature);
    client(&cosign, home.path(), &["save", "--dir", "saved", &name]).ok();
    assert_eq!(run("saved", &["--to", "signed:v1"]), ["signed:v1 imported"]);
    target.repository("signed").assert_serves(&tag, &signature);
}

#[test]
fn images_of_docker_save_are_imported_and_pulled() {
    let (target, home, docker) = (registry(), scratch(), Docker::start());
    let names = ["registry.example/team/app:v1", "web:latest"];
    docker.build(
        names[0],
        &[("one", noise(1, 5000)), ("two", noise(2, 5000))],
    );
    docker.build(names[1], &[("one", noise(1, 5000))]);
    let (ids, saved) = (names.map(|it| docker.id(it)), home.path().join("saved.tar"));
    docker.run(&[
        "save",
        "--output",
        &saved.display().to_string(),
        names[0],
        names[1],
    ]);
    docker.run(&["image", "rm", names[0], names[1]]);
    for result in ["imported", "unchanged"] {
        let expected = ["team/app:v1", "web:latest"].map(|it| format!("{it} {result}"));
        assert_eq!(results(import(&target.config(), &saved, &[])), expected);
    }
    for (name, id) in ["team/app:v1", "web:latest"].into_iter().zip(ids) {
        docker.run(&["pull", &target.image(name)]);
        assert_eq!(docker.id(&target.image(name)), id);
    }
}
