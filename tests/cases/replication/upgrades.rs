//! Sites are upgraded one after the other. `ROADSTEAD_OLD_BIN` names the earlier program: 1.1.0 or later.

use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{Image, Options, Run, Site};

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn sites_replicate_while_each_is_upgraded_and_one_is_taken_back() {
    let old = std::env::var_os("ROADSTEAD_OLD_BIN");
    let program = old.expect("ROADSTEAD_OLD_BIN names the earlier program");
    let old = Options::default().program(&program);
    let (new, mut seed) = (Options::default(), 0);
    let (mut eu, mut us) = (Site::new("eu"), Site::new("us"));
    for (at_eu, at_us) in [(&old, &old), (&new, &old), (&new, &new), (&old, &new)] {
        eu.start(at_eu.clone(), &[us.as_peer(FOLLOWING)]);
        us.start(at_us.clone(), &[eu.as_peer(FOLLOWING)]);

        let of_old = Run::new(&program)
            .args(["replication", "compare", "--config"])
            .arg(eu.config());
        assert_eq!(
            eu.command(&["replication", "compare"]).ok().text(),
            of_old.ok().text()
        );

        for (from, to) in [(&eu, &us), (&us, &eu)] {
            seed += 2;
            let (app, image) = (from.repository("app"), Image::new(seed).build());
            for tag in ["latest", "deleted", &format!("v{seed}")] {
                app.push(tag, &image);
                to.wait_for_tag("app", tag, &image);
            }
            let signature = Image::new(seed + 1).subject(image.root()).build();
            app.push(signature.root().digest.as_str(), &signature);
            to.wait_for_content("app", &signature);
            app.delete_manifest("deleted").expect_status(202);
            to.wait_for_no_tag("app", "deleted");
        }
    }
    assert_eq!(eu.stored_tags().len(), 9);
    assert_eq!(eu.stored_tags(), us.stored_tags());
}
