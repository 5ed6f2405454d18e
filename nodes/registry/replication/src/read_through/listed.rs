//! Tags that follow a listed peer. It reports no change, and listings are minutes apart, so it is asked for each pull.

use std::sync::Arc;
use std::time::Duration;

use roadstead_oci::{Digest, Reference, Tag};
use tokio::time::{sleep, timeout};

use super::{LOGIN, ReadThrough, ask};
use crate::backlog::AwaitedImage;
use crate::listing::{Arrivals, Evidence, Listing};
use crate::offer::{Offer, Offered};
use crate::peer::PeerRepository;
use crate::record::{Key, Record};
use crate::version::{Decision, Policy};
use crate::wanted;

/// The first pull of a moved tag waits this long for its copy. A larger image is read through.
const COPIED_WITHIN: Duration = Duration::from_secs(3);
const COPY_POLL_PAUSE: Duration = Duration::from_millis(50);

impl ReadThrough {
    pub(super) async fn is_listed(&self, from: &PeerRepository) -> bool {
        self.in_status(|status| status.is_listed(&from.peer.name))
            .await
    }

    /// The image that a followed tag has at a listed peer, if the leader would take it. `None` also if the peer fails.
    pub(super) async fn unlisted_move(
        &self,
        from: &PeerRepository,
        tag: &Tag,
    ) -> Option<AwaitedImage> {
        if !self.is_listed(from).await || !self.is_followed(from, tag).await {
            return None;
        }

        let digest = current_image(from, tag).await?;
        let key = Key::Tag(tag.clone());
        let record = self.deletions.records.get(&from.local, &key);
        let offer = Offer {
            remote: from.remote.clone(),
            key,
            change: Offered::Listed(digest.clone()),
        };
        let policy = Policy {
            immutable: self.copier.content.tags.is_protected(&from.local, tag),
            ..Policy::default()
        };

        // The version in the decision is not used, so it needs no writer.
        let decision = offer.decide(&record, policy, (&from.peer, ""));
        if !matches!(decision, Decision::Take(_)) || self.is_reverted(from, &record, &digest).await
        {
            return None;
        }
        Some(AwaitedImage::new(&digest, &record))
    }

    /// Has the leader copy the tag now. Otherwise it would go back if the peer were stopped before the next listing.
    pub(super) async fn queue_tag(&self, from: &PeerRepository, tag: &Tag) {
        let backend = &self.copier.content.backend;
        if !backend.config.storage.read_only
            && let Ok(file) = wanted::tag_file(&from.peer.name, &from.local, tag)
        {
            self.wanted.add(backend, file).await;
        }
    }

    /// Copies a moved tag before a client gets its new image, so that the tag stays there if the peer stops right afterwards.
    pub(super) async fn await_move(&self, from: &PeerRepository, tag: &Tag, image: &Digest) {
        let backend = &self.copier.content.backend;
        if backend.is_read_only() {
            return;
        }
        self.queue_tag(from, tag).await;
        self.wanted.awaited.send_replace(());

        let copying = async {
            while let Ok(current) = backend.read_tag(&from.local, tag).await
                && current.as_ref() != Some(image)
            {
                sleep(COPY_POLL_PAUSE).await;
            }
        };
        let _or_read_through = timeout(COPIED_WITHIN, copying).await;
    }

    async fn is_followed(&self, from: &PeerRepository, tag: &Tag) -> bool {
        let records = &self.deletions.records;
        let key = Key::Tag(tag.clone());

        // A tag that a client has changed here follows no more, so its pulls need no newer records.
        let known = records.get(&from.local, &key);
        if known != Record::blank() && !known.follows(&from.peer, &from.remote) {
            return false;
        }

        let _then_the_known_record_decides = Box::pin(records.follow()).await;
        records
            .get(&from.local, &key)
            .follows(&from.peer, &from.remote)
    }

    /// Whether the peer may be a restored backup: the tag has a former image there, and nothing is left of the later one.
    async fn is_reverted(&self, from: &PeerRepository, record: &Record, image: &Digest) -> bool {
        let Some(later) = record.digest().cloned() else {
            return false;
        };
        let arrivals = Arrivals::new(&self.deletions.records, &from.peer, &from.local);
        if !arrivals.is_former(image, record) {
            return false;
        }

        let source = from.clone();
        let store = Arc::clone(&self.copier.content.backend.store);
        let searching = async move {
            let listing = Listing::new(&source.peer, &store);
            Box::pin(listing.evidence(&source.remote, &later)).await
        };
        let evidence = ask(from, searching).await;
        !matches!(evidence, Ok(Evidence::Manifest | Evidence::Blobs))
    }
}

/// Asks with `HEAD`, which public registries do not count as a pull.
async fn current_image(from: &PeerRepository, tag: &Tag) -> Option<Digest> {
    let source = from.clone();
    let reference = Reference::Tag(tag.clone());
    let resolving = async move {
        let registry = &source.peer.registry;
        registry.resolve(LOGIN, &source.remote, &reference).await
    };
    let resolved = ask(from, resolving).await.ok()?;
    Some(resolved.digest)
}
