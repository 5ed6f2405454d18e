//! Lists of tags and referrers.

use roadstead_oci::Tag;

use super::*;
use crate::UpstreamTags;

fn page(tags: &[&str], has_more: bool) -> UpstreamTags {
    let tags = tags.iter().map(|tag| tag.parse().unwrap()).collect();
    UpstreamTags { tags, has_more }
}

#[tokio::test]
async fn tags_come_in_pages() {
    let server = MockServer::start(|request| match request.target.as_str() {
        "/v2/library/nginx/tags/list?n=2" => {
            Response::new(200).body(r#"{"tags":["a","b"]}"#).header(
                "link",
                "</v2/library/nginx/tags/list?last=b&n=2>; rel=\"next\"",
            )
        }
        "/v2/library/nginx/tags/list?n=2&last=b" => {
            Response::new(200).body(r#"{"name":"library/nginx","tags":["c"]}"#)
        }
        // Some registries ignore both parameters.
        _ => Response::new(200).body(r#"{"tags":["a","b","c","d"]}"#),
    });
    let registry = registry(&server);
    let tags = async |after: Option<&str>, limit| {
        let after: Option<Tag> = after.map(|tag| tag.parse().unwrap());
        let listed = registry.tags(PullIdentity::Configured, name(), after.as_ref(), limit);
        listed.await.unwrap()
    };
    assert_eq!(tags(None, 2).await, page(&["a", "b"], true));
    assert_eq!(tags(Some("b"), 2).await, page(&["c"], false));
    assert_eq!(tags(Some("a"), 1).await, page(&["b"], true));
    assert_eq!(tags(Some("d"), 1).await, page(&[], false));
}

/// An index that lists this manifest.
fn index(referrer: &[u8]) -> String {
    format!(
        r#"{{"schemaVersion":2,"manifests":[{{"mediaType":"m","digest":"{}","size":1}}]}}"#,
        digest(referrer)
    )
}

#[tokio::test]
async fn referrers_come_from_the_api_or_from_the_tag() {
    let subject = digest(b"image");
    let api = MockServer::start(|request| {
        if request.target.ends_with("page=2") {
            return Response::new(200).body(index(b"second"));
        }
        let link = format!("<{}?page=2>; rel=\"next\"", request.target);
        Response::new(200)
            .body(index(b"first"))
            .header("link", link)
    });
    let tagged = MockServer::start(|request| {
        if request.target.contains("/manifests/sha256-") {
            Response::new(200)
                .body(index(b"first"))
                .header("content-type", INDEX)
        } else {
            Response::new(404).body("404 page not found")
        }
    });
    let neither = MockServer::start(|_| Response::new(404));
    for (server, expected) in [
        (api, vec![digest(b"first"), digest(b"second")]),
        (tagged, vec![digest(b"first")]),
        (neither, vec![]),
    ] {
        let registry = registry(&server);
        let listed = registry.referrers(PullIdentity::Configured, name(), &subject);
        let listed = listed.await.unwrap().into_iter();
        let digests: Vec<Digest> = listed.map(|referrer| referrer.digest).collect();
        assert_eq!(digests, expected);
    }
}
