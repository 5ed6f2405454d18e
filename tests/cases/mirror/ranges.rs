//! Lazy pulls read anywhere in a layer that has not arrived.

use roadstead_tests::raw::parts;
use roadstead_tests::site::{EVERYTHING, peer};
use roadstead_tests::{
    Document, Fault, Image, MockUpstream, Options, Repository, Site, UpstreamRequest,
};

use super::{hub, proxy, registry};

/// An upstream whose first download of a layer stops in the middle.
fn stalling() -> (MockUpstream, Document) {
    let image = Image::new(190).layers(1).layer_size(10 << 20).build();
    let hub = hub(&image);
    hub.fail_once(UpstreamRequest::BlobGet, Fault::HangsInBody);
    (hub, image.blobs()[1].clone())
}

fn assert_fetches_ranges(repository: &Repository, hub: &MockUpstream, layer: &Document) {
    let path = repository.path(&format!("blobs/{}", layer.digest));
    let get = |range: &str| {
        let call = repository.client().call("GET", &path);
        call.header("range", range).send().expect_status(206)
    };
    let size = layer.bytes.len();
    assert!(get("bytes=-100").body == layer.bytes[size - 100..]);
    let several = get("bytes=0-99,10000000-10000099,10001000-10001099");
    let parts = parts(several.expect_header("content-type"), &several.body);
    let expected = [0, 10_000_000, 10_001_000].map(|at| &layer.bytes[at..at + 100]);
    assert!(parts.iter().map(|(_, bytes)| &bytes[..]).eq(expected));
    let asked: Vec<_> = hub
        .requests()
        .into_iter()
        .filter_map(|it| it.range)
        .collect();
    let last = format!("bytes={}-{}", size - 100, size - 1);
    assert_eq!(asked, [&last, "bytes=10000000-10001099"]);
}

#[test]
fn ranges_ahead_of_the_download_come_from_the_upstream() {
    let (hub, layer) = stalling();
    let registry = registry(&proxy(&hub.url(), ""));
    assert_fetches_ranges(&registry.repository("library/alpine"), &hub, &layer);
}

#[test]
fn ranges_ahead_of_the_download_come_from_a_peer() {
    let (source, layer) = stalling();
    // Nothing arrives but by read-through.
    source.fail_for(UpstreamRequest::Tags, Fault::Status(500));
    let mut site = Site::new("eu");
    site.start(
        Options::default(),
        &[peer("old", &source.url(), EVERYTHING)],
    );
    assert_fetches_ranges(&site.repository("library/alpine"), &source, &layer);
}
