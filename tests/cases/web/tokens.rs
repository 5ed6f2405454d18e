//! Access tokens on the page, and the credential in the audit log.

use roadstead_tests::{Answer, Options, wait_until};

use super::{Guarded, Visitor, assert_in_order, between};
use crate::auth::access_tokens::{status, token};
use crate::cluster::nodes::DEADLINE;
use crate::operations::Receiver;

pub(super) const TOKENS: &str = "/ui/-/tokens";

impl Visitor {
    /// Asks for a token with all actions. The fields replace the usual ones.
    #[track_caller]
    pub(super) fn ask_for_token(&self, fields: &[(&str, &str)]) -> Answer {
        let usual = [("name", "laptop"), ("days", "7")];
        let actions = ["pull", "push", "delete"].map(|action| ("action", action));
        self.submit(
            &self.get("/ui/"),
            TOKENS,
            &[fields, &usual, &actions].concat(),
        )
    }

    #[track_caller]
    pub(super) fn create_token(&self, fields: &[(&str, &str)]) -> String {
        let page = self.ask_for_token(fields).expect_status(200);
        assert_eq!(page.header("cache-control"), Some("no-store"));
        between(&page, "id=\"secret\">", '<')
    }
}

/// The statuses of a pull from an absent repository, and of the beginning of a push.
pub(super) fn pull_and_push(url: &str, secret: &str, name: &str) -> [u16; 2] {
    [("GET", "manifests/absent"), ("POST", "blobs/uploads/")]
        .map(|(method, path)| status(url, secret, method, &format!("/v2/{name}/{path}")))
}

#[test]
fn users_manage_their_own_tokens_and_administrators_all() {
    let guarded = Guarded::start();
    let url = guarded.registry.url();
    let [ann, bob] =
        ["ann", "bob"].map(|user| Visitor::log_in(guarded.registry.client(), user, "secret"));
    let robot = ann.create_token(&[
        ("name", "builder"),
        ("robot", "yes"),
        ("repositories", "ci/**, base"),
        ("days", ""),
    ]);
    assert_eq!(pull_and_push(&url, &robot, "base"), [404, 202]);
    assert_eq!(pull_and_push(&url, &robot, "shop/a"), [403, 403]);
    let first_id =
        |visitor: &Visitor| between(&visitor.get(TOKENS), "name=\"revoke\" value=\"", '"');
    let robots_id = first_id(&ann);

    let laptop = bob.create_token(&[]);
    assert_eq!(pull_and_push(&url, &laptop, "shop/a"), [404, 403]);
    assert_eq!(pull_and_push(&url, &laptop, "base"), [403, 403]);
    wait_until("the last use is shown", DEADLINE, || {
        bob.get(TOKENS).text().contains("last use: today")
    });
    let list = bob.get(TOKENS);
    assert!(!list.text().contains("builder") && !list.text().contains(&laptop));
    assert_in_order(
        &ann.get(TOKENS),
        &[
            "builder",
            "created by ann",
            "pull, push and delete in all of ci/ and base",
            "never expires",
        ],
    );
    assert_in_order(&ann.get(TOKENS), &[">laptop", "bob", "expires in 7 days"]);

    let revoke = |visitor: &Visitor, id: &str| {
        visitor
            .submit(
                &visitor.get(TOKENS),
                TOKENS,
                &[("revoke", id), ("sure", "yes")],
            )
            .status
    };
    let ask =
        |visitor: &Visitor| visitor.submit(&visitor.get(TOKENS), TOKENS, &[("revoke", &robots_id)]);
    assert_in_order(&ask(&ann), &["token builder?", "cannot be undone"]);
    assert!(!ask(&bob).expect_status(400).text().contains("builder"));
    assert_eq!(revoke(&bob, &robots_id), 400);
    assert_eq!(revoke(&bob, &first_id(&bob)), 303);
    assert_eq!(revoke(&ann, &robots_id), 303);
    assert_in_order(&bob.get(TOKENS), &[">laptop", "revoked"]);
    for secret in [laptop, robot] {
        wait_until("the token is refused", DEADLINE, || {
            status(&url, &secret, "GET", "/v2/") == 401
        });
        assert!(!guarded.registry.log().contains(&secret));
    }
}

#[test]
fn a_token_near_its_end_is_renewed_and_the_old_one_goes_on() {
    let guarded = Guarded::start();
    let url = guarded.registry.url();
    let [ann, bob] =
        ["ann", "bob"].map(|user| Visitor::log_in(guarded.registry.client(), user, "secret"));
    let old = bob.create_token(&[("repositories", "shop/a"), ("days", "3")]);
    let list = bob.get(TOKENS);
    assert_in_order(&list, &["laptop expires in", "3 days", "state warn"]);
    let id = between(&list, "name=\"renew\" value=\"", '"');
    assert_in_order(
        &bob.submit(&list, TOKENS, &[("renew", &id)]),
        &["token laptop?", "value=\"3\""],
    );
    let renew = |visitor: &Visitor, id: &str, days| {
        visitor.submit(
            &visitor.get(TOKENS),
            TOKENS,
            &[("renew", id), ("sure", "yes"), ("days", days)],
        )
    };
    renew(&ann, &id, "90").expect_status(400);
    assert_in_order(&renew(&bob, &id, "0").expect_status(400), &["choose 1 to"]);
    let page = renew(&bob, &id, "90").expect_status(200);
    let new = between(&page, "id=\"secret\">", '<');
    for secret in [&old, &new] {
        assert_eq!(pull_and_push(&url, secret, "shop/a"), [404, 403]);
        assert_eq!(pull_and_push(&url, secret, "shop/b"), [403, 403]);
    }
    let list = bob.get(TOKENS);
    assert_in_order(
        &list,
        &["laptop~2", "expires in 90 days", "renewed;", "in 3 days"],
    );
    assert!(!list.text().contains(" warn"), "{}", list.text());

    bob.submit(&list, TOKENS, &[("revoke", &id), ("sure", "yes")])
        .expect_status(303);
    renew(&bob, &id, "90").expect_status(400);
    assert_in_order(&bob.ask_for_token(&[]), &["renew it, revoke"]);
    assert_eq!(pull_and_push(&url, &new, "shop/a"), [404, 403]);
}

#[test]
fn the_command_line_renews_a_robot_under_its_name() {
    let guarded = Guarded::start();
    let (url, config) = (guarded.registry.url(), guarded.registry.config());
    let run = |line: &str| token(&config, &line.split(' ').collect::<Vec<_>>());
    run("create ci --repositories ci/** --actions pull,push --expires 1d").ok();
    let new = run("renew ci --expires 90d").ok().text();
    assert_eq!(pull_and_push(&url, new.trim(), "ci/a"), [404, 202]);
    let robot = Visitor::log_in(guarded.registry.client(), "ci", new.trim());
    assert_in_order(&robot.get("/ui/"), &[">robot:ci</span>"]);
    let both = run("revoke ci").fails().printed();
    assert!(both.contains("was renewed"), "{both}");
    run("renew other --expires 1d").fails();
}

#[test]
fn a_token_that_cannot_do_what_was_asked_comes_with_a_warning() {
    let guarded = Guarded::start();
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    assert_in_order(
        &bob.ask_for_token(&[("repositories", "*/app, other/**")]),
        &[
            "lets bob push or delete in */app,",
            "lets bob pull or push or delete in other/**,",
        ],
    );
    for (line, warning) in [
        (
            "a --repositories team/** --actions push",
            Some("action pull"),
        ),
        (
            "b --owner bob --repositories team/**",
            Some("rule lets bob"),
        ),
        ("c --owner bob", None),
    ] {
        let line = format!("create {line} --expires 1d");
        let arguments: Vec<&str> = line.split(' ').collect();
        let printed = token(&guarded.registry.config(), &arguments).ok().stderr;
        assert_eq!(
            printed.contains(warning.unwrap_or("warning")),
            warning.is_some(),
            "{printed}"
        );
    }
}

#[test]
fn no_token_is_created_beyond_the_rights_of_the_visitor() {
    let guarded = Guarded::start();
    let client = || guarded.registry.client();
    let login = Visitor::anonymous(client()).get(TOKENS).expect_status(303);
    assert!(login.location().starts_with("/ui/-/login"));
    let bob = Visitor::log_in(client(), "bob", "secret");
    let narrow = bob.create_token(&[("repositories", "shop/a")]);
    for (field, reason) in [
        (("robot", "yes"), "do everything"),
        (("days", "0"), "choose 1 to"),
        (("name", "<b>"), "&#60;b&#62;"),
        (("name", "laptop"), "revoke it first"),
        (("repositories", "Shop"), "no repository name"),
    ] {
        let refused = bob.ask_for_token(&[field]).expect_status(400);
        assert_in_order(&refused, &["role=\"alert\"", reason]);
    }
    let without_actions = bob.submit(&bob.get(TOKENS), TOKENS, &[("name", "a")]);
    assert_in_order(&without_actions, &["one action"]);
    let forged = [("name", "a"), ("action", "pull")];
    bob.post(TOKENS, &forged, &[]).expect_status(403);

    let by_token = Visitor::log_in(client(), "bob", &narrow);
    by_token.get(TOKENS).expect_status(403);
    by_token
        .ask_for_token(&[("name", "wide")])
        .expect_status(403);
}

#[test]
fn the_log_and_events_name_the_user_and_the_token_of_a_deletion() {
    let receiver = Receiver::start();
    let guarded = Guarded::with(Options::default().yaml(&receiver.endpoint_settings()));
    super::access::push(&guarded, &["shop/a"]);
    let log_in = |password: &str| Visitor::log_in(guarded.registry.client(), "ann", password);
    let ann = log_in(&log_in("secret").create_token(&[]));
    let fields = [("name", "shop/a"), ("what", "repository"), ("sure", "yes")];
    ann.submit(&ann.get("/ui/"), "/ui/-/delete", &fields)
        .expect_status(200);
    let actor = |action: &str| {
        let event =
            std::iter::repeat_with(|| receiver.next()).find(|event| event["action"] == action);
        event.expect("another event follows")["actor"].clone()
    };
    assert_eq!(actor("push"), serde_json::json!({"name": "ann"}));
    assert_eq!(
        actor("delete"),
        serde_json::json!({"name": "ann", "token": "laptop"})
    );
    let fields = [
        "audit=delete",
        "auth.user.name=ann",
        "auth.token.name=laptop",
    ];
    wait_until("the audit log has the deletion", DEADLINE, || {
        let log = guarded.registry.log();
        log.lines()
            .any(|line| fields.iter().all(|field| line.contains(field)))
    });
}
