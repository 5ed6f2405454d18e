//! The checks of Redis, mirrored registries, login providers, webhooks, mail servers and ACME authorities.

use std::net::Ipv4Addr;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::mock_upstream::PASSWORD;
use roadstead_tests::oidc::CLIENT_SECRET;
use roadstead_tests::{
    MailMode, MailServer, MockUpstream, OidcProvider, Options, Pebble, Redis, Registry, Site,
    UpstreamAuth, scratch,
};

use super::{Checked, IN_MEMORY};

#[test]
fn redis_is_asked_for_the_login_and_each_command() {
    let mut redis = Redis::with_password("the-password-of-redis");
    let addr = redis.addr();
    let check = |password: &str, more: &str| {
        let storage =
            format!("storage: {{inmemory: {{}}, cache: {{blobdescriptor: redis}}{more}}}");
        let checked = Checked::yaml(&format!(
            "{storage}\nredis: {{addr: '{addr}', password: {password}}}\n"
        ));
        checked.hides(password);
        checked
    };
    let right = |more: &str| check("the-password-of-redis", more);
    right("").passes().has("redis", "ok", "reads and writes");
    check("another-password", "")
        .fails(&["redis"])
        .has("redis", "failed", "redis.password");
    redis.command(&["ACL", "SETUSER", "default", "-srem"]);
    right("")
        .fails(&["redis"])
        .has("redis", "failed", "refuses SREM");
    assert_eq!(redis.command(&["DBSIZE"]), "0");
    redis.command(&["ACL", "SETUSER", "default", "-@write"]);
    right(", maintenance: {readonly: {enabled: true}}").passes();
    redis.kill();
    right("").has("redis", "failed", "start Redis");
}

#[test]
fn a_peer_is_asked_for_its_login_and_for_its_changes() {
    const CHANGES: &str = "peer us: changes";
    let check = |site: &str, url: &str, keys: &str| {
        Checked::yaml(&format!(
            "{IN_MEMORY}replication: {{site: {site}, peers: {{us: {{remoteurl: '{url}', {keys}}}}}}}\n"
        ))
    };
    let (mut us, all) = (Site::new("west"), "pull: [{repositories: ['**']}]");
    us.start(Options::default(), &[]);
    check("eu", &us.url(), all)
        .passes()
        .has(CHANGES, "ok", "the site west reports");
    check("west", &us.url(), all).fails(&[CHANGES]).has(
        CHANGES,
        "failed",
        "its own replication.site",
    );

    let listed = Registry::roadstead(Options::default());
    check("eu", &listed.url(), all)
        .passes()
        .has(CHANGES, "warning", "select 0 of");
    check("eu", &listed.url(), "tokens: true").fails(&[CHANGES]);

    let upstream = MockUpstream::start();
    upstream.require(UpstreamAuth::Basic);
    check(
        "eu",
        &upstream.url(),
        &format!("username: ann, password: mistyped, {all}"),
    )
    .fails(&["peer us"])
    .has("peer us", "failed", "correct the credentials")
    .hides("mistyped");
}

#[test]
fn the_login_of_a_mirror_is_tried() {
    const NAME: &str = "mirror up.example";
    let upstream = MockUpstream::start();
    let check = |url: &str, login: &str| {
        Checked::yaml(&format!(
            "{IN_MEMORY}mirrors: {{up.example: {{remoteurl: '{url}'{login}}}}}\n"
        ))
    };
    let with = |password: &str| {
        check(
            &upstream.url(),
            &format!(", username: ann, password: {password}"),
        )
    };
    check(&upstream.url(), "")
        .passes()
        .has(NAME, "ok", "no login");
    for (auth, status, words) in [
        (UpstreamAuth::Bearer, "warning", "cannot tell"),
        (UpstreamAuth::Basic, "ok", "accepts the login"),
    ] {
        upstream.require(auth);
        with(PASSWORD)
            .passes()
            .has(NAME, status, words)
            .hides(PASSWORD);
        with("mistyped")
            .fails(&[NAME])
            .has(NAME, "failed", "correct the credentials")
            .hides("mistyped");
    }
    check(&upstream.url(), "").has(NAME, "failed", "requires a login");
    check(&format!("http://{}", unused_address()), "").has(NAME, "failed", "check remoteurl");
    let website = MockServer::start(|_| Response::new(404));
    check(&website.url(), "").has(NAME, "failed", "has no registry");
}

#[test]
fn providers_are_asked_for_their_endpoints_keys_and_the_client() {
    let (provider, home, absent) = (OidcProvider::start(), scratch(), unused_address());
    provider.register("https://registry.example", CLIENT_SECRET);
    let users = home.path().join("htpasswd");
    let yaml = format!(
        "{IN_MEMORY}auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n{}access:\n  \
         rules: [{{users: ['oidc:*'], repositories: ['**'], actions: [pull]}}]\n",
        users.display(),
        provider.yaml()
    );
    Checked::yaml(&yaml)
        .passes()
        .has("auth", "warning", "does not exist")
        .has("ui.oidc: discovery", "ok", "")
        .has("ui.oidc: keys", "ok", "")
        .has("ui.oidc: client", "ok", "")
        .hides("hush-of-the-client");
    assert!(!users.is_file());
    let identity = format!(
        "  identities: [{{issuer: 'http://{absent}', audience: a, claims: {{sub: a}}, repositories: [a], actions: [pull]}}]\n"
    );
    Checked::yaml(&format!("{}{identity}", yaml.replace("hush-of", "not-of")))
        .fails(&["ui.oidc: client", &format!("identity http://{absent}")])
        .hides("not-of-the-client");

    let tokens = MockServer::start(|_| Response::new(401));
    let url = tokens.url();
    let token = format!("{{realm: '{url}/token', service: s, issuer: i, jwks: '{url}/keys'}}");
    Checked::yaml(&format!("{IN_MEMORY}auth: {{token: {token}}}\n"))
        .fails(&["auth.token: keys"])
        .has("auth.token: realm", "ok", &url);
}

#[test]
fn webhooks_mail_and_acme_are_reached_without_an_effect() {
    let (receiver, mails) = (
        MockServer::start(|_| Response::new(200)),
        MailServer::plain(MailMode::Takes),
    );
    let (pebble, home, absent) = (
        Pebble::start(3600, Ipv4Addr::LOCALHOST.into()),
        scratch(),
        unused_address(),
    );
    let check = |hook: &str, smtp: &str, directory: &str| {
        let (ca, cache) = (pebble.ca(), home.path().join("acme"));
        let (ca, cache) = (ca.display(), cache.display());
        let checked = Checked::yaml(&format!(
            "{IN_MEMORY}notifications: {{endpoints: [{{name: ci, url: '{hook}/hooks/the-secret-path'}}]}}
log: {{hooks: [{{type: mail, levels: [error], options: {{from: a@example.com, to: [b@example.com], smtp: {{addr: '{smtp}'}}}}}}]}}
http: {{tls: {{letsencrypt: {{cachefile: '{cache}', email: a@example.com, hosts: [registry.example], directoryurl: '{directory}', directoryca: '{ca}'}}}}}}\n"
        ));
        checked.hides("the-secret-path");
        checked
    };
    check(
        &receiver.url(),
        &mails.addr().to_string(),
        &pebble.directory(),
    )
    .passes()
    .has("webhook ci", "ok", "")
    .has(&format!("mail {}", mails.addr()), "ok", "")
    .has("http.tls: ACME", "ok", "");
    assert!(receiver.requests().is_empty() && mails.rest().is_empty());
    assert_eq!(pebble.orders(), 0);
    assert!(!home.path().join("acme").is_dir());
    check(
        &format!("http://{absent}"),
        &absent.to_string(),
        &format!("{}/other", pebble.directory()),
    )
    .fails(&["http.tls: ACME", "webhook ci", &format!("mail {absent}")]);
}
