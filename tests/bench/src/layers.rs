//! Large layers and fleets. The layers are zeros, of which the simulated bucket keeps only the length.

mod fleet;
mod transfers;

use std::fs;
use std::io::Write;
use std::time::Duration;

use anyhow::{Result, ensure};
use aws_lc_rs::digest::{Context, SHA256};
use clap::ValueEnum;
use roadstead_mock_http::{BucketOptions, MockBucket};

use crate::content::named;
use crate::figures::real;
use crate::http::{Body, HTPASSWD, Target};
use crate::measure::Bench;
use crate::registry::{Client, closing};
use crate::server::{ServerKind, ServerOptions};

const NAME: &str = "models/large";

static ZEROS: [u8; 1 << 20] = [0; _];

/// A bucket as in a cloud.
const DISTANT: BucketOptions = BucketOptions {
    rate: Some(50_000_000),
    delay: Duration::from_millis(20),
    is_encrypted: false,
    ignores_start: false,
    ignores_delete_conditions: false,
    dialect: roadstead_mock_http::BucketDialect::Amazon,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LayerWork {
    /// One push and one pull, with and without limits of the bucket, beside the peers
    Link,
    /// The same without limits, at a single registry only
    Alone,
    /// The same without limits, through the gateway of a cluster only
    Gateway,
    /// A thousand clients pull a new layer, while a node is killed
    Fleet,
    /// The share of a node that answers a second late
    SlowNode,
}

pub(crate) fn run(
    bench: &Bench,
    works: &[LayerWork],
    programs: &[ServerKind],
    out: &mut impl Write,
) -> Result<()> {
    let layer = Layer::of(bench.sizes.large);
    for work in works {
        match work {
            LayerWork::Link => transfers::link(bench, &layer, programs, out)?,
            LayerWork::Alone => transfers::unlimited(bench, &layer, &ServerKind::Roadstead, out)?,
            LayerWork::Gateway => transfers::unlimited(bench, &layer, &ServerKind::Cluster, out)?,
            LayerWork::Fleet => fleet::pulls(bench, &layer, out)?,
            LayerWork::SlowNode => fleet::slow_node(bench, out)?,
        }
    }
    Ok(())
}

#[derive(Debug)]
struct Layer {
    size: u64,
    digest: String,
}

impl Layer {
    fn of(size: u64) -> Self {
        let mut hasher = Context::new(&SHA256);
        pieces(size).for_each(|piece| hasher.update(piece));
        let digest = named(hasher.finish());
        Self { size, digest }
    }

    fn path(&self) -> String {
        format!("/v2/{NAME}/blobs/{}", self.digest)
    }

    /// Like docker: one `PATCH` of unknown length. Returns the wait after the last byte.
    fn push(&self, target: &Target) -> Result<Duration> {
        let mut client = Client::new(target)?;
        client.connection.set_timeout(Duration::from_hours(1))?;
        let session = client.open(NAME)?;

        let connection = &mut client.connection;
        let headers = "Content-Type: application/octet-stream\r\nTransfer-Encoding: chunked\r\n";
        connection.send(&[&connection.request("PATCH", &session, headers)])?;
        for piece in pieces(self.size).chain([&[][..]]) {
            connection.send(&[format!("{:x}\r\n", piece.len()).as_bytes(), piece, b"\r\n"])?;
        }

        let sent = tokio::time::Instant::now();
        let session = connection.answer(Body::Kept)?.expect(202)?.path()?;
        client
            .call("PUT", &closing(&session, &self.digest), b"")?
            .expect(201)?;
        Ok(sent.elapsed())
    }

    fn pull(&self, target: &Target, path: &str) -> Result<()> {
        let mut connection = Client::new(target)?.connection;
        connection.send(&[&connection.request("GET", path, "")])?;
        let length = connection.answer(Body::Discarded)?.expect(200)?.length;
        ensure!(
            length == self.size,
            "{length} bytes instead of {}",
            self.size
        );
        Ok(())
    }

    /// In MB/s.
    fn rate(&self, time: Duration) -> f64 {
        real(self.size) / 1e6 / time.as_secs_f64()
    }
}

fn pieces(size: u64) -> impl Iterator<Item = &'static [u8]> {
    (0..size).step_by(ZEROS.len()).map(move |at| {
        let left = usize::try_from(size - at).unwrap_or(usize::MAX);
        ZEROS.get(..left).unwrap_or(&ZEROS)
    })
}

fn on_bucket<'a>(bench: &'a Bench, bucket: &MockBucket) -> ServerOptions<'a> {
    ServerOptions {
        bucket: Some(bucket.server.addr()),
        ..bench.setting(&bench.directory, "/readyz")
    }
}

/// Writes the file with the benchmark's user.
fn users(bench: &Bench) -> Result<std::path::PathBuf> {
    let file = bench.directory.join("htpasswd");
    fs::write(&file, HTPASSWD)?;
    Ok(file)
}
