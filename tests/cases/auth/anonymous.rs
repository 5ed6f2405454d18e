//! Anonymous pulls of public repositories and authenticated pushes, with real clients.

use roadstead_tests::image::{layout, noise};
use roadstead_tests::proxy::Proxy;
use roadstead_tests::tokens::challenge;
use roadstead_tests::tools::{curl, skopeo_fails};
use roadstead_tests::{Docker, Image, Options, Podman, Registry, scratch};
use serde_json::Value;

use super::{Guarded, copy, guarded, guarded_with};

const RULES: &str = "
access:
  rules:
    - {repositories: [public/**], anonymous: true, actions: [pull]}
    - {repositories: ['**'], users: [ann], actions: [pull, push]}
";

fn public() -> Guarded {
    guarded(&["ann", "bob"], RULES)
}

/// The engine's classic image store asks `/v2/` first, and uses the challenge of that response.
#[test]
fn docker_pulls_public_images_and_logs_in_to_push() {
    let guarded = public();
    let (registry, docker) = (&guarded.registry, Docker::start());
    let host = registry.addr().to_string();
    let image = registry.image("public/a:v1");
    docker.build(&image, &[("file", noise(1, 100_000))]);
    let id = docker.id(&image);

    let output = docker.fails(&["push", &image]).printed();
    assert!(is_refusal(&output), "{output}");
    let output = docker
        .fails(&["login", "-u", "ann", "-p", "guessed", &host])
        .printed();
    assert!(
        output.contains("wrong user") || is_refusal(&output),
        "{output}"
    );
    docker.fails(&["push", &image]);

    docker.run(&["login", "-u", "ann", "-p", "nna", &host]);
    docker.run(&["push", &image]);
    let private = registry.image("private/a:v1");
    docker.run(&["tag", &image, &private]);
    docker.run(&["push", &private]);
    docker.run(&["logout", &host]);

    docker.run(&["image", "rm", &image, &private]);
    docker.run(&["pull", &image]);
    assert_eq!(docker.id(&image), id);
    let output = docker.fails(&["pull", &private]).printed();
    assert!(is_refusal(&output), "{output}");

    // Bob is authenticated but may not push: the client gets that answer, and no request for another password.
    docker.run(&["login", "-u", "bob", "-p", "bob", &host]);
    let output = docker.fails(&["push", &image]).printed();
    assert!(output.contains("denied"), "{output}");
    docker.run(&["pull", &image]);
    assert_no_secret_in(registry);
}

#[test]
fn skopeo_and_podman_pull_public_images_and_log_in_to_push() {
    let guarded = public();
    let registry = &guarded.registry;
    let image = Image::new(42).layers(2).build();
    let (from, to) = (scratch(), scratch());
    layout::write(from.path(), "v1", &image);
    let [source, target] = [&from, &to].map(|dir| format!("oci:{}:v1", dir.path().display()));
    let [public, private] =
        ["public/s:v1", "private/s:v1"].map(|name| format!("docker://{}", registry.image(name)));
    let plain = ["--src-tls-verify=false", "--dest-tls-verify=false"];
    let refused = |flags: &[&str], from: &str, to: &str| {
        let args = [&["copy"], &plain[..], flags, &[from, to]].concat();
        let output = skopeo_fails(&args).printed();
        assert!(is_refusal(&output), "{output}");
    };
    refused(&[], &source, &public);
    refused(&["--dest-creds=ann:guessed"], &source, &public);
    refused(&["--dest-creds=bob:bob"], &source, &public);
    copy(&source, &public, &["--dest-creds=ann:nna"]);
    copy(&source, &private, &["--dest-creds=ann:nna"]);
    copy(&public, &target, &[]);
    layout::assert_holds(to.path(), &image);
    refused(&[], &private, &target);
    refused(&["--src-creds=bob:bob"], &private, &target);

    let podman = Podman::new();
    let [public, private] = ["public/s:v1", "private/s:v1"].map(|name| registry.image(name));
    podman.pull(&public);
    let output = podman.pull_fails(&private).printed();
    assert!(is_refusal(&output), "{output}");
    let again = registry.image("public/p:v1");
    let output = podman.push_fails(&public, &again).printed();
    assert!(is_refusal(&output), "{output}");
    let host = registry.addr().to_string();
    let login = |password| ["login", "--tls-verify=false", "-u", "ann", "-p", password];
    let output = podman
        .fails(&[&login("guessed")[..], &[&host]].concat())
        .printed();
    assert!(output.contains("invalid username/password"), "{output}");
    podman.run(&[&login("nna")[..], &[&host]].concat());
    podman.push(&public, &again);
    podman.pull(&private);
    assert_no_secret_in(registry);
}

/// The message of each client when the registry denies access.
fn is_refusal(output: &str) -> bool {
    let refusals = [
        "unauthorized",
        "denied",
        "authentication required",
        "invalid username/password",
    ];
    refusals.iter().any(|words| output.contains(words))
}

fn assert_no_secret_in(registry: &Registry) {
    let log = registry.log();
    assert!(!log.contains("guessed"), "{log}");
}

const PREFIXED: &str = "/reg/auth/token";

fn below_a_prefix() -> Guarded {
    let options = Options::default()
        .yaml(RULES)
        .env("REGISTRY_HTTP_PREFIX", "/reg/");
    guarded_with(&["ann"], options)
}

impl Guarded {
    /// The response of `/v2/` to this token.
    fn ping(&self, path: &str, given: &Value) -> u16 {
        let token = given["token"].as_str().expect("a token");
        let header = format!("Authorization: Bearer {token}");
        self.curl(None, &["-H", &header], path).answer.status
    }
}

#[test]
fn an_anonymous_token_is_issued_by_challenge() {
    let guarded = below_a_prefix();
    let url = guarded.registry.url();
    let answer = guarded.curl(None, &["-X", "POST"], "/reg/v2/public/a/blobs/uploads/");
    let answer = answer.answer.expect_status(401);
    let asked = challenge(answer.expect_header("www-authenticate"));
    let expected = [
        ("realm", format!("{url}{PREFIXED}")),
        ("service", "Registry Realm".to_owned()),
        ("scope", "repository:public/a:pull,push".to_owned()),
    ];
    let expected = expected.map(|(name, value)| (name.to_owned(), value));
    assert_eq!(asked, expected.into());

    let path = format!("{PREFIXED}?service=x&scope=y");
    let given = guarded.curl(None, &[], &path).answer.expect_status(200);
    assert_eq!(given.header("cache-control"), Some("no-store"));
    let given = given.json();
    assert_eq!(given["token"], given["access_token"]);
    assert_eq!(given["expires_in"], 300);
    let issued = given["issued_at"].as_str().expect("a time");
    assert!(issued.ends_with('Z') && issued.len() == 20, "{issued}");
    assert_eq!(guarded.ping("/reg/v2/", &given), 200);
    let of_ann = guarded.curl(Some("ann"), &[], PREFIXED).answer;
    let of_ann = of_ann.expect_status(200).json();
    assert_eq!(guarded.ping("/reg/v2/", &of_ann), 200);
}

#[test]
fn a_token_is_issued_for_a_form_and_for_nothing_else() {
    let guarded = below_a_prefix();
    let form = |fields: &str| guarded.curl(None, &["-d", fields], PREFIXED).answer;
    let of_ann = form("grant_type=password&username=ann&password=nna&service=x&client_id=c");
    let of_ann = of_ann.expect_status(200).json();
    assert_eq!(guarded.ping("/reg/v2/", &of_ann), 200);
    let wrong = form("grant_type=password&username=ann&password=x").expect_status(401);
    let challenge = wrong.header("www-authenticate");
    assert_eq!(challenge, Some("Basic realm=\"Registry Realm\""));
    form("grant_type=refresh_token&refresh_token=x").expect_status(400);
    let long = format!("grant_type=password&username={}", "a".repeat(20_000));
    form(&long).expect_status(413);
    for (method, status) in [("PUT", 405), ("DELETE", 405), ("OPTIONS", 200)] {
        let answer = guarded.curl(None, &["-X", method], PREFIXED).answer;
        let answer = answer.expect_status(status);
        assert_eq!(answer.header("allow"), Some("GET, POST"));
    }
    // The token endpoint exists only below the prefix.
    assert_eq!(guarded.status(None, "GET", "/auth/token"), 404);
}

#[test]
fn without_anonymous_rules_there_is_no_token_endpoint() {
    let guarded = guarded(&["ann"], "");
    assert_eq!(guarded.status(None, "GET", "/auth/token"), 404);
    assert_eq!(guarded.status(Some("ann"), "GET", "/auth/token"), 404);
}

/// The signing key is derived from the secret that nodes share or the store keeps.
#[test]
fn a_token_survives_a_restart_and_is_valid_at_nodes_with_the_same_secret() {
    let shared = || {
        Options::default()
            .yaml(RULES)
            .env("REGISTRY_HTTP_SECRET", "shared")
    };
    let mut one = guarded_with(&["ann"], shared());
    let two = guarded_with(&["ann"], shared());
    let other = guarded(&["ann"], RULES);
    let given = one.curl(None, &[], "/auth/token").answer;
    let given = given.expect_status(200).json();
    let pings = [&one, &two, &other].map(|at| at.ping("/v2/", &given));
    assert_eq!(pings, [200, 200, 401]);
    one.registry.restart();
    assert_eq!(one.ping("/v2/", &given), 200);
}

/// The challenge names the proxy, and the proxy forwards the token request.
#[test]
fn tokens_can_be_requested_through_a_proxy() {
    let guarded = public();
    let proxy = Proxy::nginx(
        guarded.registry.addr(),
        "proxy_pass http://UPSTREAM; proxy_set_header Host $http_host;
         proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
         proxy_set_header X-Forwarded-Proto $scheme;",
    );
    let trusted = proxy.certificate();
    let trusted = trusted.to_str().expect("text");
    let ping = curl(&["--cacert", trusted, &format!("{}/v2/", proxy.url())]).answer;
    let asked = challenge(ping.expect_status(401).expect_header("www-authenticate"));
    assert_eq!(asked["realm"], format!("{}/auth/token", proxy.url()));

    let host = proxy.addr().to_string();
    let image = format!("{host}/public/a:v1");
    let docker = Docker::start();
    docker.build(&image, &[("file", noise(2, 10_000))]);
    docker.fails(&["push", &image]);
    docker.run(&["login", "-u", "ann", "-p", "nna", &host]);
    docker.run(&["push", &image]);
    docker.run(&["logout", &host]);
    docker.run(&["image", "rm", &image]);
    docker.run(&["pull", &image]);
}
