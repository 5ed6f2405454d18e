//! Backups from and to a bucket. A proxy before it stops the command at each of its steps.

use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::registry::{command, program};
use roadstead_tests::{
    FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, scratch, seaweed, wait_until,
};

use super::{
    DEADLINE, EmptyStorage, assert_refused, assert_restores, back_up, backup, collect, config_file,
    with_image,
};

fn behind(proxy: &FaultProxy, root: &str) -> String {
    seaweed::storage(&proxy.addr().to_string(), root)
}

/// Holds the answers to requests with this text, and waits for the first.
#[track_caller]
fn hold(proxy: &FaultProxy, text: &'static str, begin: impl FnOnce()) {
    let before = proxy.held_responses();
    proxy.set(ProxyFault::Held(text));
    begin();
    wait_until(text, DEADLINE, || proxy.held_responses() > before);
}

#[test]
fn a_backup_has_whole_images_although_tags_move_and_a_collection_runs() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let mut roots = ["first", "second", "third"].into_iter();
    assert!(roots.any(|root| back_up_beside_changes(&seaweed, root)));
}

/// `false` if the collection has taken longer than the backup waits for the held request, so that nothing was tested.
fn back_up_beside_changes(seaweed: &Seaweed, root: &str) -> bool {
    let registry = Registry::roadstead(Options::default().storage(seaweed.storage(root)));
    let app = registry.repository("team/app");
    app.push("latest", &Image::new(0).build());

    let proxy = FaultProxy::to(seaweed.addr());
    let home = scratch();
    let config = config_file(&home, "config.yml", &behind(&proxy, root));
    let target = home.path().join("backup");
    let last = Image::new(3).build();

    let ended = std::thread::scope(|scope| {
        let mut running = None;
        hold(&proxy, "_manifests%2Ftags", || {
            running = Some(scope.spawn(|| backup(&config, &target).output()));
        });
        app.push("latest", &Image::new(1).build());
        app.push("v1", &Image::new(1).build());

        hold(&proxy, "roadstead%2Fjournal", || {});
        app.push("latest", &last);
        collect(&registry);
        proxy.set(ProxyFault::None);
        running.expect("begun").join().expect("an exit")
    });

    if ended.stderr.contains("journal/: request has timed out") {
        return false;
    }
    assert!(ended.status.success(), "{}", ended.stderr);
    assert_restores(&target, "team/app", "latest", &last);
    true
}

#[test]
fn a_bucket_has_a_whole_backup_after_a_kill_at_each_step() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let home = scratch();
    let target = config_file(&home, "target.yml", &behind(&proxy, "backup"));
    let direct = config_file(&home, "direct.yml", &seaweed.storage("backup"));

    let mut saved = Image::new(0).build();
    let registry = with_image("app", "latest", &saved);
    back_up(&registry, &target);

    let steps = [
        ("/data?x-id=PutObject", false),
        (".jsonl.gz?x-id=PutObject", true),
        ("/current/link?x-id=PutObject", true),
    ];
    for (seed, (request, has_snapshot)) in (1..).zip(steps) {
        let new = Image::new(seed).build();
        registry.repository("app").push("latest", &new);

        let mut killed = Command::new(program());
        killed
            .arg("backup")
            .arg(&target)
            .arg("--config")
            .arg(registry.config());
        let mut process = None;
        hold(&proxy, request, || {
            process = Some(Process::start(killed, &home.path().join("log")));
        });
        if seed == 1 {
            assert_refused(backup(&registry.config(), &direct), "is in use");
        }
        process.unwrap().kill();
        proxy.set(ProxyFault::None);

        if has_snapshot {
            saved = new;
        }
        assert_restores(&direct, "app", "latest", &saved);
        command().args(["verify", "--backup"]).arg(&direct).ok();

        // Saves the wait for the claim of the killed command.
        seaweed.remove("backup/roadstead/server");
        back_up(&registry, &target);
        saved = Image::new(seed).build();
    }
}

#[test]
fn a_backup_goes_from_bucket_to_bucket_and_back() {
    let seaweed = Seaweed::start();
    let registry = Registry::roadstead(Options::default().storage(seaweed.storage("live")));
    let image = Image::new(1).layers(1).layer_size(11 << 20).build();
    registry.repository("team/app").push("v1", &image);

    let home = scratch();
    let target = config_file(&home, "target.yml", &seaweed.storage("backup"));
    // The variables describe the registry's storage, not the target.
    let first =
        backup(&registry.config(), &target).env("REGISTRY_STORAGE_S3_ROOTDIRECTORY", "/live");
    first.ok();
    assert_eq!(back_up(&registry, &target)["copied"]["blobs"], 0);
    assert_eq!(seaweed.keys("backup/roadstead/uploads/"), [""; 0]);

    let new = config_file(&home, "new.yml", &seaweed.storage("new"));
    backup(&new, &target).arg("--restore").ok();
    let restored = Registry::roadstead(Options::default().storage(seaweed.storage("new")));
    restored.repository("team/app").assert_serves("v1", &image);
    assert_eq!(back_up(&restored, &target)["backup"]["number"], 3);
}

#[test]
fn an_interrupted_restore_is_not_served_and_continues() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let image = Image::new(1).build();
    let registry = with_image("app", "v1", &image);
    let home = scratch();
    let target = home.path().join("backup");
    back_up(&registry, &target);

    let new = config_file(&home, "new.yml", &behind(&proxy, "new"));
    proxy.set(ProxyFault::Denied("PUT", "/current/link"));
    assert_refused(
        backup(&new, &target).arg("--restore"),
        "could not write to the bucket",
    );
    proxy.set(ProxyFault::None);

    for unfit in ["serve", "verify"] {
        assert_refused(command().arg(unfit).arg(&new), "has not ended");
    }
    assert_refused(backup(&new, &home.path().join("other")), "has not ended");

    let report = backup(&new, &target)
        .args(["--restore", "--json"])
        .ok()
        .json();
    assert_eq!(report["copied"]["blobs"], 0);

    let from_bucket = EmptyStorage::new();
    from_bucket.restore(&new).ok();
    from_bucket.assert_serves("app", "v1", &image);
}
