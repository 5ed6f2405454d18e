//! Pushing a manifest: check its references, store it, then point tags to it.

mod after_deletion;
mod head_start;
pub(crate) mod rules;

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::{join, join4};
use roadstead_cache::{CacheKey, CachedDescriptor};
use roadstead_images::{Missing, RegistryError};
use roadstead_journal::LinkChange;
use roadstead_metadata_client::GcObject;
use roadstead_oci::{Algorithm, Digest, Manifest, Name, Reference, Tag};
use roadstead_storage_driver::{Put, layout};

use super::Manifests;
use super::children::MISSING_REPORTED;
use crate::backend::gc_guard::{
    GUARD_ATTEMPTS, GcGuard, attempts_exhausted, manifest_objects, object_digest, push_objects,
};
use crate::changes::{Origin, TagUpdate};
use crate::client;
use crate::fetched;
use crate::tags::editor::TagEditor;
use crate::tags::immutable::Immutability;
use crate::tags::moves::{PlannedMoves, TagMoves, TaggedManifest};
use crate::tags::repetitions::Repetition;
use crate::tags::writer::TagEdit;
use rules::{PushRules, References};

/// Tags that one request may set besides the one in its path. The specification requires ten at least.
pub(crate) const MAX_TAGS: usize = 64;

/// A manifest as a client sends it.
#[derive(Debug, Clone)]
pub struct ManifestPush<'a> {
    pub name: &'a Name,
    pub reference: &'a Reference,
    /// Further tags to set.
    pub tags: Vec<Tag>,
    pub content_type: Option<&'a str>,
    pub bytes: Bytes,
}

impl ManifestPush<'_> {
    /// The reference in the request's path, and then its further tags.
    fn references(&self) -> Vec<Reference> {
        let tags = self.tags.iter().cloned().map(Reference::Tag);
        std::iter::once(self.reference.clone())
            .chain(tags)
            .collect()
    }

    fn tags_or_digest(&self) -> Vec<Reference> {
        let mut references = self.references();
        references.retain(|reference| reference.tag().is_some() || self.tags.is_empty());
        references
    }
}

#[derive(Clone, Copy)]
struct ParsedPush<'a> {
    name: &'a Name,
    digest: &'a Digest,
    /// Sorted, and without duplicates.
    tags: &'a [Tag],
    manifest: &'a Manifest,
    bytes: &'a Bytes,
    origin: &'a Origin,
    rules: PushRules,
}

impl<'a> ParsedPush<'a> {
    fn tagged_manifest(self) -> TaggedManifest<'a> {
        TaggedManifest {
            name: self.name,
            digest: self.digest,
            tags: self.tags,
        }
    }
}

/// The result of checking the references of a push.
#[derive(Default)]
struct CheckedPush {
    /// The content that the links of references point to, where that is another digest than their name.
    link_targets: Vec<GcObject>,
    /// The bytes of the manifest are durable.
    has_content: bool,
    /// `None` if the check has not looked for them.
    repetitions: Option<Vec<Repetition>>,
}

#[derive(Debug)]
pub struct PushedManifest {
    pub digest: Digest,
    pub subject: Option<Digest>,
}

impl Manifests {
    /// As [`push_from`](Self::push_from), by digest and with one tag at most. With a tag, only that is reported. A caller that has read the
    /// tag and chosen to move it passes `moves`, with the tag's version from before that choice.
    pub async fn push_digest(
        &self,
        (name, digest, tag): (&Name, &Digest, Option<&Tag>),
        bytes: Bytes,
        origin: &Origin,
        rules: PushRules,
        moves: Option<TagMoves>,
    ) -> Result<(), RegistryError> {
        let push = ManifestPush {
            name,
            reference: &Reference::Digest(digest.clone()),
            tags: Vec::from_iter(tag.cloned()),
            content_type: None,
            bytes,
        };
        let reported = push.tags_or_digest();
        Box::pin(self.push_reporting(push, reported, origin, rules, moves)).await?;
        Ok(())
    }

    /// Gives a tag to a stored manifest, if there is no tag of that name.
    pub async fn tag_again(
        &self,
        name: &Name,
        digest: &Digest,
        tag: &Tag,
        origin: &Origin,
    ) -> Result<(), RegistryError> {
        let reference = &Reference::Digest(digest.clone());
        let stored = self.find(name, reference).await?;
        let push = ManifestPush {
            name,
            reference,
            tags: vec![tag.clone()],
            content_type: Some(&stored.media_type),
            bytes: stored.content.bytes.clone(),
        };

        let rules = PushRules {
            references: References::Kept,
            quotas: false,
            immutability: Immutability::AllTags,
            proves_writes: false,
            ..PushRules::default()
        };
        let moves = self.tags.begin_moves(name, &push.tags).replacing(None);
        let reported = push.tags_or_digest();

        match self
            .push_reporting(push, reported, origin, rules, Some(moves))
            .await
        {
            Err(RegistryError::TagImmutable { name, tag, current }) => {
                Err(RegistryError::TagTaken { name, tag, current })
            }
            pushed => pushed.map(drop),
        }
    }

    /// Stores a manifest with its exact bytes. Tags point to it only once it is durable with its references, so a power
    /// failure leaves each tag with a complete image.
    pub async fn push_from(
        &self,
        push: ManifestPush<'_>,
        origin: &Origin,
        rules: PushRules,
    ) -> Result<PushedManifest, RegistryError> {
        let reported = push.references();
        self.push_reporting(push, reported, origin, rules, None)
            .await
    }

    async fn push_reporting(
        &self,
        push: ManifestPush<'_>,
        reported: Vec<Reference>,
        origin: &Origin,
        rules: PushRules,
        moves: Option<TagMoves>,
    ) -> Result<PushedManifest, RegistryError> {
        if push.tags.len() > MAX_TAGS {
            return Err(RegistryError::TooManyTags { limit: MAX_TAGS });
        }

        let name = push.name;
        let bytes = &push.bytes;
        let digest = &digest_of(push.reference, bytes)?;

        if rules.blocklist {
            self.backend
                .rules
                .blocked
                .check_manifest(name, digest, bytes)?;
        }

        let is_complete = rules.references == References::Checked
            && !self.backend.config.validation.allows_missing_layers;
        let mut changes = Vec::new();
        for reference in reported {
            let mut change = LinkChange::new(reference, None, Some(digest.clone()));
            change.is_complete = is_complete;
            if !changes.contains(&change) {
                changes.push(change);
            }
        }
        let mut tags: Vec<Tag> = changes.iter().filter_map(LinkChange::tag).collect();
        tags.sort_unstable();

        // Checks immutable tags before parsing: after a parse error, older clients push again in another format, and show the
        // error of that attempt.
        if rules.immutability == Immutability::Enforced {
            self.tags.refuse_replacement(name, digest, &tags).await?;
        }

        let manifest = &Manifest::parse(bytes, push.content_type)?;
        let moves = moves.unwrap_or_else(|| self.tags.begin_moves(name, &tags));
        let pushed = ParsedPush {
            name,
            digest,
            tags: &tags,
            manifest,
            bytes,
            origin,
            rules,
        };

        let mut update = TagUpdate::new(name, origin);
        update.pushed = Some((manifest, &bytes[..]));
        let edit = TagEdit::new(move |editor| Box::pin(self.store(editor, pushed, moves, changes)));
        self.tags.apply(update, vec![edit]).await?;

        Ok(PushedManifest {
            digest: digest.clone(),
            subject: manifest
                .subject
                .as_ref()
                .map(|subject| subject.digest.clone()),
        })
    }

    /// Stores the manifest with its tags, and hands `changes` to the editor, so that they are reported.
    async fn store(
        &self,
        editor: &mut TagEditor<'_>,
        pushed: ParsedPush<'_>,
        mut moves: TagMoves,
        mut changes: Vec<LinkChange>,
    ) -> Result<(), RegistryError> {
        let ParsedPush {
            name,
            digest,
            manifest,
            ..
        } = pushed;

        // Taken before the first attempt, so that the cache ignores the insertion below if it was cleared during any attempt.
        let generation = self.backend.caches.lookups.read_generation();
        let storing = self.store_admitted(editor, pushed, &mut moves, &mut changes);
        let stored = Box::pin(storing).await;

        let mut is_confirmed = stored.is_ok();
        if let (true, [tag]) = (pushed.rules.is_judged_by_link, pushed.tags)
            && let Ok(current) = self.backend.read_tag(name, tag).await
        {
            is_confirmed = current.as_ref() == Some(digest);
        }

        if is_confirmed {
            editor.confirm(changes);
        }
        stored?;

        self.backend
            .caches
            .lookups
            .insert_manifest(digest, pushed.bytes);
        let descriptor = CachedDescriptor {
            size: pushed.bytes.len() as u64,
            media_type: Cow::Owned(manifest.media_type.as_str().to_owned()),
        };
        let key = CacheKey::manifest(name, digest);
        self.backend
            .caches
            .lookups
            .insert(generation, &key, &descriptor);
        Ok(())
    }

    /// Checks the references and the quota, and stores the push under a [`GcGuard`]. Starts over if another node deletes the
    /// manifest, if one of its tags is being removed, if it had to wait for a repeated change, or if the garbage collection selects a
    /// reference for removal.
    async fn store_admitted(
        &self,
        editor: &mut TagEditor<'_>,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
        changes: &mut [LinkChange],
    ) -> Result<(), RegistryError> {
        let ParsedPush {
            name,
            digest,
            manifest,
            ..
        } = pushed;

        let references = pushed.rules.references;
        let register = || {
            self.backend
                .register_write(if references == References::Fetched {
                    manifest_objects(name, digest)
                } else {
                    push_objects(name, digest, manifest)
                })
        };
        let mut guard = register();

        for attempt in 0..GUARD_ATTEMPTS {
            let being_removed = self.backend.admit(&mut guard).await?;
            Self::refuse_missing(manifest, &being_removed)?;
            if !being_removed.is_empty() {
                // An earlier copy of the manifest is being removed. Wait until it is gone, and store it again.
                self.backend.admit_upload(&mut guard).await?;
                continue;
            }

            let may_have_written = attempt > 0;
            let checked = if references == References::Checked {
                self.check_references(pushed, moves, may_have_written)
                    .await?
            } else {
                CheckedPush::default()
            };

            // The link of a reference may point to another digest. The guard must then be admitted for that content, too.
            if guard.add_objects(checked.link_targets) {
                continue;
            }

            if self.tags.is_fenced(name, pushed.tags) {
                tracing::debug!(target: "recovery", "a push waits for the removal of its tag");
                drop(guard);
                guard = Box::pin(self.wait_for_removals(pushed, register)).await?;
                // The tags may be gone now, so the push has to read them again.
                moves.old.clear();
                continue;
            }

            if let Some(repetition) = self.find_threat(pushed, moves, checked.repetitions).await? {
                drop(guard);
                Box::pin(self.tags.outwait(name, repetition)).await?;
                guard = register();
                moves.old.clear();
                continue;
            }

            if references == References::Kept
                && self.backend.linked_manifest(name, digest).await?.is_none()
            {
                let missing = Missing::NotInRepository;
                return Err(RegistryError::manifest_unknown(name, digest, missing));
            }

            let _reservation = if pushed.rules.quotas {
                self.quotas
                    .reserve(name, digest, manifest, pushed.bytes.len())
                    .await?
            } else {
                None
            };
            let has_content = checked.has_content;
            let storing = self.store_tagged(editor, pushed, moves, changes, &guard, has_content);
            if storing.await? {
                return Ok(());
            }
        }
        Err(attempts_exhausted())
    }

    /// Makes sure that the repository has the references. In a bucket, other steps of the push share that round trip.
    async fn check_references(
        &self,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
        may_have_written: bool,
    ) -> Result<CheckedPush, RegistryError> {
        let checking = self.check_children(pushed.name, pushed.manifest, may_have_written);
        if may_have_written || !self.backend.store.kind().is_bucket() {
            return Ok(CheckedPush {
                link_targets: checking.await?,
                ..CheckedPush::default()
            });
        }

        let (link_targets, has_content, repetitions, ()) = Box::pin(join4(
            checking,
            self.head_start(pushed, moves),
            self.tags.find_repetitions(pushed.name),
            self.backend.health.damage.catch_up(),
        ))
        .await;
        let checked = CheckedPush {
            link_targets: link_targets?,
            has_content: has_content?,
            repetitions: Some(repetitions?),
        };

        // No link or tag has changed yet, so the push can still end with its client.
        if client::has_left() {
            return Err(RegistryError::Busy("the client closed the connection"));
        }
        Ok(checked)
    }

    /// References that the garbage collection is removing count as missing. The manifest itself may be pushed again
    /// after its removal.
    fn refuse_missing(manifest: &Manifest, gone: &[GcObject]) -> Result<(), RegistryError> {
        let children = manifest.children();
        let gone: BTreeSet<&Digest> = gone.iter().map(object_digest).collect();
        let missing: BTreeSet<&Digest> = children
            .iter()
            .map(|child| &child.descriptor().digest)
            .filter(|digest| gone.contains(digest))
            .collect();
        if missing.is_empty() {
            return Ok(());
        }

        let named = missing.into_iter().take(MISSING_REPORTED).cloned();
        Err(RegistryError::ReferencesUnknown(named.collect()))
    }

    /// Stores the manifest and then its tags, with no deletion between the two. Returns false if the push must start over.
    async fn store_tagged(
        &self,
        editor: &mut TagEditor<'_>,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
        changes: &mut [LinkChange],
        guard: &GcGuard,
        has_content: bool,
    ) -> Result<bool, RegistryError> {
        let ParsedPush { name, digest, .. } = pushed;
        let _no_deletion = self.deletions.locks.of(name).read().await;

        // The content comes first. A link without it looks like damage, and a collection then keeps all garbage of the
        // repository.
        if !has_content {
            self.store_content(pushed).await?;
        }

        // An intent has no fence in the store.
        if !self.backend.is_valid(guard)? {
            return Ok(false);
        }

        // The editor knows only the writes of tags. A failed write of the link may take effect, too.
        if pushed.tags.is_empty() {
            editor.attempt(changes[0].clone());
        }

        // The intent shares the round trip of the link, and the tags wait for both.
        let immutability = pushed.rules.immutability;
        let target = pushed.tagged_manifest();
        let linking = Box::pin(self.link(pushed, guard));
        let planning = self
            .tags
            .plan_moves(editor, immutability, moves, target, changes);
        let (linked, planned) = join(linking, Box::pin(planning)).await;
        linked?;

        let is_tagged = self.write_tags(editor, pushed, guard, planned?).await?;
        if !is_tagged || !self.backend.is_valid(guard)? {
            return Ok(false);
        }

        // In a single registry, the lock has kept all deletions out.
        if self.backend.lease.is_single_registry() {
            return Ok(true);
        }

        let invalidation = self.backend.collection.invalidation();
        if !self.may_be_deleted(pushed, guard) && !invalidation.may_have_late_removal() {
            return Ok(true);
        }

        // Another node may have deleted the manifest, and looked for its tags before they were written.
        let linked = self.backend.linked_manifest(name, digest).await?;
        Ok(linked.as_ref() == Some(digest))
    }

    /// Whether a deletion of the manifest may have been announced since the push was admitted. Always true in a directory, where
    /// reading the link costs little.
    ///
    /// Each deletion keeps the manifest out of the caches of all nodes while it runs. A deletion of which this node has not
    /// heard yet waits for the end of the push, or of this node's lease.
    fn may_be_deleted(&self, pushed: ParsedPush<'_>, guard: &GcGuard) -> bool {
        if !self.backend.store.kind().is_bucket() {
            return true;
        }

        let key = CacheKey::manifest(pushed.name, pushed.digest);
        let cache = &self.backend.caches.lookups;
        cache
            .read_generation_number(guard.read_generation(), &key)
            .is_none()
    }

    /// Returns false, and writes no tag, if the push must start over.
    ///
    /// A node that was paused too long since the push was admitted writes no tag either: its client may have tagged something
    /// newer at another node.
    async fn write_tags(
        &self,
        editor: &mut TagEditor<'_>,
        pushed: ParsedPush<'_>,
        guard: &GcGuard,
        planned: PlannedMoves<'_>,
    ) -> Result<bool, RegistryError> {
        if !self.backend.is_valid(guard)? {
            return Ok(false);
        }

        let target = pushed.tagged_manifest();
        let moved = self
            .tags
            .move_to(editor, guard, pushed.origin, planned, target)
            .await;

        // A running deletion must learn of the tags even after a failure, since any of them may have been written.
        self.deletions
            .report_tags(target.name, target.digest, target.tags);
        moved.map(|()| true)
    }

    /// Torn bytes that another registry has left are written again.
    async fn store_content(&self, pushed: ParsedPush<'_>) -> Result<(), RegistryError> {
        let content = Put {
            path: layout::blob_data(pushed.digest),
            content: pushed.bytes.clone(),
        };
        Ok(self.backend.store.ensure(vec![content]).await?)
    }

    /// Adds the stored manifest to its repository.
    async fn link(&self, pushed: ParsedPush<'_>, guard: &GcGuard) -> Result<(), RegistryError> {
        let ParsedPush {
            name,
            digest,
            bytes,
            ..
        } = pushed;

        if pushed.rules.references == References::Fetched {
            Box::pin(fetched::link_manifest(
                &self.backend,
                guard,
                pushed.tagged_manifest(),
            ))
            .await?;
        } else {
            self.backend.link_manifest(name, digest, guard).await?;
        }

        if pushed.rules.proves_writes {
            self.backend.storage.refusals.write_succeeded();
        }

        self.referrers
            .stored(name, digest, pushed.manifest, bytes)
            .await?;

        self.backend.health.damage.remove_record(digest).await;
        self.backend.health.damage.remember_sizes(pushed.manifest);
        self.backend.caches.disk.keep(digest, bytes);
        Ok(())
    }
}

/// Computes the digest of a manifest. If the request's path has a digest, the two must match.
fn digest_of(reference: &Reference, bytes: &[u8]) -> Result<Digest, RegistryError> {
    let Reference::Digest(expected) = reference else {
        return Ok(Digest::of(Algorithm::CANONICAL, bytes));
    };

    let digest = Digest::of(expected.algorithm(), bytes);
    if digest != *expected {
        return Err(RegistryError::DigestInvalid(format!(
            "the manifest's digest is {digest}, not {expected}"
        )));
    }
    Ok(digest)
}

#[cfg(test)]
mod tests;
