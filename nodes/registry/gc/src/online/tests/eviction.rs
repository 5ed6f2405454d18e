//! Mirrors that evict while they serve. The tests move the clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use roadstead_config::{AnonymousPulls, Config, GcSettings, MirrorCredentials, MirrorSettings};
use roadstead_content::{Cause, Content, ManifestPush, Origin, PushRules};
use roadstead_http_server::body::Body;
use roadstead_metadata_client::{GcObject, LocalMetadata, LogLocation, Timestamp};
use roadstead_mirror::{Evictor, FETCHED_MANIFEST, Mirrors, Upstreams, evicted_data};
use roadstead_oci::{Algorithm, Digest, Name, Reference};
use roadstead_storage_driver::{Driver, FilesystemDriver, MemoryDriver, layout};
use roadstead_util::{Clock, system_clock};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// Steps in which time passes.
const TICKS: u32 = 100;
const MORE_TICKS: u32 = 2000;

/// Two repositories of a mirror, and one of pushed images.
const NGINX: &str = "hub/library/nginx";
const REDIS: &str = "hub/library/redis";
const APP: &str = "app";

#[derive(Clone, Copy, Default)]
struct KeepRules {
    ttl: Option<Duration>,
    max_size: Option<u64>,
}

struct TestMirror {
    evictor: Evictor,
    registry: Arc<Content>,
    time: Arc<AtomicU64>,
    /// While it exists, the runtime does not advance the paused clock by itself: it would not wait for the thread of the
    /// log.
    _frozen: std::sync::mpsc::Sender<()>,
    cancelled: CancellationToken,
    collecting: JoinHandle<()>,
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn digest(of: &str) -> Digest {
    Digest::of(Algorithm::Sha256, of.as_bytes())
}

/// Of a registry without requests.
fn settings(prefix: Option<&str>, rules: KeepRules) -> MirrorSettings {
    MirrorSettings {
        prefix: prefix.map(name),
        namespaces: Vec::new(),
        remote_url: "http://127.0.0.1:1".parse().unwrap(),
        credentials: MirrorCredentials::Anonymous,
        repositories: Vec::new(),
        anonymous: AnonymousPulls::All,
        freshness: Duration::ZERO,
        delay: Duration::ZERO,
        ttl: rules.ttl,
        cache_write_timeout: MINUTE,
        max_size: rules.max_size,
        pinned: vec!["library/post*".to_owned()],
        bandwidth: None,
        realms: Vec::new(),
        ca_cert: None,
        identity: None,
    }
}

/// With the mirror `hub`.
fn config(ttl: Option<Duration>, max_size: Option<u64>) -> Config {
    let rules = KeepRules { ttl, max_size };
    Config {
        mirrors: vec![settings(Some("hub"), rules)],
        ..Config::default()
    }
}

fn hours(ttl: u64) -> KeepRules {
    KeepRules {
        ttl: Some(Duration::from_hours(ttl)),
        max_size: None,
    }
}

fn each_store() -> [(Arc<dyn Driver>, Option<tempfile::TempDir>); 2] {
    let root = tempfile::tempdir().unwrap();
    let disk = FilesystemDriver::open(root.path()).unwrap();
    [
        (Arc::new(MemoryDriver::new()), None),
        (Arc::new(disk), Some(root)),
    ]
}

impl TestMirror {
    /// A registry with the mirror `hub`, which keeps content as these rules say.
    async fn start(store: &Arc<dyn Driver>, rules: KeepRules, gc: GcSettings) -> Self {
        let config = config(rules.ttl, rules.max_size);
        let (frozen, thaw) = std::sync::mpsc::channel();
        tokio::task::spawn_blocking(move || thaw.recv());
        let time = Arc::new(AtomicU64::new(Timestamp::from(system_clock()()).0));
        let read = Arc::clone(&time);
        let clock: Clock = Arc::new(move || Timestamp(read.load(Ordering::Relaxed)).into());
        let metadata = LocalMetadata::open(LogLocation::Memory, Arc::clone(&clock)).unwrap();
        let registry = Content::open(Arc::clone(store), Arc::new(metadata), config);
        let registry = registry.await.unwrap();
        let mirrors = Mirrors::open(&registry, &Upstreams::default(), clock).await;
        registry.backend.collection.begin_alone().await.unwrap();
        let cancelled = CancellationToken::new();
        let (collector, ended) = (super::collector_of(&registry, &mirrors), cancelled.clone());
        let collecting = tokio::spawn(async move {
            let collecting = super::collect(collector.clone(), gc, ended.clone());
            tokio::join!(collecting, collector.follow(ended));
        });
        Self {
            evictor: mirrors.evictor(),
            registry,
            time,
            _frozen: frozen,
            cancelled,
            collecting,
        }
    }

    async fn stop(self) {
        self.cancelled.cancel();
        self.collecting.await.unwrap();
    }

    /// Lets this time pass, and then the tasks some real time.
    async fn tick(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap();
        self.time.fetch_add(millis, Ordering::Relaxed);
        tokio::time::advance(time).await;
        let (_silent, waiting) = std::sync::mpsc::channel::<()>();
        let waiting = move || waiting.recv_timeout(Duration::from_millis(1));
        let waited = tokio::task::spawn_blocking(waiting).await.unwrap();
        waited.unwrap_err();
    }

    async fn pass(&self, time: Duration) {
        for _ in 0..TICKS {
            self.tick(time / TICKS).await;
        }
    }

    async fn blob(&self, repository: &str, content: &str) {
        let pieces = futures::stream::iter([Ok(Bytes::from(content.to_owned()))]);
        let body = Body::new(pieces, MINUTE, false);
        let (repository, digest) = (name(repository), digest(content));
        let pushed = self.registry.uploads.push_whole(&repository, &digest, body);
        pushed.await.unwrap();
        self.evictor.record_pull(&repository, &digest);
    }

    /// An image of these layers, tagged `tag`. Returns its digest.
    async fn image(&self, repository: &str, tag: &str, layers: &[&str]) -> Digest {
        for layer in layers {
            self.blob(repository, layer).await;
        }
        let descriptor = |of: &&str| {
            let (digest, size) = (digest(of), of.len());
            format!(r#"{{"mediaType":"a/b","digest":"{digest}","size":{size}}}"#)
        };
        let layers: Vec<String> = layers.iter().map(descriptor).collect();
        let (config, layers) = (&layers[0], layers.join(","));
        let json = format!(
            r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{config},"layers":[{layers}],"annotations":{{"tag":"{tag}"}}}}"#
        );
        let push = ManifestPush {
            name: &name(repository),
            reference: &Reference::Tag(tag.parse().unwrap()),
            tags: Vec::new(),
            content_type: None,
            bytes: json.into(),
        };
        let manifests = &self.registry.manifests;
        let pushed = if repository == APP {
            manifests
                .push_from(push, &Origin::of(Cause::Push), PushRules::default())
                .await
                .unwrap()
        } else {
            manifests
                .push_from(
                    push,
                    &Origin::of(Cause::Mirror).best_effort(),
                    FETCHED_MANIFEST,
                )
                .await
                .unwrap()
        };
        self.pull(repository, &pushed.digest);
        pushed.digest
    }

    fn pull(&self, repository: &str, digest: &Digest) {
        self.evictor.record_pull(&name(repository), digest);
    }

    async fn has_data(&self, digest: &Digest) -> bool {
        let data = layout::blob_data(digest);
        self.registry.backend.exists(&data).await.unwrap()
    }

    async fn serves(&self, repository: &str, tag: &str) -> bool {
        let (repository, tag) = (name(repository), Reference::Tag(tag.parse().unwrap()));
        let manifests = &self.registry.manifests;
        manifests.find(&repository, &tag).await.is_ok()
    }

    /// Waits until the data is gone.
    async fn until_gone(&self, digest: &Digest, within: Duration) {
        let step = within / TICKS;
        // A busy machine needs more steps, which then are short. They take a minute of real time, since a sync may stall.
        let short = std::iter::repeat_n(step.min(SECOND) / 30, 30);
        let steps = (0..TICKS)
            .map(|_| step)
            .chain((0..MORE_TICKS).flat_map(|_| short.clone()));
        for step in steps {
            if !self.has_data(digest).await {
                return;
            }
            self.tick(step).await;
        }
        panic!("{digest} is still there after {within:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn images_go_with_their_bytes_when_they_were_not_used_for_their_ttl() {
    for (store, _root) in each_store() {
        let mirror = TestMirror::start(&store, hours(10), GcSettings::default()).await;
        let old = mirror.image(NGINX, "old", &["base", "old"]).await;
        let used = mirror.image(NGINX, "used", &["base", "used"]).await;
        mirror.blob(APP, "old").await;
        let pushed = mirror.image(APP, "pushed", &["app"]).await;
        mirror.image(REDIS, "shared", &["base"]).await;
        mirror.pass(8 * HOUR).await;
        mirror.pull(NGINX, &used);
        assert!(mirror.serves(NGINX, "old").await);
        mirror.until_gone(&old, 6 * HOUR).await;
        assert!(!mirror.serves(NGINX, "old").await && !mirror.serves(REDIS, "shared").await);
        assert!(mirror.serves(NGINX, "used").await && mirror.serves(APP, "pushed").await);
        assert!(
            mirror.has_data(&digest("old")).await,
            "a pushed image has it"
        );
        mirror.until_gone(&used, 20 * HOUR).await;
        mirror.until_gone(&digest("base"), HOUR).await;
        assert!(mirror.has_data(&pushed).await);
        mirror.stop().await;
    }
}

/// The collection waits for a day, and evictions do not wait for it.
#[tokio::test(start_paused = true)]
async fn a_full_mirror_frees_space_while_a_collection_waits() {
    for (store, _root) in each_store() {
        let gc = GcSettings {
            interval: Some(MINUTE),
            grace: Duration::ZERO,
            ..GcSettings::default()
        };
        let rules = KeepRules {
            ttl: None,
            max_size: Some(2000),
        };
        let mirror = TestMirror::start(&store, rules, gc).await;
        let pushed = mirror.image(APP, "pushed", &["app"]).await;
        mirror.blob(APP, "deleted by a client").await;
        let garbage = digest("deleted by a client");
        mirror.pass(HOUR).await;
        let condemned = GcObject::Data {
            digest: garbage.clone(),
        };
        let collection = &mirror.registry.backend.collection;
        assert!(collection.view().is_condemned(&condemned));
        let [first, second] = ["1", "2"].map(|text| text.repeat(900));
        let old = mirror.image(NGINX, "old", &[&first]).await;
        mirror.pass(10 * MINUTE).await;
        assert!(mirror.serves(NGINX, "old").await);
        let evictor = &mirror.evictor;
        assert!(evictor.has_room(&name(REDIS), 900));
        mirror.image(REDIS, "new", &[&second]).await;
        mirror.blob(REDIS, &"3".repeat(300)).await;
        assert!(!evictor.has_room(&name(REDIS), 1));
        mirror.until_gone(&digest(&first), HOUR).await;
        mirror.until_gone(&old, HOUR).await;
        assert!(mirror.serves(REDIS, "new").await && !mirror.serves(NGINX, "old").await);
        assert!(
            mirror.has_data(&garbage).await,
            "its push window is not over"
        );
        mirror.pass(10 * MINUTE).await;
        assert!(evictor.has_room(&name(REDIS), 900));
        // It can be fetched again, although the collection goes on.
        mirror.image(NGINX, "old", &[&first]).await;
        assert!(mirror.serves(NGINX, "old").await);
        mirror.until_gone(&garbage, 24 * HOUR).await;
        assert!(mirror.has_data(&pushed).await);
        mirror.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_eviction_is_completed_after_a_restart() {
    for (store, _root) in each_store() {
        let mirror = TestMirror::start(&store, hours(100), GcSettings::default()).await;
        let (evicted, shared) = (digest("evicted"), digest("shared"));
        let deleted = digest("deleted by a client");
        mirror.blob(NGINX, "evicted").await;
        mirror.blob(NGINX, "shared").await;
        mirror.blob(APP, "shared").await;
        mirror.blob(APP, "deleted by a client").await;
        let kept = mirror.image(NGINX, "kept", &["kept"]).await;
        let blobs = &mirror.registry.blobs;
        for (repository, blob) in [(NGINX, &evicted), (NGINX, &shared), (APP, &deleted)] {
            blobs.remove(&name(repository), blob).await.unwrap();
        }
        let data = [evicted.clone(), shared.clone()];
        evicted_data::write(&*store, &data).await.unwrap();
        mirror.stop().await;
        let mirror = TestMirror::start(&store, hours(100), GcSettings::default()).await;
        mirror.until_gone(&evicted, HOUR).await;
        mirror.pass(HOUR).await;
        assert_eq!(evicted_data::lists(&*store).await.unwrap(), []);
        for stays in [&shared, &kept, &deleted] {
            assert!(mirror.has_data(stays).await, "{stays}");
        }
        mirror.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_ends_before_its_data_goes() {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    let mirror = TestMirror::start(&store, hours(1), GcSettings::default()).await;
    mirror.image(NGINX, "slow", &["slow", "other"]).await;
    let blobs = &mirror.registry.blobs;
    let found = blobs.find(&name(NGINX), &digest("slow")).await.unwrap();
    let opened = blobs.open(&name(NGINX), found).await.unwrap();
    let download = opened.object.read(0..opened.size);
    mirror.until_gone(&digest("other"), 3 * HOUR).await;
    assert!(mirror.has_data(&digest("slow")).await);
    assert!(!mirror.serves(NGINX, "slow").await);
    drop(download);
    mirror.until_gone(&digest("slow"), HOUR).await;
    mirror.stop().await;
}
