//! Visibility per user, the login, and forged requests.

use roadstead_tests::{Image, Options, Registry, wait_until};

use super::{Guarded, Visitor, assert_in_order, token_in};
use crate::cluster::nodes::DEADLINE;

pub(super) fn push(guarded: &Guarded, names: &[&str]) {
    let image = Image::new(1).layers(1).layer_size(100).build();
    let client = guarded.registry.client();
    let login = "Basic YW5uOnNlY3JldA==";
    for name in names {
        for blob in image.blobs() {
            let path = format!("/v2/{name}/blobs/uploads/?digest={}", blob.digest);
            let call = client.call("POST", &path).header("authorization", login);
            call.body(blob.bytes.as_slice()).send().expect_status(201);
        }
        let path = format!("/v2/{name}/manifests/v1");
        let call = client.call("PUT", &path).header("authorization", login);
        let call = call.header("content-type", &image.root().media_type);
        call.body(image.root().bytes.as_slice())
            .send()
            .expect_status(201);
    }
}

#[test]
fn visitors_see_what_they_may_pull() {
    let guarded = Guarded::start();
    push(&guarded, &["public/a", "secret/a", "shop/a"]);
    let client = || guarded.registry.client();
    let sees = |visitor: &Visitor, names: &[&str]| {
        let list = visitor.get("/ui/").expect_status(200).text();
        let found = visitor.get("/ui/?q=a").expect_status(200).text();
        for name in ["public/a", "secret/a", "shop/a"] {
            let path = format!("/ui/{name}");
            let link = format!("\"{path}\"");
            let is_visible = names.contains(&name);
            assert_eq!(list.contains(&link), is_visible, "{name}: {list}");
            assert_eq!(found.contains(&link), is_visible, "{name}: {found}");
            for path in [path.clone(), format!("{path}:v1")] {
                let status = visitor.get(&path).status;
                assert_eq!(status == 200, is_visible, "{path}: {status}");
            }
        }
    };
    let anonymous = Visitor::anonymous(client());
    sees(&anonymous, &["public/a"]);
    let hidden = anonymous.get("/ui/secret/a").expect_status(303);
    assert_eq!(hidden.location(), "/ui/-/login?then=%2Fsecret%2Fa");
    let absent = anonymous.get("/ui/secret/b").expect_status(303);
    assert_eq!(absent.location(), "/ui/-/login?then=%2Fsecret%2Fb");

    let bob = Visitor::log_in(client(), "bob", "secret");
    sees(&bob, &["public/a", "shop/a"]);
    assert_in_order(&bob.get("/ui/"), &[">bob</span>", "Log out"]);
    let (hidden, absent) = (bob.get("/ui/secret/a"), bob.get("/ui/secret/b"));
    assert_eq!((hidden.status, absent.status), (404, 404));
    sees(
        &Visitor::log_in(client(), "ann", "secret"),
        &["public/a", "secret/a", "shop/a"],
    );
}

#[test]
fn a_registry_without_anonymous_access_shows_only_the_login() {
    let home = roadstead_tests::scratch();
    let file = home.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
    let yaml = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}",
        file.display()
    );
    // Without it, a warning has the word that is the password here.
    let options = Options::default().env("REGISTRY_HTTP_SECRET", "of the nodes");
    let registry = Registry::roadstead(options.yaml(&yaml));
    let anonymous = Visitor::anonymous(registry.client());
    let answer = anonymous.get("/ui/").expect_status(303);
    assert_eq!(answer.location(), "/ui/-/login?then=%2F");

    let form = anonymous.get("/ui/-/login").expect_status(200);
    let wrong = [("user", "<b>"), ("password", "guess")];
    let refused = anonymous.submit(&form, "/ui/-/login", &wrong);
    let refused = refused.expect_status(403);
    assert_in_order(
        &refused,
        &["role=\"alert\"", "wrong", "value=\"&#60;b&#62;\""],
    );
    assert_eq!(refused.header("set-cookie"), None);
    assert!(!refused.text().contains("guess"));

    let ann = Visitor::log_in(registry.client(), "ann", "secret");
    let page = ann.get("/ui/").expect_status(200);
    // A new password ends all sessions.
    let other = bcrypt::hash("other", 4).expect("a hash");
    std::fs::write(&file, format!("ann:{other}\n")).expect("a file");
    ann.get("/ui/").expect_status(303);
    std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
    let left = ann.submit(&page, "/ui/-/logout", &[]).expect_status(303);
    assert!(
        left.expect_header("set-cookie")
            .starts_with("roadstead-session=;")
    );

    let log = registry.log();
    assert!(!log.contains("guess") && !log.contains("secret"), "{log}");
}

#[test]
fn a_login_leads_only_to_this_page() {
    let guarded = Guarded::start();
    let anonymous = Visitor::anonymous(guarded.registry.client());
    let form = anonymous.get("/ui/-/login").expect_status(200);
    for (then, location) in [
        ("/shop/a:v1", "/ui/shop/a:v1"),
        ("//evil.example", "/ui/"),
        ("https://evil.example/", "/ui/"),
        ("/-/logout", "/ui/"),
        ("/a\r\nset-cookie: x=y", "/ui/"),
        ("", "/ui/"),
    ] {
        let fields = [("user", "bob"), ("password", "secret"), ("then", then)];
        let answer = anonymous.submit(&form, "/ui/-/login", &fields);
        assert_eq!(answer.expect_status(303).location(), location, "{then}");
    }
}

#[test]
fn forms_from_elsewhere_are_refused() {
    let guarded = Guarded::start();
    push(&guarded, &["shop/a"]);
    let ann = Visitor::log_in(guarded.registry.client(), "ann", "secret");
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    let token = token_in(&ann.get("/ui/shop/a").expect_status(200));
    let bobs = token_in(&bob.get("/ui/shop/a").expect_status(200));
    let host = guarded.registry.addr().to_string();
    let delete = |token: &str, headers: &[(&str, &str)]| {
        let fields = [
            ("token", token),
            ("name", "shop/a"),
            ("what", "repository"),
            ("sure", "yes"),
        ];
        ann.post("/ui/-/delete", &fields, headers).status
    };
    assert_eq!(delete("", &[]), 403, "no token");
    assert_eq!(delete(&bobs, &[]), 403, "the token of another user");
    assert_eq!(delete(&token, &[("origin", "https://evil.example")]), 403);
    assert_eq!(delete(&token, &[("origin", "null")]), 403);
    assert_eq!(delete(&token, &[("sec-fetch-site", "cross-site")]), 403);
    assert_eq!(delete(&token, &[("sec-fetch-site", "same-site")]), 403);
    ann.get("/ui/shop/a:v1").expect_status(200);
    assert_eq!(
        delete(&token, &[("origin", &format!("http://{host}"))]),
        200
    );
    ann.get("/ui/shop/a").expect_status(404);
}

#[test]
fn a_right_to_list_shows_only_names_and_rules_add_up_to_an_administrator() {
    let rules = "
    - {users: [ann], repositories: ['**'], actions: [pull, push]}
    - {users: [ann], repositories: ['*', '*/**'], actions: [delete]}
    - {users: [bob], repositories: ['shop/**'], actions: [catalog]}";
    let guarded = Guarded::with_rules(Options::default(), rules);
    let [ann, bob] =
        ["ann", "bob"].map(|user| Visitor::log_in(guarded.registry.client(), user, "secret"));
    assert_in_order(&ann.get("/ui/"), &["docker push"]);
    assert!(!bob.get("/ui/").text().contains("docker push"));
    ann.get("/ui/-/status").expect_status(200);
    push(&guarded, &["shop/api"]);
    assert_in_order(&ann.get("/ui/"), &["/ui/shop/api\"", "<time"]);
    for path in ["/ui/", "/ui/shop/", "/ui/?q=api", "/ui/?q=shop/api:v1"] {
        let page = bob.get(path).expect_status(200).text();
        assert!(page.contains("\"row\">api</th>"), "{page}");
        for hidden in ["\"/ui/shop/api", "<time", " B<", " kB<", "\"number\">1<"] {
            assert!(!page.contains(hidden), "{hidden}: {page}");
        }
    }
}

#[test]
fn logins_and_logouts_are_in_the_audit_log() {
    let guarded = Guarded::start();
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    bob.submit(&bob.get("/ui/"), "/ui/-/logout", &[])
        .expect_status(303);
    for audit in ["audit=login ", "audit=logout "] {
        wait_until(audit, DEADLINE, || {
            let log = guarded.registry.log();
            log.lines()
                .any(|line| line.contains(audit) && line.contains("user=bob"))
        });
    }
}
