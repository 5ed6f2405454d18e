//! Disks that are mounted below the root, and links that lead to other disks.
//!
//! Mounting needs a mount namespace, so each test runs itself again in one.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures::FutureExt as _;
use roadstead_oci::{Algorithm, Digest, Name, Tag};

use super::super::*;
use crate::{
    Driver, Existing, Expected, FencedPut, FencedWrites as _, FencingToken, PublishAttempt,
    PublishOutcome, RemovalOutcome, UploadStore as _, layout,
};

const V2: &str = "docker/registry/v2";

/// Runs an `ignored` test of this file in a mount namespace.
fn run_with_mounts(test: &str) {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    // Files below a mountpoint cannot be removed before the namespace is gone.
    let scratch = tempfile::tempdir().unwrap();
    command.env("TMPDIR", scratch.path());
    command.args(["--mount", "--"]);
    command.arg(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "--nocapture"]);
    command.arg(format!("filesystem::tests::volumes::{test}"));
    let output = command.output().expect("unshare, of util-linux");
    let told = String::from_utf8_lossy(&output.stdout);
    let failed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{told}\n{failed}");
    assert!(told.contains("1 passed"), "{told}");
}

fn run(command: &str, arguments: &[&str]) {
    let status = Command::new(command).args(arguments).status();
    assert!(status.unwrap().success(), "{command} {arguments:?}");
}

/// Mounts an empty disk.
fn mount(at: &Path) {
    fs::create_dir_all(at).unwrap();
    run("mount", &["-t", "tmpfs", "none", at.to_str().unwrap()]);
}

/// Mounts a directory again, as a container gets a part of a volume.
fn bind(from: &Path, at: &Path) {
    let (from, at) = (from.to_str().unwrap(), at.to_str().unwrap());
    run("mount", &["--bind", from, at]);
}

fn token(epoch: u64) -> FencingToken<'static> {
    let is_held = &|| true;
    FencingToken { epoch, is_held }
}

fn link(path: StorePath) -> Vec<Put> {
    let content = "x".into();
    vec![Put { path, content }]
}

/// Publishes a blob of one segment and of two, with a fenced removal in between.
async fn push_blob(driver: &dyn Driver, digest: &Digest) {
    let mut segments = Vec::new();
    for part in ["one", "two"] {
        let mut stage = driver.stage("upload").await.unwrap();
        stage.write(vec![part.into()]).await.unwrap();
        segments.push(stage.finish().await.unwrap());
    }
    let data = layout::blob_data(digest);
    let published = driver
        .publish(&segments[..1], &data, PublishAttempt::First)
        .await;
    assert_eq!(published.unwrap(), PublishOutcome::New);
    assert_eq!(driver.get(&data, 9).await.unwrap(), "one");
    // It may have been moved, or copied.
    let first = segments[0].staging_key.clone();
    driver.discard(&[first]).await.unwrap();
    let blob = [layout::blob(digest)];
    let yes = || std::future::ready(true).boxed();
    let gone = driver.remove_fenced(&blob, &yes).await.unwrap();
    assert_eq!(gone, [RemovalOutcome::Removed]);
    let whole = driver.stage_whole("upload", vec!["zero".into()]).await;
    segments[0] = whole.unwrap();
    let published = driver
        .publish(&segments, &data, PublishAttempt::First)
        .await;
    assert_eq!(published.unwrap(), PublishOutcome::New);
    assert_eq!(driver.get(&data, 9).await.unwrap(), "zerotwo");
    let segments: Vec<String> = segments.into_iter().map(|it| it.staging_key).collect();
    driver.discard(&segments).await.unwrap();
    driver.ensure(link(data.clone())).await.unwrap();
}

/// A push under an epoch, a pull, and a deletion. Returns the link that stays.
async fn push_and_delete(driver: &dyn Driver, epoch: u64, name: &str) -> StorePath {
    let (name, tag): (Name, Tag) = (name.parse().unwrap(), "latest".parse().unwrap());
    for algorithm in Algorithm::ALL {
        let digest = Digest::of(algorithm, name.as_str().as_bytes());
        push_blob(driver, &digest).await;
        let linked = link(layout::layer_link(&name, &digest));
        driver
            .put_fenced(token(epoch), FencedPut::each(linked, &Existing::Replace))
            .await
            .unwrap();
    }
    let digest = Digest::of(Algorithm::Sha256, b"");
    let (current, index) = (
        layout::tag_current(&name, &tag),
        layout::tag_index(&name, &tag, &digest),
    );
    let both = [link(current.clone()), link(index)].concat();
    driver
        .put_fenced(token(epoch), FencedPut::each(both, &Existing::KeepEqual))
        .await
        .unwrap();
    assert!(
        driver
            .remove_if(&current, Expected::Content(b"x"))
            .await
            .unwrap()
    );
    let indexes = layout::tag_indexes(&name, &tag);
    driver.remove(&indexes).await.unwrap();
    driver.prune(&layout::tag(&name, &tag)).await.unwrap();
    assert_eq!(
        driver.list(&layout::tags(&name), None, 9).await.unwrap(),
        []
    );
    let new = link(current.clone()).remove(0);
    assert!(driver.put_new(new.clone()).await.unwrap());
    assert!(!driver.put_new(new).await.unwrap());
    current
}

/// Staged files and leftovers.
fn under_way(at: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(at).unwrap() {
        let path = entry.unwrap().path();
        let is_own = |part: &std::ffi::OsStr| part == "roadstead" || part == "_roadstead";
        if path.is_dir() {
            under_way(&path, found);
        } else if path.iter().any(is_own) && !path.ends_with("_roadstead/home") {
            found.push(path.display().to_string());
        }
    }
}

async fn is_a_whole_store(root: &Path) {
    let driver = FilesystemDriver::open(root).unwrap();
    for epoch in [7, 8] {
        driver.begin_epoch(epoch).await.unwrap();
    }
    let link_left = push_and_delete(&driver, 7, "team/app").await;
    assert_eq!(driver.epochs().await.unwrap(), [7, 8]);
    driver.end_epochs(&[7]).await.unwrap();
    assert_eq!(driver.epochs().await.unwrap(), [8]);
    let late = driver
        .put_fenced(
            token(7),
            FencedPut::each(link(link_left.clone()), &Existing::Replace),
        )
        .await;
    assert!(matches!(late, Err(StoreError::Fenced)), "{late:?}");
    driver
        .put_fenced(
            token(8),
            FencedPut::each(link(link_left), &Existing::Replace),
        )
        .await
        .unwrap();
    driver.end_epochs(&[8]).await.unwrap();
    // A background thread empties removed directories.
    let deadline = tokio::time::Instant::now() + Duration::from_mins(1);
    loop {
        let mut left = Vec::new();
        under_way(root, &mut left);
        if left.is_empty() {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{left:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn pushes_and_fences_work_with_disks_below_the_root() {
    run_with_mounts("disks_are_mounted");
}

#[tokio::test]
#[ignore = "run by the test above, in a mount namespace"]
async fn disks_are_mounted() {
    for mounted in [
        &["docker"][..],
        &["docker/registry"],
        &[V2],
        &["docker/registry/v2/blobs"],
        &["docker/registry/v2/repositories"],
        &[
            "docker/registry/v2/blobs",
            "docker/registry/v2/repositories",
        ],
        &[V2, "docker/registry/v2/blobs"],
        &["docker/registry/v2/blobs/sha256"],
        &["docker/registry/v2/blobs/sha512"],
        &["docker/registry/v2/repositories/team"],
        &["docker/registry/v2/repositories/team/app"],
        &["roadstead"],
        &["roadstead/tmp"],
        &["roadstead/uploads"],
        &["roadstead", V2],
    ] {
        println!("{mounted:?}");
        let root = tempfile::tempdir().unwrap();
        for at in mounted {
            mount(&root.path().join(at));
        }
        is_a_whole_store(root.path()).await;
    }
}

#[test]
fn pushes_and_fences_work_with_links_to_other_disks() {
    run_with_mounts("links_lead_to_other_disks");
}

#[tokio::test]
#[ignore = "run by the test above, in a mount namespace"]
async fn links_lead_to_other_disks() {
    let disk = tempfile::tempdir().unwrap();
    mount(disk.path());
    for linked in ["docker", V2, "docker/registry/v2/blobs"] {
        println!("{linked}");
        let root = tempfile::tempdir().unwrap();
        let (at, to) = (root.path().join(linked), disk.path().join(linked));
        fs::create_dir_all(at.parent().unwrap()).unwrap();
        fs::create_dir_all(&to).unwrap();
        std::os::unix::fs::symlink(&to, at).unwrap();
        is_a_whole_store(root.path()).await;
        fs::remove_dir_all(disk.path().join("docker")).unwrap();
    }
}

#[test]
fn a_disk_mounted_while_serving_is_used_from_the_next_epoch() {
    run_with_mounts("a_disk_appears");
}

#[tokio::test]
#[ignore = "run by the test above, in a mount namespace"]
async fn a_disk_appears() {
    let root = tempfile::tempdir().unwrap();
    let driver = FilesystemDriver::open(root.path()).unwrap();
    driver.begin_epoch(7).await.unwrap();
    mount(&root.path().join("docker/registry/v2/repositories/team"));
    let at = layout::tags(&"team/app".parse().unwrap());
    let refused = driver
        .put_fenced(
            token(7),
            FencedPut::each(link(at.clone()), &Existing::Replace),
        )
        .await;
    assert!(matches!(refused, Err(StoreError::NotBegun)), "{refused:?}");
    driver.begin_epoch(7).await.unwrap();
    driver
        .put_fenced(token(7), FencedPut::each(link(at), &Existing::Replace))
        .await
        .unwrap();
    push_and_delete(&driver, 7, "team/other").await;
}

#[test]
fn a_writable_directory_below_the_root_is_enough() {
    run_with_mounts("one_directory_is_writable");
}

#[tokio::test]
#[ignore = "run by the test above, in a mount namespace"]
async fn one_directory_is_writable() {
    for writable in ["docker", "docker/registry", V2] {
        println!("{writable}");
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join(writable)).unwrap();
        bind(root.path(), root.path());
        mount(&root.path().join(writable));
        let at = root.path().to_str().unwrap();
        run("mount", &["-o", "remount,bind,ro", at]);
        is_a_whole_store(root.path()).await;
        let home = home(root.path());
        assert_eq!(home, root.path().join(writable).join("_roadstead"));
    }
}

#[test]
fn an_epoch_is_ended_by_a_node_that_sees_other_file_systems() {
    run_with_mounts("another_node_ends_it");
}

/// One node has the whole volume, and the other has parts of it as separate mounts.
#[tokio::test]
#[ignore = "run by the test above, in a mount namespace"]
async fn another_node_ends_it() {
    let (volume, parts) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let repositories = "docker/registry/v2/repositories";
    fs::create_dir_all(volume.path().join(repositories)).unwrap();
    bind(volume.path(), parts.path());
    bind(
        &volume.path().join(repositories),
        &parts.path().join(repositories),
    );
    let other = FilesystemDriver::open(volume.path()).unwrap();
    let holder = FilesystemDriver::open(parts.path()).unwrap();
    holder.begin_epoch(7).await.unwrap();
    let left = push_and_delete(&holder, 7, "team/app").await;
    other
        .end_epochs(&other.epochs().await.unwrap())
        .await
        .unwrap();
    let late = holder
        .put_fenced(token(7), FencedPut::each(link(left), &Existing::Replace))
        .await;
    assert!(matches!(late, Err(StoreError::Fenced)), "{late:?}");
    let staged = volume.path().join(repositories).join("_roadstead/epochs");
    assert_eq!(fs::read_dir(staged).unwrap().count(), 0);
}

#[test]
fn an_unmounted_disk_is_an_error_for_writes() {
    run_with_mounts("a_disk_vanishes");
}

#[tokio::test]
#[ignore = "run by the test above, in a mount namespace"]
async fn a_disk_vanishes() {
    let root = tempfile::tempdir().unwrap();
    let at = root.path().join(V2);
    mount(&at);
    let driver = FilesystemDriver::open(root.path()).unwrap();
    let path: StorePath = format!("/{V2}/x").parse().unwrap();
    driver.put(link(path.clone())).await.unwrap();
    // Lazily: the driver keeps what it has just written open for a moment.
    run("umount", &["--lazy", at.to_str().unwrap()]);
    for refused in [
        driver.put(link(path.clone())).await,
        driver.get(&path, 9).await.map(drop),
        driver.stage("x").await.map(drop),
        driver.stat(&StorePath::root()).await.map(drop),
    ] {
        assert!(matches!(refused, Err(StoreError::Vanished)), "{refused:?}");
    }
    assert_eq!(fs::read_dir(&at).unwrap().count(), 0);
}

/// The contract, with all paths on another disk than Roadstead's own directory.
#[test]
fn a_driver_on_several_disks_keeps_the_contract() {
    run_with_mounts("the_contract");
}

#[tokio::test]
#[ignore = "run by the test above, in a mount namespace"]
async fn the_contract() {
    let directory = tempfile::tempdir().unwrap();
    let next = std::sync::atomic::AtomicU32::new(0);
    let make = || {
        let n = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let root = directory.path().join(n.to_string());
        mount(&root.join("roadstead"));
        Box::new(FilesystemDriver::open(&root).unwrap()) as Box<dyn Driver>
    };
    crate::contract::check(&make).await;
}
