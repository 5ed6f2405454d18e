//! An auditor learns who pulled, who changed what, and who was refused.

use roadstead_tests::{Image, wait_until};
use serde_json::Value;

use super::{assert_denied, has_line};
use crate::auth::{Guarded, guarded};
use crate::cluster::nodes::DEADLINE;
use crate::retention::quotas::try_push_as;

fn audited() -> Guarded {
    let policy = "
immutable: [{repositories: ['**'], tags: ['v*']}]
quotas: [{prefix: full, limit: 0B}]
access:
  rules:
    - {repositories: ['**'], users: [ann, bob], actions: [pull, push]}
    - {repositories: ['team/**'], users: [audrey], actions: [audit]}
    - {repositories: ['docs/**'], users: [audrey], actions: [pull]}
";
    guarded(&["ann", "bob", "audrey"], policy)
}

#[test]
fn the_log_has_the_digest_of_a_pull_and_each_refusal_but_no_passed_health_check() {
    let guarded = audited();
    let [ann, audrey] = ["ann", "audrey"].map(|user| guarded.client_of(user));
    let [image, other] = [1, 2].map(|seed| Image::new(seed).build());
    for path in ["/", "/livez", "/readyz"] {
        guarded.registry.client().get(path).expect_status(200);
    }
    guarded.registry.client().get("/v2/").expect_status(401);

    ann.repository("team/app").push("v1", &image);
    audrey
        .repository("team/app")
        .manifest("v1")
        .expect_status(200);
    audrey
        .post("/v2/team/app/blobs/uploads/")
        .expect_status(403);
    try_push_as(&ann, "team/app", "v1", &other).expect_status(400);
    ann.post("/v2/full/app/blobs/uploads/").expect_status(403);

    let digest = format!("http.response.digest=\"{}\"", image.root().digest);
    for words in [
        ["auth.user.name=audrey", "manifests/v1", &digest],
        ["auth.user.name=audrey", "audit=denied", "team/app"],
        ["auth.user.name=ann", "audit=denied", "immutable"],
        ["auth.user.name=ann", "audit=denied", "quota"],
    ] {
        wait_until(&words.join(" "), DEADLINE, || {
            has_line(&guarded.registry.log(), &words)
        });
    }
    let log = guarded.registry.log();
    assert_eq!(log.matches("audit=denied").count(), 3, "{log}");
    assert!(!log.contains("/readyz") && !log.contains("/livez"), "{log}");
}

#[test]
fn the_history_of_a_pattern_is_searched_by_user_and_time() {
    let guarded = audited();
    let pushes = [
        ("ann", "team/app"),
        ("bob", "team/web"),
        ("bob", "docs/site"),
        ("bob", "private/app"),
        ("bob", "team/app"),
    ];
    for (seed, (user, name)) in (1..).zip(pushes) {
        let repository = guarded.client_of(user).repository(name);
        repository.push("latest", &Image::new(seed).build());
    }

    let audrey = guarded.laptop_of("audrey");
    let changes = |words: &str| {
        let document = audrey.run(&format!("history --json {words}")).ok().json();
        let row = |change: &Value| {
            let [name, user] =
                ["repository", "user"].map(|key| change[key].as_str().unwrap_or("-"));
            format!("{name} {user}")
        };
        let rows = document["changes"].as_array().expect("a list").iter();
        rows.map(row).collect::<Vec<_>>().join(", ")
    };
    wait_until("the last push is recorded", DEADLINE, || {
        changes("**").starts_with("team/app bob")
    });

    for (words, expected) in [
        (
            "**",
            "team/app bob, docs/site -, team/web bob, team/app ann",
        ),
        ("** --user bob --since 1h", "team/app bob, team/web bob"),
        ("team/* --limit 1", "team/app bob"),
        ("team/app --user ann", "- ann"),
        ("** --since 2999-01-01T00:00:00Z", ""),
    ] {
        assert_eq!(changes(words), expected, "{words}");
    }

    let partial = audrey.run("history ** --user bob").ok();
    assert!(
        partial.stderr.contains("not searched: 1 repository"),
        "{partial:?}"
    );
    assert_denied(audrey.run("history docs/site --user bob"), "audit");
}
