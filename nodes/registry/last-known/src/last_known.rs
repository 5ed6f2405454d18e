//! Last-known content as requests see it.

use std::sync::Arc;

use roadstead_content::{Content, FoundBlob, StoredManifest};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_telemetry::metrics::LastKnownMetrics;
use roadstead_util::Supervisor;

use crate::keeper::Keeper;
use crate::link::Link;
use crate::notebook::{Finding, ReadStamp};
use crate::saver::StartListings;
use crate::saving::discard_notes;

/// The last-known content of a server. The default notes nothing and serves nothing, at no cost.
#[derive(Debug, Default)]
pub struct LastKnown {
    keeper: Option<Arc<Keeper>>,
    workers: Supervisor,
}

/// The moment before a request reads or writes the store.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoteTicket(ReadStamp);

/// An answer from the notes.
#[derive(Debug)]
pub struct Stale<T> {
    pub found: T,
    /// Seconds since the store confirmed it.
    pub age: u64,
}

impl LastKnown {
    /// Reads the notes of the previous process, and starts the background tasks. Only a bucket has notes.
    pub async fn start(
        content: &Arc<Content>,
        metrics: LastKnownMetrics,
        listings: StartListings,
    ) -> Self {
        let backend = &content.backend;
        if !backend.store.health().has_breaker() {
            return Self::default();
        }
        // It learns of no deletion.
        if backend.config.storage.read_only && backend.lease.is_unlimited() {
            discard_notes(&backend.config);
            return Self::default();
        }
        let keeper = Arc::new(Keeper::new(content, metrics, listings));
        keeper.listen();
        keeper.restore().await;
        let workers = Supervisor::default();
        workers.spawn("last-known content", work(Arc::clone(&keeper)));
        let keeper = Some(keeper);
        Self { keeper, workers }
    }

    /// Ends the background tasks, and saves the notes. Call it after the last request.
    pub async fn stop(&self) {
        self.workers.end().await;
        if let Some(keeper) = &self.keeper {
            Box::pin(keeper.ask_store_at_stop()).await;
            keeper.book.revise();
        }
        self.save().await;
    }

    /// Call it before a deletion is acknowledged: afterwards no restart brings its notes back.
    pub async fn save(&self) {
        if let Some(keeper) = self.keeper.as_ref().filter(|it| it.disk.is_enabled()) {
            keeper.save().await;
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.keeper.is_some()
    }

    /// Whether the store fails as a whole.
    pub fn is_outage(&self) -> bool {
        self.keeper
            .as_ref()
            .is_some_and(|it| it.health.is_failing())
    }

    pub fn ticket(&self) -> NoteTicket {
        NoteTicket(
            self.keeper
                .as_ref()
                .map(|it| it.stamp())
                .unwrap_or_default(),
        )
    }

    /// Notes the answer to a pull.
    pub fn found_manifest(
        &self,
        ticket: NoteTicket,
        name: &Name,
        reference: &Reference,
        found: &StoredManifest,
    ) {
        let Some(keeper) = &self.keeper else { return };
        let digest = &found.digest;
        let tag = match reference {
            Reference::Tag(tag) => Some(Link::Tag(tag.clone())),
            Reference::Digest(requested) if requested == digest => None,
            Reference::Digest(_alias) => return,
        };
        if !found.content.is_stored || keeper.health.is_failing() {
            // A mirror has passed the tag on. Its client must not get the former image afterwards.
            let has_moved = |tag: &Link| {
                keeper
                    .book
                    .get(name, tag)
                    .is_some_and(|it| it.target.as_ref() != Some(digest))
            };
            if let Some(tag) = tag.filter(has_moved) {
                keeper.book.doubt(name, true, |link, _| *link == tag);
            }
            return;
        }
        note(keeper, ticket, name, &Link::Manifest(digest.clone()), None);
        if let Some(tag) = tag {
            note(keeper, ticket, name, &tag, Some(digest));
        }
    }

    /// Notes a push. Without a disk cache it does not count as a use: builds push more images than are pulled.
    pub fn pushed_manifest(&self, ticket: NoteTicket, name: &Name, digest: &Digest, tags: &[Tag]) {
        let Some(keeper) = &self.keeper else { return };
        let manifest = Finding {
            name,
            link: &Link::Manifest(digest.clone()),
            target: None,
            used: if keeper.disk.is_enabled() {
                ticket.0.at()
            } else {
                0
            },
        };
        keeper.confirm(ticket.0, manifest);
        for tag in tags {
            let found = Finding {
                link: &Link::Tag(tag.clone()),
                target: Some(digest),
                ..manifest
            };
            keeper.book.confirm_push(ticket.0, found);
        }
        keeper.pinned.announce(name);
    }

    /// Notes the answer to a request for a blob.
    pub fn found_blob(&self, ticket: NoteTicket, name: &Name, digest: &Digest, found: &FoundBlob) {
        if let Some(keeper) = &self.keeper
            && keeper.disk.is_enabled()
            && found.is_stored()
            && found.digest == *digest
            && !keeper.health.is_failing()
        {
            note(keeper, ticket, name, &Link::Blob(digest.clone()), None);
        }
    }

    /// Notes whether the upstream of a mirror serves the repository without a login.
    pub fn found_public(&self, ticket: NoteTicket, name: &Name, is_public: bool) {
        let Some(keeper) = &self.keeper else { return };
        if !is_public {
            if keeper.book.get(name, &Link::Public).is_some() {
                keeper.book.remove(name, &Link::Public);
            }
        } else if !keeper.health.is_failing() {
            note(keeper, ticket, name, &Link::Public, None);
        }
    }

    /// Call it when the store lacks a manifest.
    pub fn missed_manifest(&self, ticket: NoteTicket, name: &Name, reference: &Reference) {
        if let Some(keeper) = &self.keeper {
            keeper.book.deny(ticket.0, name, &link_of(reference));
        }
    }

    /// Call it when the store lacks a blob.
    pub fn missed_blob(&self, ticket: NoteTicket, name: &Name, digest: &Digest) {
        if let Some(keeper) = &self.keeper {
            keeper
                .book
                .deny(ticket.0, name, &Link::Blob(digest.clone()));
        }
    }

    /// The last-known manifest. Call it only when the store has failed.
    pub async fn manifest(
        &self,
        name: &Name,
        reference: &Reference,
    ) -> Option<Stale<StoredManifest>> {
        let (keeper, link) = (self.keeper.as_ref()?, link_of(reference));
        let target = || {
            let note = keeper.servable(name, &link)?;
            let digest = note.target.or_else(|| link.digest().cloned())?;
            keeper.servable(name, &Link::Manifest(digest.clone()))?;
            Some((digest, note.confirmed))
        };
        let (digest, _) = target()?;
        let cache = &keeper.backend().cache;
        if cache.manifest(&digest).is_none() {
            // All clients share the cache's copy.
            cache.insert_manifest(&digest, &keeper.cached_manifest(&digest).await?);
        }
        let bytes = cache.manifest(&digest)?.bytes;
        keeper.catch_up().await.then_some(())?;
        let (_, confirmed) = target().filter(|(now, _)| *now == digest)?;
        Some(stale(
            keeper,
            StoredManifest::fetched(digest, bytes, false),
            confirmed,
        ))
    }

    /// The last-known blob, if the disk cache has it. Call it only when the store has failed.
    pub async fn blob(&self, name: &Name, digest: &Digest) -> Option<Stale<FoundBlob>> {
        let (keeper, link) = (self.keeper.as_ref()?, Link::Blob(digest.clone()));
        keeper.servable(name, &link)?;
        let opened = keeper.disk.open(digest).await?;
        keeper.catch_up().await.then_some(())?;
        let confirmed = keeper.servable(name, &link)?.confirmed;
        let found = FoundBlob::not_stored(digest, opened.size, Some(opened.object));
        Some(stale(keeper, found, confirmed))
    }

    /// Whether a repository of a mirror was last known to be public.
    pub fn was_public(&self, name: &Name) -> bool {
        let keeper = self.keeper.as_ref();
        keeper.is_some_and(|keeper| keeper.servable(name, &Link::Public).is_some())
    }

    /// Counts a response with last-known content.
    pub fn count_stale(&self) {
        if let Some(keeper) = &self.keeper {
            keeper.metrics.served_stale();
        }
    }
}

async fn work(keeper: Arc<Keeper>) {
    let following = async {
        if keeper.is_node() {
            tokio::join!(keeper.follow_cluster(), keeper.follow_moves());
        }
    };
    let saving = async {
        if keeper.disk.is_enabled() {
            keeper.keep_saved().await;
        }
    };
    tokio::join!(
        keeper.follow_outages(),
        Box::pin(following),
        Box::pin(saving),
        Box::pin(keeper.keep_confirmed()),
        Box::pin(keeper.keep_pinned()),
        Box::pin(keeper.announce_pushes()),
    );
}

/// Notes a link that a client has used.
fn note(keeper: &Keeper, ticket: NoteTicket, name: &Name, link: &Link, target: Option<&Digest>) {
    let found = Finding {
        name,
        link,
        target,
        used: ticket.0.at(),
    };
    if keeper.confirm(ticket.0, found) {
        keeper.metrics.set_notes(keeper.book.count());
    }
}

fn link_of(reference: &Reference) -> Link {
    match reference {
        Reference::Tag(tag) => Link::Tag(tag.clone()),
        Reference::Digest(digest) => Link::Manifest(digest.clone()),
    }
}

fn stale<T>(keeper: &Keeper, found: T, confirmed: u64) -> Stale<T> {
    let age = keeper.now().saturating_sub(confirmed);
    Stale { found, age }
}
