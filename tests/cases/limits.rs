//! Overload and limits for clients: no client takes the registry from the others. All clients have the same address.

use std::io::Read as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::noise;
use roadstead_tests::raw::Raw;
use roadstead_tests::tokens::{claims, now};
use roadstead_tests::{
    Answer, Client, Gateway, Options, Registry, Signer, TokenServer, wait_until,
};
use serde_json::json;
use tokio::time::Instant;

const SOON: Duration = Duration::from_mins(1);

/// The time for which a request waits before it is refused.
const WAIT: Duration = Duration::from_secs(10);

/// More than the buffers of a connection hold.
const BLOB: usize = 16 << 20;

/// A registry with a large blob and a token server, maybe behind a gateway.
struct Site {
    signer: Signer,
    _tokens: TokenServer,
    registry: Registry,
    gateway: Option<Gateway>,
    blob: String,
}

impl Site {
    fn single(options: Options) -> Self {
        let signer = Signer::es256("key");
        let tokens = TokenServer::start(signer.clone());
        let trusts = tokens.yaml(&format!("jwks: {}", tokens.jwks_url()));
        let bytes = noise(1, BLOB);
        let digest = Digest::of(Algorithm::Sha256, &bytes);
        let site = Self {
            signer,
            _tokens: tokens,
            registry: Registry::roadstead(options.at(unused_address()).yaml(&trusts)),
            gateway: None,
            blob: format!("/v2/app/blobs/{digest}"),
        };
        let (target, bearer) = (
            format!("/v2/app/blobs/uploads/?digest={digest}"),
            site.bearer("owner"),
        );
        let push = site.registry.client().call("POST", &target);
        push.header("authorization", &bearer)
            .body(bytes)
            .send()
            .expect_status(201);
        site
    }

    /// `limits` are the gateway's own, `yaml` further sections of its file.
    fn with_gateway(limits: &str, yaml: &str) -> Self {
        let mut site = Self::single(Options::default());
        let below =
            format!("  health: {{interval: 200ms, slowstart: 0}}\n  limits: {{{limits}}}\n");
        let gateway = Gateway::start(&[site.registry.addr()], &below, yaml);
        gateway.wait_until(site.registry.addr(), "up");
        site.gateway = Some(gateway);
        site
    }

    fn addr(&self) -> SocketAddr {
        self.gateway
            .as_ref()
            .map_or_else(|| self.registry.addr(), Gateway::addr)
    }

    fn log(&self) -> String {
        self.gateway
            .as_ref()
            .map_or_else(|| self.registry.log(), Gateway::log)
    }

    /// A token that was never used before. Without a user it is anonymous.
    fn bearer(&self, user: &str) -> String {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let mut claims = claims(now());
        claims["sub"] = json!(user);
        claims["jti"] = json!(NEXT.fetch_add(1, Ordering::Relaxed).to_string());
        claims["access"] =
            json!([{"type": "repository", "name": "app", "actions": ["pull", "push"]}]);
        format!("Bearer {}", self.signer.token(&claims))
    }

    /// A request on a new connection.
    fn ask(&self, method: &str, target: &str, authorization: &str) -> Answer {
        let client = Client::without_keep_alive(&format!("http://{}", self.addr()));
        client
            .call(method, target)
            .header("authorization", authorization)
            .send()
    }

    /// A download that is not read.
    fn download(&self, user: &str) -> Raw {
        let (blob, bearer) = (&self.blob, self.bearer(user));
        let request = format!(
            "GET {blob} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAuthorization: {bearer}\r\n\r\n"
        );
        Raw::at(self.addr()).send(request.as_bytes())
    }

    /// The path of a new upload.
    fn session(&self, bearer: &str) -> String {
        let opened = self
            .ask("POST", "/v2/app/blobs/uploads/", bearer)
            .expect_status(202);
        let (_, path) = opened.location().split_once("/v2/").expect("a path");
        format!("/v2/{path}")
    }

    fn wait_for_line(&self, text: &str, client: &str) {
        let is_line = |line: &str| line.contains(text) && line.contains(client);
        wait_until(&format!("the log has `{text}` for {client}"), SOON, || {
            self.log().lines().any(is_line)
        });
    }
}

/// The head of the response in lower case, as far as it arrives.
fn head(raw: &mut Raw) -> String {
    raw.stream().set_read_timeout(Some(SOON)).expect("set");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        if raw.stream().read_exact(&mut byte).is_err() {
            break;
        }
        head.push(byte[0]);
    }
    String::from_utf8_lossy(&head).to_lowercase()
}

fn is_served(head: &str) -> bool {
    head.starts_with("http/1.1 200 ")
}

/// The site has eight places. The greedy client shows a new anonymous token with each request.
fn shares_eight_places(site: &Site) {
    let begun = Instant::now();
    let mut greedy: Vec<Raw> = (0..12).map(|_| site.download("")).collect();
    let heads: Vec<String> = greedy.iter_mut().map(head).collect();
    let refused: Vec<&String> = heads.iter().filter(|head| !is_served(head)).collect();
    assert_eq!(refused.len(), 6, "{heads:?}");
    assert!(begun.elapsed() >= WAIT, "they waited first");
    for head in refused {
        assert!(
            head.starts_with("http/1.1 503 ") && head.contains("retry-after: 5\r"),
            "{head}"
        );
        assert!(head.contains("roadstead-refused: overload\r"), "{head}");
    }
    site.wait_for_line("overload: refused requests", "address 127.");
    let served = site
        .ask("GET", &site.blob, &site.bearer("ada"))
        .expect_status(200);
    assert_eq!(
        (served.body.len(), served.header("roadstead-client")),
        (BLOB, None)
    );

    // More than the free places: stalled downloads of the greedy client make room.
    let mut ada: Vec<Raw> = (0..3).map(|_| site.download("ada")).collect();
    assert!(ada.iter_mut().all(|download| is_served(&head(download))));
    site.wait_for_line("ended stalled transfers", "address 127.");
    assert!(
        ada.into_iter()
            .all(|download| download.receive().len() == BLOB)
    );
    let stalled = greedy
        .into_iter()
        .zip(&heads)
        .filter(|(_, head)| is_served(head));
    let ended = stalled
        .map(|(download, _)| download.receive().len())
        .filter(|length| *length < BLOB);
    assert!((1..6).contains(&ended.count()));
}

#[test]
fn stalled_downloads_leave_room_for_others_at_a_registry() {
    shares_eight_places(&Site::single(
        Options::default().yaml("limits: {requests: 8}\n"),
    ));
}

#[test]
fn stalled_downloads_leave_room_for_others_at_a_gateway() {
    let site = Site::with_gateway("pernode: 8", "");
    shares_eight_places(&site);
    let gateway = site.gateway.expect("a gateway");
    let refused = gateway.metric("roadstead_admission_refused_requests_total{reason=\"overload\"}");
    assert!(refused > 5.5 && gateway.metric("roadstead_admission_ended_transfers_total") > 0.5);
}

#[test]
fn a_client_with_stalled_transfers_does_not_take_all_connections() {
    // 18 connections, by the limit of open files.
    for site in [
        Site::single(Options::default().open_files(100)),
        Site::with_gateway("connections: 18", ""),
    ] {
        let bearer = site.bearer("greedy");
        let sessions: Vec<String> = (0..30).map(|_| site.session(&bearer)).collect();
        let upload = |session: &String| {
            let request = format!(
                "PATCH {session} HTTP/1.1\r\nHost: x\r\nAuthorization: {bearer}\r\nContent-Length: 9\r\n\r\nx"
            );
            Raw::at(site.addr()).send(request.as_bytes())
        };
        let mut greedy: Vec<Raw> = sessions.iter().map(upload).collect();
        for _ in 0..10 {
            greedy.extend((0..5).map(|_| site.download("greedy")));
            let mut ada = site.download("ada");
            ada.stream().set_read_timeout(Some(2 * WAIT)).expect("set");
            assert_eq!(ada.answer().body.len(), BLOB);
        }
        site.ask("GET", "/readyz", "").expect_status(200);
        let is_refused = |raw: &mut Raw| head(raw).contains("roadstead-refused: overload");
        assert!(greedy.iter_mut().skip(sessions.len()).any(is_refused));
    }
}

const RATE: &str = "limits: {clients: {rate: 1/h, burst: 3, exempt: {users: [ci]}}}\n";

#[test]
fn the_rate_limit_counts_verified_clients() {
    for site in [
        Site::single(Options::default().yaml(RATE)),
        Site::with_gateway("", RATE),
    ] {
        let ping = |authorization: &str| site.ask("GET", "/v2/", authorization);
        let (ada, forger) = (site.bearer("ada"), Signer::es256("key"));
        for _ in 0..5 {
            let mut claims = claims(now());
            claims["sub"] = json!("ada");
            ping(&format!("Bearer {}", forger.token(&claims))).expect_status(401);
            ping(&site.bearer("ci")).expect_status(200);
        }
        let session = site.session(&ada);
        let statuses = |user: &str| [(); 4].map(|()| ping(&site.bearer(user)).status);
        assert_eq!(statuses(""), [200, 200, 200, 429]);
        assert_eq!(statuses("ada"), [200, 200, 429, 429]);
        let refused = ping(&ada).expect_status(429);
        assert_eq!(refused.codes(), ["TOOMANYREQUESTS"]);
        assert_eq!(refused.expect_header("roadstead-refused"), "limit");
        let seconds: u32 = refused
            .expect_header("retry-after")
            .parse()
            .expect("seconds");
        assert!((3000..=3600).contains(&seconds), "{seconds}");
        site.ask("GET", &site.blob, &ada).expect_status(503);
        site.ask("PATCH", &session, &ada).expect_status(202);
        site.ask("GET", "/readyz", &ada).expect_status(200);
        ping(&site.bearer("bob")).expect_status(200);
        site.wait_for_line("above limits.clients.rate", "user ada");
    }
}

#[test]
fn a_dry_run_only_logs() {
    let limits = "limits: {clients: {rate: 1/h, transfers: 1, dryrun: true}}\n";
    let site = Site::single(Options::default().yaml(limits));
    let mut downloads: Vec<Raw> = (0..4).map(|_| site.download("ada")).collect();
    assert!(
        downloads
            .iter_mut()
            .all(|download| is_served(&head(download)))
    );
    for line in [
        "limits.clients.rate; dry run",
        "limits.clients.transfers; dry run",
    ] {
        site.wait_for_line(line, "user ada");
        assert_eq!(site.log().matches(line).count(), 1);
    }
}
