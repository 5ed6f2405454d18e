//! Requests for objects that are condemned or being removed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_cache::{Cache, CacheOptions, Descriptors};
use roadstead_config::{Config, GcSettings};
use roadstead_content::{
    Backend, BackendParts, BackendRole, Cause, Content, ManifestPush, Origin, PushRules,
    RegistryError, blob_objects,
};
use roadstead_http_server::body::Body;
use roadstead_metadata_client::{
    CollectCommand, CollectOutcome, CollectionState, Command, GcObject, LocalMetadata, LogLocation,
    Metadata as _, Outcome, SINGLE_NODE_EPOCH,
};
use roadstead_oci::{Algorithm, Digest, Name, Reference};
use roadstead_storage_driver::{
    CallStats, Driver, DriverCall, Intercepted, Interceptor, MemoryDriver, Operation, Put,
    StorePath, layout,
};
use roadstead_util::system_clock;
use tokio_util::sync::CancellationToken;

const SOON: Duration = Duration::from_mins(1);

struct TestRegistry {
    registry: Arc<Content>,
    metadata: Arc<LocalMetadata>,
    ended: CancellationToken,
}

fn name() -> Name {
    "a/b".parse().unwrap()
}

fn digest(content: &str) -> Digest {
    Digest::of(Algorithm::Sha256, content.as_bytes())
}

impl TestRegistry {
    async fn new() -> Self {
        Box::pin(Self::configured(Config::default())).await
    }

    async fn configured(config: Config) -> Self {
        Box::pin(Self::on(Arc::new(MemoryDriver::new()), config)).await
    }

    /// A registry with a cache of descriptors. It has no push window, since these tests condemn without a wait.
    async fn on(store: Arc<dyn Driver>, mut config: Config) -> Self {
        (config.gc.window, config.gc.grace) = (Duration::ZERO, Duration::ZERO);
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let service = Arc::<LocalMetadata>::clone(&metadata);
        let options = CacheOptions {
            descriptors: Some(Descriptors::default()),
            ..CacheOptions::default()
        };
        let cache = Cache::build(options, None).await;
        let parts = BackendParts {
            store,
            metadata: service,
            config,
            cache,
        };
        let backend = Backend::open(parts, BackendRole::SingleRegistry);
        let registry = Content::new(backend.await.unwrap());
        registry.backend.collection.begin_alone().await.unwrap();
        Self {
            registry,
            metadata,
            ended: CancellationToken::new(),
        }
    }

    fn follow(&self) {
        let (registry, ended) = (Arc::clone(&self.registry), self.ended.clone());
        tokio::spawn(async move {
            super::collector(&registry).await.follow(ended).await;
        });
    }

    async fn propose(&self, command: CollectCommand) -> CollectOutcome {
        match self.metadata.propose(Command::Collect(command)).await {
            Ok(Outcome::Collect(outcome)) => outcome,
            other => panic!("{other:?}"),
        }
    }

    async fn collection(&self) -> CollectionState {
        let asked = self.metadata.collection(None, Duration::ZERO).await;
        asked.unwrap().unwrap()
    }

    async fn condemned(&self) -> Vec<GcObject> {
        let collection = self.collection().await;
        let run = collection.run();
        run.map_or_else(Vec::new, |run| run.condemned().iter().cloned().collect())
    }

    /// Condemns a blob with its link. Returns the version.
    async fn condemn(&self, content: &str) -> u64 {
        self.condemn_all(blob_objects(&name(), &digest(content)))
            .await
    }

    async fn condemn_all(&self, objects: Vec<GcObject>) -> u64 {
        let CollectOutcome::Began { term } = self
            .propose(CollectCommand::Begin {
                epoch: SINGLE_NODE_EPOCH,
            })
            .await
        else {
            panic!("no other node leads");
        };
        let condemn = CollectCommand::Condemn {
            term,
            after: self.collection().await.version(),
            objects,
            wait: Duration::ZERO,
        };
        let CollectOutcome::Condemned { version } = self.propose(condemn).await else {
            panic!("it leads");
        };
        version
    }

    async fn until(&self, what: &str, holds: impl AsyncFn(&Self) -> bool) {
        let looked = async {
            while !holds(self).await {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(SOON, looked).await.expect(what);
    }

    async fn reap(&self, content: &str, version: u64) {
        self.reap_all(&blob_objects(&name(), &digest(content)), version)
            .await;
    }

    async fn reap_all(&self, ripe: &[GcObject], version: u64) {
        self.until("it is ripe", async |test| {
            let collection = test.collection().await;
            let reap = CollectCommand::Reap {
                term: collection.term(),
                version,
                objects: ripe.to_vec(),
            };
            matches!(test.propose(reap).await, CollectOutcome::Reaping { objects } if objects.len() == ripe.len())
        })
        .await;
    }

    async fn finish(&self, version: u64) {
        let term = self.collection().await.term();
        let finish = CollectCommand::Finish { term, version };
        assert_eq!(self.propose(finish).await, CollectOutcome::Finished);
    }

    async fn push(&self, content: &'static str) -> Result<(), RegistryError> {
        let pieces = futures::stream::iter([Ok(Bytes::from(content))]);
        let body = Body::new(pieces, SOON, false);
        let digest = digest(content);
        self.registry
            .uploads
            .push_whole(&name(), &digest, body)
            .await
    }

    async fn put(&self, layer: &str) -> Result<(), RegistryError> {
        let layer = digest(layer);
        let json = format!(
            r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{{"mediaType":"a/config","digest":"{layer}","size":1}},"layers":[]}}"#
        );
        let push = ManifestPush {
            name: &name(),
            reference: &Reference::Tag("v1".parse().unwrap()),
            tags: Vec::new(),
            content_type: None,
            bytes: json.into(),
        };
        self.registry
            .manifests
            .push_from(push, &Origin::of(Cause::Push), PushRules::default())
            .await
            .map(|_pushed| ())
    }
}

#[tokio::test]
async fn requests_that_reference_a_condemned_blob_rescue_it() {
    let test = TestRegistry::new().await;
    test.follow();
    test.push("blob").await.unwrap();
    for round in 0..4 {
        let version = test.condemn("blob").await;
        test.until("the node knows", async |test| {
            test.registry.backend.collection.view().stamp.version == version
        })
        .await;
        assert_eq!(test.condemned().await.len(), 2);
        let (name, digest) = (name(), digest("blob"));
        match round {
            0 => drop(test.registry.blobs.find(&name, &digest).await.unwrap()),
            1 => test.push("blob").await.unwrap(),
            2 => test.put("blob").await.unwrap(),
            _ => assert!(
                test.registry
                    .blobs
                    .mount(&name, &digest, None)
                    .await
                    .unwrap()
            ),
        }
        assert_eq!(test.condemned().await, [], "round {round}");
        test.finish(version).await;
    }
}

#[tokio::test]
async fn objects_of_requests_in_flight_are_vetoed() {
    let test = TestRegistry::new().await;
    test.push("blob").await.unwrap();
    test.push("other").await.unwrap();
    let guard = test
        .registry
        .backend
        .register_lookup(blob_objects(&name(), &digest("blob")));
    test.condemn("blob").await;
    let version = test.condemn("other").await;
    test.follow();
    test.until("the node has acknowledged", async |test| {
        test.collection()
            .await
            .run()
            .unwrap()
            .reap_after()
            .is_some()
    })
    .await;
    let left = test.condemned().await;
    assert_eq!(left, {
        let mut other = blob_objects(&name(), &digest("other"));
        other.sort_unstable();
        other
    });
    drop(guard);
    test.finish(version).await;
}

#[tokio::test]
async fn an_object_condemned_during_a_request_is_noticed_before_the_response() {
    let test = TestRegistry::new().await;
    let registry = &test.registry;
    test.push("blob").await.unwrap();
    let mut guard = registry
        .backend
        .register_write(blob_objects(&name(), &digest("blob")));
    assert_eq!(registry.backend.admit(&mut guard).await.unwrap(), []);
    test.condemn("other").await;
    registry.backend.collection.refresh().await.unwrap();
    assert!(registry.backend.is_valid(&guard).unwrap(), "another object");
    test.condemn("blob").await;
    assert!(
        registry.backend.is_valid(&guard).unwrap(),
        "not yet known to the node"
    );
    registry.backend.collection.refresh().await.unwrap();
    assert!(!registry.backend.is_valid(&guard).unwrap());
    assert_eq!(registry.backend.admit(&mut guard).await.unwrap(), []);
    assert!(registry.backend.is_valid(&guard).unwrap(), "rescued");
}

#[tokio::test]
async fn an_object_being_removed_counts_as_missing_and_can_be_pushed_afterwards() {
    let test = TestRegistry::new().await;
    test.follow();
    test.push("blob").await.unwrap();
    let version = test.condemn("blob").await;
    test.reap("blob", version).await;
    let (name, digest) = (name(), digest("blob"));
    let looked = test.registry.blobs.find(&name, &digest).await;
    assert!(matches!(looked, Err(RegistryError::BlobUnknown { .. })));
    assert!(
        !test
            .registry
            .blobs
            .mount(&name, &digest, None)
            .await
            .unwrap()
    );
    let refused = test.put("blob").await;
    assert!(
        matches!(refused, Err(RegistryError::ReferencesUnknown(missing)) if missing == [digest])
    );
    let finishing = async {
        test.until("it is pushed", async |test| {
            // The chunk is stored, and the push waits.
            let in_flight = test.registry.backend.collection.in_flight();
            !in_flight.objects(|_| true).is_empty()
        })
        .await;
        test.finish(version).await;
    };
    let (pushed, ()) = tokio::join!(test.push("blob"), finishing);
    pushed.unwrap();
    test.put("blob").await.unwrap();
}

#[tokio::test]
async fn disabled_validation_admits_no_layer_that_is_being_removed() {
    let yaml = "version: 0.1\nstorage: inmemory\nvalidation: {disabled: true}";
    let config = Config::load(yaml, []).unwrap().config;
    let test = Box::pin(TestRegistry::configured(config)).await;
    test.follow();
    test.push("blob").await.unwrap();
    let version = test.condemn("blob").await;
    test.reap("blob", version).await;
    let refused = test.put("blob").await;
    assert!(matches!(refused, Err(RegistryError::ReferencesUnknown(_))));
}

/// The client disconnects, so that no request vetoes the removal.
#[tokio::test]
async fn a_dropped_request_leaves_no_removed_blob_in_the_cache() {
    let test = TestRegistry::new().await;
    test.push("blob").await.unwrap();
    let (registry, name, digest) = (&test.registry, name(), digest("blob"));
    let mut guard = registry
        .backend
        .register_lookup(blob_objects(&name, &digest));
    assert_eq!(registry.backend.admit(&mut guard).await.unwrap(), []);
    let version = test.condemn("blob").await;
    registry.backend.collection.refresh().await.unwrap();
    let found = registry.blobs.look_up(&name, &digest, &guard).await;
    assert!(found.is_ok(), "not removed yet");
    drop((found, guard));
    test.follow();
    test.reap("blob", version).await;
    for gone in [
        layout::layer_link(&name, &digest),
        layout::blob_data(&digest),
    ] {
        registry.backend.store.remove(&gone).await.unwrap();
    }
    let removed = CollectCommand::Removed {
        term: test.collection().await.term(),
        version,
        objects: blob_objects(&name, &digest),
    };
    assert_eq!(test.propose(removed).await, CollectOutcome::Removed);
    let looked = registry.blobs.find(&name, &digest).await;
    assert!(matches!(looked, Err(RegistryError::BlobUnknown { .. })));
    test.push("blob").await.unwrap();
    assert!(registry.blobs.find(&name, &digest).await.is_ok());
}

#[tokio::test]
async fn a_run_removes_unreferenced_content_and_repairs_torn_links() {
    let test = TestRegistry::new().await;
    test.follow();
    test.push("named").await.unwrap();
    test.put("named").await.unwrap();
    test.push("lost").await.unwrap();
    let store = Arc::clone(&test.registry.backend.store);
    let link = layout::layer_link(&name(), &digest("named"));
    let torn = Put {
        path: link.clone(),
        content: "sha256:12".into(),
    };
    store.put(vec![torn]).await.unwrap();
    let settings = GcSettings {
        interval: Some(Duration::from_millis(1)),
        grace: Duration::ZERO,
        window: Duration::ZERO,
        untagged: false,
        ..GcSettings::default()
    };
    let collector = super::collector(&test.registry).await;
    let collecting = tokio::spawn(super::collect(collector, settings, test.ended.clone()));
    test.until("it is gone", async |test| {
        let data = layout::blob_data(&digest("lost"));
        !test.registry.backend.exists(&data).await.unwrap()
    })
    .await;
    test.until("the run is over", async |test| {
        test.collection().await.run().is_none()
    })
    .await;
    let whole = digest("named").to_string();
    test.until("the torn link is mended", async |_| {
        store.get(&link, 100).await.unwrap() == whole
    })
    .await;
    test.ended.cancel();
    collecting.await.unwrap();
    let named = test.registry.blobs.find(&name(), &digest("named")).await;
    assert!(named.is_ok());
    test.push("lost").await.unwrap();
}

/// Stops the first removal of a directory for ever, once the directory is gone.
#[derive(Debug)]
struct HangsAfterRemoval {
    directory: StorePath,
    hangs: CancellationToken,
}

impl Interceptor for HangsAfterRemoval {
    async fn after(&self, call: &DriverCall<'_>, _result: &CallStats) {
        if call.operation == Operation::RemoveFenced
            && call.paths.contains(&self.directory)
            && !self.hangs.is_cancelled()
        {
            self.hangs.cancel();
            std::future::pending::<()>().await;
        }
    }
}

#[tokio::test]
async fn a_collected_index_is_noted_with_its_platforms_wherever_its_leader_ends() {
    let platform = digest("platform");
    let index = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[{{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"{platform}","size":8}}]}}"#
    );
    let top = digest(&index);

    for directory in [layout::revision(&name(), &top), layout::blob(&top)] {
        let hangs = CancellationToken::new();
        let interceptor = HangsAfterRemoval {
            directory: directory.clone(),
            hangs: hangs.clone(),
        };
        let store = Arc::new(Intercepted::with(
            Arc::new(MemoryDriver::new()),
            interceptor,
        ));
        let test = Box::pin(TestRegistry::on(store, Config::default())).await;
        test.follow();

        let files = vec![
            Put {
                path: layout::blob_data(&top),
                content: index.clone().into(),
            },
            Put {
                path: layout::revision_link(&name(), &top),
                content: top.to_string().into(),
            },
        ];
        test.registry.backend.store.put(files).await.unwrap();

        let reaped = [
            GcObject::Revision {
                repository: name(),
                digest: top.clone(),
            },
            GcObject::Data {
                digest: top.clone(),
            },
        ];
        let version = test.condemn_all(reaped.to_vec()).await;
        test.reap_all(&reaped, version).await;

        let lead = async || {
            let collector = super::collector(&test.registry).await;
            let settings = GcSettings {
                interval: Some(Duration::from_hours(1)),
                ..GcSettings::default()
            };
            super::collect(collector, settings, test.ended.clone()).await;
        };
        let first = hangs.run_until_cancelled(Box::pin(lead()));
        assert_eq!(tokio::time::timeout(SOON, first).await, Ok(None));

        let is_over = test.until("the run is over", async |test| {
            test.collection().await.run().is_none()
        });
        tokio::select! {
            () = Box::pin(lead()) => panic!("the second leader has ended"),
            () = is_over => test.ended.cancel(),
        }

        let notes = test.registry.backend.journal.notes(&name()).await.unwrap();
        assert!(
            notes.iter().any(|note| note.parts == [platform.clone()]),
            "after the removal of {directory}: {notes:?}"
        );
    }
}
