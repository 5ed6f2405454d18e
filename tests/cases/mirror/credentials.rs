//! The mirror's credentials: sent to its upstream and the token server, and to no other host.

use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;

use roadstead_tests::mock_upstream::PASSWORD;
use roadstead_tests::proxy::Proxy;
use roadstead_tests::{Image, MockUpstream, UpstreamAuth, UpstreamRequest, scratch};

use super::{hub, platforms, proxy, registry};

const LOGIN: &str = "username: ann\npassword: upstream-secret";

/// A server on another host than the upstream's 127.0.0.1.
fn other_host(number: u8) -> MockUpstream {
    MockUpstream::at((Ipv4Addr::new(127, 0, 0, number), 0).into())
}

/// Whether a server has received a password or a token.
fn has_credentials(server: &MockUpstream) -> bool {
    let requests = server.requests();
    requests
        .iter()
        .any(|request| request.authorization.is_some())
}

#[test]
fn a_token_is_shared_by_requests_and_renewed_once_it_is_refused() {
    let image = platforms(150);
    let hub = hub(&image);
    hub.require(UpstreamAuth::Bearer);
    hub.make_private("library/alpine");
    let registry = registry(&proxy(&hub.url(), LOGIN));
    let repository = registry.repository("library/alpine");
    repository.assert_serves("3", &image);
    assert_eq!(hub.count(UpstreamRequest::Token), 1);
    hub.revoke_tokens();
    for _ in 0..3 {
        repository.manifest("3").expect_status(200);
    }
    assert_eq!(hub.count(UpstreamRequest::Token), 2);
    assert!(!registry.log().contains(PASSWORD));
}

#[test]
fn an_upstream_may_ask_for_the_password_itself() {
    let image = Image::new(151).build();
    let hub = hub(&image);
    hub.require(UpstreamAuth::Basic);
    let registry = registry(&proxy(&hub.url(), LOGIN));
    registry
        .repository("library/alpine")
        .assert_serves("3", &image);
}

/// Amazon's S3 answers 400 to a signed URL with a token.
#[test]
fn redirected_requests_carry_no_credentials() {
    let image = Image::new(152).build();
    let (hub, store) = (hub(&image), other_host(2));
    hub.require(UpstreamAuth::Bearer);
    store.push("library/alpine", "3", &image);
    store.refuse_authorization();
    hub.redirect_to(&store.url());
    let registry = registry(&proxy(&hub.url(), LOGIN));
    registry
        .repository("library/alpine")
        .assert_serves("3", &image);
    assert!(store.count(UpstreamRequest::BlobGet) > 0);
    assert!(!has_credentials(&store));
}

/// registry.k8s.io redirects to registries that issue anonymous tokens.
#[test]
fn a_registry_behind_a_redirect_gets_an_anonymous_token() {
    let image = Image::new(153).build();
    let (hub, other) = (hub(&image), other_host(3));
    other.push("library/alpine", "3", &image);
    other.require(UpstreamAuth::Bearer);
    hub.redirect_to(&other.url());
    let registry = registry(&proxy(&hub.url(), LOGIN));
    registry
        .repository("library/alpine")
        .assert_serves("3", &image);
    let requests = other.requests();
    let tokens: Vec<_> = requests
        .iter()
        .filter(|request| request.kind == UpstreamRequest::Token)
        .collect();
    assert!(!tokens.is_empty());
    let logins = tokens.iter().filter(|token| token.authorization.is_some());
    assert_eq!(logins.count(), 0);
}

#[test]
fn a_token_server_on_another_host_needs_permission() {
    let image = Image::new(154).build();
    let (hub, tokens) = (hub(&image), other_host(4));
    hub.require(UpstreamAuth::Bearer);
    hub.make_private("library/alpine");
    hub.set_realm(&format!("{}/token", tokens.url()));
    let unknown = registry(&proxy(&hub.url(), LOGIN));
    let refused = unknown.repository("library/alpine").manifest("3");
    assert!(refused.status >= 400, "{}", refused.status);
    assert!(!has_credentials(&tokens));
    assert!(unknown.log().contains("realms"), "{}", unknown.log());

    let settings = format!("{LOGIN}\nrealms: ['{}']", tokens.addr());
    let allowed = registry(&proxy(&hub.url(), &settings));
    allowed
        .repository("library/alpine")
        .assert_serves("3", &image);
}

/// Docker's protocol: the server's name on standard input, and a JSON document on standard output.
#[test]
fn a_credential_helper_provides_the_password() {
    let image = Image::new(155).build();
    let hub = hub(&image);
    hub.require(UpstreamAuth::Basic);
    let home = scratch();
    let helper = home.path().join("docker-credential-test");
    let asked = home.path().join("asked");
    let script = format!(
        "#!/bin/sh\n[ \"$1\" = get ] && cat >> {} && echo '{{\"Username\": \"ann\", \"Secret\": \"{PASSWORD}\"}}'\n",
        asked.display()
    );
    std::fs::write(&helper, script).expect("a script");
    std::fs::set_permissions(&helper, PermissionsExt::from_mode(0o755)).expect("an executable");
    let settings = format!("exec:\n  command: {}\n  lifetime: 1h", helper.display());
    let registry = registry(&proxy(&hub.url(), &settings));
    registry
        .repository("library/alpine")
        .assert_serves("3", &image);
    let asked = std::fs::read_to_string(asked).expect("the helper was asked");
    assert_eq!(asked, hub.addr().to_string());
    assert!(!registry.log().contains(PASSWORD));
}

#[test]
fn a_private_authority_may_sign_the_upstreams_certificate() {
    let image = Image::new(156).build();
    let hub = hub(&image);
    let tls = Proxy::nginx(hub.addr(), "proxy_pass http://UPSTREAM;");
    let unknown = registry(&proxy(&tls.url(), ""));
    let refused = unknown.repository("library/alpine").manifest("3");
    refused.expect_status(503);
    let settings = format!("cacert: {}", tls.certificate().display());
    let registry = registry(&proxy(&tls.url(), &settings));
    registry
        .repository("library/alpine")
        .assert_serves("3", &image);
}

#[test]
fn a_reload_takes_a_new_password_and_sends_it_to_no_former_upstream() {
    let image = Image::new(159).build();
    let hub = hub(&image);
    hub.require(UpstreamAuth::Bearer);
    hub.make_private("library/alpine");
    hub.set_password("rotated");
    let mut registry = registry(&proxy(&hub.url(), LOGIN));
    let repository = registry.repository("library/alpine");
    repository.manifest("3").expect_status(503);

    let text = std::fs::read_to_string(registry.config()).expect("a configuration");
    let rotated = text.replace(PASSWORD, "rotated");
    let moved = rotated.replace(&hub.url(), &other_host(2).url());
    for (text, logged, status) in [
        (moved, "after a restart", 503),
        (rotated, "registry reloaded", 200),
    ] {
        std::fs::write(registry.config(), text).expect("a file");
        registry.process().signal(rustix::process::Signal::HUP);
        roadstead_tests::wait_until(logged, super::RECOVERS_WITHIN, || {
            registry.log().contains(logged)
        });
        repository.manifest("3").expect_status(status);
    }
    assert!(!registry.log().contains("rotated"));
}

#[test]
fn a_password_in_a_file_is_read_again() {
    for auth in [UpstreamAuth::Basic, UpstreamAuth::Bearer] {
        let (image, home) = (Image::new(160).build(), scratch());
        let hub = hub(&image);
        hub.require(auth);
        hub.make_private("library/alpine");
        hub.push("library/alpine", "4", &image);

        let file = home.path().join("password");
        std::fs::write(&file, format!("{PASSWORD}\n")).unwrap();
        let login = format!("username: ann\npasswordfile: {}", file.display());
        let registry = registry(&proxy(&hub.url(), &login));
        let repository = registry.repository("library/alpine");
        repository.assert_serves("3", &image);

        hub.set_password("rotated-secret");
        hub.revoke_tokens();
        std::fs::write(&file, "rotated-secret").unwrap();
        repository.assert_serves("4", &image);
        assert!(!registry.log().contains("rotated-secret"));
    }
}
