//! The administrator of a namespace sees and changes all of it, and nothing else.

use roadstead_tests::{Content, Image, wait_until};
use serde_json::json;

use super::{assert_denied, has_line};
use crate::auth::access_tokens::status;
use crate::auth::{Guarded, guarded, password};
use crate::cluster::nodes::DEADLINE;
use crate::retention::quotas::try_push;
use crate::web::Visitor;
use crate::web::administration::decisions;

const POLICY: &str = "
history: {undo: 1h}
quotas: [{prefix: '*', limit: 1GB}, {prefix: hidden, limit: 7GB}, {prefix: /, limit: 9GB}]
retention:
  interval: 0
  rules:
    - {repositories: ['shop/**', 'hidden/**'], tags: ['build-*'], keep: {newest: 1}}
    - {repositories: ['hidden/empty'], tags: ['*'], keep: {newest: 1}}
access:
  rules:
    - {repositories: ['**'], users: [root], actions: ['*']}
    - {repositories: ['shop/**'], admins: [ann], users: [bob, 'robot:shop/ci'], actions: [pull, push]}
    - {repositories: ['hidden/**'], admins: [eve], users: ['robot:hidden/ci'], actions: [pull]}
";

fn builds() -> [Content; 2] {
    [1, 2].map(|seed| Image::new(seed).build())
}

fn push_builds(guarded: &Guarded, name: &str) {
    let repository = guarded.client_of("root").repository(name);
    for (tag, image) in ["build-1", "build-2"].into_iter().zip(builds()) {
        repository.push(tag, &image);
    }
}

fn two_teams() -> Guarded {
    let guarded = guarded(&["root", "ann", "bob", "eve"], POLICY);
    for name in ["shop/app", "hidden/app"] {
        push_builds(&guarded, name);
    }
    guarded
}

#[test]
fn a_teams_usage_is_the_same_whatever_other_teams_store() {
    let guarded = guarded(&["root", "ann", "bob", "eve"], POLICY);
    push_builds(&guarded, "shop/app");
    let ann = guarded.laptop_of("ann");
    let alone = ann.run("usage --json").ok().json();
    assert_eq!(alone["quotas"][0]["prefix"], "shop/", "{alone}");

    push_builds(&guarded, "hidden/app");
    let own = guarded.client_of("root").repository("hidden/own");
    own.push("v1", &Image::new(3).build());
    assert_eq!(ann.run("usage --json").ok().json(), alone);
    assert_denied(guarded.laptop_of("bob").run("usage"), "administrator");

    let all = guarded.laptop_of("root").run("usage --json").ok().json();
    let [hidden, shop] = [0, 1].map(|row| &all["shares"][row]);
    assert_eq!(
        [&shop["own"], &shop["shared"]],
        [&json!(0), &alone["bytes"]]
    );
    assert_eq!(hidden["shared"], alone["bytes"]);
    assert_ne!(hidden["own"], 0);
}

#[test]
fn retention_and_forget_stay_within_the_namespace() {
    let guarded = two_teams();
    let ann = guarded.laptop_of("ann");
    let root = guarded.client_of("root");
    let hidden = root.repository("hidden/app");
    hidden.delete_manifest("build-2").expect_status(202);
    hidden.push("build-3", &Image::new(3).build());

    for words in [
        "retention preview",
        "retention run",
        "retention restore",
        "usage --untagged",
        "history **",
        "history forget shop/**",
    ] {
        let printed = ann.run(words).ok().printed();
        assert!(printed.contains("shop/app"), "{words}: {printed}");
        assert!(!printed.contains("hidden"), "{words}: {printed}");
    }
    assert_eq!(root.repository("shop/app").tags(), ["build-2"]);
    assert_eq!(hidden.tags(), ["build-1", "build-3"]);

    for (words, cause) in [
        ("history forget **", "administers only shop/**"),
        (
            "history forget shop/app hidden/app",
            "administers only shop/**",
        ),
        ("history forget shop**", "administers only shop/**"),
        ("restore ** --since 1h", "administers only shop/**"),
        ("retention restore hidden/app:build-1", "may not push"),
        ("garbage-collect --dry-run", "administrator"),
        ("status", "administrator"),
        ("verify", "administrator"),
        ("token logout eve", "administrator"),
    ] {
        assert_denied(ann.run(words), cause);
    }
    let eve = guarded.laptop_of("eve");
    eve.run("restore hidden/app:build-2").ok();
}

#[test]
fn a_teams_pages_show_nothing_of_another_team() {
    let guarded = two_teams();
    let eve = guarded.laptop_of("eve");
    eve.run("token create hidden/ci --expires 1h").ok();
    eve.run("retention run").ok();

    let ann = Visitor::log_in(guarded.registry.client(), "ann", &password("ann"));
    wait_until("the space is counted", DEADLINE, || {
        ann.get("/ui/-/usage").text().contains("shop/app")
    });
    let retention = decisions(&ann);
    assert!(retention.text().contains("build-1"), "{}", retention.text());
    for path in ["usage", "retention", "tokens"] {
        let page = ann.get(&format!("/ui/-/{path}")).expect_status(200).text();
        for foreign in ["hidden/", "7.0 GB", "9.0 GB", "Free space now"] {
            assert!(!page.contains(foreign), "{foreign}: {page}");
        }
    }

    ann.get("/ui/-/status").expect_status(404);
    let restore = [("restore", "hidden/app:build-1")];
    ann.submit(&retention, "/ui/-/retention", &restore)
        .expect_status(404);
    ann.get("/ui/hidden/app").expect_status(404);
    let robot = [("name", "hidden/new"), ("robot", "yes"), ("days", "1")];
    ann.submit(&retention, "/ui/-/tokens", &robot)
        .expect_status(400);

    for path in ["-/status", "-/retention", "hidden/app", "-/tokens"] {
        let words = ["audit=denied", "auth.user.name=ann", path];
        wait_until(path, DEADLINE, || has_line(&guarded.registry.log(), &words));
    }
}

#[test]
fn the_refusal_by_a_shared_quota_has_no_sizes_of_other_teams() {
    let policy = POLICY.replace("9GB", "300kB");
    let guarded = guarded(&["root", "ann", "bob", "eve"], &policy);
    push_builds(&guarded, "hidden/app");

    let image = Image::new(3).build();
    let [of_root, of_bob] = ["root", "bob"].map(|user| {
        let refusal = try_push(&guarded.client_of(user), "shop/app", &image);
        refusal.expect_status(403).text()
    });
    assert!(of_root.contains("used of 300 kB"), "{of_root}");
    assert!(of_bob.contains("quota of / exceeded"), "{of_bob}");
    assert!(
        !of_bob.contains("kB") && !of_bob.contains("used"),
        "{of_bob}"
    );
}

#[test]
fn a_teams_robots_get_no_right_and_no_name_of_another_team() {
    let guarded = two_teams();
    let url = guarded.registry.url();
    let [ann, eve] = ["ann", "eve"].map(|user| guarded.laptop_of(user));
    let foreign = eve.run("token create ci --expires 1h").ok().text();
    let rights = |secret: &str, name: &str| {
        [("GET", "tags/list"), ("POST", "blobs/uploads/")]
            .map(|(method, path)| status(&url, secret, method, &format!("/v2/{name}/{path}")))
    };

    let named = ann.run("token create ci --expires 1h").ok().text();
    assert_eq!(rights(&named, "shop/app"), [200, 202]);
    assert_eq!(rights(&named, "hidden/app"), [403, 403]);
    let renewed = ann.run("token renew ci --expires 1h").ok().text();
    assert_eq!(rights(&renewed, "shop/app"), [200, 202]);

    for words in [
        "hidden/ci",
        "hidden/other --repositories shop/** --actions pull",
        "wide --repositories ** --actions pull",
        "wide --repositories shop/**,hidden/app --actions pull",
        "wide --actions admin",
    ] {
        let creation = ann.run(&format!("token create {words} --expires 1h"));
        assert_denied(creation, "you administer");
    }

    let listed = ann.run("token list").ok().text();
    assert!(
        listed.contains("shop/ci") && !listed.contains("hidden"),
        "{listed}"
    );
    for words in ["revoke", "renew --expires 1h"] {
        let [existing, absent] = ["hidden/ci", "hidden/no"].map(|name| {
            let refusal = ann.run(&format!("token {words} {name}")).fails();
            refusal.stderr.replace(name, "NAME")
        });
        assert_eq!(existing, absent);
    }
    assert_eq!(rights(&foreign, "hidden/app"), [200, 403]);
}

#[test]
fn a_robot_of_a_namespace_ends_with_the_rule_of_its_team() {
    let guarded = two_teams();
    let creation = "token create deploy --repositories shop/** --actions admin --expires 1h";
    let robot = guarded.laptop_of("ann").run(creation).ok().text();
    let pull = || {
        status(
            &guarded.registry.url(),
            &robot,
            "GET",
            "/v2/shop/app/tags/list",
        )
    };
    assert_eq!(pull(), 200);

    let config = std::fs::read_to_string(guarded.registry.config()).unwrap();
    let others = config
        .split_inclusive('\n')
        .filter(|line| !line.contains("[ann]"));
    std::fs::write(guarded.registry.config(), others.collect::<String>()).unwrap();
    wait_until("the robot is refused", DEADLINE, || pull() == 403);

    let creation = creation.replace("deploy", "shop/new");
    assert_denied(guarded.laptop_of("root").run(&creation), "no access rule");
}
