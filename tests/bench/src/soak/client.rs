//! A client of the soak: it checks each answer against its digest, and remembers what must stay.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fastrand::Rng;
use tokio::time::Instant;

use super::WINDOW;
use super::entry::Entry;
use crate::content::digest;
use crate::http::Target;
use crate::mix::{CLIENTS, KnownContent, Mix, MixRequest, gap, pushed_image};
use crate::process::pause;
use crate::registry::Client;

/// The requests of an image in the mix. Here they follow each other at once, since a push must end within `gc.window`.
const REQUESTS_OF_PUSH: u8 = 4;

/// Earlier images that a client pushes again. The collection is just condemning or removing them.
const RECENT: usize = 6;

/// Clients that only pull, beside those of the mix: without a quorum, these soon all wait for a push.
pub(super) const PULLERS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct SoakTally {
    pub(super) reads: u64,
    pub(super) reads_without_quorum: u64,
    pub(super) refused_without_quorum: u64,
    pub(super) pushes: u64,
    pub(super) slowest: Duration,
    pub(super) refused: Vec<String>,
    pub(super) failed: Vec<String>,
    /// Acknowledged, and still tagged.
    pub(super) kept: Vec<KnownContent>,
}

impl SoakTally {
    pub(super) fn plus(mut self, other: Self) -> Self {
        self.reads += other.reads;
        self.reads_without_quorum += other.reads_without_quorum;
        self.refused_without_quorum += other.refused_without_quorum;
        self.pushes += other.pushes;
        self.slowest = self.slowest.max(other.slowest);
        self.refused.extend(other.refused);
        self.failed.extend(other.failed);
        self.kept.extend(other.kept);
        self
    }
}

/// In the error of a request that got 503.
const UNAVAILABLE: &str = ": 503 instead of ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Read,
    /// `HEAD` of a blob begins a push, and needs the quorum like one.
    BlobCheck,
    Push,
}

pub(super) struct SoakClient<'a> {
    entry: &'a Entry,
    /// The gateway of the connection. Dangling after a failure.
    gateway: Weak<Target>,
    client: Client,
    only_pulls: bool,
    dice: Rng,
    repository: String,
    /// The seeds of the pushed images.
    pushed: Vec<u64>,
    /// The image of the tag that moves, and so leaves garbage.
    latest: Vec<KnownContent>,
    tally: SoakTally,
}

impl<'a> SoakClient<'a> {
    pub(super) fn new(entry: &'a Entry, number: usize) -> Result<Self> {
        let gateway = entry.gateway();
        Ok(Self {
            entry,
            gateway: Arc::downgrade(&gateway),
            client: Client::new(&gateway)?,
            only_pulls: number >= CLIENTS,
            dice: Rng::with_seed(number as u64),
            repository: format!("soak/client{number}"),
            pushed: Vec::new(),
            latest: Vec::new(),
            tally: SoakTally::default(),
        })
    }

    pub(super) fn run(
        mut self,
        mix: &Mix,
        (rate, began): (f64, Instant),
        stop: &AtomicBool,
    ) -> Result<SoakTally> {
        let mut due = Duration::ZERO;
        while !stop.load(Ordering::Relaxed) {
            due += gap(&mut self.dice, rate);
            pause(due.saturating_sub(began.elapsed()));
            let gateway = self.entry.gateway();
            if self.gateway.as_ptr() != Arc::as_ptr(&gateway) {
                (self.client, self.gateway) = (Client::new(&gateway)?, Arc::downgrade(&gateway));
            }
            let asked = Instant::now();
            let (result, work) = match mix.request(&mut self.dice) {
                MixRequest::Ping => (self.ask("GET", "/v2/"), Work::Read),
                MixRequest::Get(content) => (verify(&mut self.client, content), Work::Read),
                MixRequest::Head(content) if !content.path.contains("/blobs/") => {
                    (self.ask("HEAD", &content.path), Work::Read)
                }
                _of_a_push if self.only_pulls => continue,
                MixRequest::Head(content) => (self.ask("HEAD", &content.path), Work::BlobCheck),
                MixRequest::Push if self.dice.u8(..REQUESTS_OF_PUSH) > 0 => continue,
                MixRequest::Push => match self.verify_latest() {
                    Ok(()) => (self.push(), Work::Push),
                    lost => (lost, Work::Read),
                },
            };
            if result.is_err() {
                self.gateway = Weak::new();
            }
            let result = result.with_context(|| format!("after {} s", began.elapsed().as_secs()));
            self.count(result, work, asked);
        }
        self.tally.kept.append(&mut self.latest);
        Ok(self.tally)
    }

    fn count(&mut self, result: Result<()>, work: Work, asked: Instant) {
        let (tally, took) = (&mut self.tally, asked.elapsed());
        let has_quorum = self.entry.has_quorum_since(asked);
        if has_quorum || work == Work::Read {
            tally.slowest = tally.slowest.max(took);
        }
        match result.map_err(|error| format!("{error:#}")) {
            Ok(()) if work == Work::Push => tally.pushes += 1,
            Ok(()) => {
                tally.reads += 1;
                tally.reads_without_quorum += u64::from(!has_quorum);
            }
            Err(error) if work == Work::Read => tally.failed.push(error),
            // A push that is held for longer than the window may find its blobs collected.
            Err(error) if !has_quorum && (error.contains(UNAVAILABLE) || took > WINDOW) => {
                tally.refused_without_quorum += 1;
            }
            Err(error) => tally.refused.push(error),
        }
    }

    fn ask(&mut self, method: &str, path: &str) -> Result<()> {
        let answer = self.client.call(method, path, b"")?.expect(200);
        answer.map(drop).with_context(|| format!("{method} {path}"))
    }

    fn verify_latest(&mut self) -> Result<()> {
        self.latest
            .iter()
            .try_for_each(|content| verify(&mut self.client, content))
    }

    /// Uploads the blobs that the repository lacks, as docker or as containerd does. Each fourth image stays.
    fn push(&mut self) -> Result<()> {
        let recent = &self.pushed[self.pushed.len().saturating_sub(RECENT)..];
        let again = recent.get(self.dice.usize(..RECENT * 3)).copied();
        let seed = again.unwrap_or_else(|| self.dice.u64(..));
        self.pushed.push(seed);
        let (name, image) = (&self.repository, pushed_image(seed));
        for (digest, bytes) in &image.blobs {
            let path = format!("/v2/{name}/blobs/{digest}");
            match self.client.call("HEAD", &path, b"")?.status {
                200 => Ok(()),
                404 if self.dice.bool() => self.client.patch_blob(name, digest, bytes),
                404 => self.client.push_blob(name, digest, bytes),
                status => bail!("HEAD {path}: {status} instead of 200 or 404"),
            }
            .with_context(|| format!("upload of {path}"))?;
        }
        let (tag, kept) = if self.pushed.len().is_multiple_of(4) {
            (format!("v{}", self.pushed.len()), &mut self.tally.kept)
        } else {
            // After a failure, the tag may have either image.
            self.latest.clear();
            ("latest".to_owned(), &mut self.latest)
        };
        self.client
            .put_manifest(name, &tag, &image.manifest)
            .with_context(|| format!("push of {name}:{tag}"))?;
        kept.extend(KnownContent::of(name, &tag, &image));
        Ok(())
    }
}

pub(super) fn verify(client: &mut Client, content: &KnownContent) -> Result<()> {
    let path = &content.path;
    let answer = client.call("GET", path, b"")?.expect(200);
    let found = digest(&answer.with_context(|| format!("GET {path}"))?.body);
    if found != content.digest {
        bail!("GET {path}: {found} instead of {}", content.digest);
    }
    Ok(())
}
