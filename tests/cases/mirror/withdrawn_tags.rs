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
    let registry = registry(&mirrors(&[("m", &hub.url(), "freshness: 0s\nttl: 2s")]));
    mirror(&registry.config(), &["pin", "m/library/alpine:pinned"]).ok();
    let repository = registry.repository("m/library/alpine");
    repository.assert_serves("pinned", &pinned);
    repository.assert_serves("3", &image);

    hub.remove(ALPINE);
    hub.push(ALPINE, "kept", &image);
    wait_until("the withdrawn tag is gone", RECOVERS_WITHIN, || {
        repository.manifest("pinned").expect_status(200);
        repository.assert_serves("kept", &image);
        repository.manifest("3").status == 404
    });
    assert_eq!(repository.tags(), ["kept", "pinned"]);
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
fn a_tag_that_returns_within_the_ttl_no_longer_counts_as_withdrawn() {
    let image = Image::new(1).build();
    let hub = hub(&image);
    let registry = registry(&proxy(&hub.url(), ""));
    let repository = registry.repository(ALPINE);
    repository.manifest("3").expect_status(200);

    hub.fail(Fault::Status(404));
    wait_until("the withdrawal is recorded", RECOVERS_WITHIN, || {
        repository.manifest("3").expect_status(200);
        has_withdrawal(registry.root())
    });
    repository.manifest("3").expect_status(200);

    hub.heal();
    wait_until("the withdrawal is forgotten", RECOVERS_WITHIN, || {
        repository.manifest("3").expect_status(200);
        !has_withdrawal(registry.root())
    });
}
