//! A client of the soak: it checks each answer against its digest, and remembers what must stay.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fastrand::Rng;
use tokio::time::Instant;

use crate::content::digest;
use crate::http::Target;
use crate::mix::{KnownContent, Mix, MixRequest, gap, pushed_image};
use crate::process::pause;
use crate::registry::Client;

/// The requests of an image in the mix. Here they follow each other at once, since a push must end within `gc.window`.
const REQUESTS_OF_PUSH: u8 = 4;

/// Earlier images that a client pushes again. The collection is just condemning or removing them.
const RECENT: usize = 6;

#[derive(Debug, Default)]
pub(super) struct SoakTally {
    pub(super) reads: u64,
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
        self.pushes += other.pushes;
        self.slowest = self.slowest.max(other.slowest);
        self.refused.extend(other.refused);
        self.failed.extend(other.failed);
        self.kept.extend(other.kept);
        self
    }
}

pub(super) struct SoakClient<'a> {
    target: &'a Target,
    client: Client,
    dice: Rng,
    repository: String,
    /// The seeds of the pushed images.
    pushed: Vec<u64>,
    /// The image of the tag that moves, and so leaves garbage.
    latest: Vec<KnownContent>,
    tally: SoakTally,
}

impl<'a> SoakClient<'a> {
    pub(super) fn new(target: &'a Target, number: usize) -> Result<Self> {
        Ok(Self {
            target,
            client: Client::new(target)?,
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
            let asked = Instant::now();
            let (result, is_push) = match mix.request(&mut self.dice) {
                MixRequest::Ping => (self.ask("GET", "/v2/"), false),
                MixRequest::Head(content) => (self.ask("HEAD", &content.path), false),
                MixRequest::Get(content) => (verify(&mut self.client, content), false),
                MixRequest::Push if self.dice.u8(..REQUESTS_OF_PUSH) > 0 => continue,
                MixRequest::Push => match self.verify_latest() {
                    Ok(()) => (self.push(), true),
                    lost => (lost, false),
                },
            };
            let tally = &mut self.tally;
            tally.slowest = tally.slowest.max(asked.elapsed());
            let (count, errors) = if is_push {
                (&mut tally.pushes, &mut tally.refused)
            } else {
                (&mut tally.reads, &mut tally.failed)
            };
            *count += 1;
            if let Err(error) = result {
                errors.push(format!("after {} s: {error:#}", began.elapsed().as_secs()));
                self.client = Client::new(self.target)?;
            }
        }
        self.tally.kept.append(&mut self.latest);
        Ok(self.tally)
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
                status => bail!("HEAD {path}: {status}"),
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
