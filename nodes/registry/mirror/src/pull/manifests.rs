//! Manifests by digest: from the store, or fetched once and stored.

use bytes::Bytes;
use roadstead_content::{
    Cause, Immutability, Origin, PushRules, References, RegistryError, StoredManifest, TagMoves,
};
use roadstead_images::{Missing, SMALL};
use roadstead_oci::{Digest, Manifest, Name, Reference, Tag};
use roadstead_telemetry::metrics::ProxiedContent;
use roadstead_upstream::{FetchedManifest, PullError, PullIdentity, retry_limited};
use roadstead_util::SingleFlight;

use super::delay::LostPart;
use super::{MirroredRepository, RequestedContent, WAIT_AT_LIMIT, WAIT_WITHOUT_CACHED, stopping};
use crate::error::MirrorError;

/// Calls that fetch a manifest, by repository and digest.
pub(super) type ManifestPulls = SingleFlight<(Name, Digest), Result<PulledManifest, PullError>>;

/// A manifest that the upstream registry has confirmed or sent.
#[derive(Debug, Clone)]
pub(crate) struct PulledManifest {
    pub(crate) digest: Digest,
    pub(super) bytes: Bytes,
    /// Whether it is in the store.
    pub(super) is_stored: bool,
}

impl MirroredRepository {
    /// The manifest for a client.
    pub async fn manifest(&self, reference: &Reference) -> Result<StoredManifest, MirrorError> {
        let (found, is_hit) = match reference {
            Reference::Digest(digest) => {
                let found = self.manifest_by_digest(digest).await;
                // A denial proves no deletion, so it ends no delay.
                if let Err(MirrorError::Registry(RegistryError::ManifestUnknown {
                    why: Missing::NotUpstream,
                    ..
                })) = &found
                {
                    let part = LostPart::Manifest(digest.clone());
                    Box::pin(self.release_images_with(&part)).await;
                }
                found?
            }
            Reference::Tag(tag) => self.manifest_by_tag(tag).await?,
        };
        self.record_pull(&found.digest);
        self.mirror
            .recent_pulls
            .record_manifest(&self.name, &found.digest, is_hit);
        let length = found.content.len() as u64;
        self.count_served(ProxiedContent::Manifest, length, is_hit);
        Ok(found)
    }

    /// Also returns whether the store had it.
    pub(crate) async fn manifest_by_digest(
        &self,
        digest: &Digest,
    ) -> Result<(StoredManifest, bool), MirrorError> {
        let reference = Reference::Digest(digest.clone());
        if let Some(cached) = self.cached_manifest(&reference).await {
            return Ok((cached, true));
        }
        let pulling = self.pull_manifest(digest);
        let pulled = self.within(WAIT_WITHOUT_CACHED, pulling).await;
        let content = RequestedContent::Manifest(reference);
        let pulled = pulled.map_err(|error| self.pull_error(&content, error))?;
        Ok((self.pulled_content(pulled)?, false))
    }

    /// The manifest, if the store has it. If the storage fails, the upstream registry may still have it.
    pub(crate) async fn cached_manifest(&self, reference: &Reference) -> Option<StoredManifest> {
        let manifests = &self.content().manifests;
        match manifests.find(&self.name, reference).await {
            Ok(found) => Some(found),
            Err(RegistryError::ManifestUnknown { .. }) => None,
            Err(error) => {
                tracing::warn!(%error, name = %self.name, %reference, "could not look for a manifest in the storage");
                None
            }
        }
    }

    /// A manifest for a client, which may read slowly: a large one counts against a budget, unless the store has it.
    pub(super) fn pulled_content(
        &self,
        pulled: PulledManifest,
    ) -> Result<StoredManifest, MirrorError> {
        let PulledManifest {
            digest,
            mut bytes,
            is_stored,
        } = pulled;
        if !is_stored && bytes.len() > SMALL {
            let held = self.mirror.unstored_manifests.hold(bytes.into());
            bytes = held.ok_or(RegistryError::Busy(
                "too many large manifests are being sent",
            ))?;
        }
        Ok(StoredManifest::fetched(digest, bytes, is_stored))
    }

    /// Fetches a manifest and stores it. Concurrent callers share the request.
    pub(super) async fn pull_manifest(&self, digest: &Digest) -> Result<PulledManifest, PullError> {
        if let Some(error) = self.mirror.failed.recent(&self.name, digest) {
            return Err(error);
        }
        let (this, wanted) = (self.clone(), digest.clone());
        let key = (self.name.clone(), digest.clone());
        let calls = &self.mirror.manifest_pulls;
        let tasks = &self.mirror.shared.downloads.tasks;
        let spawn = |task| tasks.spawn("mirrored manifest", task);
        let pulled = calls.join(
            key,
            spawn,
            || async move { this.fetch_manifest(&wanted).await },
        );
        pulled.wait().await.unwrap_or_else(|| Err(stopping()))
    }

    async fn fetch_manifest(&self, digest: &Digest) -> Result<PulledManifest, PullError> {
        let reference = &Reference::Digest(digest.clone());
        // Another call may have just ended, here or at another node.
        let find = || async {
            let cached = self.cached_manifest(reference).await;
            cached.map(|cached| Ok(PulledManifest::cached(&cached)))
        };
        let request = || async {
            match self.content().backend.caches().lookups.manifest(digest) {
                Some(cached) => self.confirm_manifest(reference, cached.bytes).await,
                None => self.request_manifest(reference).await,
            }
        };
        let fetch = || async {
            // Only this request is repeated: another `HEAD` for its tag would take the next second's allowance, too.
            let fetched = retry_limited(WAIT_AT_LIMIT, request).await;
            let failed = &self.mirror.failed;
            failed.record_result(&self.name, digest, &fetched);
            Ok(self.keep_manifest(fetched?).await)
        };
        let key = format!("manifest {} {digest}", self.name);
        let claims = &self.mirror.shared.downloads.claims;
        claims.once(&key, find, fetch).await
    }

    /// Asks whether the repository has a manifest whose bytes are in memory, since another repository has it or since it
    /// could not be stored. Docker Hub does not count that as a pull.
    async fn confirm_manifest(
        &self,
        reference: &Reference,
        bytes: Bytes,
    ) -> Result<FetchedManifest, PullError> {
        let (upstream, identity) = (&self.mirror.upstream, PullIdentity::Configured);
        let confirmed = Box::pin(upstream.resolve(identity, &self.upstream, reference)).await;
        self.record_result(reference, &confirmed);
        confirmed.map(|confirmed| FetchedManifest {
            media_type: Manifest::content_type(&bytes).into_owned(),
            bytes,
            digest: confirmed.digest,
        })
    }

    pub(super) async fn request_manifest(
        &self,
        reference: &Reference,
    ) -> Result<FetchedManifest, PullError> {
        let (upstream, identity) = (&self.mirror.upstream, PullIdentity::Configured);
        let limit = self.content().backend.config.limits.manifest_size;
        let _slot = self.mirror.manifest_slots.acquire().await;
        let fetched = Box::pin(upstream.manifest(identity, &self.upstream, reference, limit)).await;
        self.record_result(reference, &fetched);
        if let Ok(fetched) = &fetched {
            self.count_fetched_manifest(fetched);
        }
        fetched
    }

    pub(super) fn count_fetched_manifest(&self, fetched: &FetchedManifest) {
        let (metrics, length) = (&self.mirror.metrics, fetched.bytes.len() as u64);
        self.count_fetched(length);
        metrics.proxy_pulled(ProxiedContent::Manifest, length);
    }

    /// Stores a fetched manifest, if that is possible now.
    pub(super) async fn keep_manifest(&self, fetched: FetchedManifest) -> PulledManifest {
        let FetchedManifest { bytes, digest, .. } = fetched;
        let is_stored = self.store_manifest(&digest, &bytes, None).await;
        if !is_stored {
            let cache = &self.content().backend.caches().lookups;
            cache.insert_manifest(&digest, &bytes);
        }
        PulledManifest {
            digest,
            bytes,
            is_stored,
        }
    }

    /// Stores a manifest, and points the tag to it, unless another node has moved that since its moves began. Returns
    /// whether that succeeded: clients get it in any case.
    pub(super) async fn store_manifest(
        &self,
        digest: &Digest,
        bytes: &Bytes,
        tag: Option<(&Tag, TagMoves)>,
    ) -> bool {
        let downloads = &self.mirror.shared.downloads;
        // Manifests of unknown formats are only passed on, as pushes of them are refused.
        if !downloads.can_store() || Manifest::parse(bytes, None).is_err() {
            return false;
        }
        let ((tag, moves), origin) = (tag.unzip(), &Origin::of(Cause::Mirror).best_effort());
        let (manifests, image) = (&self.content().manifests, (&self.name, digest, tag));
        let stored = manifests
            .push_digest(image, bytes.clone(), origin, FETCHED_MANIFEST, moves)
            .await;
        if let Err(error) = &stored {
            downloads.record_failure(error);
        }
        stored.is_ok()
    }
}

/// A mirror stores even a blocked manifest, without its layers. All nodes then learn which platforms to block, and the cached tag
/// stays up to date. Its tags follow the upstream, also immutable ones.
pub const FETCHED_MANIFEST: PushRules = PushRules {
    blocklist: false,
    references: References::Fetched,
    quotas: false,
    immutability: Immutability::Ignored,
    is_judged_by_link: false,
    proves_writes: true,
};

impl PulledManifest {
    pub(super) fn cached(stored: &StoredManifest) -> Self {
        Self {
            digest: stored.digest.clone(),
            bytes: Bytes::clone(&stored.content),
            is_stored: true,
        }
    }
}
