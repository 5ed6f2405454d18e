//! One measurement: a server is started, does the work, and is measured.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::Serialize;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::cluster;
use crate::figures::{self, real, real_of};
use crate::greedy::neighbour::{self, Neighbour};
use crate::link;
use crate::machine;
use crate::mix::Mix;
use crate::process::{LOOK_EVERY, pause};
use crate::rows::{Field, ImageStore, RequestKind, Row, Unit, Work};
use crate::seeds::{BIG, SMALL, Seeds, Sizes, TAG, TAGGED, data, layer_link};
use crate::server::{Certificate, Server, ServerKind, ServerOptions};
use crate::store::Store;
use crate::work::{self, WorkDone};

/// Of the row `tls-idle`.
pub(crate) const IDLE_CONNECTIONS: usize = 10_000;

/// After this time an idle server has finished its start.
const SETTLES_WITHIN: Duration = Duration::from_millis(500);

/// The deadline for a mirror to store a blob that it has sent.
const STORES_WITHIN: Duration = Duration::from_mins(1);

/// Starts per measurement of the start time.
const STARTS: usize = 5;

/// Clients that push small images.
const PUSHERS: usize = 16;

/// The settings and tools of all measurements.
#[derive(Debug)]
pub(crate) struct Bench {
    pub(crate) roadstead: String,
    /// The path of `SeaweedFS`, if it is installed.
    pub(crate) weed: Option<String>,
    /// The parent directory of storage roots.
    pub(crate) directory: PathBuf,
    pub(crate) sizes: Sizes,
    /// The duration of rows that count requests per time.
    pub(crate) time: Duration,
    pub(crate) certificate: Certificate,
    pub(crate) kernel_tls: bool,
    /// Roadstead's section `log`, or nothing.
    pub(crate) logs: &'static str,
    pub(crate) drops_caches: bool,
    pub(crate) is_quick: bool,
    /// The roots of small images, which are deleted at the end. ext4 without a journal searches past recently deleted
    /// inodes for each new file, which would take a sixth of the next server's time.
    pub(crate) kept_roots: Mutex<Vec<TempDir>>,
}

/// The images of one server, or of several with the same storage layout.
#[derive(Debug)]
pub(crate) struct Images {
    pub(crate) root: PathBuf,
    pub(crate) seeds: Seeds,
}

/// The result of a measurement.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Sample {
    pub(crate) row: &'static str,
    pub(crate) server: String,
    pub(crate) round: usize,
    pub(crate) units: f64,
    pub(crate) seconds: f64,
    /// Of the server.
    pub(crate) cpu_seconds: f64,
    /// The rate in the unit of the row, and processor time per unit.
    pub(crate) rate: f64,
    pub(crate) cost: f64,
    /// Request times in milliseconds; absent for rows without comparable requests.
    pub(crate) p99: Option<f64>,
    /// Peak memory during the work, in MiB.
    pub(crate) peak: f64,
    /// Memory after the work, in MiB.
    pub(crate) resident: f64,
    /// The same without pages of files, which processes share and the kernel can reclaim.
    pub(crate) private: f64,
    /// The share of the machine that other processes used, from 0 to 1.
    pub(crate) others: f64,
    /// Requests to the store per unit.
    pub(crate) asked_store: Option<f64>,
    /// Of a roll-out: how often each node has read the image from the store.
    pub(crate) copies: Option<f64>,
    /// Of the row with a greedy client.
    pub(crate) neighbour: Option<Neighbour>,
}

impl Bench {
    /// Runs a row against a server.
    pub(crate) fn sample(
        &self,
        row: &Row,
        program: &ServerKind,
        images: &Images,
        round: usize,
    ) -> Result<Sample> {
        let what = || format!("{} against {}", row.name, program.name());
        if row.work == Work::Start {
            return self.starts(row, program, images, round).with_context(what);
        }
        let empty = row.begins_empty().then(|| self.empty_root()).transpose()?;
        let root = empty.as_ref().map_or(images.root.as_path(), TempDir::path);
        let behind = if row.writes() { root } else { &images.root };
        let upstream = matches!(row.field(), Field::Proxies | Field::Mirrors)
            .then(|| Server::start(&ServerKind::Roadstead, self.setting(behind, "/v2/")))
            .transpose()?;
        let store = match &self.weed {
            Some(weed) if row.place == ImageStore::Bucket => Some(Store::start(weed)?),
            _ => None,
        };
        let mut path = path(row, program, &images.seeds, self.sizes);
        let ready = if row.begins_empty() || row.unit == Unit::Answer {
            "/v2/"
        } else {
            &path
        };
        let mut setting = self.setting(root, ready);
        setting.roadstead = program.build(&self.roadstead);
        setting.upstream = upstream.as_ref().map(|node| node.target.addr);
        setting.tls = row.tls().then_some(&self.certificate);
        setting.kernel_tls = self.kernel_tls && row.field() == Field::Tls;
        setting.bucket = store.as_ref().map(|store| store.addr);
        if row.has_limited_upstream() || row.work == Work::LimitedPull {
            setting.upstream = setting.upstream.map(link::to).transpose()?;
            setting.bucket = setting.bucket.map(link::to).transpose()?;
        }
        setting.corks = row.work != Work::Ranges;
        if row.work == Work::IdleConnections {
            setting.connections += self.idle_connections();
        }
        let server = start(row, program, setting).with_context(what)?;
        if row.field() == Field::Mirrors && row.warms_up() {
            let link = root.join(layer_link(BIG, &images.seeds.large));
            self.fill_cache(&server, &path, &link).with_context(what)?;
        } else if !row.reads_shared_images() && !row.writes() {
            let seeds = Seeds::push(&server.target, self.sizes, row.needed()).with_context(what)?;
            path = self::path(row, program, &seeds, self.sizes);
        }
        if row.writes() && self.drops_caches {
            machine::drop_caches();
        }
        let sample = self
            .watched(row, (&server, store.as_ref()), &path, round)
            .with_context(what)?;
        if matches!(row.work, Work::Images(_)) {
            let kept = self.kept_roots.lock();
            kept.unwrap_or_else(PoisonError::into_inner).extend(empty);
        }
        Ok(Sample {
            server: program.name().to_owned(),
            round,
            ..sample
        })
    }

    /// Pulls a large blob through a mirror, and waits until the mirror has stored it. The link comes last, and the CNCF
    /// registry answers 500 between creating and writing it.
    fn fill_cache(&self, server: &Server, path: &str, link: &Path) -> Result<()> {
        work::pull(&server.target, path, self.sizes.large, 1)?;
        let begun = Instant::now();
        while !link.metadata().is_ok_and(|it| it.len() > 0) {
            if begun.elapsed() > STORES_WITHIN {
                bail!("the mirror does not store {}", link.display());
            }
            pause(LOOK_EVERY);
        }
        Ok(())
    }

    pub(crate) fn setting<'a>(&'a self, root: &'a Path, ready: &'a str) -> ServerOptions<'a> {
        ServerOptions {
            roadstead: &self.roadstead,
            root,
            bucket: None,
            prefix: "bench",
            caches: "",
            logs: self.logs,
            upstream: None,
            tls: None,
            kernel_tls: false,
            ready,
            corks: true,
            connections: 1024,
        }
    }

    pub(crate) fn idle_connections(&self) -> usize {
        machine::most_connections().min(if self.is_quick { 20 } else { IDLE_CONNECTIONS })
    }

    pub(crate) fn empty_root(&self) -> Result<TempDir> {
        Ok(tempfile::Builder::new()
            .prefix("root-")
            .tempdir_in(&self.directory)?)
    }

    fn watched(
        &self,
        row: &Row,
        (server, store): (&Server, Option<&Store>),
        path: &str,
        round: usize,
    ) -> Result<Sample> {
        let is_mix = matches!(row.work, Work::Mix { .. });
        let mix = is_mix
            .then(|| Mix::push(&server.target, self.is_quick))
            .transpose()?;
        if row.warms_up() {
            // Warms up caches and everything that the first request initializes.
            self.work(row, server, path, round, true)?;
        }
        server.forget_peak();
        let asked = || store.map(Store::requests).transpose();
        let asked_before = asked()?;
        let (before, begun) = (Snapshot::look(server)?, Instant::now());
        let done = match mix {
            Some(mix) => mix.search(server, self.time, self.is_quick)?,
            None => self.work(row, server, path, round, false)?,
        };
        let elapsed = begun.elapsed();
        let after = Snapshot::look(server)?;
        let asked = asked()?.zip(asked_before);
        Ok(Sample {
            asked_store: asked.map(|(after, before)| (after - before) / done.units),
            ..after.since(before, row, &done, elapsed)
        })
    }

    fn work(
        &self,
        row: &Row,
        server: &Server,
        path: &str,
        round: usize,
        warming: bool,
    ) -> Result<WorkDone> {
        let (target, large) = (&server.target, self.sizes.large);
        let time = if warming { self.time / 10 } else { self.time };
        match row.work {
            Work::Pull { streams } => {
                work::pull(target, path, large, if warming { 1 } else { streams })
            }
            Work::Ranges if warming => work::pull(target, path, large, 1),
            Work::Ranges => work::ranges(target, (path, large), PUSHERS, time),
            Work::Handshakes { resumes } => {
                work::handshakes(target, (path, resumes), PUSHERS, time)
            }
            Work::IdleConnections => work::idle(server, path, self.idle_connections(), time),
            Work::ImagesAgain => work::images_again(target, PUSHERS, time),
            Work::ProxiedPull { .. }
            | Work::FirstPull
            | Work::LimitedPull
            | Work::UncachedPull { .. }
            | Work::TlsPull => work::pull(target, path, large, 1),
            Work::Push { streams } => work::push(target, large, streams, round as u64),
            // The warm-up has stored the same blob.
            Work::PushAgain => work::push(target, large, 1, round as u64),
            Work::Ask {
                method,
                connections,
                ..
            } => work::ask(server, (method, path), connections, time),
            Work::ProxiedManifest { .. } => work::ask(server, ("GET", path), PUSHERS * 2, time),
            Work::Images(flow) => work::images(server, flow, PUSHERS, time),
            Work::Failover => cluster::failover(server, &self.roadstead, round),
            Work::Greedy => neighbour::measure(target, self.sizes, time, self.is_quick),
            Work::Start
            | Work::Mix { .. }
            | Work::Production(_)
            | Work::Large(..)
            | Work::RoundTrips(_)
            | Work::Replication(_) => Ok(WorkDone::default()),
        }
    }

    fn starts(
        &self,
        row: &Row,
        program: &ServerKind,
        images: &Images,
        round: usize,
    ) -> Result<Sample> {
        let mut wall = Duration::ZERO;
        let mut last = None;
        let mut cpu = 0.0;
        for _ in 0..STARTS {
            drop(last.take());
            let server = Server::start(program, self.setting(&images.root, "/v2/"))?;
            wall += server.started_in;
            cpu += server.used()?.cpu;
            last = Some(server);
        }
        pause(SETTLES_WITHIN);
        let idle = last.context("no server has started")?.used()?;
        let (units, seconds) = (real_of(STARTS), wall.as_secs_f64());
        Ok(Sample {
            row: row.name,
            server: program.name().to_owned(),
            round,
            units,
            seconds,
            cpu_seconds: cpu,
            rate: row.unit.rate(units, seconds),
            cost: row.unit.cost(cpu, units),
            p99: None,
            peak: mebibytes(idle.resident),
            resident: mebibytes(idle.resident),
            private: mebibytes(idle.private),
            others: 0.0,
            asked_store: None,
            copies: None,
            neighbour: None,
        })
    }
}

/// Starts the server of a row.
fn start(row: &Row, program: &ServerKind, setting: ServerOptions<'_>) -> Result<Server> {
    let mut server = Server::start(program, setting)?;
    if row.work == Work::Greedy && *program.role() == ServerKind::Cluster {
        let (gateway, target) = cluster::gateway(&server, setting)?;
        server.put_behind(gateway, target);
    }
    Ok(server)
}

/// A snapshot of the resources of the server, of this program, and of the machine.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Snapshot {
    server: machine::ResourceUsage,
    own: f64,
    all: f64,
}

impl Snapshot {
    pub(crate) fn look(server: &Server) -> Result<Self> {
        Ok(Self {
            server: server.used()?,
            // Includes all started processes, such as upstreams.
            own: machine::used(std::process::id())?.cpu,
            all: machine::busy()?,
        })
    }

    pub(crate) fn since(
        self,
        before: Self,
        row: &Row,
        done: &WorkDone,
        elapsed: Duration,
    ) -> Sample {
        let seconds = done.wall.as_secs_f64();
        let cpu = self.server.cpu - before.server.cpu;
        let others = (self.all - before.all) - (self.own - before.own);
        let machine = elapsed.as_secs_f64() * real_of(machine::processors());
        Sample {
            row: row.name,
            server: String::new(),
            round: 0,
            units: done.units,
            seconds,
            cpu_seconds: cpu,
            rate: done
                .rate
                .unwrap_or_else(|| row.unit.rate(done.units, seconds)),
            cost: row.unit.cost(cpu, done.units),
            p99: figures::at(&done.latencies, 0.99),
            peak: mebibytes(self.server.peak),
            resident: mebibytes(self.server.resident),
            private: mebibytes(self.server.private),
            others: (others / machine).max(0.0),
            asked_store: None,
            copies: None,
            neighbour: done.neighbour,
        }
    }
}

fn mebibytes(kibibytes: u64) -> f64 {
    real(kibibytes) / 1024.0
}

/// The URL path that a row requests.
fn path(row: &Row, program: &ServerKind, seeds: &Seeds, sizes: Sizes) -> String {
    let digest = match row.work {
        Work::Ask {
            what: RequestKind::SmallBlob,
            ..
        } => &seeds.small_blob,
        Work::Ask { .. } | Work::Handshakes { .. } | Work::IdleConnections => &seeds.manifest,
        _ => &seeds.large,
    };
    if *program == ServerKind::Files {
        return data(digest);
    }
    match row.work {
        Work::Pull { .. }
        | Work::ProxiedPull { .. }
        | Work::FirstPull
        | Work::UncachedPull { .. }
        | Work::Ranges
        | Work::LimitedPull
        | Work::TlsPull => format!("/v2/{BIG}/blobs/{digest}"),
        Work::ProxiedManifest { .. } => format!("/v2/{SMALL}/manifests/{TAG}"),
        Work::Ask { what, .. } => match what {
            RequestKind::Base => "/v2/".to_owned(),
            RequestKind::ManifestByTag => format!("/v2/{SMALL}/manifests/{TAG}"),
            RequestKind::ManifestByDigest => format!("/v2/{SMALL}/manifests/{digest}"),
            RequestKind::SmallBlob => format!("/v2/{SMALL}/blobs/{digest}"),
            RequestKind::TagsPage => format!("/v2/{TAGGED}/tags/list?n={}", sizes.tags.min(100)),
            RequestKind::AllTags => format!("/v2/{TAGGED}/tags/list"),
            RequestKind::CatalogPage => format!("/v2/_catalog?n={}", sizes.repositories.min(100)),
        },
        Work::Push { .. }
        | Work::PushAgain
        | Work::Images(_)
        | Work::Start
        | Work::Failover
        | Work::Greedy
        | Work::ImagesAgain
        | Work::Handshakes { .. }
        | Work::IdleConnections
        | Work::Production(_)
        | Work::Large(..)
        | Work::RoundTrips(_)
        | Work::Replication(_)
        | Work::Mix { .. } => "/v2/".to_owned(),
    }
}
