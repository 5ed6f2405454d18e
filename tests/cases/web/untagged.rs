//! Untagged images and former digests, which only users who may push can list.

use roadstead_tests::{Content, Image};

use super::{Guarded, Visitor};

const ANN: &str = "Basic YW5uOnNlY3JldA==";

fn push(guarded: &Guarded, name: &str, reference: &str, image: &Content) {
    let client = guarded.registry.client();
    for blob in image.blobs() {
        let path = format!("/v2/{name}/blobs/uploads/?digest={}", blob.digest);
        let call = client.call("POST", &path).header("authorization", ANN);
        call.body(blob.bytes.as_slice()).send().expect_status(201);
    }

    let path = format!("/v2/{name}/manifests/{reference}");
    let call = client.call("PUT", &path).header("authorization", ANN);
    let call = call.header("content-type", &image.root().media_type);
    call.body(image.root().bytes.as_slice())
        .send()
        .expect_status(201);
}

fn search_for(image: &Content) -> String {
    let beginning: String = image.root().digest.hex().chars().take(7).collect();
    format!("/ui/?q={beginning}")
}

#[test]
fn visitors_who_may_only_pull_find_no_untagged_image_and_no_former_digest() {
    let guarded = Guarded::start();
    let [former, present] = [1, 2].map(|seed| Image::new(seed).build());
    push(&guarded, "public/a", "v1", &former);
    push(&guarded, "public/a", "v1", &present);
    push(&guarded, "public/b", former.root().digest.as_str(), &former);

    let ann = Visitor::log_in(guarded.registry.client(), "ann", "secret");
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    let anonymous = Visitor::anonymous(guarded.registry.client());
    let names = |visitor: &Visitor, path: &str, image: &Content| {
        let page = visitor.get(path).text();
        page.contains(image.root().digest.hex())
    };

    for path in [
        "/ui/public/a?show=untagged",
        "/ui/public/b",
        "/ui/-/history/public/a",
        "/ui/-/history/public/a:v1",
        "/ui/public/a?show=history",
        &search_for(&former),
    ] {
        assert!(names(&ann, path, &former), "{path}");
        assert!(!names(&bob, path, &former), "{path}");
        assert!(!names(&anonymous, path, &former), "{path}");
    }
    for path in ["/ui/-/history/public/a", &search_for(&present)] {
        assert!(names(&anonymous, path, &present), "{path}");
    }
    assert!(!anonymous.get("/ui/public/a").text().contains("Untagged"));
}
