//! Sessions that end before they expire.

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Options, Registry, scratch, wait_until};

use super::tokens::TOKENS;
use super::{Guarded, Visitor};
use crate::auth::access_tokens::{status, token};
use crate::cluster::nodes::{Cluster, DEADLINE};

impl Visitor {
    /// A visitor with a copy of the cookie.
    pub(super) fn copy_at(&self, client: Client) -> Self {
        let cookie = self.cookie.clone();
        Self { client, cookie }
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.get("/ui/").text().contains("Logged in as")
    }

    pub(super) fn log_out(&self) {
        self.submit(&self.get("/ui/"), "/ui/-/logout", &[])
            .expect_status(303);
    }
}

#[test]
fn a_logout_ends_that_session_at_all_nodes() {
    let (mut cluster, home) = (Cluster::start(0), scratch());
    let file = home.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
    let keys = format!(
        "http:\n  addr: 127.0.0.1:0\nauth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
        file.display()
    );
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let [ann, elsewhere] =
        [(); 2].map(|()| Visitor::log_in(cluster.node(0).client(), "ann", "secret"));
    let copy = ann.copy_at(cluster.node(1).client());
    let form = copy.get(TOKENS).expect_status(200);
    let secret = ann.create_token(&[]);
    ann.log_out();
    assert!(!copy.is_logged_in(), "a copy of the cookie works");
    let fields = [("name", "stolen"), ("action", "pull")];
    copy.submit(&form, TOKENS, &fields).expect_status(303);
    assert!(elsewhere.is_logged_in(), "another session has ended");
    assert_eq!(status(&cluster.node(1).url(), &secret, "GET", "/v2/"), 200);
}

#[test]
fn ended_sessions_stay_ended_after_a_restart() {
    let mut guarded = Guarded::start();
    let log_in = |user, password: &str| Visitor::log_in(guarded.registry.client(), user, password);
    let [ann, bob] = ["ann", "bob"].map(|user| log_in(user, "secret"));
    let by_token = log_in("ann", &ann.create_token(&[]));
    ann.log_out();
    by_token.log_out();
    let visitors = [ann, by_token, log_in("ann", "secret"), bob];
    guarded.registry.restart();
    let registry = &guarded.registry;
    let logged_in = || {
        visitors
            .each_ref()
            .map(|visitor| visitor.copy_at(registry.client()).is_logged_in())
    };
    assert_eq!(logged_in(), [false, false, true, true]);
    let unknown = token(&registry.config(), &["logout", "bob@example.com"]).ok();
    assert!(unknown.stderr.contains("write oidc:bob@example.com"));
    token(&registry.config(), &["logout", "bob"]).ok();
    assert_eq!(logged_in(), [false, false, true, false]);
    assert!(Visitor::log_in(registry.client(), "bob", "secret").is_logged_in());
}

#[test]
fn the_sessions_of_a_removed_user_do_not_come_back_with_the_same_password_hash() {
    let home = scratch();
    let file = home.path().join("htpasswd");
    let line = format!("ann:{}\n", bcrypt::hash("secret", 4).expect("a hash"));
    std::fs::write(&file, &line).expect("a file");
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}",
        file.display()
    );
    let mut registry = Registry::roadstead(
        Options::default()
            .yaml(&auth)
            .env("REGISTRY_HTTP_SECRET", "s"),
    );
    let ann = Visitor::log_in(registry.client(), "ann", "secret");
    let date = || registry.client().get("/").expect_header("date").to_owned();
    let began = date();
    wait_until("the session is from an earlier second", DEADLINE, || {
        date() != began
    });
    registry.restart();
    assert!(ann.copy_at(registry.client()).is_logged_in());
    command()
        .args(["htpasswd", "-D"])
        .arg(&file)
        .arg("ann")
        .ok();
    let note = std::fs::read_to_string(&file).expect("the file");
    std::fs::write(&file, note + &line).expect("a file");
    registry.restart();
    assert!(
        !ann.copy_at(registry.client()).is_logged_in(),
        "the old session works"
    );
    assert!(Visitor::log_in(registry.client(), "ann", "secret").is_logged_in());
}
