//! Writes that get no answer, while reads work.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use roadstead_tests::{
    Client, FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, scratch, seaweed, wait_until,
};
use tempfile::TempDir;

use super::{wait_for_metric, wait_for_problem, wait_until_well};
use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::collecting::full::push;
use crate::operations::observed_with;

/// Mounts a disk of its own, obeys the lines `freeze` and `unfreeze`, and thaws the disk when its input ends.
const HOLDER: &str =
    "truncate -s 64M image && mkfs.ext4 -q image && mkdir disk && mount -o loop image disk || exit
    echo mounted
    while read order; do fsfreeze --$order disk && echo done || break; done
    fsfreeze --unfreeze disk 2>/dev/null";

/// An ext4 file system in the mount namespace of a process.
struct FreezableDisk {
    holder: Child,
    home: TempDir,
}

/// Thaws the disk when it is dropped: a process that waits for a frozen disk cannot be killed.
struct Frozen<'a>(&'a mut FreezableDisk);

impl FreezableDisk {
    fn mount() -> Self {
        let home = scratch();
        let holder = Command::new("unshare")
            .args(["--mount", "sh", "-c", HOLDER])
            .current_dir(home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare");
        let mut disk = Self { holder, home };
        assert_eq!(disk.answer(), "mounted\n", "this needs a loop device");
        disk
    }

    fn root(&self) -> PathBuf {
        let home = self.home.path().display();
        format!("/proc/{}/root{home}/disk/root", self.holder.id()).into()
    }

    fn freeze(&mut self) -> Frozen<'_> {
        assert_eq!(self.order("freeze"), "done\n");
        Frozen(self)
    }

    fn order(&mut self, order: &str) -> String {
        let input = self.holder.stdin.as_mut().expect("a pipe");
        writeln!(input, "{order}").expect("a running holder");
        self.answer()
    }

    fn answer(&mut self) -> String {
        let mut line = String::new();
        let output = self.holder.stdout.as_mut().expect("a pipe");
        BufReader::new(output).read_line(&mut line).expect("text");
        line
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.order("unfreeze");
    }
}

impl Drop for FreezableDisk {
    fn drop(&mut self) {
        let _closes_its_input = self.holder.wait();
    }
}

/// Pushes a blob, and gives up as a client with a timeout does. Returns whether it got an answer.
fn push_impatiently(registry: &str, seed: u64) -> bool {
    let image = Image::new(seed).build();
    let blob = image.config();
    let target = format!("/v2/app/blobs/uploads/?digest={}", blob.digest);

    let client = Client::with_timeout(registry, Duration::from_secs(5));
    let call = client.call("POST", &target).body(blob.bytes.clone());
    call.try_send().is_some()
}

#[test]
fn the_test_write_of_an_idle_registry_finds_a_frozen_disk() {
    let mut disk = FreezableDisk::mount();
    let registry = Registry::roadstead(Options::default().root(disk.root()));
    push(&registry.client(), 1..2);
    wait_until_well(&registry.config());

    let frozen = disk.freeze();
    wait_for_problem(&registry.config(), &["Pushes hang", "storage hang"]);

    drop(frozen);
    wait_until_well(&registry.config());
}

#[test]
fn hanging_pushes_are_in_the_metric_and_the_log_and_leave_threads_for_reads() {
    const THREADS: u64 = 25;
    let mut disk = FreezableDisk::mount();
    let options = Options::default().root(disk.root()).env(
        "REGISTRY_STORAGE_FILESYSTEM_MAXTHREADS",
        &THREADS.to_string(),
    );
    let (registry, debug) = observed_with(options);
    push(&registry.client(), 1..2);

    let frozen = disk.freeze();
    let (url, answered) = (registry.url(), AtomicUsize::new(0));
    thread::scope(|scope| {
        for seed in 2..3 * THREADS {
            let (url, answered) = (&url, &answered);
            scope.spawn(move || {
                answered.fetch_add(usize::from(push_impatiently(url, seed)), Ordering::Relaxed);
            });
        }
    });
    assert_eq!(answered.into_inner(), 0);

    let app = registry.repository("app");
    assert_eq!(app.tags(), ["v1"]);
    assert!(registry.client().catalog().contains(&"app".to_owned()));
    app.assert_serves("v1", &Image::new(1).build());

    wait_for_metric(&debug, "hanging writes", 1);
    wait_until("the log names the problem", 2 * DEADLINE, || {
        registry.log().contains("storage hang")
    });

    drop(frozen);
    wait_for_metric(&debug, "hanging writes", 0);
    push(&registry.client(), 2..3);
}

#[test]
fn an_idle_registry_and_an_idle_cluster_name_a_bucket_that_answers_no_write() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = |root| seaweed::storage(&proxy.addr().to_string(), root);
    let registry = Registry::roadstead(Options::default().storage(storage("silent-single")));
    let mut cluster = Cluster::start(0);
    cluster.store_in(storage("silent-nodes"));
    cluster.add();
    push(&registry.client(), 1..2);
    push(&cluster.node(0).client(), 1..2);

    for config in [registry.config(), cluster.node_with("", None)] {
        wait_until_well(&config);
        proxy.set(ProxyFault::WritesHang);
        wait_for_problem(&config, &["Pushes hang.", "storage hang"]);

        proxy.set(ProxyFault::None);
        wait_until_well(&config);
    }
}
