//! Damaged files, foreign files, and disks that fail.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, symlink};
use std::process::Command;

use super::*;

fn writable(path: &Path) -> File {
    File::options().write(true).open(path).unwrap()
}

#[tokio::test]
async fn a_changed_file_is_never_served() {
    let changes: [fn(&Path); 5] = [
        |path| writable(path).write_all_at(b"x", 50_000).unwrap(),
        |path| writable(path).set_len(1000).unwrap(),
        |path| writable(path).set_len(100_001).unwrap(),
        |path| fs::write(path, vec![0; 100_000]).unwrap(),
        |path| fs::remove_file(path).unwrap(),
    ];
    let mut site = Site::start().await;
    let (blob, sound) = (site.blob(1, 100_000), site.blob(2, 100_000));
    site.pull(&blob).await;
    site.pull(&sound).await;
    for restarts in [false, true] {
        for change in changes {
            let before = site.downloads();
            change(&site.file(&blob));
            if restarts {
                site.restart(MAX_SIZE).await;
            }
            for blob in [&blob, &blob, &sound] {
                site.pull(blob).await;
            }
            assert_eq!(site.downloads(), before + 1);
        }
    }
}

#[tokio::test]
async fn only_its_own_files_are_removed() {
    let mut site = Site::start().await;
    let (blob, blobs) = (site.blob(1, 1000), site.root().join("blobs"));
    let foreign = [
        site.dir.path().join("a"),
        blobs.join("a.part"),
        blobs.join("sha256.00"),
    ];
    let unfinished = blobs.join(format!("{}.part", uuid::Uuid::nil()));
    for path in foreign.iter().chain([&unfinished]) {
        fs::write(path, &blob.bytes).unwrap();
    }
    symlink(&foreign[0], site.file(&blob)).unwrap();
    site.restart(MAX_SIZE).await;
    assert!(!site.cache.contains(&blob.digest));
    for seed in 2..20 {
        site.pull(&site.blob(seed, 190_000)).await;
    }
    assert!(foreign.iter().all(|path| path.is_file()) && site.file(&blob).is_symlink());
    assert!(!unfinished.is_file());
}

#[tokio::test]
async fn a_directory_with_other_content_is_not_used() {
    let dir = Arc::new(tempfile::tempdir().unwrap());
    fs::create_dir_all(dir.path().join("roadstead-cache/docker")).unwrap();
    let site = Site::start_in(dir).await;
    site.pull(&site.blob(1, 1000)).await;
    assert_eq!(fs::read_dir(site.root()).unwrap().count(), 1);
    assert_eq!(
        (site.metric("up"), site.cache.last_known_directory()),
        (0, None)
    );
}

#[tokio::test]
async fn a_second_process_waits_for_the_directory() {
    let first = Site::start().await;
    first.pull(&first.blob(1, 1000)).await;
    let second = Site::start_in(Arc::clone(&first.dir)).await;
    let blob = second.blob(1, 1000);
    second.pull(&blob).await;
    assert!(!second.cache.serves(&blob.digest, blob.size));
    drop(first);
    until(|| second.metric("up") == 1).await;
    second.pull(&blob).await;
    assert_eq!(second.downloads(), 1);
}

#[tokio::test]
async fn a_directory_that_is_removed_during_a_download_is_a_miss_and_is_made_again() {
    let site = Site::start().await;
    let blob = site.blob(1, 100_000);
    site.bucket.gate.send_replace(1);
    let mut pieces = site.begin(&blob).await;
    let first = pieces.try_next().await.unwrap().unwrap();
    fs::remove_dir_all(site.dir.path()).unwrap();
    site.bucket.gate.send_replace(u64::MAX);
    assert!([first.to_vec(), rest(pieces).await.unwrap()].concat() == blob.bytes);
    assert!(site.metric("errors_total") > 0);
    until(|| site.metric("up") == 1).await;
    site.pull(&blob).await;
    assert!(site.file(&blob).is_file());
}

#[tokio::test]
async fn a_disk_that_hangs_is_a_miss_until_it_answers() {
    let site = Site::start().await;
    let blob = site.blob(1, 1000);
    site.pull(&blob).await;
    let (answer, answered) = std::sync::mpsc::channel::<()>();
    let hanging = site.shared().disk.read(move || Ok(answered.recv()));
    assert!(hanging.await.is_err());
    assert!(!site.cache.serves(&blob.digest, blob.size));
    site.pull(&blob).await;
    assert_eq!((site.downloads(), site.metric("up")), (2, 0));
    drop(answer);
    until(|| site.cache.serves(&blob.digest, blob.size)).await;
    site.pull(&blob).await;
    assert_eq!(site.downloads(), 2);
}

/// Mounting needs a mount namespace, so the test runs again in one.
#[test]
fn a_disk_that_is_full_or_read_only_is_a_miss_and_recovers() {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    let scratch = tempfile::tempdir().unwrap();
    command
        .env("TMPDIR", scratch.path())
        .args(["--mount", "--"]);
    command.arg(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "tests::failures::on_a_small_disk"]);
    let output = command.output().expect("unshare, of util-linux");
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(told.contains("1 passed"), "{told}");
}

#[tokio::test]
#[ignore = "needs a mount namespace"]
async fn on_a_small_disk() {
    let dir = Arc::new(tempfile::tempdir().unwrap());
    let mount = |options: &str| {
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o", options, "none"])
            .arg(dir.path());
        assert!(mount.status().unwrap().success(), "{options}");
    };
    mount("size=1m,ro");
    let site = Site::start_in(Arc::clone(&dir)).await;
    let blobs: Vec<_> = (0..10).map(|seed| site.blob(seed, 190_000)).collect();
    site.pull(&blobs[0]).await;
    assert_eq!(site.metric("up"), 0);
    mount("remount,rw");
    until(|| site.metric("up") == 1).await;

    let filler = dir.path().join("filler");
    fs::write(&filler, vec![1; 1 << 20]).unwrap_err();
    site.pull(&blobs[0]).await;
    assert_eq!(
        (site.metric("up"), site.cache.contains(&blobs[0].digest)),
        (0, false)
    );
    fs::remove_file(filler).unwrap();
    until(|| site.metric("up") == 1).await;

    // The disk is smaller than `maxsize`: the cache evicts, and leaves room for others.
    for blob in &blobs {
        site.pull(blob).await;
        assert!(site.cache.contains(&blob.digest));
    }
    fs::write(dir.path().join("other"), vec![1; 50_000]).unwrap();
    assert_eq!(site.metric("up"), 1);
}
