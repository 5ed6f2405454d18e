//! Two sites follow each other, with retention at both. One is lost, and returns from an old backup.

use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{Options, Site, scratch};

use super::files::copy_without_times;
use super::signed::SignedImage;
use crate::failures::rng::Rng;
use crate::replication::sites::{APP, catch_up, copy_tree, image};

const RULES: &str = "retention: {interval: 0, rules: [{repositories: [team/app], tags: ['v*'], keep: {newest: 2}}]}\n";

fn wait_until_verified(site: &Site) {
    site.wait_for("verify passes", || {
        let verified = site.command(&["replication", "verify"]).output();
        verified.status.success()
    });
}

#[test]
fn a_site_that_returns_from_a_backup_serves_alone_once_verify_passes() {
    let (mut eu, us) = Site::pair_with(&Options::default().yaml(RULES), FOLLOWING);
    let [old, deleted, kept, newest] = [1, 2, 3, 4].map(SignedImage::new);
    old.push(&eu.repository(APP), "vb");
    deleted.push(&eu.repository(APP), "mistake");
    kept.push(&eu.repository(APP), "vc");
    eu.repository(APP).push("prod", &old.index);
    catch_up(&eu, &us, 0);

    let backup = scratch();
    let backup = backup.path().join("root");
    eu.stop();
    copy_tree(eu.root(), &backup);
    eu.restart();

    // The backup lacks all of this.
    let untagged = image(99);
    let untagged_digest = untagged.root().digest.as_str();
    newest.push(&us.repository(APP), "va");
    us.repository(APP).push("prod", &kept.index);
    eu.repository(APP).push(untagged_digest, &untagged);
    eu.repository(APP)
        .delete_manifest(deleted.digest())
        .expect_status(202);
    catch_up(&us, &eu, 1);
    catch_up(&eu, &us, 2);
    for site in [&eu, &us] {
        site.command(&["retention", "run"]).ok();
        wait_until_verified(site);
    }

    eu.stop();
    copy_tree(&backup, eu.root());
    copy_without_times(eu.root(), &mut Rng::new(1));
    eu.restart();
    wait_until_verified(&eu);

    us.link().refuse();
    let restored = eu.repository(APP);
    newest.assert_served(&restored, "va");
    kept.assert_served(&restored, "vc");
    kept.assert_served(&restored, "prod");
    restored.assert_serves(untagged_digest, &untagged);

    // The backup's old tags roll the peer back neither to a deleted image nor to a replaced one.
    us.link().heal();
    catch_up(&eu, &us, 3);
    eu.wait_for_no_tag(APP, "mistake");
    eu.stop();
    assert_eq!(us.stored_tag(APP, "mistake"), None);
    kept.assert_served(&us.repository(APP), "prod");
}
