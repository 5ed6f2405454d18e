//! Acknowledged content survives a power cut, and the storage layout contains no partly written files.
//!
//! The registry runs on a disk that records which writes were synced. At an acknowledgement the test derives the state
//! after a power cut: only the synced writes, or also some of the others, in any order and torn. A registry started on
//! that state must serve all content acknowledged before.

mod below;
pub(crate) mod disk;
mod emptied;
mod layout;
mod paused;
mod permissions;

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_powercut::{Cut, Image as Remains};
use roadstead_tests::client::path_of;
use roadstead_tests::{Content, Family, Image, Options, Registry, image::noise, wait_for_work};

use disk::Disk;

/// An acknowledgement of the registry.
#[derive(Debug, Clone)]
enum Acknowledgement {
    Blob {
        repository: String,
        bytes: Vec<u8>,
    },
    Image {
        repository: String,
        tag: String,
        content: Content,
    },
    Gone {
        repository: String,
        digest: Digest,
    },
    /// An upload with at least this offset.
    Upload {
        session: String,
        offset: usize,
    },
}

/// All acknowledgements before a power cut, and the disk state after it.
struct StateAfterCut {
    promises: Vec<Acknowledgement>,
    remains: Remains,
}

/// Collects acknowledgements, and simulates a power cut after some of them.
struct PowerCuts<'a> {
    disk: &'a Disk,
    book: Mutex<(Vec<Acknowledgement>, Vec<StateAfterCut>)>,
    every: usize,
}

impl<'a> PowerCuts<'a> {
    fn new(disk: &'a Disk, every: usize) -> Self {
        Self {
            disk,
            book: Mutex::default(),
            every,
        }
    }

    /// Called when a response arrives. Acknowledgements of concurrent requests count as well.
    fn promised(&self, promise: Acknowledgement) {
        let mut book = self.book.lock().expect("no other thread failed");
        book.0.push(promise);
        let made = book.0.len();
        if made.is_multiple_of(self.every) {
            let cut = if made.is_multiple_of(2 * self.every) {
                Cut::Some(made as u64)
            } else {
                Cut::Nothing
            };
            let moment = StateAfterCut {
                promises: book.0.clone(),
                remains: self.disk.power().image(cut),
            };
            book.1.push(moment);
        }
    }

    fn moments(self) -> Vec<StateAfterCut> {
        self.book.into_inner().expect("no other thread failed").1
    }
}

fn digest(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

/// Starts a registry on the state after a cut, and checks everything that was acknowledged.
fn is_kept(moment: &StateAfterCut) {
    let scratch = roadstead_tests::scratch();
    let root = scratch.path().join("root");
    moment
        .remains
        .write_to(&root)
        .expect("the image is written to a directory");
    layout::assert_whole(&root);
    let registry = Registry::roadstead(Options::default().root(&root));
    for promise in &moment.promises {
        match promise {
            Acknowledgement::Blob { repository, bytes } => {
                let blob = registry
                    .repository(repository)
                    .blob(&digest(bytes))
                    .expect_status(200);
                assert!(blob.body == *bytes, "the blob is complete");
            }
            Acknowledgement::Image {
                repository,
                tag,
                content,
            } => registry.repository(repository).assert_serves(tag, content),
            Acknowledgement::Gone { repository, digest } => {
                registry
                    .repository(repository)
                    .manifest(&digest.to_string())
                    .expect_status(404);
            }
            Acknowledgement::Upload { session, offset } => {
                let (path, _) = path_of(session).split_once('?').expect("a state");
                let progress = registry.client().get(path).expect_status(204);
                let last = progress
                    .expect_header("range")
                    .trim_start_matches("0-")
                    .parse::<usize>()
                    .expect("a number");
                assert!(
                    last + 1 >= *offset,
                    "the upload stands at {last}, {offset} were acknowledged"
                );
            }
        }
    }
    layout::assert_whole(&root);
}

/// Concurrent pushes of the same blob: each acknowledged push must be durable, even if another request has just stored
/// the file.
#[test]
fn a_blob_published_by_a_concurrent_request_is_durable() {
    let disk = Disk::mount();
    let registry = disk.registry();
    let notary = PowerCuts::new(&disk, 16);
    for round in 0..12 {
        let bytes = noise(round, 20_000);
        thread::scope(|scope| {
            for pusher in 0..8 {
                let (notary, registry, bytes) = (&notary, &registry, &bytes);
                scope.spawn(move || {
                    let repository = format!("same/{}", pusher % 2);
                    registry
                        .repository(&repository)
                        .push_blob(bytes, &digest(bytes))
                        .expect_status(201);
                    notary.promised(Acknowledgement::Blob {
                        repository,
                        bytes: bytes.clone(),
                    });
                });
            }
        });
    }
    drop(registry);
    notary.moments().iter().for_each(is_kept);
}

#[test]
fn concurrently_pushed_images_survive_a_power_cut_at_any_acknowledgement() {
    let disk = Disk::mount();
    let registry = disk.registry();
    let notary = PowerCuts::new(&disk, 3);
    thread::scope(|scope| {
        for pusher in 0..4_u64 {
            let (notary, registry) = (&notary, &registry);
            scope.spawn(move || {
                for n in 0..6 {
                    // All images share half of their layers.
                    let seed = if n % 2 == 0 { n } else { 100 * pusher + n };
                    let children = [Image::new(seed).layers(2).layer_size(9_000).build()];
                    let content = if n % 3 == 0 {
                        Content::index(Family::Oci, &children)
                    } else {
                        children[0].clone()
                    };
                    let (repository, tag) =
                        (format!("images/{}", pusher % 2), format!("t{pusher}-{n}"));
                    registry.repository(&repository).push(&tag, &content);
                    notary.promised(Acknowledgement::Image {
                        repository,
                        tag,
                        content,
                    });
                }
            });
        }
    });
    drop(registry);
    let moments = notary.moments();
    assert!(moments.len() >= 8, "the power was cut often enough to tell");
    moments.iter().for_each(is_kept);
}

#[test]
fn a_moved_tag_always_points_to_a_complete_image() {
    let disk = Disk::mount();
    let registry = disk.registry();
    let contents: Vec<Content> = (0..10)
        .map(|seed| Image::new(seed).layers(1).layer_size(3_000).build())
        .collect();
    let repository = registry.repository("moving");
    repository.push("tag", &contents[0]);
    // A thread takes disk images all the time, so that cuts also happen during a push.
    let done = std::sync::atomic::AtomicBool::new(false);
    let images = thread::scope(|scope| {
        let cutter = scope.spawn(|| {
            let mut images = Vec::new();
            while !done.load(std::sync::atomic::Ordering::Acquire) && images.len() < 400 {
                let seed = images.len() as u64;
                images.push(disk.power().image(if seed.is_multiple_of(4) {
                    Cut::Nothing
                } else {
                    Cut::Some(seed)
                }));
            }
            images
        });
        for content in &contents[1..] {
            repository.push("tag", content);
        }
        done.store(true, std::sync::atomic::Ordering::Release);
        cutter.join().expect("no panic")
    });
    drop(repository);
    drop(registry);
    let step = (images.len() / 25).max(1);
    for remains in images.iter().step_by(step) {
        let scratch = roadstead_tests::scratch();
        let root = scratch.path().join("root");
        remains.write_to(&root).expect("a directory");
        layout::assert_whole(&root);
        let registry = Registry::roadstead(Options::default().root(&root));
        let manifest = registry
            .repository("moving")
            .manifest("tag")
            .expect_status(200);
        let content = contents
            .iter()
            .find(|content| content.root().bytes == manifest.body);
        registry
            .repository("moving")
            .assert_serves("tag", content.expect("one of the pushed images"));
    }
}

#[test]
fn deleted_content_stays_deleted_after_a_power_cut() {
    let disk = Disk::mount();
    let registry = disk.registry();
    let notary = PowerCuts::new(&disk, 1);
    for seed in 0..6 {
        let content = Image::new(seed).layers(1).layer_size(2_000).build();
        let repository = registry.repository("deleted");
        repository.push(&format!("t{seed}"), &content);
        repository
            .delete_manifest(&content.root().digest.to_string())
            .expect_status(202);
        notary.promised(Acknowledgement::Gone {
            repository: "deleted".to_owned(),
            digest: content.root().digest.clone(),
        });
    }
    drop(registry);
    notary.moments().iter().for_each(is_kept);
}

#[test]
fn an_acknowledged_chunk_survives_and_its_upload_continues() {
    let disk = Disk::mount();
    let registry = disk.registry();
    let notary = PowerCuts::new(&disk, 1);
    let repository = registry.repository("chunks");
    let (mut session, mut whole) = (repository.open_upload(), Vec::new());
    for n in 0..6 {
        let chunk = noise(n, 30_000);
        session = repository
            .patch(&session, &chunk)
            .expect_status(202)
            .location()
            .to_owned();
        whole.extend_from_slice(&chunk);
        notary.promised(Acknowledgement::Upload {
            session: session.clone(),
            offset: whole.len(),
        });
    }
    drop(repository);
    drop(registry);
    let moments = notary.moments();
    moments.iter().for_each(is_kept);
    let scratch = roadstead_tests::scratch();
    let root = scratch.path().join("root");
    moments
        .last()
        .expect("a moment")
        .remains
        .write_to(&root)
        .expect("a directory");
    let registry = Registry::roadstead(Options::default().root(&root));
    let repository = registry.repository("chunks");
    repository
        .close_upload(path_of(&session), &[], &digest(&whole))
        .expect_status(201);
    assert!(repository.blob(&digest(&whole)).expect_status(200).body == whole);
}

#[test]
fn a_killed_registry_loses_nothing_and_leaves_no_partial_files() {
    let mut registry = Registry::roadstead(Options::default());
    for round in 0..8_u64 {
        let promises = Mutex::new(Vec::new());
        thread::scope(|scope| {
            for pusher in 0..4_u64 {
                let (promises, client) = (&promises, registry.client());
                scope.spawn(move || {
                    for n in 0.. {
                        let bytes = noise(round * 10_000 + pusher * 1000 + n, 60_000);
                        let Some(answer) = push_whole(&client, &bytes) else {
                            return;
                        };
                        answer.expect_status(201);
                        promises.lock().expect("no other thread failed").push(bytes);
                    }
                });
            }
            wait_for_work("some was acknowledged", Duration::from_secs(20), || {
                promises.lock().expect("fine").len() > 10
            });
            registry.kill();
        });
        layout::assert_whole(registry.root());
        registry.restart();
        for bytes in promises.into_inner().expect("no other thread failed") {
            let blob = registry
                .repository("killed")
                .blob(&digest(&bytes))
                .expect_status(200);
            assert!(blob.body == bytes);
        }
    }
}

/// A push that may be interrupted at any point; `None` if there was no response.
fn push_whole(client: &roadstead_tests::Client, bytes: &[u8]) -> Option<roadstead_tests::Answer> {
    client
        .call(
            "POST",
            &format!("/v2/killed/blobs/uploads/?digest={}", digest(bytes)),
        )
        .body(bytes)
        .try_send()
}
