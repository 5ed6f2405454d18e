//! `history forget` and the deletion of an index void earlier pulls, at whichever site those were recorded.

use roadstead_tests::site::{EVERYTHING, FOLLOWING};
use roadstead_tests::{Content, Family, Options, Site};

use super::kept::{collect, digest};
use super::sites::{APP, catch_up, image, push_untagged};

fn in_use_for(period: &str) -> Options {
    Options::default().yaml(&format!(
        "retention: {{interval: 0, inuse: {period}, rules: [{{repositories: ['**'], tags: ['*'], keep: {{always: true}}}}]}}"
    ))
}

/// Waits until this many of the site's records have a time in the field.
#[track_caller]
fn wait_for_uses(site: &Site, field: &str, count: usize) {
    site.wait_for("the uses have arrived", || {
        let feed = site.client().get("/v2/_roadstead/replication/changes");
        let page: serde_json::Value = serde_json::from_str(&feed.text()).expect("a page");
        let changes = page["changes"].as_array().into_iter().flatten();
        changes.filter(|it| it["used"][field].is_u64()).count() >= count
    });
}

/// Waits until the site has reviewed its removals, and has made the copies that follow from that: it removes another image,
/// which returns because the peer serves it afterwards.
fn settle(site: &mut Site, peer: &Site) {
    let canary = image(99);
    push_untagged(peer, &canary);
    site.wait_for_content(APP, &canary);
    site.command(&["history", "forget", APP]).ok();
    collect(site, &[]);
    assert!(!site.stores(APP, &canary));

    peer.repository(APP)
        .manifest(digest(&canary))
        .expect_status(200);
    site.wait_for_content(APP, &canary);
    catch_up(peer, site, 1);
}

#[test]
fn uses_from_before_forget_keep_nothing_whatever_the_periods() {
    for (at_eu, at_us) in [
        (in_use_for("2h"), Options::default()),
        (Options::default(), in_use_for("90d")),
    ] {
        let (mut eu, mut us) = (Site::new("eu"), Site::new("us"));
        eu.start(at_eu, &[us.as_peer(EVERYTHING)]);
        us.start(at_us, &[eu.as_peer(EVERYTHING)]);
        let [here, there, marked] = [1, 2, 3].map(image);
        for content in [&here, &there, &marked] {
            push_untagged(&eu, content);
            us.wait_for_content(APP, content);
        }

        for (site, pulled) in [(&eu, &here), (&us, &there)] {
            let app = site.repository(APP);
            app.manifest(digest(pulled)).expect_status(200);
        }
        let reference = format!("{APP}@{}", digest(&marked));
        us.command(&["retention", "mark", &reference]).ok();
        for site in [&us, &eu] {
            wait_for_uses(site, "pinned_until", 2);
            wait_for_uses(site, "marked_until", 1);
        }

        let printed = eu.command(&["history", "forget", APP]).ok().printed();
        collect(&mut eu, &[]);
        let is_gone = |eu: &Site| [&here, &there, &marked].map(|it| !eu.stores(APP, it));
        assert_eq!(is_gone(&eu), [true; 3]);
        assert!(printed.contains("us still keeps"), "{printed}");

        let app = eu.repository(APP);
        app.manifest(digest(&here)).expect_status(404);
        settle(&mut eu, &us);
        assert_eq!(is_gone(&eu), [true; 3]);
        eu.command(&["replication", "verify"]).ok();
    }
}

#[test]
fn a_pulled_platform_of_a_deleted_index_is_not_copied_back() {
    for is_forgotten in [true, false] {
        let (mut eu, us) = Site::pair(FOLLOWING);
        let platforms = [1, 2].map(image);
        let leaked = Content::index(Family::Oci, &platforms);
        let app = eu.repository(APP);
        app.push("latest", &leaked);
        us.wait_for_tag(APP, "latest", &leaked);
        app.manifest(digest(&platforms[0])).expect_status(200);
        wait_for_uses(&us, "pinned_until", 1);

        app.delete_manifest(digest(&leaked)).expect_status(202);
        if is_forgotten {
            let reference = format!("{APP}@{}", digest(&leaked));
            eu.command(&["history", "forget", &reference]).ok();
            collect(&mut eu, &[]);
        } else {
            collect(&mut eu, &["--delete-untagged"]);
        }
        assert!(!eu.stores(APP, &platforms[0]));

        settle(&mut eu, &us);
        assert!(!eu.stores(APP, &platforms[0]));
    }
}
