//! Last-known content as requests see it.

use std::sync::Arc;

use roadstead_content::{Content, FoundBlob, ReferrersQuery, StoredManifest};
use roadstead_images::Page;
use roadstead_oci::{Descriptor, Digest, Manifest, Name, Reference, Tag};
use roadstead_telemetry::metrics::LastKnownMetrics;
use roadstead_util::Supervisor;

use crate::link::Link;
use crate::saver::StartListings;
use crate::saving::discard_saved_links;
use crate::state::{LastKnownState, MANIFEST_BYTES};
use crate::table::{Finding, ReadStamp};

/// The last-known content of a server. The default records nothing and serves nothing, at no cost.
#[derive(Debug, Default)]
pub struct LastKnown {
    state: Option<Arc<LastKnownState>>,
    workers: Supervisor,
}

/// An answer from the known links.
#[derive(Debug)]
pub struct Stale<T> {
    pub found: T,
    /// Seconds since the store confirmed it.
    pub age: u64,
}

impl LastKnown {
    /// Reads the entries of the previous process, and starts the background tasks. Only a bucket has entries.
    pub async fn start(
        content: &Arc<Content>,
        metrics: LastKnownMetrics,
        listings: StartListings,
    ) -> Self {
        let backend = &content.backend;
        if !backend.store.kind().is_bucket() {
            return Self::default();
        }
        // It learns of no deletion.
        if backend.config.storage.read_only && backend.lease.is_single_registry() {
            discard_saved_links(&backend.config);
            return Self::default();
        }
        let state = Arc::new(LastKnownState::new(content, metrics, listings));
        state.listen();
        state.restore().await;
        let workers = Supervisor::default();
        workers.spawn("last-known content", work(Arc::clone(&state)));
        let state = Some(state);
        Self { state, workers }
    }

    /// Ends the background tasks, and saves the entries. Call it after the last request.
    pub async fn stop(&self) {
        self.workers.end().await;
        if let Some(state) = &self.state {
            Box::pin(state.ask_store_at_stop()).await;
            state.table.revise();
        }
        self.save().await;
    }

    /// Call it before a deletion is acknowledged: afterwards no restart brings its entries back.
    pub async fn save(&self) {
        if let Some(state) = self.state.as_ref().filter(|it| it.disk.is_enabled()) {
            state.save().await;
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.state.is_some()
    }

    /// Whether the store fails as a whole.
    pub fn is_outage(&self) -> bool {
        self.state.as_ref().is_some_and(|it| it.health.is_failing())
    }

    pub fn stamp(&self) -> ReadStamp {
        self.state.as_ref().map_or_default(|it| it.stamp())
    }

    /// Records the answer to a pull.
    pub fn found_manifest(
        &self,
        stamp: ReadStamp,
        name: &Name,
        reference: &Reference,
        found: &StoredManifest,
    ) {
        let Some(state) = &self.state else { return };
        let digest = &found.digest;
        let tag = match reference {
            Reference::Tag(tag) => Some(Link::Tag(tag.clone())),
            Reference::Digest(requested) if requested == digest => None,
            Reference::Digest(_alias) => return,
        };
        if !found.content.is_stored || state.health.is_failing() {
            // A mirror has passed the tag on. Its client must not get the former image afterwards.
            let has_moved = |tag: &Link| {
                state
                    .table
                    .get(name, tag)
                    .is_some_and(|it| it.target.as_ref() != Some(digest))
            };
            if let Some(tag) = tag.filter(has_moved) {
                state.table.invalidate(name, true, |link, _| *link == tag);
            }
            return;
        }
        remember(state, stamp, name, &Link::Manifest(digest.clone()), None);
        if let Some(tag) = tag {
            remember(state, stamp, name, &tag, Some(digest));
        }
    }

    /// Records a push. Without a disk cache it does not count as a use: builds push more images than are pulled.
    pub fn pushed_manifest(&self, stamp: ReadStamp, name: &Name, digest: &Digest, tags: &[Tag]) {
        let Some(state) = &self.state else { return };
        let used = if state.disk.is_enabled() { stamp.at } else { 0 };
        let manifest = Link::Manifest(digest.clone());
        state.confirm(stamp, Finding::new(name, &manifest, None, used));
        for tag in tags.iter().cloned().map(Link::Tag) {
            let found = Finding::new(name, &tag, Some(digest), used);
            state.table.confirm_push(stamp, found);
        }
    }

    /// Records the answer to a request for a blob.
    pub fn found_blob(&self, stamp: ReadStamp, name: &Name, digest: &Digest, found: &FoundBlob) {
        if let Some(state) = &self.state
            && state.disk.is_enabled()
            && found.is_stored()
            && found.digest == *digest
            && !state.health.is_failing()
        {
            remember(state, stamp, name, &Link::Blob(digest.clone()), None);
        }
    }

    /// Records whether the upstream of a mirror serves the repository without a login.
    pub fn found_public(&self, stamp: ReadStamp, name: &Name, is_public: bool) {
        let Some(state) = &self.state else { return };
        if !is_public {
            if state.table.get(name, &Link::Public).is_some() {
                state.table.remove(name, &Link::Public);
            }
        } else if !state.health.is_failing() {
            remember(state, stamp, name, &Link::Public, None);
        }
    }

    /// Call it when the store lacks a manifest.
    pub async fn missed_manifest(&self, stamp: ReadStamp, name: &Name, reference: &Reference) {
        if let Some(state) = &self.state {
            Box::pin(state.deny(stamp, name, &link_of(reference))).await;
        }
    }

    /// Call it when the store lacks a blob.
    pub async fn missed_blob(&self, stamp: ReadStamp, name: &Name, digest: &Digest) {
        if let Some(state) = &self.state {
            Box::pin(state.deny(stamp, name, &Link::Blob(digest.clone()))).await;
        }
    }

    /// The last-known manifest. Call it only when the store has failed.
    pub async fn manifest(
        &self,
        name: &Name,
        reference: &Reference,
    ) -> Option<Stale<StoredManifest>> {
        let (state, link) = (self.state.as_ref()?, link_of(reference));
        let target = || {
            let entry = state.servable(name, &link)?;
            let digest = entry.target.or_else(|| link.digest().cloned())?;
            state.servable(name, &Link::Manifest(digest.clone()))?;
            Some((digest, entry.confirmed))
        };
        let (digest, _) = target()?;
        let cache = &state.backend().caches().lookups;
        if cache.manifest(&digest).is_none() {
            // All clients share the cache's copy.
            cache.insert_manifest(&digest, &state.cached_manifest(&digest).await?);
        }
        let bytes = cache.manifest(&digest)?.bytes;
        state.catch_up().await.then_some(())?;
        let (_, confirmed) = target().filter(|(now, _)| *now == digest)?;
        Some(stale(
            state,
            StoredManifest::fetched(digest, bytes, false),
            confirmed,
        ))
    }

    /// The last-known blob, if the disk cache has it. Call it only when the store has failed.
    pub async fn blob(&self, name: &Name, digest: &Digest) -> Option<Stale<FoundBlob>> {
        let (state, link) = (self.state.as_ref()?, Link::Blob(digest.clone()));
        state.servable(name, &link)?;
        let opened = state.disk.open(digest).await?;
        state.catch_up().await.then_some(())?;
        let confirmed = state.servable(name, &link)?.confirmed;
        let found = FoundBlob::not_stored(digest, opened.size, Some(opened.object));
        Some(stale(state, found, confirmed))
    }

    /// The last-known referrers of a manifest in a pinned repository: of no other are all manifests known. Call it only when
    /// the store has failed.
    pub async fn referrers(
        &self,
        name: &Name,
        query: ReferrersQuery<'_>,
    ) -> Option<Stale<Page<Descriptor>>> {
        let state = self.state.as_ref().filter(|it| it.pinned.contains(name))?;
        let names = std::slice::from_ref(name);
        state.read_references(names).await;
        state.catch_up().await.then_some(())?;
        let confirmed = state
            .servable(name, &Link::Manifest(query.subject.clone()))?
            .confirmed;
        // A manifest whose bytes are not here may be a referrer: then there is no answer.
        let mut candidates = state.select(names, |link, entry| {
            matches!(link, Link::Manifest(it) if Some(it.as_str()) > query.last)
                && (entry.children.is_none() || entry.subject.as_ref() == Some(query.subject))
        });
        candidates.retain(|(_, link)| state.servable(name, link).is_some());
        candidates.sort_unstable();
        let (mut page, mut size) = (Page::<Descriptor>::default(), 0);
        for digest in candidates.iter().filter_map(|(_, link)| link.digest()) {
            let bytes = state.cached_manifest(digest).await?;
            let manifest = Manifest::parse(&bytes, None).ok()?;
            if manifest
                .subject
                .as_ref()
                .is_some_and(|it| it.digest == *query.subject)
                && query
                    .artifact_type
                    .is_none_or(|it| manifest.artifact_type() == Some(it))
            {
                size += bytes.len();
                page.more = page.items.len() >= query.limit
                    || (size > MANIFEST_BYTES && !page.items.is_empty());
                if page.more {
                    break;
                }
                page.items
                    .push(manifest.as_referrer(digest.clone(), bytes.len() as u64));
            }
        }
        Some(stale(state, page, confirmed))
    }

    /// Whether a repository of a mirror was last known to be public.
    pub fn was_public(&self, name: &Name) -> bool {
        let state = self.state.as_ref();
        state.is_some_and(|state| state.servable(name, &Link::Public).is_some())
    }

    /// Counts a response with last-known content.
    pub fn count_stale(&self) {
        if let Some(state) = &self.state {
            state.metrics.served_stale();
        }
    }
}

async fn work(state: Arc<LastKnownState>) {
    let following = async {
        if state.is_node() {
            tokio::join!(state.follow_cluster(), state.follow_moves());
        }
    };
    let saving = async {
        if state.disk.is_enabled() {
            state.keep_saved().await;
        }
    };
    tokio::join!(
        state.follow_outages(),
        Box::pin(following),
        Box::pin(saving),
        Box::pin(state.keep_confirmed()),
        Box::pin(state.keep_pinned()),
        Box::pin(state.announce_pushes()),
    );
}

/// Records a link that a client has used.
fn remember(
    state: &LastKnownState,
    stamp: ReadStamp,
    name: &Name,
    link: &Link,
    target: Option<&Digest>,
) {
    if state.confirm(stamp, Finding::new(name, link, target, stamp.at)) {
        state.metrics.set_notes(state.table.count());
        // No survey has seen it: a mirror or another program has written it.
        state.pinned.announce(name);
    }
}

fn link_of(reference: &Reference) -> Link {
    match reference {
        Reference::Tag(tag) => Link::Tag(tag.clone()),
        Reference::Digest(digest) => Link::Manifest(digest.clone()),
    }
}

fn stale<T>(state: &LastKnownState, found: T, confirmed: u64) -> Stale<T> {
    let age = state.now().saturating_sub(confirmed);
    Stale { found, age }
}
