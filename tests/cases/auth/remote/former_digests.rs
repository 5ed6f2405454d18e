//! The history names former digests only to users who may push.

use roadstead_tests::Image;

use super::{Laptop, RULES, assert_fails, guarded, push_twice};

#[test]
fn a_user_who_may_only_pull_learns_no_former_digest() {
    let guarded = guarded(&["root", "ann", "bob"], RULES);
    let url = guarded.registry.url();
    push_twice(&url, "team/app:v1");
    let [ann, bob] = ["ann", "bob"].map(|user| Laptop::of(user, &url));
    let [former, present] = [1, 2].map(|seed| {
        let image = Image::new(seed).build();
        image
            .root()
            .digest
            .hex()
            .chars()
            .take(12)
            .collect::<String>()
    });

    for command in ["history team/app", "history team/app:v1 --json"] {
        assert!(ann.run(command).ok().text().contains(&former));
        let history = bob.run(command).ok().text();
        assert!(
            history.contains(&present) && !history.contains(&former),
            "{history}"
        );
    }

    let by_digest = format!("history team/app@{former}");
    ann.run(&by_digest).ok();
    assert_fails(bob.run(&by_digest), "may not push");
}
