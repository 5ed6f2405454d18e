//! Sessions that end before they expire.

use roadstead_tests::{Client, scratch};

use super::tokens::TOKENS;
use super::{Guarded, Visitor};
use crate::auth::access_tokens::{status, token};
use crate::cluster::nodes::Cluster;

impl Visitor {
    /// A visitor with a copy of the cookie.
    pub(super) fn copy_at(&self, client: Client) -> Self {
        let cookie = self.cookie.clone();
        Self { client, cookie }
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.get("/ui/").text().contains("Logged in as")
    }

    fn log_out(&self) {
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
    token(&registry.config(), &["logout", "bob"]).ok();
    assert_eq!(logged_in(), [false, false, true, false]);
}
