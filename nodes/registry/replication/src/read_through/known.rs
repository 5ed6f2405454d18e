//! Answers that depend on the backlog: moved tags, lists of tags, and whether a failure of the peer is a miss.

use std::collections::BTreeSet;
use std::sync::Arc;

use roadstead_content::{RegistryError, StoredManifest};
use roadstead_images::Page;
use roadstead_oci::{Name, Reference, Tag};
use roadstead_upstream::PullError;
use tokio::sync::Semaphore;

use super::{NOT_ARRIVED, Purpose, ReadThrough, Source, ask};
use crate::backlog::{AwaitedImage, Backlog};
use crate::peer::PeerRepository;
use crate::record::{Key, now};
use crate::rules::TagChoice;
use crate::status::SiteStatus;

const TAGS_UNKNOWN: &str =
    "tags of this repository have not arrived from another site, which does not list them now";

/// The part of a peer's backlog that concerns a list of tags.
#[derive(Default)]
struct LackingTags {
    awaited: Vec<(Tag, AwaitedImage)>,
    /// Whether `awaited` may lack tags, so that the peer must be asked for its list.
    is_partial: bool,
    /// Whether this site is known to lack tags of the repository.
    is_known_incomplete: bool,
}

impl LackingTags {
    fn new(backlog: &Backlog, name: &Name) -> Self {
        let images = backlog.images.get(name).into_iter().flatten();
        let awaited: Vec<_> = images
            .filter(|(_, image)| image.replaces.is_none())
            .filter_map(|(key, image)| Some((key.tag()?.clone(), image.clone())))
            .collect();

        let has_more = backlog.partial.contains(name);
        Self {
            is_partial: has_more || backlog.is_open,
            is_known_incomplete: has_more || !awaited.is_empty(),
            awaited,
        }
    }
}

impl ReadThrough {
    /// Calls `look` with the site's status. A command's process has no status, and gets the default value.
    pub(super) async fn in_status<T: Default>(&self, look: impl FnOnce(&SiteStatus) -> T) -> T {
        match &self.status {
            Some(view) => view.look(look).await,
            None => T::default(),
        }
    }

    /// Whether the client must be told to retry after this failure of the peer, because a 404 could deny content that is on
    /// its way. `tag` is `None` for a request by digest, which may be for a part of any awaited image.
    pub(super) async fn is_withheld(
        &self,
        from: &PeerRepository,
        tag: Option<&Tag>,
        error: &PullError,
    ) -> bool {
        let name = &from.local;
        let is_known = |status: &SiteStatus| {
            let backlog = status.backlog(&from.peer.name);
            match tag.cloned().map(Key::Tag) {
                Some(key) => backlog.image(name, &key).is_some() || backlog.partial.contains(name),
                None => backlog.concerns(name),
            }
        };
        is_rate_limit(error) || (!error.is_answer() && self.in_status(is_known).await)
    }

    /// The new image of a tag that has moved at a peer. `None` if the stored state of the tag counts.
    pub async fn moved_tag(
        &self,
        name: &Name,
        tag: &Tag,
        purpose: Purpose,
    ) -> Result<Option<StoredManifest>, RegistryError> {
        let key = Key::Tag(tag.clone());
        for Source { from, slots } in self.sources(name, Some(&key.reference())) {
            let peer = &from.peer.name;
            let unlisted = Box::pin(self.unlisted_move(&from, tag)).await;
            let awaited = self
                .in_status(|status| status.backlog(peer).image(name, &key).cloned())
                .await;
            let Some(image) = unlisted.or_else(|| awaited.clone()) else {
                continue;
            };
            if !image.is_move() || !Box::pin(self.is_due(name, tag, &image)).await {
                continue;
            }
            if awaited.as_ref() != Some(&image) {
                Box::pin(self.await_move(&from, tag, &image.digest)).await;
            }

            // After a rollback, the image is here already.
            let wanted = Reference::Digest(image.digest.clone());
            let manifests = &self.copier.content.manifests;
            if let Ok(stored) = Box::pin(manifests.find(name, &wanted)).await {
                return Ok(Some(stored));
            }

            let error = match Box::pin(self.fetch(&from, slots, &wanted)).await {
                Ok(fetched) => {
                    let bytes = self.for_slow_client(fetched.bytes)?;
                    return Ok(Some(StoredManifest::fetched(fetched.digest, bytes, false)));
                }
                Err(error) => error,
            };

            // The stored image is served only if the peer is unreachable, or no longer serves the new image.
            let is_reachable = is_rate_limit(&error)
                || self
                    .in_status(|status| status.is_in_contact(&from.peer, now()))
                    .await;
            let lacks_tag = image.replaces.is_none() && purpose == Purpose::Pull;
            if !error.is_answer() && (is_reachable || lacks_tag) {
                return Err(RegistryError::Busy(NOT_ARRIVED));
            }
        }
        Ok(None)
    }

    /// Whether the tag is as it was at the leader's decision, and its new image was not deleted here. `false` if a read fails.
    async fn is_due(&self, name: &Name, tag: &Tag, image: &AwaitedImage) -> bool {
        let awaited = self.still_awaited(name, vec![(tag.clone(), image.clone())]);
        if awaited.await.unwrap_or_default().is_empty() {
            return false;
        }

        let manifest = Key::Manifest(image.digest.clone());
        if self.deletions.records.is_deleted(name, &manifest) {
            return false;
        }

        let link = self.copier.content.backend.read_tag(name, tag).await;
        link.is_ok_and(|current| current == image.replaces)
    }

    /// The awaited tags whose images are not blocked, and which have not changed here since the leader's decision.
    async fn still_awaited(
        &self,
        name: &Name,
        mut awaited: Vec<(Tag, AwaitedImage)>,
    ) -> Result<Vec<Tag>, RegistryError> {
        let blocked = &self.copier.content.backend.rules().blocked;
        awaited.retain(|(_, image)| blocked.find(&image.digest).is_none());
        if awaited.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.deletions.unchanged(name, awaited).await?)
    }

    /// A page of the stored tags, and of those that have not arrived.
    pub async fn tags(
        &self,
        name: &Name,
        last: Option<&str>,
        limit: usize,
    ) -> Result<Page<Tag>, RegistryError> {
        // Find the lacking tags before the stored ones, so that a tag that arrives meanwhile is in one of the two lists.
        let mut tags: BTreeSet<Tag> = BTreeSet::new();
        for Source { from, slots } in self.sources(name, None) {
            tags.extend(Box::pin(self.lacking_tags(&from, slots)).await?);
        }
        let stored = match self.copier.content.tags.list(name, last, limit).await {
            stored if tags.is_empty() => return stored,
            Err(RegistryError::NameUnknown(_)) => Page::default(),
            stored => stored?,
        };

        tags.retain(|tag| Some(tag.as_str()) > last);
        tags.extend(stored.items);
        let mut page = Page::cut(tags.into_iter().collect(), limit);
        page.more = limit > 0 && (page.more || stored.more);
        Ok(page)
    }

    /// The tags that are still to come from a peer, which is asked if it is listed, or if the backlog does not name them
    /// all. Some may be stored already.
    async fn lacking_tags(
        &self,
        from: &PeerRepository,
        slots: Arc<Semaphore>,
    ) -> Result<Vec<Tag>, RegistryError> {
        let name = &from.local;
        let Some(selection) = from.peer.rules.of_local(name) else {
            return Ok(Vec::new());
        };
        let known = self
            .in_status(|status| LackingTags::new(status.backlog(&from.peer.name), name))
            .await;

        // Apply the rules again: the backlog may be from a former leader that had other rules.
        let mut tags = self.still_awaited(name, known.awaited).await?;
        tags.retain(|tag| selection.tag(tag) != TagChoice::Skip);
        if !known.is_partial && !self.is_listed(from).await {
            return Ok(tags);
        }

        let source = from.clone();
        let listing = async move {
            let _slot = slots.acquire().await;
            Box::pin(source.peer.registry.tags(&source.remote)).await
        };
        let mut listed = match ask(from, listing).await {
            Ok(listed) => listed,
            Err(_backlog_names_all) if !known.is_partial => return Ok(tags),
            Err(error)
                if is_rate_limit(&error) || (known.is_known_incomplete && !error.is_answer()) =>
            {
                return Err(RegistryError::Busy(TAGS_UNKNOWN));
            }
            Err(_nothing_known) => return Ok(tags),
        };

        listed.retain(|tag| selection.tag(tag) == TagChoice::Take);
        let references: Vec<_> = listed.iter().cloned().map(Reference::Tag).collect();
        let are_deleted = self.deletions.are_deleted(name, &references).await?;
        let mut are_deleted = are_deleted.into_iter();
        listed.retain(|_| are_deleted.next() == Some(false));
        tags.extend(listed);
        Ok(tags)
    }
}

/// A peer that limits the rate is running, so a client's retry can succeed soon.
fn is_rate_limit(error: &PullError) -> bool {
    matches!(error, PullError::RateLimited { .. })
}
