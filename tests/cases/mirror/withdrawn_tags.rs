//! A tag that the upstream has withdrawn expires, however often clients pull it.

use std::path::Path;

use roadstead_tests::{Fault, Image, Run, wait_until};

use super::operators::mirror;
use super::{RECOVERS_WITHIN, hub, mirrors, proxy, registry};

const ALPINE: &str = "library/alpine";

#[test]
fn pulls_keep_no_withdrawn_tag_unless_it_is_pinned() {
    let [image, pinned] = [1, 2].map(|seed| Image::new(seed).build());
    let hub = hub(&image);
    hub.push(ALPINE, "kept", &image);
    hub.push(ALPINE, "pinned", &pinned);
    let signature = Image::new(3).build();
    let [revoked, signed] =
        [&image, &pinned].map(|subject| format!("sha256-{}.sig", subject.root().digest.hex()));
    hub.push(ALPINE, &revoked, &signature);
    hub.push(ALPINE, &signed, &signature);
    let registry = registry(&mirrors(&[("m", &hub.url(), "freshness: 0s\nttl: 2s")]));
    mirror(&registry.config(), &["pin", "m/library/alpine:pinned"]).ok();
    let repository = registry.repository("m/library/alpine");
    repository.assert_serves("pinned", &pinned);
    repository.assert_serves("3", &image);
    repository.assert_serves(&revoked, &signature);
    repository.assert_serves(&signed, &signature);

    hub.remove(ALPINE);
    hub.push(ALPINE, "kept", &image);
    wait_until("the withdrawn tag is gone", RECOVERS_WITHIN, || {
        repository.manifest("pinned").expect_status(200);
        repository.assert_serves("kept", &image);
        repository.manifest(&signed).expect_status(200);
        ["3", &revoked].map(|tag| repository.manifest(tag).status) == [404, 404]
    });
    assert_eq!(repository.tags(), ["kept", "pinned", &signed]);
    repository.assert_serves("pinned", &pinned);

    hub.fail(Fault::Status(503));
    repository.manifest("3").expect_status(503);
}

fn has_withdrawal(root: &Path) -> bool {
    let records = root.join("roadstead/mirror/fetched");
    let found = Run::new("find").arg(records).args(["-name", "withdrawn"]);
    found.ok().text().contains("withdrawn")
}

#[test]
fn neither_an_outage_nor_a_tag_that_returns_counts_as_a_withdrawal() {
    let image = Image::new(1).build();
    let hub = hub(&image);
    let registry = registry(&proxy(&hub.url(), ""));
    let repository = registry.repository(ALPINE);
    repository.manifest("3").expect_status(200);

    for status in [403, 404] {
        hub.fail(Fault::Status(status));
        repository.manifest("3").expect_status(200);
        assert!(
            !has_withdrawal(registry.root()),
            "{status} for all requests"
        );
    }

    hub.heal();
    hub.remove(ALPINE);
    wait_until("the withdrawal is recorded", RECOVERS_WITHIN, || {
        repository.manifest("3").expect_status(200);
        has_withdrawal(registry.root())
    });
    repository.manifest("3").expect_status(200);

    hub.push(ALPINE, "3", &image);
    wait_until("the withdrawal is forgotten", RECOVERS_WITHIN, || {
        repository.manifest("3").expect_status(200);
        !has_withdrawal(registry.root())
    });
}
