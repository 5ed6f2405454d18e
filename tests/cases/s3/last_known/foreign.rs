//! Another server answers at the store's address.

use roadstead_tests::{Azurite, Google, Image, ObjectStore, ProxyFault, Seaweed, wait_until};

use super::{SOON, STALE, Site, assert_unavailable, metric};

const INGRESS: ProxyFault = ProxyFault::Foreign(404, "text/plain", "404 page not found\n");
const MAINTENANCE: ProxyFault = ProxyFault::Foreign(200, "text/html", "<html>maintenance</html>");

fn foreign_answers_are_an_outage(store: &dyn ObjectStore) {
    let mut site = Site::start(store, Some("pinned: [app]"), "");
    let image = Image::new(1).build();
    site.app().push("v1", &image);
    wait_until("the image is pinned", SOON, || {
        metric(&site.debug, "pinned_blobs") == image.documents().count()
    });
    let assert_outage = |site: &Site| {
        let app = site.app();
        app.assert_serves("v1", &image);
        app.manifest("v1").expect_header(STALE);
        assert_unavailable(&app, &["v2"]);
        app.client().get(&app.path("tags/list")).expect_status(503);
    };
    for fault in [INGRESS, MAINTENANCE] {
        site.proxy.set(fault);
        assert_unavailable(&site.app(), &["v3"]);
        site.fail(fault);
        assert_outage(&site);
        assert!(site.registry.log().contains("not the store's"));
        if fault == MAINTENANCE {
            site.proxy.set(INGRESS);
            site.crash_in_outage();
            assert_outage(&site);
        }
        site.heal();
        wait_until("a missing tag is unknown", SOON, || {
            site.app().manifest("v2").status == 404
        });
        site.app().assert_serves("v1", &image);
    }
}

#[test]
fn another_server_in_place_of_s3_is_an_outage() {
    foreign_answers_are_an_outage(&Seaweed::start());
}

#[test]
fn another_server_in_place_of_azure_is_an_outage() {
    foreign_answers_are_an_outage(&Azurite::start());
}

#[test]
fn another_server_in_place_of_google_cloud_storage_is_an_outage() {
    foreign_answers_are_an_outage(&Google::start());
}
