//! oras, the Python library and the program: artifacts with annotations, in whole blobs and in chunks, and artifacts that refer to others.

use std::path::Path;

use roadstead_tests::image::noise;
use roadstead_tests::{Image, scratch, tools};
use serde_json::{Value, json};

use super::registry;
use super::workstation::{CHALLENGES, LOGIN, MIRRORED, Workstation, assert_immutable};

/// Runs one step of `oras_steps.py` with its arguments as JSON, and returns its JSON output.
fn oras(step: &str, arguments: &Value, dir: &Path) -> Value {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("cases/oras_steps.py");
    tools::python(&script, &[step, &arguments.to_string()], dir).json()
}

#[test]
fn an_artifact_is_pulled_with_its_annotations() {
    let registry = registry();
    for (tag, chunked, seed) in [("whole", false, 40), ("chunked", true, 41)] {
        let target = registry.image(&format!("artifacts/docs:{tag}"));
        let (here, there) = (scratch(), scratch());
        let files = ["manual.bin", "readme.bin"];
        for (name, size) in files.iter().zip([100_000, 90_000]) {
            std::fs::write(here.path().join(name), noise(seed, size)).unwrap();
        }
        let annotations = json!({"org.example.kind": "documentation"});
        let push = json!({"target": target, "files": files, "annotations": annotations, "chunked": chunked});
        oras("push", &push, here.path());
        oras("pull", &json!({"target": target}), there.path());
        for name in files {
            let read = |dir: &Path| std::fs::read(dir.join(name)).unwrap();
            assert!(read(here.path()) == read(there.path()), "{name} of {tag}");
        }
        let manifest = oras("manifest", &json!({"target": target}), here.path());
        assert_eq!(manifest["annotations"], annotations);
    }
    let target = registry.image("artifacts/docs:whole");
    let tags = oras("tags", &json!({"target": target}), scratch().path());
    let mut tags: Vec<&str> = tags
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str)
        .collect();
    tags.sort_unstable();
    assert_eq!(tags, ["chunked", "whole"]);
}

#[test]
fn an_attached_artifact_is_found_by_its_subject() {
    let registry = registry();
    if registry.kind() == roadstead_tests::Kind::Reference {
        return; // The reference has no referrers API, so this case tests only Roadstead.
    }
    let repository = registry.repository("artifacts/signed");
    let image = Image::new(42).build();
    repository.push("v1", &image);
    let dir = scratch();
    std::fs::write(dir.path().join("signature"), noise(43, 500)).unwrap();
    let attached = oras(
        "attach",
        &json!({
            "target": registry.image("artifacts/signed:signature"),
            "file": "signature",
            "artifact_type": "application/vnd.example.signature",
            "annotations": {"org.example.signer": "someone"},
            "subject": image.root().descriptor(),
        }),
        dir.path(),
    );
    assert_eq!(attached["subject"], image.root().digest.to_string());

    let referrers = repository.referrers(&image.root().digest);
    assert_eq!(referrers.len(), 1, "{referrers:?}");
    assert_eq!(referrers[0]["digest"], attached["digest"]);
    assert_eq!(
        referrers[0]["artifactType"],
        "application/vnd.example.signature"
    );
    assert_eq!(
        referrers[0]["annotations"],
        json!({"org.example.signer": "someone"})
    );
}

#[test]
fn the_program_attaches_copies_and_discovers_artifacts() {
    let program = tools::conda("oras");
    for rules in CHALLENGES {
        let here = Workstation::new();
        let oras = |args: &[&str]| here.run(&program, args);
        let registry = here.registry(rules);
        let mirror = here.mirror(&registry);
        let [docs, copy] = ["team/docs:v1", "team/copy:v1"].map(|it| registry.image(it));
        let manual = noise(44, 100_000);
        here.write("manual.bin", &manual);
        here.write("sbom.json", "{}");
        oras(&["push", &docs, "manual.bin"]).fails();
        for host in [registry.addr(), mirror.addr()] {
            oras(&["login", &host.to_string()]).args(LOGIN).ok();
        }
        oras(&["push", &docs, "manual.bin"]).ok();
        assert_immutable(oras(&["push", &docs, "sbom.json"]));
        // By the referrers API, and by the tag that clients write for registries without it.
        for (kind, way) in [
            ("by/api", "v1.1-referrers-api"),
            ("by/tag", "v1.1-referrers-tag"),
        ] {
            let attach = oras(&[
                "attach",
                "--artifact-type",
                kind,
                "--distribution-spec",
                way,
            ]);
            attach.args([docs.as_str(), "sbom.json"]).ok();
        }
        oras(&["cp", "--recursive", &docs, &copy]).ok();

        let mirrored = mirror.image(&format!("{MIRRORED}/team/copy:v1"));
        for (artifact, directory) in [(&copy, "direct"), (&mirrored, "mirrored")] {
            oras(&["pull", "--output", directory, artifact]).ok();
            assert!(here.read(&format!("{directory}/manual.bin")) == manual);
            let found = oras(&["discover", "--format=json", artifact]).ok().json();
            let found = found["manifests"].as_array().unwrap().iter();
            let mut kinds: Vec<_> = found.filter_map(|it| it["artifactType"].as_str()).collect();
            kinds.sort_unstable();
            assert_eq!(kinds, ["by/api", "by/tag"], "{directory}");
        }
        here.assert_no_other_host_was_asked();
    }
}

#[test]
fn the_program_lists_private_repositories_beside_public_ones_after_a_login() {
    let program = tools::conda("oras");
    let here = Workstation::new();
    let oras = |args: &[&str]| here.run(&program, args);
    let registry = here.registry(CHALLENGES[1]);
    let host = registry.addr().to_string();
    here.write("file", "content");
    oras(&["login", &host]).args(LOGIN).ok();
    for name in ["private:v1", "public/a:v1"] {
        oras(&["push", &registry.image(name), "file"]).ok();
    }
    assert_eq!(
        oras(&["repo", "ls", &host]).ok().text(),
        "private\npublic/a"
    );
    oras(&["logout", &host]).ok();
    assert_eq!(oras(&["repo", "ls", &host]).ok().text(), "public/a");
}
