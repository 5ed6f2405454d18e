//! An import is refused where a push is, and tags only whole images.

use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::image::layout;
use roadstead_tests::{
    Client, Content, Family, MockUpstream, Options, Registry, free_port, scratch, wait_for_work,
};
use serde_json::Value;
use tempfile::TempDir;

use super::super::copies::{two_platforms, with_layer};
use super::{SignedImage, assert_fails, export, file_of, import, registry, results, small};

const SOON: Duration = Duration::from_secs(30);

fn layout_of(name: &str, content: &Content) -> TempDir {
    let home = scratch();
    layout::write(home.path(), name, content);
    home
}

#[test]
fn a_tag_moves_only_on_request_and_an_immutable_one_never() {
    let rule = "immutable: [{repositories: ['**'], tags: ['v*']}]";
    let target = Registry::roadstead(Options::default().yaml(rule));
    let (app, old, new) = (
        target.repository("app"),
        small(7200).build(),
        small(7201).build(),
    );
    app.push("latest", &old);
    app.push("v1", &old);
    let run = |name, more: &[&str]| {
        let layout = layout_of(name, &new);
        import(&target.config(), layout.path(), more).output()
    };
    for (name, more, words) in [
        ("app:latest", &[][..], "--overwrite"),
        ("app:v1", &["--overwrite"][..], "is immutable"),
    ] {
        let refused = run(name, more);
        assert!(
            !refused.status.success() && refused.stderr.contains(words),
            "{refused:?}"
        );
        app.manifest(new.root().digest.as_str()).expect_status(404);
    }
    let moved = run("app:latest", &["--overwrite", "--json"]).json();
    assert_eq!(moved["images"][0]["previous"], old.root().digest.as_str());
    assert!(run("app:v2", &[]).status.success());
    for (tag, image) in [("latest", &new), ("v1", &old), ("v2", &new)] {
        app.assert_serves(tag, image);
    }
}

#[test]
fn the_settings_of_the_running_registry_hold_whatever_the_commands_file_says() {
    let (hub, debug) = (MockUpstream::start(), format!("127.0.0.1:{}", free_port()));
    let keys = format!(
        "quotas: [{{prefix: team, limit: 1kB}}]\nmirrors: {{hub: {{remoteurl: '{}'}}}}",
        hub.url()
    );
    let target = Registry::roadstead(
        Options::default()
            .yaml(&keys)
            .env("REGISTRY_HTTP_DEBUG_ADDR", &debug),
    );
    let layout = layout_of("v1", &small(7210).layers(3).build());
    let config = layout.path().join("config.yml");
    let storage = format!(
        "version: 0.1\nstorage:\n  filesystem: {{rootdirectory: {}}}\n",
        target.root().display()
    );
    std::fs::write(&config, &storage).unwrap();
    let run = |name| import(&config, layout.path(), &["--to", name]);
    assert_fails(run("team/app"), "quota of team");
    target
        .repository("team/app")
        .manifest("v1")
        .expect_status(404);
    assert_fails(run("hub/app"), "mirrors another registry");

    wait_for_work("the debug address listens", SOON, || {
        target.log().contains("debug server listening")
    });
    let debug = Client::new(&format!("http://{debug}"));
    debug.post("/debug/readonly/on").expect_status(200);
    assert_fails(run("app"), "read-only");
    assert_eq!(target.client().catalog(), [""; 0]);
    debug.post("/debug/readonly/off").expect_status(200);
    run("app").ok();
    std::fs::write(
        &config,
        storage + "  maintenance: {readonly: {enabled: true}}",
    )
    .unwrap();
    assert_fails(run("other"), "read-only");
}

#[test]
fn an_index_that_exceeds_a_quota_takes_none_of_it() {
    let quota = Options::default().yaml("quotas: [{prefix: team, limit: 100KB}]");
    let (target, index) = (Registry::roadstead(quota), two_platforms(7220));
    let run = |content| {
        let layout = layout_of("v1", content);
        let importing = import(&target.config(), layout.path(), &["--to", "team/app"]);
        importing.output()
    };
    let refused = run(&index);
    assert!(refused.stderr.contains("quota of team"), "{refused:?}");
    let (fitting, _) = with_layer(7222, 80);
    let imported = run(&fitting);
    assert!(imported.status.success(), "{imported:?}");
}

#[test]
fn no_tag_is_written_while_any_part_is_damaged_or_missing() {
    let (source, target, home) = (registry(), registry(), scratch());
    let (signed, layout) = (SignedImage::new(7220), home.path().join("layout"));
    signed.push(&source.repository("app"));
    source.repository("sound").push("v1", &small(7230).build());
    export(&source.config(), &layout, &[]).ok();
    let (index, signature) = (signed.index(), &signed.signature().1);
    let parts = [
        &index.blobs()[1],
        &index.manifests()[0],
        index.root(),
        &signature.blobs()[1],
        signature.root(),
    ];
    for part in parts {
        let file = file_of(&layout, part);
        let mut flipped = part.bytes.clone();
        flipped[20] ^= 1;
        for bytes in [&flipped[..], &part.bytes[..20]] {
            std::fs::write(&file, bytes).unwrap();
            assert_fails(import(&target.config(), &layout, &[]), "is damaged");
        }
        std::fs::remove_file(&file).unwrap();
        assert_fails(import(&target.config(), &layout, &[]), "repository app has");
        // The last one refers to a platform, which a damaged index hides.
        for (reference, _) in signed.references.split_last().unwrap().1 {
            let answer = target.repository("app").manifest(reference);
            answer.expect_status(404);
        }
        std::fs::write(&file, &part.bytes).unwrap();
    }
    assert_eq!(
        results(import(&target.config(), &layout, &[])),
        ["app:v1 imported", "sound:v1 unchanged"]
    );

    // As after an interruption, or a loss.
    let app = target.repository("app");
    app.delete_manifest("v1").expect_status(202);
    app.delete_blob(&index.blobs()[1].digest).expect_status(202);
    assert_eq!(
        results(import(&target.config(), &layout, &[]))[0],
        "app:v1 imported"
    );
    signed.assert_in(&app);
}

#[test]
fn an_index_without_some_platforms_crosses_only_on_request() {
    let hub = MockUpstream::start();
    let platforms = [
        small(7240).build(),
        small(7241).architecture("arm64").build(),
    ];
    let index = Content::index(Family::Oci, &platforms);
    hub.push("app", "v1", &index);
    let mirror = Registry::roadstead(
        Options::default().yaml(&format!("mirrors: {{hub: {{remoteurl: '{}'}}}}", hub.url())),
    );
    let prefetch = [
        "mirror",
        "prefetch",
        "--platform",
        "linux/amd64",
        "hub/app:v1",
        "--config",
    ];
    roadstead_tests::registry::command()
        .args(prefetch)
        .arg(mirror.config())
        .ok();
    let home = scratch();
    let run = |more: &[&str]| export(&mirror.config(), home.path(), more).arg("--overwrite");
    assert_fails(run(&[]), "has no images");
    assert_fails(run(&["--repositories", "hub/app"]), "--partial");
    run(&["--repositories", "hub/app", "--partial"]).ok();

    let strict = registry();
    let reduced = import(&strict.config(), home.path(), &[]).ok();
    assert!(
        reduced
            .stderr
            .contains("validation.manifests.indexes.platforms")
    );
    strict
        .repository("hub/app")
        .assert_serves("v1", &platforms[0]);
    let lenient = "validation: {manifests: {indexes: {platforms: none}}}";
    let target = Registry::roadstead(Options::default().yaml(lenient));
    import(&target.config(), home.path(), &[]).ok();
    let app = target.repository("hub/app");
    assert_eq!(
        app.manifest("v1").expect_status(200).body,
        index.root().bytes
    );
    app.assert_serves(platforms[0].root().digest.as_str(), &platforms[0]);
}

#[test]
fn an_import_is_announced_once_and_survives_running_collections() {
    let hook = MockServer::start(|_| Response::new(200));
    let keys = format!(
        "gc: {{grace: 0s, window: 2s}}\nnotifications: {{endpoints: [{{name: hook, url: '{}', timeout: 30s, threshold: 1, backoff: 1s, ignore: {{actions: [pull, delete]}}}}]}}",
        hook.url()
    );
    let target = Registry::roadstead(Options::default().yaml(&keys));
    let (image, app) = (small(7250).build(), target.repository("app"));
    let layout = layout_of("app:v1", &image);
    let run = |more: &[&str]| import(&target.config(), layout.path(), more).ok();
    run(&[]);
    run(&[]);
    // Its parts are garbage now, and the import takes them back from the collection.
    app.delete_manifest("v1").expect_status(202);
    let collect = || {
        roadstead_tests::registry::command()
            .args(["garbage-collect", "-m"])
            .arg(target.config())
            .deadline(SOON)
            .ok()
    };
    std::thread::scope(|scope| {
        scope.spawn(collect);
        run(&["--to", "app:v2"]);
    });
    collect();
    app.assert_serves("v2", &image);
    let mut tags = Vec::new();
    wait_for_work("the second tag is announced", SOON, || {
        let envelopes = hook.requests().into_iter();
        let envelopes = envelopes.map(|it| serde_json::from_str::<Value>(&it.text()).unwrap());
        let events: Vec<_> = envelopes
            .flat_map(|it| it["events"].as_array().unwrap().clone())
            .collect();
        assert!(
            events
                .iter()
                .all(|it| it["request"]["useragent"] == "roadstead-import")
        );
        tags = events
            .iter()
            .map(|it| it["target"]["tag"].clone())
            .collect();
        tags.contains(&"v2".into())
    });
    assert_eq!(tags, ["v1", "v2"]);
    assert!(target.log().contains("manifest imported"));
}

#[test]
fn a_layout_gets_no_content_of_another_repository_by_naming_its_digest() {
    let (target, private) = (registry(), small(7260).build());
    target.repository("private").push("v1", &private);
    for part in [&private.blobs()[1], private.root()] {
        let layout = layout_of("public:v1", &private);
        std::fs::remove_file(file_of(layout.path(), part)).unwrap();
        let run = |more: &[&str]| import(&target.config(), layout.path(), more);
        assert_fails(run(&[]), "repository public has");
        assert_eq!(target.client().catalog(), ["private"]);
        run(&["--to", "private:v2"]).ok();
    }
}

#[test]
fn a_later_export_has_the_known_layers_of_a_new_repository() {
    let (source, target, home) = (registry(), registry(), scratch());
    let (first, second) = (home.path().join("first"), home.path().join("second"));
    let image = small(7270).build();
    source.repository("old").push("v1", &image);
    export(&source.config(), &first, &[]).ok();
    source.repository("young").push("v1", &image);
    export(&source.config(), &second, &["--since"])
        .arg(&first)
        .ok();
    assert!(file_of(&second, &image.blobs()[1]).is_file());
    for layout in [&first, &second] {
        import(&target.config(), layout, &[]).ok();
    }
    target.repository("young").assert_serves("v1", &image);
}
