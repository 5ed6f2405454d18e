//! The row `greedy`: an ordinary client alone, and then beside a greedy one.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use serde::Serialize;
use tokio::time::Instant;

use super::GreedyClient;
use crate::content::Blob;
use crate::figures::{self, real_of};
use crate::http::Target;
use crate::machine;
use crate::process::pause;
use crate::registry::Client;
use crate::seeds::{BIG, NeededSeeds, SMALL, Seeds, Sizes, TAG};
use crate::work::WorkDone;

const DOWNLOADS: usize = 4000;
const LOOP_CONNECTIONS: usize = 64;

/// More than the buffers of all sockets between a node and the client.
const BLOB: u64 = 64 << 20;

/// The pause of the ordinary client between its pulls.
const BETWEEN_PULLS: Duration = Duration::from_millis(5);

/// Each phase lasts this many times a row's time: by default longer than requests wait for their refusal.
const PHASE: u32 = 4;

/// The ordinary client's results, beside its p99.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Neighbour {
    /// In milliseconds, without the greedy client.
    pub(crate) usual_p99: f64,
    /// Failed pulls beside it.
    pub(crate) failures: usize,
}

/// The rate is the p99 beside the greedy client. While the buffers of its downloads fill, only failures count.
pub(crate) fn measure(
    target: &Target,
    sizes: Sizes,
    time: Duration,
    is_quick: bool,
) -> Result<WorkDone> {
    let seeds = Seeds::push(target, sizes, NeededSeeds::default())?;
    let mut blob = Blob::new(3, BLOB.min(sizes.large));
    let digest = blob.digest();
    Client::new(target)?.push_large(BIG, &mut blob, &digest)?;
    let manifest = format!("/v2/{SMALL}/manifests/{TAG}");
    let pull = [
        "/v2/",
        &manifest,
        &format!("/v2/{SMALL}/blobs/{}", seeds.small_blob),
    ];
    let (usual, failures) = pulls(target, &pull, time * PHASE);
    ensure!(
        failures == 0,
        "{failures} pulls failed without a greedy client"
    );
    let greedy = GreedyClient {
        target,
        blob: &format!("/v2/{BIG}/blobs/{digest}"),
        downloads: machine::most_connections().min(if is_quick { 20 } else { DOWNLOADS }),
        looped: &manifest,
        connections: if is_quick { 8 } else { LOOP_CONNECTIONS },
    };
    let ((_, early), (latencies, late)) = greedy.during(|| {
        Ok((
            pulls(target, &pull, time * PHASE),
            pulls(target, &pull, time * PHASE),
        ))
    })?;
    Ok(WorkDone {
        units: real_of(latencies.len()),
        wall: time * PHASE,
        rate: figures::at(&latencies, 0.99),
        neighbour: Some(Neighbour {
            usual_p99: figures::at(&usual, 0.99).context("no request was made")?,
            failures: early + late,
        }),
        latencies,
    })
}

/// The sorted times of the requests in milliseconds, and the failed pulls. Each pull opens a connection.
fn pulls(target: &Target, paths: &[&str], time: Duration) -> (Vec<f64>, usize) {
    let (mut latencies, mut failures, begun) = (Vec::new(), 0, Instant::now());
    while latencies.is_empty() || begun.elapsed() < time {
        let mut since = Instant::now();
        let mut client = Client::new(target);
        let pulled = paths.iter().try_for_each(|path| {
            let answer = match &mut client {
                Ok(client) => client.call("GET", path, b""),
                Err(error) => Err(anyhow!("could not connect: {error}")),
            };
            latencies.push(since.elapsed().as_secs_f64() * 1e3);
            since = Instant::now();
            answer?.expect(200).map(drop)
        });
        if let Err(error) = pulled {
            failures += 1;
            if failures == 1 {
                let _shown_or_not = writeln!(std::io::stderr(), "a pull failed: {error:#}");
            }
        }
        drop(client);
        pause(BETWEEN_PULLS);
    }
    latencies.sort_by(f64::total_cmp);
    (latencies, failures)
}
