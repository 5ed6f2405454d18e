//! Sites are upgraded one after the other. `ROADSTEAD_OLD_BIN` names the earlier program.

use std::thread;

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

/// Restarts a site, while a client pushes and pulls at its peer. All of those images arrive.
fn restart_under_load(site: &mut Site, options: &Options, peer: &Site, name: &str) {
    let (repository, peers) = (peer.repository(name), [peer.as_peer(FOLLOWING)]);
    let mut pushed = Vec::new();
    thread::scope(|scope| {
        let restart = scope.spawn(|| site.start(options.clone(), &peers));
        for seed in 1.. {
            let is_last = restart.is_finished();
            let (tag, image) = (format!("v{seed}"), Image::new(seed).build());
            repository.push(&tag, &image);
            repository.assert_serves(&tag, &image);
            pushed.push((tag, image));
            if is_last {
                break;
            }
        }
    });

    for (tag, image) in &pushed {
        site.wait_for_tag(name, tag, image);
    }
}

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn clients_of_a_site_see_no_failure_while_its_peer_is_upgraded() {
    let old = std::env::var_os("ROADSTEAD_OLD_BIN");
    let program = old.expect("ROADSTEAD_OLD_BIN names the earlier program");
    let (old, new) = (Options::default().program(&program), Options::default());
    let (mut eu, mut us) = Site::pair_with(&old, FOLLOWING);

    restart_under_load(&mut eu, &new, &us, "first");
    restart_under_load(&mut us, &new, &eu, "second");
    restart_under_load(&mut eu, &old, &us, "back");
    assert_eq!(eu.stored_tags(), us.stored_tags());
}
