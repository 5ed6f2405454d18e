//! crane: copies, changes, tags, lists and deletes images.

use roadstead_tests::image::layout;
use roadstead_tests::{Image, tools};

use super::platforms;
use super::workstation::{CHALLENGES, LOGIN, MIRRORED, Workstation, assert_immutable};

#[test]
fn images_are_copied_changed_and_deleted() {
    let program = tools::conda("crane");
    let (index, other) = (platforms(60), Image::new(62).build());
    for rules in CHALLENGES {
        let here = Workstation::new();
        let crane = |args: &[&str]| here.run(&program, args);
        let registry = here.registry(rules);
        let host = registry.addr().to_string();
        let [app, copy, changed] =
            ["team/app:v1", "team/copy:v1", "team/app:changed"].map(|it| registry.image(it));
        let refused = crane(&["push", &here.layout(&index), &app]).fails();
        let reason = refused.stderr.to_lowercase();
        assert!(reason.contains("unauthorized"), "{reason}");
        crane(&["auth", "login", &host]).args(LOGIN).ok();
        for _ in 0..2 {
            crane(&["push", &here.layout(&index), &app]).ok();
        }
        assert_immutable(crane(&["push", &here.layout(&other), &app]));
        crane(&["copy", &app, &copy]).ok();
        crane(&["tag", &app, "stable"]).ok();
        crane(&[
            "mutate",
            &app,
            "--platform=linux/arm64",
            "--label=a=b",
            "--tag",
            &changed,
        ])
        .ok();
        let config = crane(&["config", &changed]).ok().json();
        assert_eq!(config["config"]["Labels"]["a"], "b");
        assert_eq!(config["architecture"], "arm64");
        crane(&["delete", &registry.image("team/app:stable")]).ok();
        let tags = crane(&["ls", &registry.image("team/app")]).ok();
        assert_eq!(tags.text(), "changed\nv1");
        assert_eq!(
            crane(&["catalog", &host]).ok().text(),
            "team/app\nteam/copy"
        );

        let mirror = here.mirror(&registry);
        crane(&["auth", "login", &mirror.addr().to_string()])
            .args(LOGIN)
            .ok();
        let mirrored = mirror.image(&format!("{MIRRORED}/team/copy:v1"));
        for (image, directory) in [(&copy, "direct"), (&mirrored, "mirrored")] {
            crane(&["pull", "--format=oci", image, directory]).ok();
            layout::assert_holds(&here.path(directory), &index);
        }
        here.assert_no_other_host_was_asked();
    }
}
