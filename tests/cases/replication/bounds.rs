//! A peer cannot fill this site's memory.

use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::site::{EVERYTHING, FOLLOWING, peer};
use roadstead_tests::{Options, Site};
use serde_json::json;

use super::sites::{APP, image, status_when};

fn limited(records: &str) -> Options {
    Options::default().env("REGISTRY_REPLICATION_MAXRECORDS", records)
}

#[track_caller]
fn wait_for_refusal(site: &Site, cause: &str) {
    status_when(site, cause, |peer| {
        let problems = peer["problems"].to_string();
        peer["state"] == "failing"
            && problems.contains(cause)
            && problems.contains("replication.maxrecords")
    });
}

#[test]
fn a_full_site_takes_no_further_tags_of_a_peer_but_its_changes_and_own_pushes() {
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    for tag in ["v1", "v2", "v3"] {
        us.repository(APP).push(tag, &image(1));
    }
    eu.start(limited("2"), &[us.as_peer(EVERYTHING)]);
    wait_for_refusal(&eu, "more than 2 tags");
    eu.wait_for_tag(APP, "v2", &image(1));
    eu.repository(APP).push("own", &image(2));
    us.repository(APP).push("v1", &image(3));
    eu.wait_for_tag(APP, "v1", &image(3));
    assert_eq!(eu.stored_tag(APP, "v3"), None);
    eu.wait_for("the list has the tag that is not copied", || {
        eu.repository(APP).tags() == ["own", "v1", "v2", "v3"]
    });
    eu.start(Options::default(), &[us.as_peer(EVERYTHING)]);
    eu.wait_for_tag(APP, "v3", &image(1));
    status_when(&eu, "all has arrived", |peer| peer["state"] == "current");
}

#[test]
fn an_endless_feed_is_refused() {
    for (changes, cause) in [(0, "has not ended"), (50, "more than 100 tags")] {
        let serial = AtomicU64::new(0);
        let source = MockServer::start(move |_| {
            let deletion = |_| {
                let number = serial.fetch_add(1, Ordering::Relaxed);
                let change = json!({"site": "us", "counter": 1});
                let state =
                    json!({"target": "deleted", "time": 1, "change": change, "version": {"us": 1}});
                json!({"repository": APP, "reference": format!("v{number}"), "state": state})
            };
            let changes: Vec<_> = (0..changes).map(deletion).collect();
            let page = json!({"site": "us", "id": "1", "cursor": "1", "more": true, "waited": 0, "changes": changes});
            Response::json(200, page)
        });
        let mut eu = Site::new("eu");
        eu.start(limited("100"), &[peer("us", &source.url(), FOLLOWING)]);
        wait_for_refusal(&eu, cause);
    }
}

#[test]
fn a_list_of_tags_without_an_end_is_refused() {
    let source = MockServer::start(|request| match request.path() {
        "/v2/app/tags/list" => Response::json(200, r#"{"name":"app","tags":["v1"]}"#)
            .header("link", r#"</v2/app/tags/list?last=v1>; rel="next""#),
        _ => Response::new(404),
    });
    let mut eu = Site::new("eu");
    eu.start(
        Options::default(),
        &[peer("old", &source.url(), "pull: [{repositories: [app]}]")],
    );
    status_when(&eu, "the list is refused", |peer| {
        peer["problems"].to_string().contains("too long")
    });
}
