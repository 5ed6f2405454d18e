//! Many clients of a cluster.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use roadstead_mock_http::{MockBucket, free_port};
use rustix::process::Signal;
use tokio::time::Instant;

use super::{DISTANT, Layer, on_bucket, pieces, users};
use crate::cluster::{self, NODES};
use crate::figures::{real, real_of};
use crate::http::Target;
use crate::link::{self, Direction};
use crate::measure::Bench;
use crate::process::pause;
use crate::registry::Client;
use crate::seeds;
use crate::server::{Server, ServerKind, answers, local};
use crate::work::together;

/// The streams and the rounds of the comparison with nginx.
const STREAMS: usize = 8;
const ROUNDS: usize = 5;

const LATE_BY: Duration = Duration::from_secs(1);
const NOTICED_WITHIN: Duration = Duration::from_secs(10);

/// The layer takes a third of each node's disk cache, so it counts as large.
pub(super) fn pulls(bench: &Bench, layer: &Layer, out: &mut impl Write) -> Result<()> {
    let (clients, arriving) = if bench.is_quick {
        (20_u32, Duration::from_secs(2))
    } else {
        (1000, Duration::from_mins(1))
    };

    let bucket = MockBucket::start(DISTANT);
    let caches = format!(
        "  cache: {{disk: {{dir: cache, maxsize: {}}}}}\n",
        (3 * layer.size).max(32 << 20)
    );
    let mut setting = on_bucket(bench, &bucket);
    setting.caches = &caches;
    let login = format!(
        "auth: {{htpasswd: {{realm: bench, path: {}}}}}\n",
        users(bench)?.display()
    );

    let mut server = cluster::start(setting, &login)?;
    let node = server.target.clone().with_login();
    let (gateway, target) = cluster::gateway(&server, setting)?;
    server.put_behind(gateway, target.with_login());
    layer.push(&server.target)?;

    let (began, sent_before) = (Instant::now(), bucket.traffic().sent_bytes);
    let killed = server.processes.get(NODES).context("no last node")?;
    let pulls = together(clients as usize, |client| {
        let client = u32::try_from(client)?;
        pause((arriving * client / clients).saturating_sub(began.elapsed()));
        if client == clients / 2 {
            killed.signal(Signal::KILL)?;
        }
        Ok(layer.pull(&server.target, &layer.path()))
    })?;
    let took = began.elapsed();

    let failures = Vec::from_iter(pulls.into_iter().filter_map(Result::err));
    let copies =
        real(bucket.traffic().sent_bytes - sent_before) / real(layer.size) / real_of(NODES);
    writeln!(
        out,
        "fleet: {} of {clients} pulls failed, the last ended after {took:.1?}; {copies:.2} copies read for each node",
        failures.len()
    )?;
    ensure!(failures.is_empty(), "{failures:#?}");

    let (ours, nginx) = beside_nginx(bench, layer, &node)?;
    Ok(writeln!(
        out,
        "one node, from its disk cache: {ours:.0} MB/s; nginx: {nginx:.0} MB/s"
    )?)
}

/// The rates of both.
fn beside_nginx(bench: &Bench, layer: &Layer, node: &Target) -> Result<(f64, f64)> {
    let (root, path) = (bench.empty_root()?, seeds::data(&layer.digest));
    let file = root.path().join(path.trim_start_matches('/'));
    fs::create_dir_all(file.parent().context("no directory")?)?;
    let mut file = fs::File::create(file)?;
    pieces(layer.size).try_for_each(|piece| file.write_all(piece))?;
    let nginx = Server::start(&ServerKind::Files, bench.setting(root.path(), &path))?;

    let mut times = [Duration::ZERO; 2];
    for _ in 0..ROUNDS {
        for ((target, path), time) in [(node, &layer.path()), (&nginx.target, &path)]
            .into_iter()
            .zip(&mut times)
        {
            let began = Instant::now();
            together(STREAMS, |_| layer.pull(target, path))?;
            *time += began.elapsed();
        }
    }
    Ok(times
        .map(|time| layer.rate(time) * real_of(STREAMS * ROUNDS))
        .into())
}

/// One client asks in turn, so the number of open requests tells a gateway nothing.
pub(super) fn slow_node(bench: &Bench, out: &mut impl Write) -> Result<()> {
    let root = bench.empty_root()?;
    let setting = bench.setting(root.path(), "/readyz");
    let server = cluster::start(setting, "")?;

    let at_slow_node = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&at_slow_node);
    let slow = link::relay(server.target.addr, move |direction| {
        let counter = Arc::clone(&counter);
        move |_client: &TcpStream, bytes: &[u8]| {
            if direction == Direction::ToServer && !bytes.is_empty() {
                counter.fetch_add(
                    bytes.starts_with(b"GET /v2/_catalog").into(),
                    Ordering::Relaxed,
                );
                pause(LATE_BY);
            }
            Ok(())
        }
    })?;

    let target = Target::plain(local(free_port()));
    let nodes = server.others.iter().map(|node| node.addr).chain([slow]);
    let nodes = Vec::from_iter(nodes.map(|addr| format!("'{addr}'"))).join(", ");
    let text = format!(
        "version: 0.1\ngateway: {{addr: '{}', upstreams: [{nodes}], health: {{expect: 200}}, timeouts: {{lameduck: 0s}}}}\n",
        target.addr
    );
    let mut gateway = cluster::launch(setting, server.home.path(), "gateway", 0, &text)?;
    answers(&mut gateway, &target, "/readyz")?;
    pause(NOTICED_WITHIN);

    let (mut client, began, mut requests) = (Client::new(&target)?, Instant::now(), 0);
    while began.elapsed() < 3 * bench.time {
        client.call("GET", "/v2/_catalog", b"")?.expect(200)?;
        requests += 1;
    }
    let slow_ones = at_slow_node.load(Ordering::Relaxed);
    Ok(writeln!(
        out,
        "slow node: {slow_ones} of {requests} requests"
    )?)
}
