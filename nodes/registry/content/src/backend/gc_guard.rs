//! Keeps the garbage collection from removing an object while a request references it.
//!
//! ```text
//! register (1) ──▶ admit (2) ──▶ act (3) ──▶ is_valid (4) ──▶ respond
//!                    ▲                          │
//!                    └──────────────────────────┘ an object was condemned in between
//! ```
//! While nothing is *condemned* (selected for removal), this costs a table entry and two loads. (4) reads no file: an
//! object that existed in (3) is removed only after this node has acknowledged that it is condemned, or has lost its
//! lease, and (4) sees both. The cache is filled with a read generation from before (2): a request that ends without a
//! response no longer protects its objects, and must not leave them in the cache.

use std::sync::Arc;
use std::time::Duration;

use roadstead_cache::ReadGeneration;
use roadstead_images::{RegistryError, no_lease};
use roadstead_metadata_client::{CollectOutcome, GcObject, Unavailable};
use roadstead_oci::{Child, Digest, Manifest, Name};
use tokio::time::Instant;

use crate::backend::Backend;
use crate::in_flight::InFlightGuard;

/// Attempts of a request whose objects are condemned in between. A run condemns an object once.
pub(crate) const GUARD_ATTEMPTS: usize = 8;

/// How long a push waits for the removal of content that it uploads. Proxies wait for a minute.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(25);

/// How often the push checks whether that content is gone, since the collection may go on with other objects.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    /// Sends existing content. It goes on without a lease, so that pulls outlive the metadata service.
    Lookup,
    /// Writes, or confirms that content exists to a client that does not upload it then.
    Write,
}

/// Keeps the garbage collection from removing the objects of a request in flight.
#[derive(Debug)]
pub struct GcGuard {
    kind: RequestKind,
    objects: Arc<[GcObject]>,
    in_flight: Arc<InFlightGuard>,
    /// The epoch of this node's lease when the request was admitted (step 2).
    epoch: Option<u64>,
    /// The version of the collection's state when the request was admitted.
    version: u64,
    /// The cache's read generation before the admission. Void without a lease, since the request was not admitted then.
    generation: ReadGeneration,
}

impl GcGuard {
    /// Adds objects that the request references. Returns whether any is new: then the request has to be admitted again.
    pub(crate) fn add_objects(&mut self, more: impl IntoIterator<Item = GcObject>) -> bool {
        let mut objects = self.objects.to_vec();
        objects.extend(more);
        objects.sort_unstable();
        objects.dedup();
        if objects.len() == self.objects.len() {
            return false;
        }
        self.objects = objects.into();
        self.in_flight.replace_objects(Arc::clone(&self.objects));
        true
    }

    /// The cache generation from before the admission. The cache ignores entries with it if it was cleared since.
    pub fn read_generation(&self) -> ReadGeneration {
        self.generation
    }

    /// Whether the client only reads: it does not rely on the answer for a push.
    pub(crate) fn is_pull(&self) -> bool {
        self.kind == RequestKind::Lookup
    }

    /// The request counts as in flight while a clone of this guard exists.
    pub fn in_flight(&self) -> Arc<InFlightGuard> {
        Arc::clone(&self.in_flight)
    }

    /// The epoch under which the admitted request writes links and tags.
    pub fn epoch(&self) -> Result<u64, RegistryError> {
        self.epoch.ok_or_else(no_lease)
    }
}

impl Backend {
    /// The epoch and the collection's version, while nothing is condemned. A lookup that finds them unchanged at its end
    /// needed no guard: the table of requests is read only after a new version. `None` in a bucket, whose lookups take
    /// so long that they must register, to keep the collection from removing their objects.
    pub(crate) fn unguarded_state(&self) -> Option<(u64, u64)> {
        let (version, has_condemned) = self.collection.version();
        let is_quiet = !has_condemned && !self.store.kind().is_bucket();
        self.lease.epoch().zip(is_quiet.then_some(version))
    }

    /// Step 1 for a request that sends existing content: registers it as in flight.
    pub fn register_lookup(&self, objects: Vec<GcObject>) -> GcGuard {
        self.register(RequestKind::Lookup, objects)
    }

    /// Step 1 for a request that writes, or whose client relies on the response: registers it as in flight.
    pub fn register_write(&self, objects: Vec<GcObject>) -> GcGuard {
        self.register(RequestKind::Write, objects)
    }

    fn register(&self, kind: RequestKind, mut objects: Vec<GcObject>) -> GcGuard {
        objects.sort_unstable();
        objects.dedup();
        let objects: Arc<[GcObject]> = objects.into();
        let in_flight = self.collection.in_flight();
        let in_flight = in_flight.register(Arc::clone(&objects), kind == RequestKind::Write);
        GcGuard {
            kind,
            objects,
            in_flight: Arc::new(in_flight),
            epoch: None,
            version: 0,
            generation: ReadGeneration::default(),
        }
    }

    /// Step 2: takes the request's objects off the collection's list. Returns those that are already being removed, and
    /// count as missing: a lookup does not find them, and a write has to wait.
    pub async fn admit(&self, request: &mut GcGuard) -> Result<Vec<GcObject>, RegistryError> {
        for _ in 0..GUARD_ATTEMPTS {
            request.generation = self.caches.lookups.read_generation();
            request.epoch = self.lease.epoch();
            if request.epoch.is_none() {
                request.generation = ReadGeneration::default();
                return match request.kind {
                    RequestKind::Lookup => Ok(Vec::new()),
                    RequestKind::Write => Err(no_lease()),
                };
            }
            let (version, has_condemned) = self.collection.version();
            request.version = version;
            if !has_condemned || !self.has_condemned(request) {
                return Ok(Vec::new());
            }
            match self.collection.rescue(version, &request.objects).await {
                Ok(CollectOutcome::Rescued) => {
                    tracing::debug!(target: "recovery", "rescued a condemned object");
                    return Ok(Vec::new());
                }
                Ok(CollectOutcome::Gone { objects }) => {
                    tracing::debug!(target: "recovery", "met an object during its removal");
                    self.collection.refresh().await?;
                    return Ok(objects);
                }
                Ok(_stale) => self.collection.refresh().await?,
                // Without a lease, a lookup goes on: the next attempt admits it.
                Err(error) if self.lease.is_held() => return Err(error.into()),
                Err(_unavailable) => {}
            }
        }
        Err(attempts_exhausted())
    }

    /// Step 2 for an upload. Waits until content that is being removed is gone, and can be stored again.
    pub(crate) async fn admit_upload(&self, request: &mut GcGuard) -> Result<(), RegistryError> {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        while !self.admit(request).await?.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(RegistryError::Busy(
                    "the garbage collection is removing an earlier copy of this content",
                ));
            }
            tracing::debug!(target: "recovery", "an upload waits for a removal to end");
            let version = self.collection.view().stamp.version;
            let wait = left.min(POLL_INTERVAL);
            let _polled_again = self.collection.moved_past(version, wait).await;
        }
        Ok(())
    }

    /// Step 4: whether the request may be answered. If not, it has to be admitted again.
    pub fn is_valid(&self, request: &GcGuard) -> Result<bool, RegistryError> {
        let epoch = self.lease.epoch();
        match request.kind {
            // The response comes from the store, and the client does not rely on it.
            RequestKind::Lookup if request.epoch.is_none() || epoch.is_none() => return Ok(true),
            RequestKind::Lookup if request.epoch != epoch => return Ok(false),
            // Another node may have acknowledged a newer push in between.
            RequestKind::Write if epoch.is_none() || request.epoch != epoch => {
                tracing::debug!(target: "recovery", "a write has outlasted its lease");
                let lost = Unavailable::because("this node lost its lease during the request");
                return Err(lost.into());
            }
            RequestKind::Lookup | RequestKind::Write => {}
        }
        let (version, has_condemned) = self.collection.version();
        let is_valid = version == request.version || !has_condemned || !self.has_condemned(request);
        if !is_valid {
            tracing::debug!(target: "recovery", "content was condemned during a request");
        }
        Ok(is_valid)
    }

    fn has_condemned(&self, request: &GcGuard) -> bool {
        let view = self.collection.view();
        request
            .objects
            .iter()
            .any(|object| view.is_condemned(object))
    }
}

pub(crate) fn attempts_exhausted() -> RegistryError {
    Unavailable::because("garbage collection is removing this content").into()
}

/// The objects of a request for a blob of a repository.
pub fn blob_objects(name: &Name, digest: &Digest) -> Vec<GcObject> {
    vec![layer(name, digest), data(digest)]
}

/// The objects of a request for a manifest.
pub fn manifest_objects(name: &Name, digest: &Digest) -> Vec<GcObject> {
    vec![revision(name, digest), data(digest)]
}

/// The objects of a pushed manifest: itself and its children. Clients may have pushed child manifests as blobs.
pub(crate) fn push_objects(name: &Name, digest: &Digest, manifest: &Manifest) -> Vec<GcObject> {
    let mut objects = manifest_objects(name, digest);
    for child in manifest.children() {
        let digest = &child.descriptor().digest;
        objects.extend(blob_objects(name, digest));
        if matches!(child, Child::Manifest(_)) {
            objects.push(revision(name, digest));
        }
    }
    objects
}

pub(crate) fn data(digest: &Digest) -> GcObject {
    GcObject::Data {
        digest: digest.clone(),
    }
}

pub(crate) fn layer(name: &Name, digest: &Digest) -> GcObject {
    GcObject::Layer {
        repository: name.clone(),
        digest: digest.clone(),
    }
}

pub(crate) fn revision(name: &Name, digest: &Digest) -> GcObject {
    GcObject::Revision {
        repository: name.clone(),
        digest: digest.clone(),
    }
}

pub fn object_digest(object: &GcObject) -> &Digest {
    match object {
        GcObject::Revision { digest, .. }
        | GcObject::Layer { digest, .. }
        | GcObject::Data { digest } => digest,
    }
}
