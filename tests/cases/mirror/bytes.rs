//! Wrong content of an upstream is neither stored nor served as a whole.

use roadstead_tests::{Content, Document, Fault, Registry, UpstreamRequest, wait_until};

use super::streaming::large;
use super::{RECOVERS_WITHIN, hub, mirrors, registry};

const FAULTS: [(&str, Fault); 4] = [
    ("changed", Fault::WrongBytes),
    ("page", Fault::Html),
    ("nothing", Fault::Empty),
    ("half", Fault::SendsHalf),
];

/// The file of a blob in the registry's storage.
fn stored(registry: &Registry, document: &Document) -> Option<Vec<u8>> {
    let hex = document.digest.hex();
    let (start, _) = hex.split_at(2);
    let path = format!("docker/registry/v2/blobs/sha256/{start}/{hex}/data");
    std::fs::read(registry.root().join(path)).ok()
}

/// Requests `path` while the upstream sends wrong content, and expects no complete response.
#[track_caller]
fn assert_refused(registry: &Registry, path: &str, document: &Document) {
    if let Some(answer) = registry.client().call("GET", path).try_send() {
        assert!(answer.status >= 400, "{path}: {}", answer.status);
    }
    assert_eq!(stored(registry, document), None, "{path}");
}

/// Each fault has an upstream of its own, which sends the right content later.
#[track_caller]
fn with_faults(image: &Content, kind: UpstreamRequest, path: &str, document: &Document) {
    let upstreams = FAULTS.map(|(prefix, fault)| (prefix, fault, hub(image)));
    let urls: Vec<String> = upstreams.iter().map(|(_, _, hub)| hub.url()).collect();
    let entries: Vec<_> = upstreams
        .iter()
        .zip(&urls)
        .map(|((prefix, ..), url)| (*prefix, url.as_str(), ""))
        .collect();
    let registry = registry(&mirrors(&entries));
    for (prefix, fault, hub) in &upstreams {
        hub.fail_for(kind, *fault);
        let path = format!("/v2/{prefix}/library/alpine/{path}");
        assert_refused(&registry, &path, document);
    }
    for (prefix, _, hub) in &upstreams {
        hub.heal();
        let repository = registry.repository(&format!("{prefix}/library/alpine"));
        wait_until(
            "the mirror asks its upstream again",
            RECOVERS_WITHIN,
            || repository.manifest("3").status == 200,
        );
        repository.assert_serves("3", image);
    }
    assert_eq!(stored(&registry, document).as_ref(), Some(&document.bytes));
}

#[test]
fn a_wrong_layer_is_refused() {
    let (image, layer) = large(130);
    let path = format!("blobs/{}", layer.digest);
    with_faults(&image, UpstreamRequest::BlobGet, &path, &layer);
}

#[test]
fn a_wrong_manifest_is_refused() {
    let (image, _) = large(131);
    let path = format!("manifests/{}", image.root().digest);
    with_faults(&image, UpstreamRequest::ManifestGet, &path, image.root());
}
