//! A site that returns tells balancers that it is ready only when it knows what it has missed.

use roadstead_tests::Site;
use roadstead_tests::site::EVERYTHING;

use super::sites::{APP, image, status_when};

/// `eu` is down, and `prod` has moved from image 1 to image 2 at `us` since.
fn after_an_outage() -> (Site, Site) {
    let (us, mut eu) = Site::one_way(EVERYTHING);
    us.repository(APP).push("prod", &image(1));
    eu.wait_for_tag(APP, "prod", &image(1));
    status_when(&eu, "the site is current", |peer| {
        peer["state"] == "current"
    });

    eu.kill();
    us.repository(APP).push("prod", &image(2));
    (us, eu)
}

fn wait_until_ready(site: &Site) {
    site.wait_for("the site is ready", || {
        site.client().get("/readyz").status == 200
    });
}

#[test]
fn a_site_that_returns_is_ready_only_when_it_serves_the_moved_tags() {
    let (us, mut eu) = after_an_outage();
    us.link().cut();
    eu.restart();
    let probe = eu.client().get("/readyz");
    assert_eq!(probe.status, 503);
    assert_eq!(probe.json()["failing"][0], "replication");

    us.link().heal();
    wait_until_ready(&eu);
    eu.repository(APP).assert_serves("prod", &image(2));
}

#[test]
fn a_site_that_returns_while_its_peer_is_down_serves_what_it_has() {
    let (us, mut eu) = after_an_outage();
    us.link().refuse();
    eu.restart();
    wait_until_ready(&eu);
    eu.repository(APP).assert_serves("prod", &image(1));
}
