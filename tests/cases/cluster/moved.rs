//! Tags that are moved at one node while another node is stopped in the middle of moving them.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_tests::{Client, Content, Image, Run, wait_until};
use rustix::process::Signal;
use tokio::time::Instant;

use super::balanced::shipped_haproxy;
use super::nodes::{Cluster, DEADLINE};

const REPOSITORY: &str = "moved";
const TAG: &str = "latest";

/// Attempts to stop a node after its last lease check and before it moves the tag.
const TRIES: u64 = 200;

/// The client's timeout, shorter than a node's lease.
const TIMEOUT: Duration = Duration::from_secs(2);

fn tag(root: &Path) -> PathBuf {
    let tags = format!("docker/registry/v2/repositories/{REPOSITORY}/_manifests/tags");
    root.join(tags).join(TAG)
}

fn points_to(root: &Path) -> String {
    std::fs::read_to_string(tag(root).join("current/link")).expect("the tag exists")
}

/// Whether all threads of the process are stopped.
fn is_stopped(pid: u32) -> bool {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process runs");
    let mut tasks =
        tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("stat")).ok());
    tasks.all(|stat| {
        let state = stat.rsplit_once(')').map(|(_, state)| state.trim_start());
        state.is_some_and(|state| state.starts_with('T'))
    })
}

/// Stops node 0 while it moves the tag to this image. Returns whether that was in time; otherwise the node continues.
fn stopped_in_push(cluster: &mut Cluster, image: &Content) -> bool {
    let (root, digest) = (cluster.root(), image.root().digest.clone());
    // This file is written directly before the tag.
    let index = format!("index/sha256/{}/link", digest.hex());
    let index = tag(&root).join(index);
    let sent = Instant::now();
    // Without a pause, because the window is below a millisecond.
    while !index.is_file() {
        assert!(sent.elapsed() < DEADLINE, "the push continues");
    }
    cluster.signal(0, Signal::STOP);
    let pid = cluster.node(0).pid();
    wait_until("all threads of the node are stopped", DEADLINE, || {
        is_stopped(pid)
    });
    let is_in_time = points_to(&root) != digest.to_string();
    if !is_in_time {
        cluster.signal(0, Signal::CONT);
    }
    is_in_time
}

/// The client of the stopped node gives up: it pushes its image at another node, and moves the tag there.
fn moved_on_while_stopped(cluster: &mut Cluster, first: u64, for_longer_than_its_lease: bool) {
    let repository = |cluster: &Cluster, n: usize| cluster.node(n).repository(REPOSITORY);
    let next = Image::new(first).build();
    repository(cluster, 1).push(TAG, &next);
    for seed in first + 1..first + TRIES {
        let image = Image::new(seed).build();
        repository(cluster, 1).push("other", &image);
        let node = repository(cluster, 0);
        let manifest = image.root().clone();
        let push = std::thread::spawn(move || {
            let path = node.path(&format!("manifests/{TAG}"));
            let call = node.client().call("PUT", &path);
            let call = call.header("content-type", &manifest.media_type);
            call.body(manifest.bytes).answer()
        });
        let is_stopped = stopped_in_push(cluster, &image);
        if is_stopped {
            repository(cluster, 1).push(TAG, &image);
            repository(cluster, 1).push(TAG, &next);
            if for_longer_than_its_lease {
                wait_until("the node's lease has expired", DEADLINE, || {
                    cluster.nodes().len() == 1
                });
            }
            cluster.signal(0, Signal::CONT);
        }
        let _answered_or_not = push.join().expect("the client ends");
        if is_stopped {
            assert_eq!(
                points_to(&cluster.root()),
                next.root().digest.to_string(),
                "the tag moved back"
            );
            wait_until("the node is back", DEADLINE, || cluster.nodes().len() == 2);
            return;
        }
        repository(cluster, 1).push(TAG, &next);
    }
    panic!("no push was stopped in the middle");
}

#[test]
fn a_moved_tag_stays_when_a_stopped_node_resumes() {
    let mut cluster = Cluster::start(2);
    for (round, for_longer_than_its_lease) in [(1, false), (2, false), (3, true)] {
        moved_on_while_stopped(&mut cluster, round * TRIES, for_longer_than_its_lease);
    }
}

/// The kernel has accepted the request; the client gave up, and used another node.
#[test]
fn an_abandoned_push_moves_no_tag_when_its_node_resumes() {
    let mut cluster = Cluster::start(2);
    let (late, next) = (Image::new(1).build(), Image::new(2).build());
    let other = cluster.node(1).repository(REPOSITORY);
    other.push(TAG, &next);
    other.push("other", &late);
    cluster.signal(0, Signal::STOP);
    let pid = cluster.node(0).pid();
    wait_until("all threads of the node are stopped", DEADLINE, || {
        is_stopped(pid)
    });
    let paused = Client::with_timeout(&cluster.node(0).url(), TIMEOUT);
    let path = other.path(&format!("manifests/{TAG}"));
    let put = paused.call("PUT", &path);
    let put = put.header("content-type", &late.root().media_type);
    let answer = put.body(late.root().bytes.as_slice()).answer();
    assert!(answer.is_err(), "a stopped node sends no response");
    other.push(TAG, &late);
    other.push(TAG, &next);
    cluster.signal(0, Signal::CONT);
    wait_until("the request is refused", DEADLINE, || {
        cluster
            .node(0)
            .has_logged("refused a request whose client closed its connection")
    });
    assert_eq!(points_to(&cluster.root()), next.root().digest.to_string());
}

/// The pause is too short for the node to refuse the request by itself, so haproxy has to close its connection.
#[test]
fn a_push_that_is_abandoned_behind_the_shipped_haproxy_moves_no_tag() {
    let mut cluster = Cluster::start(2);
    let late = Image::new(1).build();
    let next = Image::new(2).build();
    let other = cluster.node(1).repository(REPOSITORY);
    other.push(TAG, &late);
    other.push("next", &next);
    let proxy = shipped_haproxy(&[cluster.node(0).addr(); 2]);

    cluster.signal(0, Signal::STOP);
    let pid = cluster.node(0).pid();
    wait_until("all threads of the node are stopped", DEADLINE, || {
        is_stopped(pid)
    });

    let url = proxy.url() + &other.path(&format!("manifests/{TAG}"));
    let content_type = format!("Content-Type: {}", late.root().media_type);
    let manifest = std::str::from_utf8(&late.root().bytes).unwrap();
    let abandoned = Run::new("curl")
        .args(["--disable", "--silent", "--http1.1", "--max-time", "1.5"])
        .args(["--request", "PUT", "--header", &content_type])
        .args(["--data-binary", manifest, &url, "--cacert"])
        .arg(proxy.certificate())
        .output();
    assert_eq!(abandoned.status.code(), Some(28), "curl times out");
    other.push(TAG, &next);
    cluster.signal(0, Signal::CONT);

    // This takes longer than the request that has waited.
    let resumed = cluster.node(0).repository(REPOSITORY);
    wait_until("the node takes pushes again", DEADLINE, || {
        let client = cluster.node(0).client();
        client.post(&resumed.path("blobs/uploads/")).status == 202
    });
    resumed.push("later", &Image::new(3).build());
    assert_eq!(points_to(&cluster.root()), next.root().digest.to_string());
}

/// A proxy may keep its connection to the node open after its client has left.
#[test]
fn requests_that_waited_through_a_pause_change_nothing_although_their_connections_are_open() {
    let mut cluster = Cluster::start(2);
    let late = Image::new(1).build();
    let next = Image::new(2).build();
    let other = cluster.node(1).repository(REPOSITORY);
    other.push(TAG, &late);

    cluster.signal(0, Signal::STOP);
    let pid = cluster.node(0).pid();
    wait_until("all threads of the node are stopped", DEADLINE, || {
        is_stopped(pid)
    });

    let url = cluster.node(0).url();
    let path = other.path(&format!("manifests/{TAG}"));
    let media_type = &late.root().media_type;
    let requests = [("PUT", late.root().bytes.as_slice()), ("DELETE", &[])].map(|(method, body)| {
        let mut connection = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
        let length = body.len();
        write!(connection, "{method} {path} HTTP/1.1\r\nHost: node\r\nContent-Type: {media_type}\r\nContent-Length: {length}\r\n\r\n").unwrap();
        connection.write_all(body).unwrap();
        connection
    });
    other.push(TAG, &next);
    // The length of the pause: within the lease, whose end would refuse the requests, too.
    let stopped = Instant::now();
    wait_until("the pause is long", DEADLINE, || {
        stopped.elapsed() > 2 * TIMEOUT
    });
    cluster.signal(0, Signal::CONT);

    for connection in requests {
        let mut status = String::new();
        BufReader::new(connection).read_line(&mut status).unwrap();
        assert!(status.starts_with("HTTP/1.1 503"), "{status}");
    }
    assert_eq!(points_to(&cluster.root()), next.root().digest.to_string());

    // A client that connects after the pause is served at once.
    let mut connection = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    write!(connection, "DELETE {path} HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    let mut status = String::new();
    BufReader::new(connection).read_line(&mut status).unwrap();
    assert!(status.starts_with("HTTP/1.1 202"), "{status}");
}
