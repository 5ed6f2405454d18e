//! The commands of a site that replicates.

use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{Image, Site};

use super::shell::compare_with_releases;

#[test]
fn commands_for_replication_keep_their_results() {
    compare_with_releases("replication", |shell| {
        let (mut us, mut eu) = Site::one_way(FOLLOWING);
        shell.use_config(&eu.config());

        shell.situation("up to date");
        us.repository("team/app").push("v1", &Image::new(1).build());
        shell.run("replication wait team/app:v1");
        shell.wait_for("replication status", |status| {
            let peer = &status["peers"][0];
            peer["state"] == "current"
                && peer["compared"].is_number()
                && peer["complete"].is_number()
        });
        shell.observe("replication status");
        shell.run("replication preview");
        shell.run("replication verify");
        shell.run("replication wait team/app:unknown --timeout 0");
        shell.run("replication fetch team/app:v1");
        shell.run("replication compare");
        shell.run("replication confirm us");
        shell.run("replication accept team/app:v1");
        shell.run("replication restore team/app:v1");

        shell.situation("an image is missing");
        eu.stop();
        us.repository("team/app").push("v2", &Image::new(2).build());
        shell.run("replication preview");
        shell.run("replication verify");

        shell.situation("the peer is down");
        us.stop();
        shell.run("replication verify");
    });
}
