//! Browsers, and untidy paths written by people and scripts: at a registry, and through a gateway.

use std::net::SocketAddr;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Client, Gateway, Options, Registry, scratch};
use tempfile::TempDir;

/// A registry that requires a login and allows one other origin, and a gateway in front of it.
struct Guarded {
    registry: Registry,
    gateway: Gateway,
    _home: TempDir,
}

impl Guarded {
    fn start() -> Self {
        let home = scratch();
        let file = home.path().join("htpasswd");
        let hash = bcrypt::hash("secret", 4).expect("a hash");
        std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
        let yaml = format!(
            "auth: {{htpasswd: {{realm: r, path: '{}'}}}}",
            file.display()
        );
        let node = unused_address();
        let options = Options::default()
            // The file ends within `http`.
            .yaml("  headers: {Access-Control-Allow-Origin: ['https://ui.example.test']}")
            .yaml(&yaml)
            .at(node);
        let registry = Registry::roadstead(options);
        let gateway = Gateway::start(&[node], "  health: {interval: 200ms, slowstart: 0}\n", "");
        gateway.wait_until(node, "up");
        Self {
            registry,
            gateway,
            _home: home,
        }
    }

    /// A client of the registry, and one of the gateway.
    fn clients(&self) -> [(Client, SocketAddr); 2] {
        [
            (self.registry.client(), self.registry.addr()),
            (self.gateway.client(), self.gateway.addr()),
        ]
    }
}

#[test]
fn a_cors_preflight_needs_no_login_and_grants_no_access() {
    let guarded = Guarded::start();
    for (client, _) in guarded.clients() {
        for path in [
            "/v2/",
            "/v2/_catalog",
            "/v2/a/tags/list",
            "/v2/a/manifests/v1",
        ] {
            let asked = client.call("OPTIONS", path);
            let asked = asked.header("origin", "https://ui.example.test");
            let asked = asked.header("access-control-request-method", "GET");
            let asked = asked.header("access-control-request-headers", "authorization");
            let answer = asked.send().expect_status(200);
            let origin = answer.expect_header("access-control-allow-origin");
            assert_eq!(origin, "https://ui.example.test");
            assert!(answer.body.is_empty(), "{}", answer.text());
            client.call("OPTIONS", path).send().expect_status(401);
            let get = client.call("GET", path);
            let get = get.header("origin", "https://ui.example.test");
            let get = get.header("access-control-request-method", "GET");
            get.send().expect_status(401);
        }
    }
}

#[test]
fn an_untidy_path_is_redirected_to_the_protected_tidy_path() {
    let guarded = Guarded::start();
    for (client, addr) in guarded.clients() {
        for (untidy, tidy) in [
            ("//v2/_catalog", "/v2/_catalog"),
            ("//v2/_catalog?n=5", "/v2/_catalog?n=5"),
            ("/v2//app/tags/list", "/v2/app/tags/list"),
            ("/v2/./", "/v2/"),
            ("/v2/x/../_catalog", "/v2/_catalog"),
            ("/%2fv2/_catalog", "/v2/_catalog"),
            ("/v2/%2e%2e/v2/_catalog", "/v2/_catalog"),
            ("/livez/../v2/_catalog", "/v2/_catalog"),
            ("//evil.example.test/%2e%2e", "/"),
        ] {
            // Not with a client that tidies paths itself.
            let answer = roadstead_tests::raw::Raw::at(addr);
            let get = format!("GET {untidy} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
            let answer = answer.send(get.as_bytes()).answer();
            assert_eq!(answer.status, 301, "{untidy}");
            let moved = format!("\r\nlocation: {tidy}\r\n");
            assert!(
                answer.head.to_lowercase().contains(&moved),
                "{untidy}: {}",
                answer.head
            );
            if tidy != "/" {
                client.get(tidy).expect_status(401);
            }
        }
    }
}

#[test]
fn an_oversized_credential_gets_an_explanation() {
    let guarded = Guarded::start();
    for (client, _) in guarded.clients() {
        let token = format!("Bearer {}", "x".repeat(20_000));
        let answer = client.call("GET", "/v2/").header("authorization", &token);
        let answer = answer.send().expect_status(431);
        assert!(answer.text().contains("16384"), "{}", answer.text());
    }
    assert!(guarded.registry.log().contains("16384 are allowed"));
}
