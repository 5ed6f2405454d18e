//! Private images of an upstream stay private, although the mirror may pull them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roadstead_tests::registry::command;
use roadstead_tests::{Answer, Image, MockUpstream, Options, Registry, UpstreamAuth, scratch};
use tempfile::TempDir;

use super::{mirrors, registry};

/// An upstream with a public and a private repository that share their layers, and a mirror whose users log in.
struct Mirrored {
    registry: Registry,
    hub: MockUpstream,
    _home: TempDir,
}

impl Mirrored {
    #[track_caller]
    fn start(seed: u64, anonymous: &str) -> Self {
        let hub = MockUpstream::start();
        hub.push("library/alpine", "3", &Image::new(seed).build());
        hub.push("team/app", "3", &Image::new(seed + 1).build());
        hub.make_private("team/app");
        hub.require(UpstreamAuth::Bearer);
        let home = scratch();
        let users = home.path().join("htpasswd");
        let hash = bcrypt::hash("secret", 4).expect("a hash");
        std::fs::write(&users, format!("ann:{hash}\n")).expect("a file");
        let settings = format!(
            "username: mirror\npassword: upstream-secret\nfreshness: 1h\nanonymous: {anonymous}"
        );
        let rule =
            "{repositories: ['docker.io/**'], anonymous: true, users: ['*'], actions: [pull]}";
        let yaml = format!(
            "{}auth: {{htpasswd: {{realm: mirror, path: '{}'}}}}\naccess: {{rules: [{rule}]}}\n",
            mirrors(&[("docker.io", &hub.url(), &settings)]),
            users.display()
        );
        Self {
            registry: registry(&yaml),
            hub,
            _home: home,
        }
    }

    fn manifest(&self, repository: &str, login: Option<&str>) -> Answer {
        let path = format!("/v2/docker.io/{repository}/manifests/3");
        let call = self.registry.client().call("GET", &path);
        match login {
            Some(login) => call.header("authorization", login).send(),
            None => call.send(),
        }
    }
}

/// `ann:secret`
const ANN: &str = "Basic YW5uOnNlY3JldA==";

#[test]
fn clients_without_a_login_get_public_images() {
    let mirrored = Mirrored::start(160, "public");
    mirrored.manifest("library/alpine", None).expect_status(200);
    // Before and after a user has pulled it into the cache.
    for _ in 0..2 {
        let refused = mirrored.manifest("team/app", None);
        assert!(matches!(refused.status, 401 | 404), "{}", refused.status);
        mirrored.manifest("team/app", Some(ANN)).expect_status(200);
    }
    mirrored.hub.forget_requests();
    mirrored.manifest("library/alpine", None).expect_status(200);
    assert!(
        mirrored.hub.requests().is_empty(),
        "{:?}",
        mirrored.hub.requests()
    );
}

#[test]
fn clients_without_a_login_get_everything_or_nothing() {
    let all = Mirrored::start(162, "all");
    all.manifest("team/app", None).expect_status(200);
    let none = Mirrored::start(162, "none");
    none.manifest("library/alpine", None).expect_status(401);
    none.manifest("library/alpine", Some(ANN))
        .expect_status(200);
}

/// The bytes are in the store, but the upstream does not serve them in that repository.
#[test]
fn a_layer_is_readable_only_in_its_repositories() {
    let (public, secret) = (Image::new(164).build(), Image::new(165).build());
    let hub = MockUpstream::start();
    hub.push("library/alpine", "3", &public);
    hub.push("team/app", "3", &secret);
    let registry = registry(&mirrors(&[("docker.io", &hub.url(), "")]));
    registry
        .repository("docker.io/team/app")
        .assert_serves("3", &secret);
    let elsewhere = registry.repository("docker.io/library/alpine");
    for document in secret.blobs() {
        elsewhere.blob(&document.digest).expect_status(404);
    }
    let digest = secret.root().digest.to_string();
    elsewhere.manifest(&digest).expect_status(404);
}

#[test]
fn private_images_stay_closed_without_the_login_or_the_mirror() {
    let (hub, home) = (MockUpstream::start(), scratch());
    let secret = Image::new(167).build();
    hub.push("open", "3", &Image::new(166).build());
    hub.push("secret", "3", &secret);
    hub.make_private("secret");
    hub.require(UpstreamAuth::Bearer);
    let start = |prefix: &str, settings: &str| {
        let yaml = mirrors(&[(prefix, &hub.url(), settings)]);
        Registry::roadstead(Options::default().root(home.path()).yaml(&yaml))
    };
    let mut first = start("m", "username: mirror\npassword: upstream-secret");
    let prefetch = command().args(["mirror", "prefetch", "m/secret:3", "--config"]);
    prefetch.arg(first.config()).ok();
    first
        .client()
        .get("/v2/m/open/manifests/3")
        .expect_status(200);
    first.stop();
    // Later releases must find this record at this path.
    assert!(
        home.path()
            .join("roadstead/mirror/logins/m/_login")
            .is_file()
    );
    let layer = format!("blobs/{}", secret.blobs()[0].digest);
    for (prefix, settings, status) in [
        ("m", "", 404),
        ("n", "", 404),
        ("m", "anonymous: all", 200),
        ("n", "", 200),
    ] {
        let mut registry = start(prefix, settings);
        let client = registry.client();
        for path in ["manifests/3", "tags/list", &layer] {
            client
                .get(&format!("/v2/m/secret/{path}"))
                .expect_status(status);
        }
        client.get("/v2/m/open/manifests/3").expect_status(200);
        let catalog = client.get("/v2/_catalog").expect_status(200);
        let is_listed = String::from_utf8_lossy(&catalog.body).contains("m/secret");
        assert_eq!(is_listed, status == 200);
        assert_eq!(registry.log().contains("`anonymous: all`"), status == 404);
        registry.stop();
        let log = registry.log();
        assert_eq!(log.contains("the client has no login"), status == 404);
        assert!(!log.contains("mirror's credentials"), "{log}");
    }
}

#[test]
fn a_login_that_only_an_anonymous_rule_admits_counts_as_anonymous() {
    let (hub, home) = (MockUpstream::start(), scratch());
    let secret = Image::new(169).build();
    hub.push("open", "3", &Image::new(168).build());
    hub.push("secret", "3", &secret);
    hub.make_private("secret");
    hub.require(UpstreamAuth::Bearer);
    let users = home.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&users, format!("ann:{hash}\nbob:{hash}\n")).expect("a file");
    let rules = "{repositories: ['m/**'], anonymous: true, actions: [pull]}, \
                 {repositories: ['**'], users: [ann], actions: [pull, push]}, \
                 {repositories: [own], users: [bob], actions: [pull, push]}";
    let registry = registry(&format!(
        "{}auth: {{htpasswd: {{realm: mirror, path: '{}'}}}}\naccess: {{rules: [{rules}]}}\n",
        mirrors(&[(
            "m",
            &hub.url(),
            "username: mirror\npassword: upstream-secret"
        )]),
        users.display()
    ));
    let prefetch = command().args(["mirror", "prefetch", "m/secret:3", "--config"]);
    prefetch.arg(registry.config()).ok();
    let basic = |login: &str| format!("Basic {}", BASE64_STANDARD.encode(login));
    let token = |name: &str, owner: &[&str], repositories: &str| {
        let create = command().args(["token", "create", name, "--repositories", repositories]);
        let create = create
            .args(owner)
            .args(["--actions", "pull,push", "--expires", "1d"]);
        let printed = create.arg("--config").arg(registry.config()).ok().printed();
        let mut words = printed.split_whitespace();
        let token = words.find(|word| word.starts_with("roadstead_") && word.len() > 30);
        basic(&format!("x:{}", token.expect("a token")))
    };
    let mount = format!(
        "/v2/own/blobs/uploads/?from=m/secret&mount={}",
        secret.blobs()[0].digest
    );
    for (login, is_covered) in [
        (basic("bob:secret"), false),
        (token("narrow", &[], "own"), false),
        (token("of-bob", &["--owner", "bob"], "**"), false),
        (token("wide", &[], "**"), true),
        (token("of-ann", &["--owner", "ann"], "**"), true),
        (ANN.to_owned(), true),
    ] {
        let call = |method: &str, path: &str| {
            registry
                .client()
                .call(method, path)
                .header("authorization", &login)
                .send()
        };
        call("GET", "/v2/m/open/manifests/3").expect_status(200);
        for path in ["/v2/m/secret/manifests/3", "/v2/m/secret/tags/list"] {
            call("GET", path).expect_status(if is_covered { 200 } else { 403 });
        }
        call("POST", &mount).expect_status(if is_covered { 201 } else { 202 });
        let catalog = call("GET", "/v2/_catalog").expect_status(200);
        let is_listed = String::from_utf8_lossy(&catalog.body).contains("m/secret");
        assert_eq!(is_listed, is_covered);
    }
}
