//! A full disk or bucket serves pulls, and can be freed.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, FaultProxy, Image, Options, ProxyFault, Registry, Run, Seaweed, scratch, seaweed,
    wait_until,
};

use super::requested::{GC, lose, output_of};
use super::{BlobStore, DEADLINE, node};
use crate::cluster::nodes::Cluster;
use crate::durability::disk::Disk;
use crate::operations::Receiver;

const RETENTION: &str =
    "retention: {undo: 1s, rules: [{repositories: [app], tags: ['*'], keep: {newest: 1}}]}\n";

/// A disk that can run out of inodes, too. It is mounted in the namespace of a process that ends with its input.
pub(crate) struct SmallDisk {
    inodes: usize,
    top: PathBuf,
    holder: Child,
}

impl SmallDisk {
    fn mount() -> Self {
        Self::with_inodes(1000)
    }

    pub(crate) fn with_inodes(inodes: usize) -> Self {
        let script = format!(
            "mount -t tmpfs -o size=32m,nr_inodes={inodes} none /tmp && mkdir /tmp/small-disk && cat"
        );
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", &script]);
        let holder = unshare.stdin(Stdio::piped()).spawn().expect("unshare");
        let top = PathBuf::from(format!("/proc/{}/root/tmp/small-disk", holder.id()));
        wait_until("the disk is mounted", DEADLINE, || top.is_dir());
        Self {
            inodes,
            top,
            holder,
        }
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.top.join("root")
    }

    /// Takes all free bytes and inodes.
    pub(crate) fn fill(&self) {
        for number in 0..self.inodes {
            let path = self.top.join(number.to_string());
            if let Ok(mut file) = File::options().append(true).create(true).open(path) {
                while file.write_all(&[1; 4096]).is_ok() {}
            }
        }
    }

    /// `mode` is `ro` or `rw`.
    pub(crate) fn remount(&self, mode: &str) {
        let inside =
            Run::new("nsenter").args(["--user", "--mount", "--preserve-credentials", "--target"]);
        inside
            .arg(self.holder.id().to_string())
            .args(["mount", "-o", &format!("remount,bind,{mode}"), "/tmp"])
            .ok();
    }

    pub(crate) fn make_room(&self) {
        for number in 0..self.inodes {
            let _absent = fs::remove_file(self.top.join(number.to_string()));
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _closes_its_input = self.holder.wait();
    }
}

fn takes_pushes(client: &Client) -> bool {
    let digest = Digest::of(Algorithm::Sha256, b"new");
    client.repository("new").push_blob(b"new", &digest).status == 201
}

pub(crate) fn push(client: &Client, seeds: std::ops::Range<u64>) {
    wait_until("pushes work", DEADLINE, || takes_pushes(client));
    for seed in seeds {
        client
            .repository("app")
            .push(&format!("v{seed}"), &Image::new(seed).build());
    }
}

/// Pulls an image from the full storage, and deletes it.
fn delete(client: &Client, seed: u64) {
    let (app, image) = (client.repository("app"), Image::new(seed).build());
    // Larger than the records that the server may remove meanwhile.
    let layer = vec![1; 200_000];
    let refused = app.push_blob(&layer, &Digest::of(Algorithm::Sha256, &layer));
    refused.expect_status(503);
    app.assert_serves(&format!("v{seed}"), &image);
    let digest = image.root().digest.to_string();
    wait_until("the deletion", DEADLINE, || {
        app.delete_manifest(&digest).status == 202
    });
}

pub(super) fn collect(config: &Path, store: BlobStore<'_>, seed: u64) {
    let output = output_of(config, &["-m", "--now"]);
    let data = format!("{}/data", Image::new(seed).build().root().digest.hex());
    assert!(
        !store.files().iter().any(|it| it.ends_with(&data)),
        "{output}"
    );
}

#[test]
fn a_disk_without_bytes_and_inodes_is_freed_twice() {
    let disk = SmallDisk::mount();
    let options = Options::default().root(disk.root());
    let mut registry = Registry::roadstead(options.yaml(GC).yaml(RETENTION));
    for first in [1, 4] {
        push(&registry.client(), first..first + 3);
        registry.stop();
        disk.fill();
        registry.restart();
        disk.fill();
        delete(&registry.client(), first);
        disk.fill();
        command()
            .args(["retention", "run", "--config"])
            .arg(registry.config())
            .ok();
        assert_eq!(registry.repository("app").tags().len(), 1);
        disk.fill();
        collect(
            &registry.config(),
            BlobStore::Directory(&disk.root()),
            first,
        );
        disk.make_room();
    }
}

#[test]
fn a_full_disk_without_a_reserve_is_served_and_freed() {
    let disk = SmallDisk::mount();
    let root = disk.root();
    let mut registry = Registry::roadstead(Options::default().root(&root).yaml(GC));
    push(&registry.client(), 1..4);
    lose(&registry.client(), 9);
    registry.stop();
    fs::remove_dir_all(root.join("roadstead")).expect("a directory");
    disk.fill();
    collect(&registry.config(), BlobStore::Directory(&root), 9);
    disk.fill();
    registry.restart();
    delete(&registry.client(), 1);
    disk.fill();
    collect(&registry.config(), BlobStore::Directory(&root), 1);
    disk.make_room();
    push(&registry.client(), 4..5);
    assert!(root.join("roadstead/reserve/whole").is_file());
    assert!(root.join("roadstead/sessions.redb").is_file());
    registry.stop();
}

#[test]
fn a_node_starts_and_collects_on_a_full_disk() {
    let disk = Disk::mount();
    let (mut cluster, root) = (Cluster::start(0), disk.root());
    cluster.add_with(&node(GC), Some(&root));
    push(&cluster.node(0).client(), 1..3);
    cluster.stop(0);
    disk.power().fill_after(0);
    cluster.add_with(&node(GC), Some(&root));
    disk.power().fill_after(0);
    delete(&cluster.node(1).client(), 1);
    disk.power().fill_after(0);
    collect(
        &cluster.node_with(&node(GC), Some(&root)),
        BlobStore::Directory(&root),
        1,
    );
}

#[test]
fn each_webhook_arrives_once_from_a_full_disk() {
    let (disk, receiver) = (SmallDisk::mount(), Receiver::start());
    let options = Options::default().root(disk.root());
    let registry = Registry::roadstead(options.yaml(&receiver.endpoint_settings()));
    assert!(takes_pushes(&registry.client()));
    disk.fill();
    let (repository, digest) = (
        registry.repository("new"),
        Digest::of(Algorithm::Sha256, b"new"),
    );
    for _ in 0..200 {
        repository.blob(&digest).expect_status(200);
    }
    repository.delete_blob(&digest).expect_status(202);
    let actions: Vec<_> = (0..202)
        .map(|_| receiver.next()["action"].clone())
        .collect();
    assert_eq!(actions.iter().filter(|it| **it == "pull").count(), 200);
    assert!(actions.contains(&"delete".into()));
}

#[test]
fn a_full_bucket_is_served_and_freed() {
    assert_served_and_freed(ProxyFault::Full);
}

/// Backblaze answers so at its storage cap.
#[test]
fn a_bucket_that_denies_writes_is_served_and_freed() {
    assert_served_and_freed(ProxyFault::Unwritable(403, "AccessDenied"));
}

#[test]
fn a_bucket_that_refuses_writes_with_an_unknown_code_is_served_and_freed() {
    assert_served_and_freed(ProxyFault::Unwritable(400, "TenantFrozen"));
}

fn assert_served_and_freed(refusal: ProxyFault) {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, home) = (Seaweed::start(), scratch());
    let (proxy, store) = (
        FaultProxy::to(seaweed.addr()),
        BlobStore::Bucket(&seaweed, "full"),
    );
    let options = Options::default().storage(seaweed::storage(&proxy.addr().to_string(), "full"));
    let keys = format!(
        "{GC}{RETENTION}metadata: {{dir: {}}}\n",
        home.path().display()
    );
    let mut registry = Registry::roadstead(options.yaml(&keys));
    push(&registry.client(), 1..4);
    let used = Image::new(9).build();
    let digest = used.root().digest.to_string();
    registry.repository("app").push("used", &used);
    proxy.set(refusal);
    registry.kill();
    registry.restart();
    delete(&registry.client(), 1);
    registry.stop();
    collect(&registry.config(), store, 1);
    registry.restart();
    delete(&registry.client(), 2);
    let app = registry.repository("app");
    app.assert_serves(&digest, &used);
    app.delete_manifest("used").expect_status(202);
    collect(&registry.config(), store, 2);
    app.assert_serves(&digest, &used);
    assert!(registry.log().contains("could not save the request"));
    proxy.set(ProxyFault::None);
    push(&registry.client(), 4..5);
}

#[test]
#[ignore = "a long run: tests/README.md"]
fn nodes_start_and_collect_in_a_full_bucket() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, home) = (Seaweed::start(), scratch());
    let (proxy, mut cluster) = (FaultProxy::to(seaweed.addr()), Cluster::start(0));
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "full-nodes"));
    let keys = node(&format!(
        "{GC}metadata: {{dir: {}}}\n",
        home.path().display()
    ));
    cluster.add_with(&keys, None);
    push(&cluster.node(0).client(), 1..3);
    cluster.stop(0);
    proxy.set(ProxyFault::Full);
    cluster.restart_with(0, &keys);
    cluster.add_with(&node(GC), None);
    delete(&cluster.node(0).client(), 1);
    collect(
        &cluster.node_with(&keys, None),
        BlobStore::Bucket(&seaweed, "full-nodes"),
        1,
    );
    cluster
        .node(1)
        .repository("app")
        .assert_serves("v2", &Image::new(2).build());
    proxy.set(ProxyFault::None);
    push(&cluster.node(1).client(), 3..4);
}
