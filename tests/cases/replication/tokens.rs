//! `tokens: true`: access tokens and their revocations hold at both sites.

use roadstead_tests::registry::command;
use roadstead_tests::site::Site;
use roadstead_tests::tools::curl;
use roadstead_tests::{Options, scratch};
use tempfile::TempDir;

use crate::auth::access_tokens::{status, token};
use crate::cluster::nodes::Cluster;

const TOKENS: &str = "/v2/_roadstead/replication/tokens";

/// With a rule for anonymous clients, a registry asks for bearer tokens.
const RULES: &str = "
access:
  rules:
    - {repositories: ['team/**'], users: [us, eu], actions: [pull]}
    - {repositories: ['team/shared'], users: [ann], actions: [pull]}
    - {repositories: ['public/**'], anonymous: true, actions: [pull]}
";

/// A site with users, whose passwords are their names and `-secret`.
struct GuardedSite {
    site: Site,
    home: TempDir,
}

impl GuardedSite {
    fn new(name: &str, users: &[&str]) -> Self {
        let (site, home) = (Site::new(name), scratch());
        let guarded = Self { site, home };
        guarded.set_users(users);
        guarded
    }

    fn set_users(&self, users: &[&str]) {
        let line = |user: &&str| {
            let hash = bcrypt::hash(format!("{user}-secret"), 4).expect("a hash");
            format!("{user}:{hash}\n")
        };
        let lines: Vec<String> = users.iter().map(line).collect();
        let (new, file) = (self.home.path().join("new"), self.home.path().join("users"));
        std::fs::write(&new, lines.concat()).expect("a file");
        std::fs::rename(new, file).expect("a file");
    }

    fn auth(&self) -> String {
        let file = self.home.path().join("users");
        format!(
            "auth:\n  htpasswd:\n    realm: r\n    path: {}\n",
            file.display()
        )
    }

    fn start(&mut self, yaml: &str, peer: &Self, keys: &str) {
        let auth = format!("{}{yaml}", self.auth());
        let peers = [peer.site.as_peer(keys)];
        self.site.start(Options::default().yaml(&auth), &peers);
    }

    /// With the manual's entry for the peer.
    fn start_with_tokens(&mut self, yaml: &str, peer: &Self) {
        let name = self.site.name();
        let keys = format!(
            "username: {name}\npassword: {name}-secret\nbandwidth: 50MB\ninterval: 24h\ntokens: true\n\
             pull:\n  - {{repositories: ['team/**'], deletions: follow}}"
        );
        self.start(yaml, peer, &keys);
    }

    fn create(&self, name: &str, more: &[&str]) -> String {
        let scope = ["--repositories", "team/**", "--actions", "pull"];
        let args = [
            &["token", "create", name, "--expires", "1h"],
            &scope[..],
            more,
        ]
        .concat();
        self.site.command(&args).ok().text()
    }

    /// 404 if the password may pull the repository, which does not exist.
    fn status(&self, secret: &str, repository: &str) -> u16 {
        let path = format!("/v2/{repository}/tags/list");
        status(&self.site.url(), secret, "GET", &path)
    }

    /// Waits without attempts, which would use up the allowance for wrong passwords.
    fn wait_for_audit(&self, event: &str, count: usize) {
        self.site.wait_for(&format!("{count} times {event}"), || {
            self.site.log().matches(&format!("audit={event}")).count() >= count
        });
    }

    fn wait_for_message(&self, message: &str) {
        self.site
            .wait_for(&format!("status and log say {message}"), || {
                let status = self.site.command(&["replication", "status"]);
                self.site.log().contains(message) && status.output().printed().contains(message)
            });
    }
}

#[test]
fn tokens_work_at_both_sites_after_a_fail_over_and_a_revocation_at_either_ends_them() {
    let mut eu = GuardedSite::new("eu", &["us"]);
    let mut us = GuardedSite::new("us", &["eu"]);
    eu.start_with_tokens("", &us);
    us.start_with_tokens("", &eu);
    let (of_eu, of_us) = (eu.create("build", &[]), us.create("deploy", &[]));
    for site in [&eu, &us] {
        site.wait_for_audit("token-created", 2);
        for secret in [&of_eu, &of_us] {
            assert_eq!(site.status(secret, "team/app"), 404);
            assert_eq!(site.status(secret, "other"), 403);
        }
    }
    us.site.kill();
    eu.site.stop();
    eu.site.restart();
    assert_eq!(eu.status(&of_us, "team/app"), 404);
    eu.site.command(&["token", "revoke", "deploy"]).ok();

    us.site.restart();
    us.wait_for_audit("token-revoked", 1);
    us.site.command(&["token", "revoke", "build"]).ok();
    eu.wait_for_audit("token-revoked", 2);
    for site in [&eu, &us] {
        for secret in [&of_eu, &of_us] {
            assert_eq!(site.status(secret, "team/app"), 401);
            assert!(!site.site.log().contains(secret.as_str()));
        }
    }
}

#[test]
fn a_token_that_is_renewed_at_the_other_site_works_at_both_and_outlasts_the_old_one() {
    let mut eu = GuardedSite::new("eu", &["us"]);
    let mut us = GuardedSite::new("us", &["eu"]);
    eu.start_with_tokens("", &us);
    us.start_with_tokens("", &eu);
    let old = eu.create("build", &[]);
    us.wait_for_audit("token-created", 1);
    let id = us.site.command(&["token", "list", "--json"]).ok().json()[0]["id"].take();
    let renew = ["token", "renew", "build", "--expires", "2h"];
    let new = us.site.command(&renew).ok().text();
    eu.wait_for_audit("token-created", 2);
    assert_eq!([&old, &new].map(|it| eu.status(it, "team/app")), [404, 404]);
    assert_eq!(eu.status(&new, "other"), 403);
    eu.site
        .command(&["token", "revoke", id.as_str().unwrap()])
        .ok();
    for site in [&eu, &us] {
        site.wait_for_audit("token-revoked", 1);
        assert_eq!(
            [&old, &new].map(|it| site.status(it, "team/app")),
            [401, 404]
        );
    }
}

#[test]
fn a_copied_token_waits_for_its_owner_and_has_only_the_owners_local_rights() {
    let mut eu = GuardedSite::new("eu", &["us"]);
    let mut us = GuardedSite::new("us", &["eu", "ann"]);
    eu.start_with_tokens(RULES, &us);
    us.start_with_tokens("", &eu);
    let secret = us.create("laptop", &["--owner", "ann"]);
    assert_eq!(us.status(&secret, "team/app"), 404);
    eu.site.wait_for("the log names the missing user", || {
        eu.site.log().contains("users=ann")
    });
    assert_eq!(eu.status(&secret, "team/shared"), 401);
    eu.set_users(&["us", "ann"]);
    eu.wait_for_audit("token-created", 1);
    assert_eq!(eu.status(&secret, "team/shared"), 404);
    assert_eq!(eu.status(&secret, "team/app"), 403);
    let users = eu.home.path().join("users");
    command()
        .args(["htpasswd", "-D"])
        .arg(users)
        .arg("ann")
        .ok();
    us.wait_for_audit("token-revoked", 1);
}

#[test]
fn only_the_account_of_a_peer_with_tokens_gets_them_and_messages_name_what_is_missing() {
    let mut eu = GuardedSite::new("eu", &["us", "eu"]);
    let mut us = GuardedSite::new("us", &["ann"]);
    let without_tokens = "username: us\npassword: us-secret\npull: [{repositories: [a]}]";
    us.start(RULES, &eu, without_tokens);
    eu.start_with_tokens("", &us);
    eu.wait_for_message("the user eu");
    us.set_users(&["ann", "eu"]);
    // A refused login rests for a minute.
    eu.start_with_tokens("", &us);
    eu.wait_for_message("at us, write tokens: true");

    us.start_with_tokens(RULES, &eu);
    let of_account = us.create("narrow", &["--owner", "eu"]);
    let robot = us.create("eu", &[]);
    eu.wait_for_audit("token-created", 2);
    let url = format!("{}{TOKENS}", us.site.url());
    assert_eq!(curl(&[&url]).answer.status, 401);
    for login in [
        "ann:ann-secret",
        &format!("eu:{of_account}"),
        &format!("eu:{robot}"),
    ] {
        let refused = curl(&["-u", login, &url]).answer.expect_status(403);
        assert!(!refused.text().contains("verifier"));
    }
    let granted = curl(&["-u", "eu:eu-secret", &url])
        .answer
        .expect_status(200);
    assert!(granted.text().contains("verifier"));
    assert_eq!(granted.header("cache-control"), Some("no-store"));
}

#[test]
fn each_node_of_a_cluster_follows_a_copied_token_whose_name_is_taken() {
    let mut us = GuardedSite::new("us", &["eu"]);
    let eu = GuardedSite::new("eu", &["us"]);
    us.start_with_tokens("", &eu);
    let entry = us
        .site
        .as_peer("username: eu\npassword: eu-secret\ntokens: true");
    let keys = format!(
        "http:\n  addr: 127.0.0.1:0\n{}replication:\n  site: eu\n  peers:\n{entry}",
        eu.auth()
    );
    let mut cluster = Cluster::start(0);
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let create = [
        "create",
        "ci",
        "--expires",
        "1h",
        "--repositories",
        "**",
        "--actions",
        "pull",
    ];
    let own = token(&cluster.node_with(&keys, None), &create).ok().text();
    let copied = us.create("ci", &[]);
    let check = |event: &str, count: usize, expected: [u16; 2]| {
        for node in [cluster.node(0), cluster.node(1)] {
            let has_logged = || node.log().matches(event).count() >= count;
            us.site.wait_for(event, has_logged);
            let pull = |secret| status(&node.url(), secret, "GET", "/v2/team/app/tags/list");
            assert_eq!([pull(&own), pull(&copied)], expected);
        }
    };
    check("access token created", 2, [404, 404]);
    us.site.command(&["token", "revoke", "ci"]).ok();
    check("access token revoked", 1, [404, 401]);
}
