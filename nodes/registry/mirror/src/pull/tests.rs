//! Mirrors of a registry in memory.

mod blobs;
mod cluster;
pub(super) mod fake_upstream;
mod manifests;
mod names;
mod operators;
mod ranges;
mod repeating_metadata;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::TryStreamExt as _;
use roadstead_config::{Config, MirrorSettings};
use roadstead_content::{FoundBlob, RegistryError};
use roadstead_metadata_client::{LocalMetadata, LogLocation, Metadata};
use roadstead_oci::{Digest, Reference};
use roadstead_storage_driver::{ByteStream, Driver, MemoryDriver, StoreError};
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::system_clock;

use super::*;
use fake_upstream::FakeUpstream;

/// An index without manifests.
fn index(which: &str) -> String {
    format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"which":"{which}"}}}}"#
    )
}

/// A registry that mirrors others.
struct TestMirror {
    upstream: Arc<FakeUpstream>,
    registry: Arc<Content>,
    mirrors: Mirrors,
}

impl TestMirror {
    /// With this map of `proxy` or `mirrors`. All of them mirror one registry.
    async fn new(yaml: &str) -> Self {
        let text = format!("version: 0.1\nstorage: inmemory\n{yaml}\n");
        let config = Config::load(&text, []).unwrap().config;
        Self::over(
            Arc::new(MemoryDriver::new()),
            Arc::new(FakeUpstream::empty()),
            config,
        )
        .await
    }

    async fn over(store: Arc<dyn Driver>, upstream: Arc<FakeUpstream>, config: Config) -> Self {
        let metadata = LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap();
        Self::with(store, Arc::new(metadata), upstream, config).await
    }

    async fn with(
        store: Arc<dyn Driver>,
        metadata: Arc<dyn Metadata>,
        upstream: Arc<FakeUpstream>,
        config: Config,
    ) -> Self {
        let registry = Box::pin(Content::open(store, metadata, config)).await;
        Self::of(registry.unwrap(), upstream).await
    }

    async fn of(registry: Arc<Content>, upstream: Arc<FakeUpstream>) -> Self {
        let config = &registry.backend.config;
        let metrics = Metrics::new("test", SystemTime::UNIX_EPOCH);
        let registries = config.proxy.iter().chain(&config.mirrors).map(|settings| {
            let upstream = Arc::clone(&upstream);
            (MirrorSettings::clone(settings), upstream, metrics.clone())
        });
        let upstreams = Upstreams {
            registries: registries.collect(),
        };
        Self {
            upstream,
            mirrors: Mirrors::open(&registry, &upstreams, system_clock()).await,
            registry,
        }
    }

    /// A mirror with all of a registry's content, which is asked for each tag.
    async fn proxy() -> Self {
        Self::new("proxy: {remoteurl: 'https://upstream.example'}").await
    }

    #[track_caller]
    fn repository(&self, name: &str) -> MirroredRepository {
        match self.mirrors.route(&name.parse().unwrap(), None) {
            RepositoryRoute::Mirrored(repository) => repository,
            other => panic!("{name}: {other:?}"),
        }
    }

    /// The digest of a manifest.
    async fn manifest(&self, repository: &str, reference: &str) -> Result<Digest, MirrorError> {
        let reference: Reference = reference.parse().unwrap();
        let found = self.repository(repository).manifest(&reference).await?;
        assert_eq!(
            Digest::of(found.digest.algorithm(), &found.content),
            found.digest
        );
        Ok(found.digest)
    }

    /// Whether the repository has a blob once the downloads have ended.
    async fn stores_blob(&self, repository: &str, digest: &Digest) -> bool {
        while self
            .repository(repository)
            .mirror
            .shared
            .downloads
            .transfers
            .is_busy()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let name = repository.parse().unwrap();
        self.registry.blobs.find(&name, digest).await.is_ok()
    }

    async fn blob(&self, repository: &str, digest: &Digest) -> Result<ByteStream, MirrorError> {
        let repository = self.repository(repository);
        let found = repository.blob(digest).await?;
        self.open(&repository, found).await
    }

    async fn open(
        &self,
        repository: &MirroredRepository,
        found: FoundBlob,
    ) -> Result<ByteStream, MirrorError> {
        let size = found.size;
        let opened = self.registry.blobs.open(&repository.name, found).await?;
        Ok(opened.object.read(0..size))
    }
}

/// The bytes of a stream up to this number, or to its end.
async fn read(stream: &mut ByteStream, at_least: usize) -> Result<Vec<u8>, StoreError> {
    let mut read = Vec::new();
    while read.len() < at_least {
        let Some(piece) = stream.try_next().await? else {
            break;
        };
        read.extend_from_slice(&piece);
    }
    Ok(read)
}

fn store() -> Arc<dyn Driver> {
    Arc::new(MemoryDriver::new())
}

/// Different bytes in each piece.
fn content(length: usize) -> Vec<u8> {
    (0..=250).cycle().take(length).collect()
}

const MINUTE: Duration = Duration::from_mins(1);
