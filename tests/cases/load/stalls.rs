//! Clients that stall: processes keep their memory budget, others are served, and the stalled transfers can go on.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::client::path_of;
use roadstead_tests::image::noise;
use roadstead_tests::tools::curl;
use roadstead_tests::{
    Client, Gateway, Image, Options, Registry, Run, Seaweed, scratch, wait_for_work,
};

use super::answers::asked_slowly;
use super::crowds::{answer, room_for};
use super::{answered, peak, request, resident};
use crate::failures::soak;

/// The least budget, so that few transfers exhaust it.
const BUDGET: u64 = 16 << 20;
const NODE: &str = "limits: {memory: 16777216}\n";
const GATEWAY: &str = "  limits: {chunk: 4194304, memory: 16777216}\n";

/// The fixed cost of a connection with a request, as documented.
const EACH: u64 = 128 << 10;

/// Memory that the allocator keeps, and pages of the program that are used for the first time.
const BESIDES: u64 = 48 << 20;

const SOON: Duration = Duration::from_mins(1);
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// The memory of a process before its clients stall.
struct Baseline(u32, u64);

impl Baseline {
    fn of(pid: u32) -> Self {
        Self(pid, resident(pid))
    }

    #[track_caller]
    fn assert_within(&self, budget: u64, transfers: usize) {
        let took = peak(self.0).saturating_sub(self.1);
        let most = budget + BESIDES + transfers as u64 * EACH;
        let (took, most) = (took >> 20, most >> 20);
        assert!(took < most, "took {took} MiB, more than {most}");
    }
}

fn digest(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

/// Sends a request without the end of its body. A refusal may close the connection meanwhile.
fn stall(addr: SocketAddr, head: &str, body: &[u8]) -> TcpStream {
    let mut stream = request(addr, head);
    stream.set_write_timeout(Some(SOON)).expect("set");
    stream.set_read_timeout(Some(SOON)).expect("set");
    let _sent_or_refused = stream.write_all(body);
    stream
}

/// Sends the rest of a stalled request.
#[track_caller]
fn assert_created(mut stream: TcpStream, rest: &[u8]) {
    stream.write_all(rest).expect("the request is still open");
    assert_eq!(answered(stream).0, "HTTP/1.1 201 Created");
}

fn put_head(target: &str, length: usize) -> String {
    format!(
        "PUT {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: {INDEX}\r\nContent-Length: {length}\r\n\r\n"
    )
}

/// Uploads of these bytes that stall after `sent` of them.
fn stall_uploads(
    client: &Client,
    addr: SocketAddr,
    count: usize,
    bytes: &[u8],
    sent: usize,
) -> Vec<TcpStream> {
    let (repository, digest) = (client.repository("stalled"), digest(bytes));
    let upload = |_| {
        let session = repository.open_upload();
        let target = format!("{}&digest={digest}", path_of(&session));
        stall(addr, &put_head(&target, bytes.len()), &bytes[..sent])
    };
    (0..count).map(upload).collect()
}

/// Downloads whose responses have begun, and are not read.
fn stall_downloads(addr: SocketAddr, path: &str, count: usize) -> Vec<TcpStream> {
    let get = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
    let download = |_| {
        let (stream, mut status) = (stall(addr, &get, b""), [0; 12]);
        stream.peek(&mut status).expect("a response");
        assert_eq!(&status, b"HTTP/1.1 200");
        stream
    };
    (0..count).map(download).collect()
}

fn large_index(length: usize) -> Vec<u8> {
    let padding = "x".repeat(length);
    format!(r#"{{"schemaVersion":2,"manifests":[],"annotations":{{"a":"{padding}"}}}}"#).into()
}

/// Pushes and pulls an image with a small manifest, and a large manifest.
#[track_caller]
fn assert_serves_others(client: &Client) {
    let image = Image::new(1).layers(1).layer_size(3 << 20).build();
    let repository = client.repository("other");
    repository.push("small", &image);
    repository.assert_serves("small", &image);
    let index = large_index(2_000_000);
    let put = client.call("PUT", "/v2/other/manifests/large");
    let put = put.header("content-type", INDEX).body(index.clone());
    put.send().expect_status(201);
    assert!(repository.manifest("large").expect_status(200).body == index);
}

/// 600 downloads, or with `ROADSTEAD_SOAK` 3,800, and 200 over HTTP/2, at default settings.
#[test]
fn stalled_downloads_take_little_of_a_gateways_memory_and_can_go_on() {
    let count = room_for(if soak() > 1 { 3800 } else { 600 });
    let bytes = noise(1, 12 << 20);
    let path = format!("/v2/stalled/blobs/{}", digest(&bytes));
    let nodes = [(); 3].map(|()| Registry::roadstead(Options::default()));
    for node in &nodes {
        let pushed = node
            .repository("stalled")
            .push_blob(&bytes, &digest(&bytes));
        pushed.expect_status(201);
    }
    let gateway = Gateway::open(&nodes.each_ref().map(Registry::addr), "");
    for node in &nodes {
        gateway.wait_until(node.addr(), "up");
    }
    let baseline = Baseline::of(gateway.pid());
    let mut stalled = stall_downloads(gateway.addr(), &path, count);
    asked_slowly(gateway.addr(), &path, 2, |statuses| {
        assert!(statuses.iter().all(|status| *status == 200));
        assert!(gateway.client().get(&path).expect_status(200).body == bytes);
    });
    let limit = gateway.metric("roadstead_buffer_limit_bytes");
    let used = gateway.metric("roadstead_buffer_bytes");
    baseline.assert_within(2 * BUDGET, count + 200);
    assert!(0.0 < used && used < limit / 2.0, "{used} of {limit}");
    for stream in stalled.iter_mut().step_by(count / 3) {
        assert!(answer(stream, bytes.len()) == bytes);
    }
}

#[test]
fn stalled_manifests_without_a_login_hold_no_memory_and_no_push() {
    let home = scratch();
    let file = home.path().join("htpasswd");
    let users = Run::new(roadstead_tests::registry::program());
    let users = users.args(["htpasswd", "-Bbn", "alice", "secret"]).ok();
    std::fs::write(&file, users.text()).expect("a file of users");
    let auth = format!(
        "auth: {{htpasswd: {{realm: x, path: {}}}}}\n",
        file.display()
    );
    let node = Registry::roadstead(Options::default().yaml(&auth));
    let gateway = Gateway::start(&[node.addr()], GATEWAY, "");
    gateway.wait_until(node.addr(), "up");
    let index = large_index(300_000);
    let chunked = "PUT /v2/a/manifests/t HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";
    let head = put_head("/v2/a/manifests/t", 4_000_000);
    let mut stalled = Vec::new();
    for _ in 0..70 {
        stalled.push(stall(gateway.addr(), chunked, b""));
        stalled.push(stall(gateway.addr(), &head, b"{"));
    }
    for _ in 0..70 {
        let (mut stream, mut status) = (stall(gateway.addr(), &head, &index), [0; 12]);
        stream.read_exact(&mut status).expect("a refusal");
        assert_eq!(&status, b"HTTP/1.1 401");
        stalled.push(stream);
    }
    assert!(gateway.metric("roadstead_gateway_held_bytes") < 0.5);
    let put = gateway.client().call("PUT", "/v2/a/manifests/t");
    let put = put.header("authorization", "Basic YWxpY2U6c2VjcmV0");
    let put = put.header("content-type", INDEX).body(index);
    put.send().expect_status(201);
    drop(stalled);
}

#[test]
fn stalled_pushes_give_their_memory_back_and_can_go_on() {
    const EACH_KIND: usize = 60;
    let node = Registry::roadstead(Options::default().yaml(NODE));
    let gateway = Gateway::open(&[node.addr()], GATEWAY);
    gateway.wait_until(node.addr(), "up");
    let (client, addr) = (gateway.client(), gateway.addr());
    let baselines = [node.pid(), gateway.pid()].map(Baseline::of);
    let (index, blob) = (large_index(1_000_000), noise(2, 5 << 20));
    let (most, rest) = index.split_at(index.len() - 10);
    let head = put_head("/v2/stalled/manifests/t", index.len());
    let manifests: Vec<_> = (0..EACH_KIND).map(|_| stall(addr, &head, most)).collect();
    let uploads = stall_uploads(&client, addr, EACH_KIND, &blob, 1_500_000);
    assert_serves_others(&client);
    wait_for_work("half of the memory is free again", SOON, || {
        gateway.metric("roadstead_gateway_held_bytes") <= f64::from(8 << 20)
    });
    for baseline in &baselines {
        baseline.assert_within(BUDGET, 2 * EACH_KIND);
    }
    for (manifest, upload) in manifests.into_iter().zip(uploads).step_by(10) {
        assert_created(manifest, rest);
        assert_created(upload, &blob[1_500_000..]);
    }
    let repository = client.repository("stalled");
    assert!(repository.manifest("t").expect_status(200).body == index);
    assert!(repository.blob(&digest(&blob)).expect_status(200).body == blob);
}

#[test]
fn incomplete_heads_take_bounded_memory_and_hold_no_push() {
    const HEADS: usize = 600;
    assert_eq!(room_for(HEADS), HEADS);
    let node = Registry::roadstead(Options::default().yaml(NODE));
    let baseline = Baseline::of(node.pid());
    let head = format!("GET /v2/ HTTP/1.1\r\nHost: x\r\nX: {}", "x".repeat(250_000));
    let _stalled: Vec<_> = (0..HEADS).map(|_| request(node.addr(), &head)).collect();
    assert_serves_others(&node.client());
    // Over HTTP/2, bytes in the window share the memory that the heads have taken.
    let (home, blob) = (scratch(), noise(3, 3 << 20));
    let file = home.path().join("blob");
    std::fs::write(&file, &blob).expect("written");
    let url = format!(
        "{}/v2/other/blobs/uploads/?digest={}",
        node.url(),
        digest(&blob)
    );
    let data = format!("@{}", file.display());
    let pushed = curl(&["--http2-prior-knowledge", "--data-binary", &data, &url]);
    let status = &pushed.status_lines;
    assert!(
        status.iter().any(|it| it.starts_with("HTTP/2 201")),
        "{status:?}"
    );
    baseline.assert_within(BUDGET, HEADS / 2);
}

#[test]
fn stalled_transfers_of_a_bucket_take_bounded_memory_and_can_go_on() {
    const SENT: usize = 9_000_000;
    let (uploads, downloads) = if soak() > 1 { (500, 1000) } else { (20, 100) };
    assert_eq!(room_for(uploads + downloads), uploads + downloads);
    let seaweed = Seaweed::dedicated();
    let options = Options::default().storage(seaweed.storage("stalls"));
    let node = Registry::roadstead(options.yaml("limits: {memory: 33554432}\n"));
    let (client, addr) = (node.client(), node.addr());
    assert_serves_others(&client);
    let baseline = Baseline::of(node.pid());
    // The first ends within its first part, the second in another one.
    let blobs = [noise(4, SENT + 1000), noise(5, 12 << 20)];
    let mut stalled = thread::scope(|scope| {
        let client = &client;
        let start =
            |blob| scope.spawn(move || stall_uploads(client, addr, uploads / 2, blob, SENT));
        let started = [blobs[0].as_slice(), &blobs[1]].map(start);
        started.map(|it| it.join().expect("the uploads are sent"))
    });
    let staged = || seaweed.keys("stalls/roadstead/uploads/").len();
    wait_for_work("stalled bytes are staged", SOON, || staged() >= uploads - 2);
    baseline.assert_within(2 * BUDGET, uploads);
    assert_serves_others(&client);
    for (blob, streams) in blobs.iter().zip(&mut stalled) {
        assert_created(streams.remove(0), &blob[SENT..]);
        let stored = client.repository("stalled").blob(&digest(blob));
        assert!(stored.expect_status(200).body == *blob);
    }
    let path = format!("/v2/stalled/blobs/{}", digest(&blobs[1]));
    let mut unread = stall_downloads(addr, &path, downloads);
    assert!(answer(&mut unread[downloads - 1], blobs[1].len()) == blobs[1]);
    // One spilled part was joined at a time, in twice its size.
    baseline.assert_within(2 * BUDGET + (20 << 20), uploads + downloads);
    drop(stalled);
    wait_for_work("staged bytes are removed", SOON, || staged() == 0);
}
