//! Outgoing requests use the proxy from the environment.

use std::process::Command;
use std::time::Duration;

use roadstead_mock_http::{MockServer, Request, Response};
use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::process::Process;
use roadstead_tests::{Options, Registry, registry, scratch, wait_until};

const SOON: Duration = Duration::from_mins(1);

/// A proxy that forwards nothing, and records the requests that have its login.
struct Proxy {
    /// The proxy URL contains a login.
    url: String,
    server: MockServer,
}

impl Proxy {
    fn start() -> Self {
        let server = MockServer::start(|request| match request.method.as_str() {
            _ if !has_login(request) => Response::none(),
            "CONNECT" => Response::new(502),
            _ => Response::new(200),
        });
        let url = format!("http://me:hunter2@{}", server.addr());
        Self { url, server }
    }

    /// Waits for a request whose first line contains this text.
    #[track_caller]
    fn receives(&self, line: &str) {
        wait_until(&format!("the proxy receives {line}"), SOON, || {
            let requests = self.server.requests();
            requests
                .iter()
                .any(|request| has_login(request) && request.line().contains(line))
        });
    }

    fn variables(&self) -> [(&str, &str); 2] {
        // One variable is in curl's lower-case spelling.
        [("http_proxy", &self.url), ("HTTPS_PROXY", &self.url)]
    }
}

fn has_login(request: &Request) -> bool {
    request.header("proxy-authorization") == Some("Basic bWU6aHVudGVyMg==")
}

#[test]
fn notifications_health_checks_and_trace_exports_use_the_proxy() {
    const YAML: &str = "notifications: {endpoints: [{name: a, url: 'http://told.test/in'}, {name: b, url: 'https://told.test/in'}]}
health: {http: [{uri: 'https://checked.test/', interval: 1s}]}";
    let proxy = Proxy::start();
    let [http, https] = proxy.variables();
    let options = Options::default()
        .yaml(YAML)
        .env(http.0, http.1)
        .env(https.0, https.1)
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", "http://traced.test:4318");
    let mut registry = Registry::roadstead(options);
    let digest = Digest::of(Algorithm::Sha256, b"x");
    let pushed = registry.repository("told").push_blob(b"x", &digest);
    pushed.expect_status(201);
    proxy.receives("POST http://told.test/in HTTP/1.1");
    proxy.receives("CONNECT told.test:443 HTTP/1.1");
    proxy.receives("CONNECT checked.test:443 HTTP/1.1");
    registry.stop();
    proxy.receives("CONNECT traced.test:4318 HTTP/1.1");
    let log = registry.log();
    let names_proxy =
        |line: &str| line.contains("HTTPS_PROXY: ") && line.contains("through http://127.0.0.1:");
    assert!(log.lines().any(names_proxy), "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn pulls_from_a_mirrored_registry_use_the_proxy() {
    let proxy = Proxy::start();
    let [http, https] = proxy.variables();
    let options = Options::default()
        .yaml("proxy: {remoteurl: 'https://mirrored.test'}")
        .env(http.0, http.1)
        .env(https.0, https.1);
    let registry = Registry::roadstead(options);
    let pulled = registry.repository("a").manifest("latest");
    pulled.expect_status(503);
    proxy.receives("CONNECT mirrored.test:443 HTTP/1.1");
}

#[test]
fn requests_to_buckets_and_certificate_authorities_use_the_proxy() {
    const STORAGE: &str = "storage: {s3: {bucket: b, region: r, accesskey: a, secretkey: s, regionendpoint: 'SCHEME://store.test'}}";
    const ORDERED: &str = "storage: inmemory
http: {tls: {letsencrypt: {hosts: [registry.test], cachefile: acme, directoryurl: 'https://acme.test/directory'}}}";
    for (yaml, asked) in [
        (STORAGE.replace("SCHEME", "http"), " http://store.test/b"),
        (STORAGE.replace("SCHEME", "https"), "CONNECT store.test:443"),
        (ORDERED.to_owned(), "CONNECT acme.test:443"),
    ] {
        let (proxy, home) = (Proxy::start(), scratch());
        let file = home.path().join("config.yml");
        std::fs::write(&file, format!("version: 0.1\n{yaml}\n")).expect("a configuration");
        let mut command = Command::new(registry::program());
        command.arg("serve").arg(&file).current_dir(home.path());
        command.env_clear().envs(proxy.variables());
        command.env("REGISTRY_HTTP_ADDR", "127.0.0.1:0");
        let mut process = Process::start(command, &home.path().join("log"));
        proxy.receives(asked);
        process.kill();
        assert!(!process.log().contains("hunter2"), "{}", process.log());
    }
}
