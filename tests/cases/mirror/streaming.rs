//! The first pull of a layer: clients get it while it arrives, and it is downloaded once.

use std::path::Path;

use roadstead_tests::{
    Content, Document, Download, Fault, Image, MockUpstream, Options, Registry, UpstreamRequest,
    wait_until,
};

use super::{RECOVERS_WITHIN, hub, proxy, registry};
use crate::durability::disk::Disk;

const LAYER: usize = 4 << 20;
/// The upstream sends this much of the layer at first.
const HELD_AT: usize = 1 << 20;
/// Of it, this much has to reach clients: the rest may still be in buffers.
const SEEN: usize = 512 << 10;

pub(super) fn large(seed: u64) -> (Content, Document) {
    let image = Image::new(seed).layers(1).layer_size(LAYER).build();
    let layer = image.blobs()[1].clone();
    (image, layer)
}

/// An upstream that holds back most of a layer, and its mirror.
fn held(seed: u64) -> (MockUpstream, Registry, Document) {
    let (image, layer) = large(seed);
    let hub = hub(&image);
    hub.hold_blobs_at(HELD_AT);
    let registry = registry(&proxy(&hub.url(), ""));
    (hub, registry, layer)
}

#[track_caller]
fn open(registry: &Registry, layer: &Document, range: &str) -> Download {
    let path = format!("/v2/library/alpine/blobs/{}", layer.digest);
    let call = registry.client().call("GET", &path);
    match range {
        "" => call.open(),
        range => call.header("range", range).open(),
    }
}

#[test]
fn clients_follow_one_download() {
    let (hub, registry, layer) = held(120);
    let mut clients: Vec<Download> = Vec::new();
    for _ in 0..8 {
        let mut client = open(&registry, &layer, "");
        assert_eq!(client.status, 200);
        assert_eq!(
            client.headers["content-length"],
            layer.bytes.len().to_string()
        );
        assert!(client.read(SEEN) == layer.bytes[..SEEN]);
        clients.push(client);
    }
    let early = open(&registry, &layer, "bytes=1000-1999");
    assert_eq!(early.status, 206);
    assert!(early.rest().expect("a range") == layer.bytes[1000..2000]);
    let late = std::thread::scope(|scope| {
        let late = scope.spawn(|| {
            let late = open(&registry, &layer, "bytes=3000000-3000099");
            assert_eq!(late.status, 206);
            late.rest().expect("a range")
        });
        hub.release();
        late.join().expect("a range")
    });
    assert!(late == layer.bytes[3_000_000..3_000_100]);
    for client in clients {
        assert!(client.rest().expect("the rest") == layer.bytes[SEEN..]);
    }
    assert_eq!(hub.count(UpstreamRequest::BlobGet), 1);
}

#[test]
fn a_layer_is_stored_although_its_client_has_left() {
    let (hub, registry, layer) = held(121);
    let mut client = open(&registry, &layer, "");
    client.read(SEEN);
    drop(client);
    hub.release();
    let repository = registry.repository("library/alpine");
    let served = repository.blob(&layer.digest).expect_status(200);
    assert!(served.body == layer.bytes);
    assert_eq!(hub.count(UpstreamRequest::BlobGet), 1);
}

/// The client sees neither the broken connection nor the second request.
#[test]
fn a_broken_download_continues_where_it_ended() {
    let (image, layer) = large(122);
    let hub = hub(&image);
    hub.fail_once(UpstreamRequest::BlobGet, Fault::BreaksInBody);
    let registry = registry(&proxy(&hub.url(), ""));
    let repository = registry.repository("library/alpine");
    let served = repository.blob(&layer.digest).expect_status(200);
    assert!(served.body == layer.bytes);
    let requests = hub.requests().into_iter();
    let ranges: Vec<_> = requests
        .filter(|request| request.kind == UpstreamRequest::BlobGet)
        .map(|request| request.range)
        .collect();
    let half = format!("bytes={}-", layer.bytes.len() / 2);
    assert_eq!(ranges, [None, Some(half)]);
}

/// Longer than any limit for headers, but never silent.
#[test]
fn a_slow_download_completes() {
    let (image, layer) = large(123);
    let hub = hub(&image);
    let pause = std::time::Duration::from_millis(100);
    hub.fail_for(UpstreamRequest::BlobGet, Fault::Slow(pause));
    let registry = registry(&proxy(&hub.url(), ""));
    let repository = registry.repository("library/alpine");
    let served = repository.blob(&layer.digest).expect_status(200);
    assert!(served.body == layer.bytes);
    hub.fail(Fault::Disconnects);
    wait_until("the layer is cached", RECOVERS_WITHIN, || {
        repository.blob(&layer.digest).status == 200
    });
}

#[test]
fn an_image_is_served_although_the_disk_is_full() {
    let (image, _) = large(124);
    let hub = hub(&image);
    let disk = Disk::mount();
    let options = Options::default().root(disk.root());
    let registry = Registry::roadstead(options.yaml(&proxy(&hub.url(), "")));
    let repository = registry.repository("library/alpine");
    disk.power().fill_after(1_000_000);
    repository.assert_serves("3", &image);
    repository.assert_serves("3", &image);
    assert!(hub.count(UpstreamRequest::BlobGet) > image.blobs().len());
}

/// The client's own download ends with the error, and is not repeated without a check.
#[test]
fn wrong_bytes_end_the_response_also_when_the_disk_is_full() {
    let (image, layer) = large(126);
    let hub = hub(&image);
    let disk = Disk::mount();
    let options = Options::default().root(disk.root());
    let registry = Registry::roadstead(options.yaml(&proxy(&hub.url(), "")));
    disk.power().fill_after(2_000_000);
    hub.fail_for(UpstreamRequest::BlobGet, Fault::WrongBytes);
    let client = open(&registry, &layer, "");
    assert_eq!(client.status, 200);
    assert!(client.rest().is_err(), "the response is complete");
    wait_until("the warning names its request", RECOVERS_WITHIN, || {
        let is_it = |it: &str| it.contains("could not pull") && it.contains("request.id=");
        registry.log().lines().any(is_it)
    });
}

/// The second client is further behind than the memory holds.
#[test]
fn clients_read_the_one_file_that_becomes_the_blob() {
    use std::os::unix::fs::MetadataExt as _;
    let image = Image::new(127).layers(1).layer_size(2 * LAYER).build();
    let (hub, layer) = (hub(&image), image.blobs()[1].clone());
    let registry = registry(&proxy(&hub.url(), ""));
    let arrived = 2 * LAYER - 100_000;
    hub.hold_blobs_at(arrived);
    let clients = [(); 2].map(|()| {
        let mut client = open(&registry, &layer, "");
        assert!(client.read(arrived - SEEN) == layer.bytes[..arrived - SEEN]);
        client
    });
    let uploads = std::fs::read_dir(registry.root().join("roadstead/uploads"));
    let inode = |file: std::io::Result<std::fs::DirEntry>| Some(file.ok()?.metadata().ok()?.ino());
    let staged: Vec<u64> = uploads.expect("a directory").filter_map(inode).collect();
    assert_eq!(staged.len(), 1);
    hub.release();
    for client in clients {
        assert!(client.rest().expect("the rest") == layer.bytes[arrived - SEEN..]);
    }
    let hex = layer.digest.hex();
    let (start, _) = hex.split_at(2);
    let blob = format!("docker/registry/v2/blobs/sha256/{start}/{hex}/data");
    wait_until("the file is the blob", RECOVERS_WITHIN, || {
        let found = std::fs::metadata(registry.root().join(&blob));
        found.is_ok_and(|blob| blob.ino() == staged[0])
    });
}

/// Otherwise it would take space until the purge of uploads, a week later.
#[test]
fn a_partial_download_is_removed_after_a_crash() {
    let (hub, mut registry, layer) = held(125);
    let mut client = open(&registry, &layer, "");
    client.read(SEEN);
    let uploads = registry.root().join("roadstead/uploads");
    let partial = || stored_bytes(&uploads);
    assert!(partial() >= SEEN as u64);
    registry.kill();
    registry.restart();
    wait_until("the partial download is removed", RECOVERS_WITHIN, || {
        partial() == 0
    });
    hub.release();
    let repository = registry.repository("library/alpine");
    let served = repository.blob(&layer.digest).expect_status(200);
    assert!(served.body == layer.bytes);
}

fn stored_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    let sizes = entries.filter_map(Result::ok).map(|entry| {
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        if is_directory {
            stored_bytes(&entry.path())
        } else {
            entry.metadata().map_or(0, |file| file.len())
        }
    });
    sizes.sum()
}
