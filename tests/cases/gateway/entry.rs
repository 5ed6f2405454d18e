//! Connections of clients and to nodes: TLS by name, redirects, the PROXY protocol, and certificates on both sides.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::raw::Raw;
use roadstead_tests::{Gateway, Options, Registry, Run, scratch, wait_until};

use super::wire::{PLAIN, Recorder};
use super::{SOON, node};
use crate::replication::certificates::self_signed;

const OPEN: &str = "  health: {expect: 200, interval: 200ms, slowstart: 0}\n";

/// `NAME.pem` and `NAME.key`, signed by `ca.pem` in the same directory.
fn certificates(dir: &Path, names: &[&str]) {
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // The authority needs another name than its certificates, or they would count as self-signed.
    params
        .distinguished_name
        .push(DnType::CommonName, "authority");
    let key = KeyPair::generate().expect("a key");
    let ca = CertifiedIssuer::self_signed(params, key).expect("an authority");
    fs::write(dir.join("ca.pem"), ca.pem()).expect("written");
    for name in names {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(vec![(*name).to_owned()]).expect("parameters");
        let signed = params.signed_by(&key, &ca).expect("a certificate");
        fs::write(dir.join(format!("{name}.pem")), signed.pem()).expect("written");
        fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).expect("written");
    }
}

/// Whether a client that trusts this authority gets a response under this name.
fn is_served(gateway: &Gateway, dir: &Path, name: &str) -> bool {
    let port = gateway.addr().port();
    let out = Run::new("curl")
        .args([
            "--silent",
            "--disable",
            "--output",
            "/dev/null",
            "--write-out",
            "%{http_code}",
        ])
        .arg("--cacert")
        .arg(dir.join("ca.pem"))
        .args([
            "--resolve",
            &format!("{name}:{port}:127.0.0.1"),
            &format!("https://{name}:{port}/v2/"),
        ])
        .env("HOME", dir.display().to_string())
        .output();
    out.text() == "200"
}

#[test]
fn certificates_are_chosen_by_name_and_reloaded() {
    let (_registry, addr) = node();
    let dir = scratch();
    certificates(dir.path(), &["a.example", "b.example"]);
    let file = |name: &str| dir.path().join(name).display().to_string();
    let tls = format!(
        "{OPEN}  redirect: {{addr: '127.0.0.1:0'}}\n  tls:\n    certificate: {}\n    key: {}\n    more: [{{certificate: {}, key: {}}}]\n",
        file("a.example.pem"),
        file("a.example.key"),
        file("b.example.pem"),
        file("b.example.key")
    );
    let mut gateway = Gateway::start(&[addr], &tls, "");
    gateway.wait_until(addr, "up");
    for name in ["a.example", "b.example"] {
        assert!(is_served(&gateway, dir.path(), name), "{name}");
    }
    assert!(
        !is_served(&gateway, dir.path(), "c.example"),
        "no trusted authority signed it"
    );
    let elsewhere = scratch();
    certificates(elsewhere.path(), &["a.example", "b.example"]);
    assert!(!is_served(&gateway, elsewhere.path(), "b.example"));
    for name in ["b.example.pem", "b.example.key"] {
        fs::copy(elsewhere.path().join(name), dir.path().join(name)).expect("renewed");
    }
    gateway.process().signal(rustix::process::Signal::HUP);
    wait_until("the renewed certificate is served", SOON, || {
        is_served(&gateway, elsewhere.path(), "b.example")
    });
    assert!(
        is_served(&gateway, dir.path(), "a.example"),
        "the other certificate stays"
    );
    redirects(&gateway);
}

fn redirects(gateway: &Gateway) {
    let log = gateway.log();
    let (_, rest) = log
        .split_once("gateway.redirect.addr: serving ")
        .expect("announced");
    let plain = rest
        .split('"')
        .next()
        .and_then(|rest| rest.split_whitespace().next());
    let plain: SocketAddr = plain.expect("an address").parse().expect("an address");
    let request = "POST /v2/a/blobs/uploads/?x=y HTTP/1.1\r\nHost: registry.example:80\r\nConnection: close\r\n\r\n";
    let answer = Raw::at(plain).send(request.as_bytes()).answer();
    assert_eq!(answer.status, 308, "the method stays");
    let port = gateway.addr().port();
    let expected = format!("Location: https://registry.example:{port}/v2/a/blobs/uploads/?x=y");
    assert!(answer.head.contains(&expected), "{}", answer.head);
    assert_health_checks_over_plain_http(plain);
}

/// Load balancers treat a redirect as a failure; browsers follow it.
fn assert_health_checks_over_plain_http(plain: SocketAddr) {
    let status = |path: &str, accept: &str| {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: 10.0.0.7\r\nAccept: {accept}\r\nConnection: close\r\n\r\n"
        );
        Raw::at(plain).send(request.as_bytes()).answer().status
    };
    for path in ["/", "/livez", "/readyz"] {
        assert_eq!(status(path, "*/*"), 200, "{path}");
    }
    assert_eq!(status("/", "text/html,application/xhtml+xml"), 308);
}

/// A node named `nodes.internal`, which trusts clients with a certificate of the same authority.
fn asks_for_certificates(dir: &Path) -> (Registry, SocketAddr) {
    certificates(dir, &["nodes.internal", "gateway.internal"]);
    let file = |name: &str| dir.join(name).display().to_string();
    let addr = unused_address();
    let authorities = format!("[{}]", file("ca.pem"));
    let options = Options::default()
        .at(addr)
        .env("REGISTRY_HTTP_TLS_CERTIFICATE", &file("nodes.internal.pem"))
        .env("REGISTRY_HTTP_TLS_KEY", &file("nodes.internal.key"))
        .env("REGISTRY_HTTP_TLS_CLIENTCAS", &authorities);
    (Registry::roadstead(options), addr)
}

#[test]
fn the_gateway_and_its_nodes_authenticate_each_other() {
    let dir = scratch();
    let (_registry, addr) = asks_for_certificates(dir.path());
    let file = |name: &str| dir.path().join(name).display().to_string();
    let upstream = |name: &str, shown: &str| {
        format!(
            "{OPEN}  upstreamtls: {{ca: {}, name: {name}{shown}}}\n",
            file("ca.pem")
        )
    };
    let shown = format!(
        ", certificate: {}, key: {}",
        file("gateway.internal.pem"),
        file("gateway.internal.key")
    );
    let gateway = Gateway::start(&[addr], &upstream("nodes.internal", &shown), "");
    gateway.wait_until(addr, "up");
    let image = roadstead_tests::Image::new(5).layers(2).build();
    gateway.repository("secure").push("v1", &image);
    gateway.repository("secure").assert_serves("v1", &image);
    // The same over HTTP/2.
    let http2 = format!(
        "{}  upstreamhttp2: true\n",
        upstream("nodes.internal", &shown)
    );
    let gateway = Gateway::start(&[addr], &http2, "");
    gateway.wait_until(addr, "up");
    gateway.repository("secure").assert_serves("v1", &image);
    for refused in [
        upstream("other.internal", &shown),
        upstream("nodes.internal", ""),
    ] {
        let gateway = Gateway::start(&[addr], &refused, "");
        wait_until("the certificate is refused", SOON, || {
            gateway.log().contains("node is unhealthy")
        });
        assert_eq!(gateway.node_state(addr), "down", "{refused}");
    }
}

/// The gateway's client certificate expires, and is replaced while the gateway runs.
#[test]
fn the_gateway_reloads_its_client_certificate() {
    let dir = scratch();
    let (_registry, addr) = asks_for_certificates(dir.path());
    let file = |name: &str| dir.path().join(name).display().to_string();
    // The first certificate is self-signed, and no node trusts it.
    let shown = [dir.path().join("shown.pem"), dir.path().join("shown.key")];
    roadstead_tests::proxy::certificate(dir.path());
    let put = |chain: &str, key: &str| {
        for (from, to) in [(key, &shown[1]), (chain, &shown[0])] {
            fs::copy(dir.path().join(from), to).expect("a file");
        }
    };
    put("certificate.pem", "key.pem");
    let below = format!(
        "{OPEN}  upstreamtls: {{ca: {}, name: nodes.internal, certificate: {}, key: {}}}\n",
        file("ca.pem"),
        shown[0].display(),
        shown[1].display()
    );
    let gateway = Gateway::start(&[addr], &below, "");
    wait_until("the certificate is refused", SOON, || {
        gateway.log().contains("node is unhealthy")
    });
    put("gateway.internal.pem", "gateway.internal.key");
    gateway.wait_until(addr, "up");
}

#[test]
fn the_proxy_protocol_passes_the_client_address() {
    let recorder = Recorder::answering(PLAIN);
    let below = format!("{OPEN}  proxyprotocol: {{accept: true, send: v1}}\n");
    let gateway = Gateway::start(&[recorder.addr], &below, "");
    gateway.wait_until(recorder.addr, "up");
    let health_check = Raw::at(gateway.addr());
    drop(health_check);
    let request = "PROXY TCP4 203.0.113.7 127.0.0.1 4711 80\r\nGET /v2/x/tags/list HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    assert_eq!(
        Raw::at(gateway.addr())
            .send(request.as_bytes())
            .answer()
            .status,
        200
    );
    let received = recorder.received();
    assert!(
        received.starts_with("PROXY TCP4 203.0.113.7 127.0.0.1 4711 "),
        "{received}"
    );
    assert!(
        received
            .to_ascii_lowercase()
            .contains("x-forwarded-for: 203.0.113.7\r\n"),
        "{received}"
    );
    let without = "GET /v2/ HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    assert_eq!(
        Raw::at(gateway.addr()).send(without.as_bytes()).receive(),
        b""
    );
    wait_until("the request is logged", SOON, || {
        gateway.log().contains("malformed PROXY header")
    });
    let log = gateway.log();
    let warnings = log.matches("valid PROXY header").count();
    assert_eq!(warnings, 1, "none for the health check: {log}");
}

#[test]
fn the_authority_of_nodes_may_be_their_self_signed_certificate() {
    let dir = scratch();
    let [own, other] = ["own", "other"].map(|name| self_signed(dir.path(), name));
    let options = Options::default().env("REGISTRY_HTTP_TLS_CERTIFICATE", &own[0]);
    let registry = Registry::roadstead(options.env("REGISTRY_HTTP_TLS_KEY", &own[1]));
    let addr = registry.addr();
    for (ca, state) in [(&own[0], "up"), (&other[0], "down")] {
        let settings = format!("{OPEN}  upstreamtls: {{ca: {ca}}}\n");
        Gateway::start(&[addr], &settings, "").wait_until(addr, state);
    }
}
