//! Forms that are sent twice, after the session has ended, or without a quorum.

use roadstead_tests::{
    Answer, Browser, FaultProxy, Image, Options, ProxyFault, Registry, Run, Seaweed, seaweed,
    wait_for,
};

use super::tokens::{TOKENS, pull_and_push};
use super::{Guarded, Visitor, assert_in_order, between};
use crate::cluster::nodes::{Cluster, DEADLINE};

const REPEATED: &str = "was already sent";

/// The page to begin at, the button that asks, the button that confirms, and the result.
const DELETIONS: [[&str; 4]; 3] = [
    [
        "/ui/app:v1",
        "Delete this tag",
        "Delete the ticked",
        "Deleted 1 tag",
    ],
    [
        "/ui/app:v1",
        "Delete the image",
        "Delete 1 image",
        "Deleted 1 image",
    ],
    [
        "/ui/app",
        "Delete the repository",
        "Delete the repository",
        "Deleted app",
    ],
];

/// Presses a button for both visitors at the same time.
fn double_click(visitors: [&Visitor; 2], page: &Answer, label: &str) -> [Answer; 2] {
    std::thread::scope(|scope| {
        let clicks = visitors.map(|visitor| scope.spawn(move || visitor.press(page, label)));
        clicks.map(|click| click.join().expect("an answer"))
    })
}

#[test]
fn a_deletion_that_is_sent_to_two_nodes_happens_once_and_both_say_so() {
    let cluster = Cluster::start(2);
    let [one, other] = [0, 1].map(|node| Visitor::anonymous(cluster.node(node).client()));
    let (app, image) = (cluster.node(0).repository("app"), Image::new(1).build());

    for [path, ask, confirm, result] in DELETIONS {
        app.push("v1", &image);
        let question = one.click_through(path, &[ask]);
        for answer in double_click([&one, &other], &question, confirm) {
            assert_in_order(&answer.expect_status(200), &[result, ">Undo<"]);
        }
        app.manifest("v1").expect_status(404);

        app.push("v1", &image);
        let reloaded = other.press(&question, confirm).expect_status(200);
        assert_in_order(&reloaded, &[REPEATED, result]);
        app.assert_serves("v1", &image);
    }
}

#[test]
fn a_deletion_from_an_outdated_page_says_that_it_has_happened() {
    let registry = Registry::roadstead(Options::default());
    let visitor = Visitor::anonymous(registry.client());
    for [path, ask, confirm, _] in DELETIONS {
        registry
            .repository("app")
            .push("v1", &Image::new(1).build());
        let questions = [(); 2].map(|()| visitor.click_through(path, &[ask]));
        visitor.press(&questions[0], confirm).expect_status(200);

        let late = visitor.press(&questions[1], confirm);
        assert_in_order(&late, &["<h1>Already deleted", "/ui/-/history/app"]);
    }
}

#[test]
fn a_full_bucket_still_takes_a_deletion_and_its_repetition() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "full-forms");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let app = registry.repository("app");
    app.push("v1", &Image::new(1).build());

    let visitor = Visitor::anonymous(registry.client());
    let question = visitor.click_through("/ui/app:v1", &["Delete this tag"]);
    proxy.set(ProxyFault::Full);
    for answer in double_click([&visitor, &visitor], &question, "Delete the ticked") {
        assert_in_order(&answer.expect_status(200), &["Deleted 1 tag"]);
    }
    app.manifest("v1").expect_status(404);
}

#[test]
fn a_token_form_creates_one_token_and_keeps_its_secret_out_of_the_storage() {
    let guarded = Guarded::start();
    let registry = &guarded.registry;
    let bob = Visitor::log_in(registry.client(), "bob", "secret");
    let secret_in = |page: &Answer| between(page, "id=\"secret\">", '<');

    let form = bob.get(TOKENS);
    let create = || secret_in(&bob.press_with(&form, "Create token", &[("name", "laptop")]));
    let secret = create();
    assert_eq!(create(), secret);
    assert_eq!(
        pull_and_push(&registry.url(), &secret, "shop/a"),
        [404, 403]
    );

    // After Back, the browser asks the question again.
    let list = bob.get(TOKENS);
    let renew = || secret_in(&bob.press(&bob.press(&list, "Renew laptop"), "Create the new"));
    let renewed = renew();
    assert_eq!(renew(), renewed);
    let tokens = bob.get(TOKENS).text();
    assert!(
        tokens.contains("laptop~2") && !tokens.contains("laptop~3"),
        "{tokens}"
    );

    let question = bob.click_through(TOKENS, &["Revoke laptop"]);
    for _ in 0..2 {
        bob.press(&question, "Revoke the token").expect_status(303);
    }

    assert!(registry.root().join("roadstead/forms").is_dir());
    for secret in [secret, renewed] {
        let search = Run::new("grep").args(["--recursive", "--fixed-strings", &secret]);
        search.arg(registry.root()).fails();
        assert!(!registry.log().contains(&secret));
    }

    let namespace = bob.ask_for_token(&[("name", "other"), ("repositories", "shop/")]);
    assert_in_order(&namespace.expect_status(400), &["write shop/**"]);
}

#[test]
fn a_form_without_a_session_says_so_and_the_login_leads_back_to_it() {
    let guarded = Guarded::start();
    super::access::push(&guarded, &["shop/a"]);
    let ann = Visitor::log_in(guarded.registry.client(), "ann", "secret");
    let deleted = ann.click_through("/ui/shop/a:v1", &["Delete this tag", "Delete the ticked"]);

    let anonymous = Visitor::anonymous(guarded.registry.client());
    let log_in = |refused: Answer, notice: &[&str]| {
        let login = anonymous.get(refused.expect_status(303).location());
        assert_in_order(&login, notice);
        let credentials = [("user", "ann"), ("password", "secret")];

        // The second click may have the cookie of the first.
        let [first, second] =
            [&anonymous, &ann].map(|it| it.press_with(&login, "Log in", &credentials));
        assert_eq!(first.location(), second.expect_status(303).location());
        first.location().to_owned()
    };

    let next = log_in(anonymous.press(&deleted, ">Undo"), &["session has ended"]);
    assert_eq!(next, "/ui/-/history/shop/a");
    ann.click_through(&next, &["Undo the deletion"])
        .expect_status(303);
    ann.get("/ui/shop/a:v1").expect_status(200);

    let address = "/ui/shop/a?show=untagged&tag=a%20b";
    assert_eq!(log_in(anonymous.get(address), &[]), address);

    let page = ann.get("/ui/");
    for _ in 0..2 {
        ann.press(&page, "Log out").expect_status(303);
    }
}

#[test]
fn without_a_quorum_a_form_gets_a_page_and_works_afterwards() {
    roadstead_tests::shorten_protocol_times();
    let mut cluster = Cluster::start(1);
    let app = cluster.node(0).repository("app");
    for tag in ["v1", "v2"] {
        app.push(tag, &Image::new(1).build());
    }
    let visitor = Visitor::anonymous(cluster.node(0).client());
    let question = visitor.click_through("/ui/app:v1", &["Delete this tag"]);
    let deleted = visitor.press(&question, "Delete the ticked");
    let page = visitor.get("/ui/app:v2");

    cluster.stop_metadata();
    let refused = wait_for("the lease has ended", DEADLINE, || {
        Some(visitor.press(&page, "Delete this tag")).filter(|answer| answer.status == 503)
    });
    for answer in [refused, visitor.press(&deleted, ">Undo").expect_status(503)] {
        assert_in_order(
            &answer,
            &["<h1>Try again", "metadata service", "/ui/-/history/app"],
        );
    }
    assert_in_order(
        &visitor.press(&question, "Delete the ticked"),
        &["Deleted 1 tag"],
    );

    cluster.start_metadata();
    wait_for("Undo works", DEADLINE, || {
        (visitor.press(&deleted, ">Undo").status == 303).then_some(())
    });
    assert_eq!(app.tags(), ["v1", "v2"]);
}

#[test]
fn a_browser_repeats_no_deletion_at_a_double_click_or_a_reload() {
    let registry = Registry::roadstead(Options::default());
    let (app, image) = (registry.repository("app"), Image::new(1).build());
    app.push("v1", &image);
    let title = "document.querySelector('h1').textContent";

    let mut browser = Browser::start();
    browser.open(&format!("{}/ui/app", registry.url()));
    browser.follow("button[value=repository]");
    browser.leave_by(
        "const remove = document.querySelector('button.danger');
         remove.click(); setTimeout(() => remove.click(), 5); 0",
    );
    assert_eq!(browser.evaluate(title), "Deleted app");

    browser.leave_by("location.reload()");
    assert_eq!(browser.evaluate(title), "Deleted app");

    browser.evaluate("document.querySelector('main').focus()");
    browser.press_tab();
    assert_eq!(
        browser.evaluate("document.activeElement.textContent"),
        "Undo"
    );
    browser.follow(":focus");
    app.assert_serves("v1", &image);
    browser.assert_no_problems();
}
