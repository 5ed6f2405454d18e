//! `SeaweedFS`: an S3 object store with an empty bucket, which counts its requests.

use std::fs;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail};
use roadstead_mock_http::free_ports;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::http::{Connection, Target};
use crate::machine;
use crate::process::{LOOK_EVERY, Process, pause};
use crate::server::{STARTS_WITHIN, home, local};

pub(crate) const BUCKET: &str = "images";
pub(crate) const KEY: &str = "bench";
pub(crate) const SECRET: &str = "a-secret-of-the-benchmark";
/// The components in the order of their ports; each also uses a second port for gRPC.
const SERVERS: [&str; 4] = ["master", "volume", "filer", "s3"];

/// An object store whose data is removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Store {
    process: Process,
    pub(crate) addr: SocketAddr,
    metrics: Target,
    ports: [u16; 9],
    _home: TempDir,
}

/// The program that `tests/setup` has installed beside the build, or one in `PATH`.
pub(crate) fn program() -> Option<String> {
    let own = std::env::current_exe().ok();
    let own = own.and_then(|path| Some(path.parent()?.parent()?.join("test-tools/venv/bin/weed")));
    let own = own.map(|path| path.display().to_string());
    own.into_iter()
        .chain(["weed".to_owned()])
        .find(|program| machine::is_installed(program))
}

impl Store {
    pub(crate) fn start(program: &str) -> Result<Self> {
        let home = home()?;
        let ports = free_ports::<9>();
        let [.., s3, _, metrics] = ports;
        fs::create_dir(home.path().join("data"))?;
        fs::write(home.path().join("s3.json"), identities())?;
        let mut arguments: Vec<String> = ARGUMENTS.iter().map(|&word| word.to_owned()).collect();
        for (name, ports) in SERVERS.iter().zip(ports.as_chunks::<2>().0) {
            for (port, what) in ports.iter().zip(["port", "port.grpc"]) {
                arguments.push(format!("-{name}.{what}={port}"));
            }
        }
        arguments.push(format!("-metricsPort={metrics}"));
        let target = |port| Target::plain(local(port));
        let mut store = Self {
            process: Process::start(program, &arguments, home.path())?,
            addr: local(s3),
            metrics: target(metrics),
            ports,
            _home: home,
        };
        store.takes_objects(&target(s3))?;
        Ok(store)
    }

    /// The first object creates the bucket.
    fn takes_objects(&mut self, target: &Target) -> Result<()> {
        let begun = Instant::now();
        let path = format!("/{BUCKET}/elsewhere/first");
        let put = || Connection::open(target)?.call("PUT", &path, "", b"x");
        while put().map_or(0, |answer| answer.status) != 200 {
            if self.process.has_ended()? || begun.elapsed() > STARTS_WITHIN {
                bail!("SeaweedFS takes no objects: {}", self.process.printed());
            }
            pause(LOOK_EVERY * 40);
        }
        Ok(())
    }

    /// The number of answered requests.
    pub(crate) fn requests(&self) -> Result<f64> {
        let mut connection = Connection::open(&self.metrics)?;
        let reported = connection.call("GET", "/metrics", "", b"")?.expect(200)?;
        let reported = String::from_utf8(reported.body)?;
        let counts = reported
            .lines()
            .filter(|line| line.starts_with("SeaweedFS_s3_request_total{"))
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        let counts: Vec<f64> = counts.collect();
        if counts.is_empty() {
            return Err(anyhow::anyhow!(reported)).context("SeaweedFS does not count requests");
        }
        Ok(counts.into_iter().sum())
    }
}

impl Drop for Store {
    /// It stops slowly. It creates sockets in a fixed directory, and does not remove them.
    fn drop(&mut self) {
        let _gone = self.process.signal(rustix::process::Signal::KILL);
        for (name, ports) in SERVERS.iter().zip(self.ports.as_chunks::<2>().0) {
            for (port, what) in ports.iter().zip(["", "grpc-"]) {
                // Some of the sockets may not exist.
                let _absent = fs::remove_file(format!("/tmp/seaweedfs-{name}-{what}{port}.sock"));
            }
        }
    }
}

const ARGUMENTS: &[&str] = &[
    "server",
    "-ip=127.0.0.1",
    "-ip.bind=127.0.0.1",
    "-dir=data",
    "-filer",
    "-s3",
    "-s3.config=s3.json",
    "-s3.autoCreateBucket",
    "-s3.port.iceberg=0",
    "-s3.port.lance=0",
    "-master.telemetry=false",
    "-master.volumeSizeLimitMB=1024",
    "-volume.max=50",
    "-volume.preStopSeconds=0",
];

/// The identity without a key is for this program.
fn identities() -> String {
    let actions = r#""actions":["Admin","Read","Write","List","Tagging"]"#;
    format!(
        r#"{{"identities":[{{"name":"anonymous",{actions}}},
            {{"name":"bench","credentials":[{{"accessKey":"{KEY}","secretKey":"{SECRET}"}}],{actions}}}]}}"#
    )
}

/// The storage settings of a registry for the bucket. Clients pull through the registry, without redirects.
pub(crate) fn driver(addr: SocketAddr, prefix: &str) -> String {
    format!(
        "  s3:\n    accesskey: {KEY}\n    secretkey: {SECRET}\n    region: us-east-1\n    \
         regionendpoint: http://{addr}\n    bucket: {BUCKET}\n    rootdirectory: /{prefix}\n  \
         redirect:\n    disable: true\n"
    )
}
