//! One push and one pull of a large layer.

use std::fs;
use std::io::Write;

use anyhow::{Context as _, Result};
use roadstead_mock_http::{BucketOptions, MockBucket, free_port};
use tokio::time::Instant;

use super::{DISTANT, Layer, on_bucket, users};
use crate::figures::real;
use crate::http::Target;
use crate::measure::Bench;
use crate::peers::{BucketPlace, Peer};
use crate::process::Process;
use crate::server::{Server, ServerKind, answers, home, local};
use crate::{cluster, machine};

pub(super) fn link(
    bench: &Bench,
    layer: &Layer,
    programs: &[ServerKind],
    out: &mut impl Write,
) -> Result<()> {
    let is_measured = |kind: &&ServerKind| {
        matches!(kind.role(), ServerKind::Roadstead | ServerKind::Cluster)
            || kind.bucket_peer().is_some()
    };
    for kind in programs.iter().filter(is_measured) {
        unlimited(bench, layer, kind, out)?;
        let figures = transfer(bench, layer, kind, DISTANT)?;
        writeln!(out, "{}, 50 MB/s and 20 ms: {figures}", kind.name())?;
    }
    Ok(())
}

pub(super) fn unlimited(
    bench: &Bench,
    layer: &Layer,
    kind: &ServerKind,
    out: &mut impl Write,
) -> Result<()> {
    let figures = transfer(bench, layer, kind, BucketOptions::default())?;
    Ok(writeln!(out, "{}, no limits: {figures}", kind.name())?)
}

fn transfer(
    bench: &Bench,
    layer: &Layer,
    kind: &ServerKind,
    options: BucketOptions,
) -> Result<String> {
    let bucket = MockBucket::start(options);
    let server = start(bench, kind, &bucket).with_context(|| kind.name().to_owned())?;

    let began = Instant::now();
    let wait = layer.push(&server.target)?;
    let push_rate = layer.rate(began.elapsed());
    let traffic = bucket.traffic();
    let copies = real(traffic.received_bytes + traffic.sent_bytes) / real(layer.size);

    let began = Instant::now();
    layer.pull(&server.target, &layer.path())?;
    let pull_rate = layer.rate(began.elapsed());

    let mut peak = 0;
    for process in &server.processes {
        peak = machine::used(process.pid())?.peak.max(peak);
    }
    Ok(format!(
        "push {push_rate:.0} MB/s, of which {wait:.1?} after the last byte, {copies:.2} copies moved; pull {pull_rate:.0} MB/s; \
         largest process {} MiB",
        peak / 1024
    ))
}

/// A cluster is behind its gateway.
fn start(bench: &Bench, kind: &ServerKind, bucket: &MockBucket) -> Result<Server> {
    if let Some(peer) = kind.bucket_peer() {
        return start_peer(bench, &peer, bucket);
    }

    let mut setting = on_bucket(bench, bucket);
    setting.roadstead = kind.build(&bench.roadstead);
    let mut server = Server::start(kind, setting)?;
    if *kind.role() == ServerKind::Cluster {
        let (gateway, target) = cluster::gateway(&server, setting)?;
        server.put_behind(gateway, target);
    }
    Ok(server)
}

fn start_peer(bench: &Bench, peer: &Peer, bucket: &MockBucket) -> Result<Server> {
    let (home, port) = (home()?, free_port());
    let place = BucketPlace {
        store: bucket.server.addr(),
        prefix: "peer",
        users: &users(bench)?,
    };
    let file = home.path().join("config.yml");
    fs::write(&file, peer.bucket_configuration(&place, home.path(), port))?;

    let began = Instant::now();
    let program = peer.command.first().context("a peer without a command")?;
    let arguments = peer.arguments(&file.display().to_string(), home.path(), port);
    let mut process = Process::start(program, &arguments, home.path())?;
    let target = Target::plain(local(port)).with_login();
    answers(&mut process, &target, "/v2/")?;

    Ok(Server {
        processes: vec![process],
        target,
        others: Vec::new(),
        started_in: began.elapsed(),
        home,
    })
}
