//! Clients that concurrently push shared content, mount, check existence, tag, untag, delete and pull until they are
//! stopped, and record every violation.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use roadstead_tests::{Answer, Client, Content, Document, Family, Image};
use tokio::time::Instant;

use crate::failures::rest_after;
use crate::failures::rng::Rng;

/// Images whose layers and configurations all clients push.
const IMAGES: u64 = 5;

/// Seeds from here on are for content that one client pushes once.
const OWN: u64 = 1000;

/// After this time without a response, a client uses another node.
const TIMEOUT: Duration = Duration::from_secs(10);
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The deadline of one operation, longer than a lease and a collection run. On a busy disk the metadata service may be
/// unable to decide anything for minutes.
const TRIED_FOR: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(super) struct Shared {
    clients: Mutex<Vec<Client>>,
    turn: AtomicUsize,
    /// The node that gets no pull by digest. Each such pull holds the lock.
    paused: RwLock<Option<usize>>,
    stop: AtomicBool,
    /// How long a confirmed existence is valid.
    window: Duration,
    wrongs: Mutex<Vec<String>>,
    kept: Mutex<Vec<(String, String, Content)>>,
    /// Acknowledged images and indexes.
    pushed: AtomicUsize,
}

pub(super) struct Writers {
    pub(super) shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writers {
    /// The number of clients, each with its own repository.
    pub(super) fn start(nodes: &[String], writers: u64, window: Duration, seed: u64) -> Self {
        let shared = Arc::new(Shared {
            clients: Mutex::default(),
            turn: AtomicUsize::new(0),
            paused: RwLock::default(),
            stop: AtomicBool::new(false),
            window,
            wrongs: Mutex::default(),
            kept: Mutex::default(),
            pushed: AtomicUsize::new(0),
        });
        shared.serve_at(nodes);
        let threads = (0..writers).map(|number| {
            let shared = Arc::clone(&shared);
            let mut writer = Writer {
                shared,
                rng: Rng::new(seed + number),
                number,
                writers,
                round: 0,
            };
            std::thread::spawn(move || writer.work())
        });
        let threads = threads.collect();
        Self { shared, threads }
    }

    /// Stops the clients. Returns the acknowledged content that was not deleted, by repository and tag, or the first
    /// violation.
    pub(super) fn stop(self) -> Vec<(String, String, Content)> {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a writer ends");
        }
        let wrongs = lock(&self.shared.wrongs);
        assert!(wrongs.is_empty(), "{}", wrongs.join("\n"));
        drop(wrongs);
        std::mem::take(&mut lock(&self.shared.kept))
    }
}

impl Shared {
    /// The current URLs of the nodes.
    pub(super) fn serve_at(&self, nodes: &[String]) {
        let clients = nodes.iter();
        let clients = clients.map(|url| Client::with_timeout(url, TIMEOUT));
        *lock(&self.clients) = clients.collect();
    }

    /// Call it before a node is paused. The node would carry out a pull by digest when it continues, perhaps after the deletion of
    /// the tag, and the image would rightly stay as in use.
    pub(super) fn set_paused(&self, node: Option<usize>) {
        *self.paused.write().unwrap_or_else(PoisonError::into_inner) = node;
    }

    pub(super) fn pushed(&self) -> usize {
        self.pushed.load(Ordering::Relaxed)
    }

    pub(super) fn has_no_violation(&self) -> bool {
        lock(&self.wrongs).is_empty()
    }

    fn wrong(&self, words: String) {
        lock(&self.wrongs).push(words);
        self.stop.store(true, Ordering::Relaxed);
    }

    fn client(&self, avoided: Option<usize>) -> Client {
        let clients = lock(&self.clients);
        let mut turn = self.turn.fetch_add(1, Ordering::Relaxed);
        if avoided == Some(turn % clients.len()) {
            turn += 1;
        }
        clients[turn % clients.len()].clone()
    }

    /// Sends a request, and repeats it at other nodes on a failure or a retryable error. Also returns when the answered
    /// request was sent.
    fn ask(&self, method: &str, path: &str, content: Option<&Document>) -> (Answer, Instant) {
        let deadline = Instant::now() + TRIED_FOR;
        let is_pull_by_digest = method == "GET" && path.contains("/manifests/sha256:");
        loop {
            let paused = is_pull_by_digest
                .then(|| self.paused.read().unwrap_or_else(PoisonError::into_inner));
            let avoided = paused.as_deref().copied().flatten();

            let asked = Instant::now();
            let mut call = self.client(avoided).call(method, path);
            if let Some(content) = content {
                call = call.header("content-type", &content.media_type);
                call = call.body(content.bytes.as_slice());
            }
            match call.try_send() {
                Some(answer) if answer.status < 500 => return (answer, asked),
                broken => {
                    let output = broken.map(|answer| answer.text());
                    assert!(asked < deadline, "{method} {path}: {output:?} at last");
                    std::thread::park_timeout(AGAIN_AFTER);
                }
            }
        }
    }
}

struct Writer {
    shared: Arc<Shared>,
    rng: Rng,
    number: u64,
    /// How many there are.
    writers: u64,
    round: u64,
}

impl Writer {
    fn work(&mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            self.round += 1;
            let began = Instant::now();
            let content = self.content();
            let mut tag = format!("t{}", self.round);
            if !self.push(&tag, &content) {
                continue;
            }
            self.shared.pushed.fetch_add(1, Ordering::Relaxed);
            self.pull(&tag, &content);
            if self.rng.below(4) == 0 {
                tag = self.retag(&tag, &content);
                self.pull(&tag, &content);
            }
            match self.rng.below(4) {
                0 => {
                    let kept = (self.repository(), tag, content);
                    lock(&self.shared.kept).push(kept);
                }
                1 => self.delete(&content.root().digest.to_string()),
                _ => self.delete(&tag),
            }
            rest_after(began);
        }
    }

    fn repository(&self) -> String {
        format!("gc/{}", self.number)
    }

    /// Pushes an image whose blobs other clients push as well, or an index over two.
    fn content(&mut self) -> Content {
        let made = format!("{}-{}", self.number, self.round);
        let image = |seed| {
            let image = Image::new(seed).layer_size(4 << 10);
            image.annotation("made", &made).build()
        };
        let (mut one, other) = (self.rng.below(IMAGES), self.rng.below(IMAGES));
        if self.rng.below(4) == 0 {
            one = OWN + self.round * self.writers + self.number;
        }
        if self.rng.below(4) == 0 {
            Content::index(Family::Oci, &[image(one), image(other + IMAGES)])
        } else {
            image(one)
        }
    }

    /// Returns whether the push was acknowledged.
    fn push(&mut self, tag: &str, content: &Content) -> bool {
        let mut promised: Option<Instant> = None;
        let mut note = |at: Instant| promised = Some(promised.map_or(at, |first| first.min(at)));
        for blob in content.blobs() {
            note(self.bring(blob));
        }
        let (root, children) = content.root_and_children();
        for (manifest, reference) in children
            .iter()
            .map(|child| (child, child.digest.to_string()))
            .chain([(root, tag.to_owned())])
        {
            let path = format!("/v2/{}/manifests/{reference}", self.repository());
            let (answer, asked) = self.shared.ask("PUT", &path, Some(manifest));
            if answer.status == 201 {
                note(asked);
                continue;
            }
            // Content whose confirmation has expired may be gone.
            let is_late = promised.is_some_and(|first| first.elapsed() > self.shared.window);
            if !is_late || answer.status != 404 && answer.status != 400 {
                let output = answer.text();
                self.shared
                    .wrong(format!("{path}: {} {output}", answer.status));
            }
            return false;
        }
        true
    }

    /// Ensures that the repository has the blob: by a check, a mount or an upload. Returns when that request was sent.
    fn bring(&mut self, blob: &Document) -> Instant {
        let (name, digest) = (self.repository(), &blob.digest);
        if self.rng.below(3) > 0 {
            let path = format!("/v2/{name}/blobs/{digest}");
            let (answer, asked) = self.shared.ask("HEAD", &path, None);
            if answer.status == 200 {
                return asked;
            }
        }
        let from = self.rng.below(self.writers);
        let path = format!("/v2/{name}/blobs/uploads/?mount={digest}&from=gc/{from}");
        let (answer, asked) = self.shared.ask("POST", &path, None);
        if answer.status == 201 {
            return asked;
        }
        // In one request, so that it can be repeated at another node.
        let path = format!("/v2/{name}/blobs/uploads/?digest={digest}");
        let (answer, asked) = self.shared.ask("POST", &path, Some(blob));
        if answer.status != 201 {
            let output = answer.text();
            self.shared
                .wrong(format!("{path}: {} {output}", answer.status));
        }
        asked
    }

    /// Acknowledged content is complete.
    fn pull(&self, tag: &str, content: &Content) {
        let name = self.repository();
        let root = content.root();
        self.is_served(&format!("/v2/{name}/manifests/{tag}"), root);
        for manifest in content.manifests() {
            let path = format!("/v2/{name}/manifests/{}", manifest.digest);
            self.is_served(&path, manifest);
        }
        for blob in content.blobs() {
            self.is_served(&format!("/v2/{name}/blobs/{}", blob.digest), blob);
        }
    }

    fn is_served(&self, path: &str, expected: &Document) {
        let (answer, _) = self.shared.ask("GET", path, None);
        if answer.status != 200 || answer.body != expected.bytes {
            self.shared
                .wrong(format!("{path}: acknowledged, and now {}", answer.status));
        }
    }

    /// Tagged content is protected from collections, so another tag can be set on it. Returns whether that worked.
    fn retag(&self, tag: &str, content: &Content) -> String {
        let other = format!("{tag}-again");
        let path = format!("/v2/{}/manifests/{other}", self.repository());
        let (answer, _) = self.shared.ask("PUT", &path, Some(content.root()));
        if answer.status != 201 {
            let output = answer.text();
            self.shared.wrong(format!(
                "{path}: tagged, and now {} {output}",
                answer.status
            ));
        }
        self.delete(tag);
        other
    }

    fn delete(&self, reference: &str) {
        let path = format!("/v2/{}/manifests/{reference}", self.repository());
        let (answer, _) = self.shared.ask("DELETE", &path, None);
        // The lost response was a success, so the tag is already gone.
        if answer.status != 202 && answer.status != 404 {
            self.shared
                .wrong(format!("DELETE {path}: {}", answer.status));
        }
    }
}
