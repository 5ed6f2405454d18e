//! Tokens that expire during a transfer.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::noise;
use roadstead_tests::raw::Raw;
use roadstead_tests::tokens::{claims, now};
use roadstead_tests::{Client, Gateway, Options, Registry, Signer, TokenServer, wait_until};
use serde_json::json;

use super::downloads::{begin, busy};
use super::path_of;

const SECRET: &str = "cluster: {secret: hunter2hunter2hunter2}\n";
const HTTP_SECRET: &str = "of-all-nodes-and-gateways";
const BELOW: &str =
    "  health: {interval: 200ms, slowstart: 0}\n  limits: {chunk: 1048576, memory: 33554432}\n";

/// The remaining lifetime of a token in seconds, in which a transfer begins.
const GOOD_FOR: u64 = 10;

/// The clock skew that a registry tolerates.
const LEEWAY: u64 = 60;

const DEADLINE: Duration = Duration::from_mins(2);

struct Fleet {
    signer: Signer,
    server: TokenServer,
}

impl Fleet {
    fn new() -> Self {
        let signer = Signer::es256("key");
        Self {
            server: TokenServer::start(signer.clone()),
            signer,
        }
    }

    fn node(&self) -> (Registry, SocketAddr) {
        self.node_with(SECRET, Options::default())
    }

    fn node_with(&self, yaml: &str, options: Options) -> (Registry, SocketAddr) {
        let addr = unused_address();
        let trusts = self
            .server
            .yaml(&format!("jwks: {}", self.server.jwks_url()));
        let options = options.at(addr).yaml(&format!("{trusts}{yaml}"));
        (Registry::roadstead(options), addr)
    }

    /// `Bearer …` for one repository.
    fn bearer(&self, good_for: u64) -> String {
        let mut claims = claims(now());
        claims["exp"] = json!(now() + good_for - LEEWAY);
        let access = json!({"type": "repository", "name": "big", "actions": ["pull", "push"]});
        claims["access"] = json!([access]);
        format!("Bearer {}", self.signer.token(&claims))
    }
}

fn status(addr: SocketAddr, bearer: &str, receipt: &str) -> u16 {
    let client = Client::new(&format!("http://{addr}"));
    let call = client.call("GET", "/v2/").header("authorization", bearer);
    call.header("x-roadstead-receipt", receipt).send().status
}

/// Waits until no node accepts the token for a new request.
fn runs_out(addr: SocketAddr, bearer: &str) {
    wait_until("the token has run out", DEADLINE, || {
        status(addr, bearer, "") == 401
    });
}

fn push(addr: SocketAddr, bearer: &str, bytes: &[u8], digest: &Digest) {
    let client = Client::new(&format!("http://{addr}"));
    let path = format!("/v2/big/blobs/uploads/?digest={digest}");
    let call = client.call("POST", &path).header("authorization", bearer);
    call.body(bytes).send().expect_status(201);
}

#[test]
fn a_download_continues_at_another_node_with_an_expired_token() {
    let fleet = Fleet::new();
    let bytes = noise(31, 96 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let mut twins = [fleet.node(), fleet.node()];
    let addrs = [twins[0].1, twins[1].1];
    for addr in addrs {
        push(addr, &fleet.bearer(LEEWAY + 300), &bytes, &digest);
    }
    let gateway = Gateway::start(&addrs, BELOW, SECRET);
    for addr in addrs {
        gateway.wait_until(addr, "up");
    }
    let bearer = fleet.bearer(GOOD_FOR);
    let shows = format!("Authorization: {bearer}\r\n");
    let (mut raw, head, mut received) = begin(&gateway, &digest, &shows);
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    let mut part = vec![0; 8 << 20];
    raw.stream()
        .read_exact(&mut part)
        .expect("the download begins");
    received.extend_from_slice(&part);
    let at = busy(&gateway, &addrs).expect("a node has the request");
    runs_out(addrs[1 - at], &bearer);
    twins[at].0.kill();
    received.extend(raw.receive());
    assert!(received == bytes, "{} bytes", received.len());
    // New requests with the expired token are refused, whatever headers they carry.
    let forged = format!("{}.{}.{}", now() - 100, now(), "0".repeat(64));
    for addr in [addrs[1 - at], gateway.addr()] {
        assert_eq!(status(addr, &bearer, &forged), 401);
        let good = fleet.bearer(LEEWAY + 300);
        assert_eq!(
            status(addr, &good, &forged),
            200,
            "the client's header is ignored"
        );
    }
    assert!(!gateway.log().contains(&bearer));
}

/// Outside a cluster, nodes share a configured `http.secret`.
#[test]
fn an_upload_continues_with_an_expired_token() {
    upload_with_an_expired_token(&format!("secret: {HTTP_SECRET}"));
}

#[test]
fn a_node_with_only_the_previous_http_secret_accepts_the_receipts_of_a_gateway() {
    upload_with_an_expired_token(&format!("secret: next, previoussecret: {HTTP_SECRET}"));
}

/// `secrets` are the gateway's settings below `http`.
fn upload_with_an_expired_token(secrets: &str) {
    let fleet = Fleet::new();
    let secret = Options::default().env("REGISTRY_HTTP_SECRET", HTTP_SECRET);
    let (_node, addr) = fleet.node_with("", secret);
    let yaml = format!("http: {{{secrets}}}\n");
    let gateway = Gateway::start(&[addr], BELOW, &yaml);
    gateway.wait_until(addr, "up");
    let bytes = noise(32, 8 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let bearer = fleet.bearer(GOOD_FOR);
    let post = gateway.client().call("POST", "/v2/big/blobs/uploads/");
    let opened = post.header("authorization", &bearer).send();
    let opened = opened.expect_status(202);
    let head = format!(
        "PATCH {} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\nAuthorization: {bearer}\r\nContent-Length: {}\r\n\r\n",
        path_of(opened.location()),
        gateway.addr(),
        bytes.len()
    );
    // More than a chunk, so that a node has checked the token.
    let (first, rest) = bytes.split_at(3 << 20);
    let mut raw = Raw::at(gateway.addr()).send(head.as_bytes());
    raw.stream().write_all(first).expect("taken");
    runs_out(addr, &bearer);
    let answer = raw.send(rest).answer();
    assert_eq!(answer.status, 202, "{}", answer.head);
    let location = answer
        .head
        .lines()
        .find(|line| line.to_ascii_lowercase().starts_with("location: "))
        .and_then(|line| line.split_once(' '))
        .map(|(_, location)| location.trim());
    let path = format!("{}&digest={digest}", path_of(location.expect("a location")));
    let close = gateway.client().call("PUT", &path);
    let fresh = fleet.bearer(LEEWAY + 300);
    close
        .header("authorization", &fresh)
        .send()
        .expect_status(201);
}
