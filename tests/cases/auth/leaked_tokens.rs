//! Tokens in places where they do not belong.

use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::tokens::{claims, now};
use roadstead_tests::{Gateway, Options, Signer, wait_until};

use super::access_tokens::{created, status, token};
use super::{guarded, guarded_with};
use crate::web::session_cookie;

const DEADLINE: Duration = Duration::from_mins(1);

fn encoded(text: &str, percent: &str) -> String {
    let codes = text.bytes().map(|code| format!("{percent}{code:02X}"));
    codes.collect::<Vec<_>>().concat()
}

#[track_caller]
fn assert_masked(output: &str, secret: &str) {
    let part = secret.split_at(secret.len() - 25).1.split_at(15).0;
    for form in [part.to_owned(), encoded(part, "%"), encoded(part, "%25")] {
        let line = output.lines().find(|line| line.contains(&form));
        assert_eq!(line, None, "{secret}");
    }
}

#[test]
fn tokens_are_masked_in_logs_traces_and_webhooks() {
    let receiver = MockServer::start(|_| Response::new(200));
    let url = receiver.url();
    let yaml = format!(
        "access: {{rules: [{{anonymous: true, repositories: ['**'], actions: [pull, push]}}]}}
notifications: {{endpoints: [{{name: a, url: '{url}/events'}}]}}\n"
    );
    let options = Options::default()
        .yaml(&yaml)
        .env("REGISTRY_LOG_ACCESSLOG_DISABLED", "false")
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", &url);
    let mut guarded = guarded_with(&["ann"], options);
    let bearer = guarded.curl(Some("ann"), &[], "/auth/token").answer.json();
    let registry = &mut guarded.registry;
    let mut gateway = Gateway::start(&[registry.addr()], "", "");
    gateway.wait_until(registry.addr(), "up");
    let secrets = [
        created(registry, &["laptop", "--owner", "ann"]),
        bearer["token"].as_str().expect("a token").to_owned(),
        session_cookie(registry.client(), "ann", "nna"),
        Signer::es256("k").token(&claims(now())),
    ];
    let (client, digest) = (gateway.client(), Digest::of(Algorithm::Sha256, b"x"));
    for secret in &secrets {
        for form in [secret.clone(), encoded(secret, "%"), encoded(secret, "%25")] {
            client.get(&format!("/auth/token?account={form}"));
            client.get(&format!("/v2/a/manifests/{form}"));
        }
        let push = client.call("POST", &format!("/v2/a/blobs/uploads/?digest={digest}"));
        let push = push.header("user-agent", &format!("agent/{secret}"));
        let push = push.header("referer", &format!("{url}/x{secret}"));
        push.body("x").send().expect_status(201);
    }
    wait_until("all events arrive", DEADLINE, || {
        receiver.requests_to("/events").len() >= secrets.len()
    });
    gateway.stop();
    registry.stop();
    let sent = |path: &str| -> String {
        let requests = receiver.requests_to(path);
        requests.iter().map(|it| it.text()).collect()
    };
    for output in [
        registry.log(),
        gateway.log(),
        sent("/events"),
        sent("/v1/traces"),
    ] {
        for secret in &secrets {
            assert_masked(&output, secret);
        }
        assert!(output.contains("agent/REDACTED"), "{output}");
    }
}

#[test]
fn a_token_is_revoked_by_its_secret_which_no_command_repeats() {
    let guarded = guarded(&["ann"], "");
    let (url, config) = (guarded.registry.url(), guarded.registry.config());
    let [leaked, kept] =
        ["leaked", "kept"].map(|name| created(&guarded.registry, &[name, "--owner", "ann"]));
    let printed = token(&config, &["revoke", &leaked]).ok().printed();
    assert!(printed.contains("token leaked ("), "{printed}");
    assert_masked(&printed, &leaked);
    wait_until("the token is refused", DEADLINE, || {
        status(&url, &leaked, "GET", "/v2/") == 401
    });
    assert_eq!(status(&url, &kept, "GET", "/v2/"), 200);
    let shortened = leaked.split_at(leaked.len() - 1).0;
    for words in [
        &["revoke", leaked.as_str()][..],
        &["revoke", shortened, "--json"],
        &["revoke", "kept", &leaked],
        &["logout", &leaked],
    ] {
        assert_masked(&token(&config, words).output().printed(), &leaked);
    }
}
