//! The clients of each production row.

use std::sync::Barrier;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use tokio::time::Instant;

use super::Scenario;
use super::stack::{SetUp, Stack};
use crate::cluster::NODES;
use crate::content::{ACCEPT, Blob, Image, digest};
use crate::figures::{self, real_of};
use crate::http::{Body, Connection, Target};
use crate::measure::Bench;
use crate::mix::{KnownContent, Mix};
use crate::process::{pause, wait_until};
use crate::registry::Client;
use crate::work::{self, WorkDone, counted, together};

const REPOSITORY: &str = "bench/app";

/// Twice the clients of other rows, so that the distance of the bucket alone does not set the rate.
const MIX_CLIENTS: usize = 64;
/// 0.2 GB, which a bucket takes in a few seconds.
const MIX_OBJECTS: u64 = 40;

const ROLL_OUT_CLIENTS: usize = 200;
const ROLL_OUT_LAYERS: usize = 3;

const MANIFEST_CONNECTIONS: usize = 32;

/// Below the size up to which the disk cache keeps blobs.
const LARGEST_LAYER: u64 = 256 << 20;

/// Pulls during an outage begin at this interval, whatever became of earlier ones.
const PULL_EVERY: Duration = Duration::from_millis(50);
/// A pull during an outage has failed if the registry is silent for this long.
const PATIENCE: Duration = Duration::from_secs(30);

/// Work that is ready to be measured.
type Prepared<'a> = Box<dyn FnOnce() -> Result<WorkDone> + 'a>;

pub(super) fn roll_out_bytes(bench: &Bench) -> u64 {
    if bench.is_quick { 150_000 } else { 15_000_000 }
}

fn layer_bytes(bench: &Bench) -> u64 {
    bench.sizes.large.min(LARGEST_LAYER)
}

/// The image of all rows with small content.
fn small_image() -> Image {
    Image::new(1, 3, 100 << 10)
}

/// Pushes the content of these rows, and then makes the bucket distant.
pub(super) fn fill(stack: &mut Stack, bench: &Bench, scenarios: &[Scenario]) -> Result<()> {
    if stack.set_up != SetUp::AllFeatures {
        recover(stack)?;
        stack.add_image(REPOSITORY, "small", &small_image())?;
    }
    if scenarios.contains(&Scenario::Layer) {
        let mut blob = Blob::new(1 << 40, layer_bytes(bench));
        let digest = blob.digest();
        // The node of the row: its disk cache may keep what it receives.
        Client::new(&stack.nodes[0])?.push_large(REPOSITORY, &mut blob, &digest)?;
        stack.layer = format!("/v2/{REPOSITORY}/blobs/{digest}");
    }
    if scenarios.contains(&Scenario::Mix) {
        let add = |name: &str, tag: &str, image: &Image| stack.add_image(name, tag, image);
        let mut mix = Mix::of(MIX_OBJECTS, bench.is_quick, add)?;
        mix.has_pushes = !matches!(stack.set_up, SetUp::Files { .. });
        if matches!(stack.set_up, SetUp::Production | SetUp::Earlier(_)) {
            let content: Vec<KnownContent> = mix.content().cloned().collect();
            pull_at_each_node(stack, &content)?;
        }
        stack.mix = Some(mix);
    }
    stack.door.set_distant(true);
    Ok(())
}

/// Pushes and warms up, which is not measured. `None` for the row without clients.
pub(super) fn prepare<'a>(
    stack: &'a Stack,
    bench: &'a Bench,
    scenario: Scenario,
    round: usize,
) -> Result<Option<Prepared<'a>>> {
    if scenario != Scenario::Idle {
        recover(stack)?;
    }
    let (entry, time) = (&stack.server.target, bench.time);
    let node = stack.nodes.first().unwrap_or(entry);
    let seed = 2 * round as u64 + 2;
    let few = |clients: usize| if bench.is_quick { 6 } else { clients };
    Ok(Some(match scenario {
        Scenario::Mix => {
            let (mix, clients) = (stack.mix.as_ref().context("no content")?, few(MIX_CLIENTS));
            mix.saturate(entry, clients, time / 3, seed)?;
            Box::new(move || mix.saturate(entry, clients, time, seed + 1))
        }
        Scenario::RollOut => {
            let layer = roll_out_bytes(bench) / ROLL_OUT_LAYERS as u64;
            let (tag, image) = (
                format!("v{round}"),
                Image::new(seed, ROLL_OUT_LAYERS, layer),
            );
            stack.add_image(REPOSITORY, &tag, &image)?;
            let content = KnownContent::of(REPOSITORY, &tag, &image);
            let clients = few(ROLL_OUT_CLIENTS);
            Box::new(move || roll_out(entry, &content, clients))
        }
        Scenario::Manifest => {
            let path = format!("/v2/{REPOSITORY}/manifests/small");
            let ask =
                move |time| work::ask_at(|_| node, ("GET", &path), MANIFEST_CONNECTIONS, time);
            ask(time / 10)?;
            Box::new(move || ask(time / 2))
        }
        Scenario::Layer => {
            let pull = move || work::pull(node, &stack.layer, layer_bytes(bench), 1);
            wait_until("the node serves the layer without the bucket", || {
                let before = stack.door.traffic().bytes;
                pull()?;
                Ok(stack.door.traffic().bytes - before < layer_bytes(bench) / 2)
            })?;
            Box::new(move || repeated(time / 2, pull))
        }
        Scenario::TagMove { hangs } => {
            let tag = format!("moved-{round}-{hangs}");
            move_tag(stack, &tag, 0, false)?;
            Box::new(move || move_tags(stack, &tag, hangs, time / 2))
        }
        Scenario::Outage => {
            let content = KnownContent::of(REPOSITORY, "small", &small_image());
            pull_at_each_node(stack, &content)?;
            Box::new(move || outage(stack, &content, time * 2))
        }
        Scenario::Idle => return Ok(None),
    }))
}

/// Pulls as clients do, on a new connection: the ping, the manifest, the blobs.
fn pull(target: &Target, content: &[KnownContent], patience: Option<Duration>) -> Result<()> {
    let mut connection = Connection::open(target)?;
    if let Some(patience) = patience {
        connection.set_timeout(patience)?;
    }
    let paths = content.iter().map(|content| content.path.as_str());
    for path in ["/v2/"].into_iter().chain(paths) {
        connection.send(&[&connection.request("GET", path, ACCEPT)])?;
        let answer = connection.answer(Body::Discarded);
        answer?.expect(200).with_context(|| format!("GET {path}"))?;
    }
    Ok(())
}

fn pull_at_each_node(stack: &Stack, content: &[KnownContent]) -> Result<()> {
    together(NODES, |node| pull(&stack.nodes[node], content, None)).map(drop)
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

fn roll_out(entry: &Target, content: &[KnownContent], clients: usize) -> Result<WorkDone> {
    let (begun, start) = (Instant::now(), Barrier::new(clients));
    let latencies = together(clients, |_| {
        start.wait();
        pull(entry, content, None).map(|()| milliseconds(begun))
    })?;
    Ok(WorkDone {
        units: 1.0,
        ..counted(&[latencies], begun.elapsed())
    })
}

/// Repeats work for a time, at least once, and adds it up.
fn repeated(time: Duration, work: impl Fn() -> Result<WorkDone>) -> Result<WorkDone> {
    let mut all = work()?;
    while all.wall < time {
        let done = work()?;
        all.units += done.units;
        all.wall += done.wall;
    }
    Ok(all)
}

/// The rate is the median time of the request that moves the tag.
fn move_tags(stack: &Stack, tag: &str, hangs: bool, time: Duration) -> Result<WorkDone> {
    let (begun, mut latencies) = (Instant::now(), Vec::new());
    while latencies.is_empty() || begun.elapsed() < time {
        latencies.push(move_tag(stack, tag, latencies.len() + 1, hangs)?);
    }
    let done = counted(&[latencies], begun.elapsed());
    Ok(WorkDone {
        rate: figures::at(&done.latencies, 0.5),
        ..done
    })
}

/// Pushes a new manifest under the tag at the first node, and returns the milliseconds of that. All nodes must serve
/// it at once; by these requests the tag is hot at the next move.
fn move_tag(stack: &Stack, tag: &str, number: usize, hangs: bool) -> Result<f64> {
    const READS: usize = 3;
    let mut manifest = small_image().manifest;
    manifest.pop();
    manifest.extend(format!(r#","annotations":{{"build":"{tag}-{number}"}}}}"#).bytes());
    let (mut client, last) = (Client::new(&stack.nodes[0])?, stack.node(NODES - 1)?);
    if hangs {
        last.signal(Signal::STOP)?;
    }
    let begun = Instant::now();
    let pushed = client.put_manifest(REPOSITORY, tag, &manifest);
    let latency = milliseconds(begun);
    last.signal(Signal::CONT)?;
    pushed?;
    let path = format!("/v2/{REPOSITORY}/manifests/{tag}");
    together(NODES, |node| {
        let mut client = Client::new(&stack.nodes[node])?;
        for _ in 0..READS {
            let served = digest(&client.call("GET", &path, b"")?.expect(200)?.body);
            ensure!(served == digest(&manifest), "node {node} serves an old tag");
        }
        Ok(())
    })?;
    Ok(latency)
}

/// The rate is the percentage of pulls that succeed, and the latencies are theirs.
fn outage(stack: &Stack, content: &[KnownContent], time: Duration) -> Result<WorkDone> {
    let pulls = usize::try_from(time.as_millis() / PULL_EVERY.as_millis())?.max(1);
    stack.door.set_failing(true);
    let begun = Instant::now();
    let latencies = together(pulls, |number| {
        pause(PULL_EVERY.mul_f64(real_of(number)));
        let asked = Instant::now();
        let pulled = pull(&stack.server.target, content, Some(PATIENCE));
        Ok(pulled.ok().map(|()| milliseconds(asked)))
    });
    stack.door.set_failing(false);
    let succeeded: Vec<f64> = latencies?.into_iter().flatten().collect();
    let done = counted(&[succeeded], begun.elapsed());
    Ok(WorkDone {
        units: real_of(pulls),
        rate: Some(100.0 * done.units / real_of(pulls)),
        ..done
    })
}

/// Waits until each instance writes to the bucket, so that an outage or a paused node does not affect the next work.
fn recover(stack: &Stack) -> Result<()> {
    let recovered = together(stack.nodes.len(), |node| {
        wait_until("each instance takes pushes", || {
            let mut blob = Blob::new(fastrand::u64(..), 64);
            let (digest, bytes) = (blob.digest(), blob.bytes());
            let client = Client::new(&stack.nodes[node]);
            let pushed = client.and_then(|mut it| it.push_blob("bench/probe", &digest, &bytes));
            Ok(pushed.is_ok())
        })
    });
    recovered.map(drop)
}
