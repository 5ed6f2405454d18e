//! Tags: served from the store while they are fresh, and else compared with the upstream registry by one request.
//!
//! The modification time of a tag's link is the time at which a node last compared it. So all nodes, and later processes,
//! know how fresh it is, also in the directory of a CNCF registry, which writes the link with each pull.

use std::time::{Duration, SystemTime};

use roadstead_content::{RegistryError, StoredManifest, fetched};
use roadstead_oci::{Digest, Manifest, Name, Reference, Tag};
use roadstead_repository::{CollectError, FetchRecord, Inventory, MirrorScope};
use roadstead_storage_driver::layout;
use roadstead_upstream::{PullError, PullIdentity, retry_limited};
use roadstead_util::SingleFlight;
use tokio::time::{Instant, timeout};

use super::answers::{LastAnswer, Question};
use super::delay::unreadable;
use super::expiring_map::ExpiringMap;
use super::manifests::PulledManifest;
use super::{
    MirroredRepository, RequestedContent, WAIT_AT_LIMIT, WAIT_WITH_CACHED, WAIT_WITHOUT_CACHED,
    stopping,
};
use crate::error::MirrorError;
use crate::eviction::withdrawn_tags::CachedTag;

/// A tag compared by a clock that is this much ahead counts as fresh.
const CLOCK_SKEW: Duration = Duration::from_mins(1);

/// A tag that was found to be pushed, not fetched, is not examined again for this time.
const PUSHED_FOR: Duration = Duration::from_mins(5);

/// Calls that compare a tag, by repository and tag.
pub(super) type TagChecks = SingleFlight<(Name, Tag), Result<PulledManifest, PullError>>;

/// The manifests of tags that this node knows to be fresh.
pub(super) type CheckedTags = ExpiringMap<(Name, Tag), Digest>;

impl MirroredRepository {
    /// Returns the tag's manifest, and whether it came from the store.
    pub(super) async fn manifest_by_tag(
        &self,
        tag: &Tag,
    ) -> Result<(StoredManifest, bool), MirrorError> {
        let cached = self.cached_manifest(&Reference::Tag(tag.clone())).await;
        let Some(cached) = cached else {
            let pulled = Box::pin(self.pull_uncached_tag(tag)).await;
            let content = RequestedContent::Manifest(Reference::Tag(tag.clone()));
            let pulled = pulled.map_err(|error| self.pull_error(&content, error))?;
            return Ok((self.pulled_content(pulled)?, false));
        };

        let health = &self.mirror.health;
        let is_fresh = self.is_fresh(tag, &cached.digest).await;
        // While the upstream fails, even a fresh tag may need its former image: the layers of the new one may not be cached.
        if is_fresh
            && (!health.is_failing() || self.former_image(tag, &cached.digest).await.is_none())
        {
            return Ok((cached, true));
        }

        let compared = self
            .wait_with_cached(tag, self.check_tag(tag, is_fresh))
            .await;
        let has_failed = match compared {
            Some(Ok(pulled)) if pulled.digest != cached.digest => {
                return Ok((self.pulled_content(pulled)?, false));
            }
            Some(Ok(_same)) => false,
            // Some registries deny what they do not have. The tag keeps its cached image until it expires.
            Some(Err(gone @ (PullError::NotFound | PullError::Denied(_)))) => {
                if Box::pin(self.expire_tag(tag, &cached.digest)).await {
                    let content = RequestedContent::Manifest(Reference::Tag(tag.clone()));
                    return Err(self.pull_error(&content, gone));
                }
                false
            }
            Some(Err(error)) => !error.is_answer(),
            // No answer in time. For an upstream that is known to be slow, that is no failure: otherwise clients would keep getting
            // the former image, and never pull the new one.
            None => health.is_failing() && !health.is_slow(),
        };

        if has_failed {
            tracing::debug!(target: "recovery", "serving a cached tag without the upstream");
        }
        if has_failed && let Some(former) = self.former_image(tag, &cached.digest).await {
            return Ok((former, true));
        }
        Ok((cached, true))
    }

    /// Returns whether a tag that the upstream has withdrawn is evicted now. In doubt, it stays.
    async fn expire_tag(&self, tag: &Tag, digest: &Digest) -> bool {
        let is_withdrawal = async {
            let asked = timeout(WAIT_WITH_CACHED, Box::pin(self.is_withdrawal(tag))).await;
            asked.unwrap_or(false)
        };
        match self.cached_tag(tag, digest).expire(is_withdrawal).await {
            Ok(is_evicted) => is_evicted,
            // Another request has evicted it.
            Err(RegistryError::ManifestUnknown { .. }) => true,
            Err(error) => {
                tracing::warn!(%error, name = %self.name, %tag, "could not record or evict a tag that the upstream no longer has; its next pull tries again");
                false
            }
        }
    }

    /// A firewall may refuse every request. And the signature of a withdrawn image stays for as long as that image does.
    async fn is_withdrawal(&self, tag: &Tag) -> bool {
        if let Some((subject, _ending)) = tag.attachment()
            && let reference = Reference::Digest(subject.clone())
            && self.cached_manifest(&reference).await.is_some()
        {
            return self.confirm_upstream(&subject).await.is_ok();
        }
        self.mirror.upstream.is_up().await
    }

    async fn confirm_tag(&self, tag: &Tag, digest: &Digest) {
        if let Err(error) = self.cached_tag(tag, digest).confirm().await {
            tracing::debug!(%error, name = %self.name, %tag, "could not record that the upstream has a tag; its next comparison tries again");
        }
    }

    fn cached_tag<'a>(&'a self, tag: &'a Tag, digest: &'a Digest) -> CachedTag<'a> {
        CachedTag {
            evictor: &self.mirror.shared.evictor,
            name: &self.name,
            tag,
            digest,
        }
    }

    /// Fetches a tag that the store lacks. For the tag of an attachment, such as a signature, "not found" is cached too.
    async fn pull_uncached_tag(&self, tag: &Tag) -> Result<PulledManifest, PullError> {
        if let Some(question) = Question::of_tag(tag)
            && let LastAnswer::Known(absence) = self.last_answer(&question).await
        {
            if self.is_fresh_answer(&absence) {
                return Err(PullError::NotFound);
            }
            let compared = self.wait_with_cached(tag, self.check_tag(tag, false)).await;
            if let Some(answer @ (Ok(_) | Err(PullError::NotFound))) = compared {
                return answer;
            }

            // The upstream may have confirmed the tag, and only failed to send its manifest.
            if let LastAnswer::Known(_) = self.last_answer(&question).await {
                return Err(PullError::NotFound);
            }
            if let Some(failure) = compared {
                return failure;
            }
        }

        let pulling = retry_limited(WAIT_AT_LIMIT, || self.check_tag(tag, false));
        self.within(WAIT_WITHOUT_CACHED, pulling).await
    }

    /// Whether a node has compared the tag a short time ago.
    async fn is_fresh(&self, tag: &Tag, cached: &Digest) -> bool {
        let freshness = self.mirror.settings.freshness;
        if freshness.is_zero() {
            return false;
        }

        let key = (self.name.clone(), tag.clone());
        if self.mirror.checked_tags.get(&key).as_ref() == Some(cached) {
            return true;
        }

        let link = layout::tag_current(&self.name, tag);
        let compared = self.store().modified(&link).await.unwrap_or_default();
        let left = compared.and_then(|compared| fresh_for(compared, self.now(), freshness));
        if let Some(left) = left {
            self.mirror.checked_tags.insert(key, cached.clone(), left);
        }
        left.is_some()
    }

    /// Asks the upstream registry for the manifest of a tag, and stores both. Concurrent callers share the request.
    /// `is_forced`: also if the tag is fresh.
    pub(super) async fn check_tag(
        &self,
        tag: &Tag,
        is_forced: bool,
    ) -> Result<PulledManifest, PullError> {
        let this = self.clone();
        let wanted = tag.clone();
        let key = (self.name.clone(), tag.clone());
        let calls = &self.mirror.tag_checks;
        let tasks = &self.mirror.shared.downloads.tasks;
        let spawn = |task| tasks.spawn("mirrored tag", task);

        let checked = calls.join(key, spawn, || async move {
            this.compare_tag(&wanted, is_forced).await
        });
        checked.wait().await.unwrap_or_else(|| Err(stopping()))
    }

    async fn compare_tag(&self, tag: &Tag, is_forced: bool) -> Result<PulledManifest, PullError> {
        // Another node's result would not be recent enough, so do not wait for its claim.
        if is_forced || self.mirror.settings.freshness.is_zero() {
            return self.refresh_tag(tag, false).await;
        }

        let reference = &Reference::Tag(tag.clone());
        let find = || async {
            let cached = self.cached_manifest(reference).await?;
            let is_fresh = self.is_fresh(tag, &cached.digest).await;
            is_fresh.then(|| Ok(PulledManifest::cached(&cached)))
        };

        let key = format!("tag {} {tag}", self.name);
        let claims = &self.mirror.shared.downloads.claims;
        claims
            .once(&key, find, || self.refresh_tag(tag, false))
            .await
    }

    /// Compares a tag with the upstream registry now. `skips_delay`: an operator accepts its new image.
    pub(crate) async fn refresh_tag(
        &self,
        tag: &Tag,
        skips_delay: bool,
    ) -> Result<PulledManifest, PullError> {
        // Start to read the link's version before the request, so that a node paused after it does not undo a later comparison.
        let tags = &self.content().tags;
        let moves = tags.begin_moves(&self.name, std::slice::from_ref(tag));
        let pulled = self.resolve_tag(&Reference::Tag(tag.clone())).await?;

        let freshness = self.mirror.settings.freshness;
        let backend = &self.content().backend;
        let link = layout::tag_current(&self.name, tag);
        let is_delayed = self.is_delayed(tag);
        let confirming = Box::pin(self.confirm_tag(tag, &pulled.digest));
        let (current, ()) = tokio::join!(backend.read_link(&link), confirming);
        let current = match current {
            Ok(current) => current,
            Err(error) if is_delayed => return Err(unreadable(&error)),
            // A tag that cannot be read may have been pushed, so serve the upstream's image without overwriting the tag.
            Err(_) => return Ok(pulled),
        };

        let blocked = backend
            .rules()
            .blocked
            .find_manifest(&pulled.digest, &pulled.bytes);
        let skips_delay = skips_delay && blocked.is_none();
        let moved_from = current.as_ref().filter(|digest| **digest != pulled.digest);
        if is_delayed && (moved_from.is_none() || skips_delay) {
            Box::pin(self.forget_wait(tag)).await;
        }

        // Without `freshness`, no request needs the time of this comparison.
        let needs_no_write =
            |digest: &Digest| freshness.is_zero() && current.as_ref() == Some(digest);
        if needs_no_write(&pulled.digest) {
            return Ok(pulled);
        }

        // A pushed tag does not follow the upstream, since its image may exist nowhere else.
        let moves = moves.replacing(current.clone());
        let mut pushed = current.clone();
        if let Some(digest) = &current {
            match Box::pin(self.is_pushed_tag(tag, digest)).await {
                Ok(true) => {}
                Ok(false) => pushed = None,
                Err(error) => {
                    tracing::warn!(%error, name = %self.name, %tag, "could not find out whether a mirror has fetched a tag: it stays as it is");
                }
            }
        }

        let served = if let Some(digest) = pushed {
            let stored = self.cached_manifest(&Reference::Digest(digest)).await;
            PulledManifest::cached(&stored.ok_or(PullError::NotFound)?)
        } else {
            let pulled = match moved_from {
                Some(former) if is_delayed && !skips_delay => {
                    Box::pin(self.after_delay(tag, former, pulled)).await?
                }
                _ => pulled,
            };
            let PulledManifest { digest, bytes, .. } = &pulled;
            if !needs_no_write(digest) {
                self.store_manifest(digest, bytes, Some((tag, moves))).await;
            }
            pulled
        };

        let key = (self.name.clone(), tag.clone());
        let checked = &self.mirror.checked_tags;
        checked.insert(key, served.digest.clone(), freshness);
        Ok(served)
    }

    /// Whether the tag counts as pushed: its manifest exists, and nothing shows that a mirror has fetched this digest under the tag.
    pub(crate) async fn is_pushed_tag(
        &self,
        tag: &Tag,
        digest: &Digest,
    ) -> Result<bool, CollectError> {
        let backend = &self.content().backend;
        let store = &*backend.store;
        let name = &self.name;

        // The CNCF registry leaves tags without a manifest in its cache.
        if fetched::linked_at(backend, name, digest).await?.is_none() {
            return Ok(false);
        }

        let record = FetchRecord::Tag(tag.clone(), digest.clone());
        if record.holds(store, name, None).await? {
            return Ok(false);
        }

        let key = (name.clone(), tag.clone());
        if self.mirror.pushed_tags.get(&key).as_ref() == Some(digest) {
            return Ok(true);
        }

        let mut inventory = Inventory::default();
        let scope = MirrorScope::One(name.clone());
        let caches = &self.mirror.shared.evictor.caches;
        let reading = caches.read_holdings(store, &mut inventory, &scope);
        if reading
            .await?
            .iter()
            .all(|holdings| holdings.is_fetched_tag(tag))
        {
            return Ok(false);
        }

        match Box::pin(self.is_from_cncf_cache(digest)).await? {
            Some(true) => Ok(false),
            Some(false) => {
                let pushed = &self.mirror.pushed_tags;
                pushed.insert(key, digest.clone(), PUSHED_FOR);
                Ok(true)
            }
            // Only the upstream can tell, and it fails. Keep the tag, and examine it again next time.
            None => Ok(true),
        }
    }

    /// A HEAD, which registries do not count as a pull, and a GET of the manifest if the store lacks it.
    async fn resolve_tag(&self, tag: &Reference) -> Result<PulledManifest, PullError> {
        let upstream = &self.mirror.upstream;
        let identity = PullIdentity::Configured;
        let began = Instant::now();
        let resolved = Box::pin(upstream.resolve(identity, &self.upstream, tag)).await;
        let took = resolved.is_ok().then(|| began.elapsed());
        self.mirror.health.record_time(took);
        self.record_result(tag, &resolved);

        if let Reference::Tag(tag) = tag
            && let Some(question) = Question::of_tag(tag)
        {
            match &resolved {
                Ok(_) => Box::pin(self.forget_absence(&question)).await,
                Err(PullError::NotFound) => {
                    Box::pin(self.remember(&question, &self.answer_now(Vec::new()))).await;
                }
                Err(_) => {}
            }
        }

        let resolved = resolved?;
        if let Some(fetched) = &resolved.fetched {
            self.count_fetched_manifest(fetched);
        }

        let reference = Reference::Digest(resolved.digest.clone());
        if let Some(cached) = self.cached_manifest(&reference).await {
            return Ok(PulledManifest::cached(&cached));
        }

        let limit = self.content().backend.config.limits.manifest_size;
        if let Some(fetched) = resolved
            .fetched
            .filter(|manifest| manifest.bytes.len() <= limit)
        {
            return Ok(self.keep_manifest(fetched).await);
        }

        match self.pull_manifest(&resolved.digest).await {
            // The tag has moved since.
            Err(PullError::NotFound) => self.fetch_tagged(tag).await,
            pulled => pulled,
        }
    }

    /// Fetches the manifest that a tag has at this moment. There is no digest to check the response against, so it is parsed.
    async fn fetch_tagged(&self, tag: &Reference) -> Result<PulledManifest, PullError> {
        let fetched = self.request_manifest(tag).await?;
        if let Err(error) = Manifest::parse(&fetched.bytes, None) {
            let error = PullError::Invalid(error.to_string());
            self.record_result::<()>(tag, &Err(error.clone()));
            return Err(error);
        }
        Ok(self.keep_manifest(fetched).await)
    }
}

/// The time until a comparison expires. `None` if it has.
pub(super) fn fresh_for(
    compared: SystemTime,
    now: SystemTime,
    freshness: Duration,
) -> Option<Duration> {
    match now.duration_since(compared) {
        Ok(age) => freshness.checked_sub(age).filter(|left| !left.is_zero()),
        Err(ahead) => (ahead.duration() <= CLOCK_SKEW).then_some(freshness),
    }
}
