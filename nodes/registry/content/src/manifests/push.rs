//! Pushing a manifest: check its references, store it, then point tags to it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use roadstead_cache::{CacheKey, CachedDescriptor};
use roadstead_metadata_client::GcObject;
use roadstead_oci::{Algorithm, Digest, Manifest, MediaType, Name, Reference, Tag};
use roadstead_storage_driver::{FileVersion, Put, layout};

use super::Manifests;
use super::children::MISSING_REPORTED;
use crate::backend::ContentChange;
use crate::backend::admission::{
    ADMISSION_ATTEMPTS, Admission, attempts_exhausted, manifest_objects, object_digest,
    push_objects,
};
use crate::backend::links::link_to;
use crate::error::RegistryError;
use crate::fetched;
use crate::missing::Missing;
use crate::tags::moves::{TagMove, TagMoves};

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

/// Where a manifest comes from.
#[derive(Debug)]
pub enum ManifestSource {
    /// A client, which has pushed the references before.
    Client(Option<SocketAddr>),
    /// This registry: like a client, without quotas.
    Generated,
    /// A mirrored registry. References are fetched when a client asks for them. The moves began before that registry
    /// was asked for the manifest of the tag.
    Upstream(TagMoves),
    /// The store, which has the manifest and its references.
    Stored,
    /// Another site, with the version of the one tag that it replaces. A tag that was written since then stays.
    Peer(Option<FileVersion>),
}

/// A parsed push.
#[derive(Clone, Copy)]
struct ParsedPush<'a> {
    name: &'a Name,
    digest: &'a Digest,
    tags: &'a [Tag],
    manifest: &'a Manifest,
    bytes: &'a Bytes,
    /// A push needs its references, a mirror fetches them later, and a restored manifest has kept them.
    kind: TagMove,
    has_quota: bool,
}

impl ParsedPush<'_> {
    fn needs_references(&self) -> bool {
        matches!(self.kind, TagMove::Push | TagMove::Replica)
    }

    /// The objects that must exist when the push ends.
    fn objects(&self) -> Vec<GcObject> {
        if self.needs_references() {
            push_objects(self.name, self.digest, self.manifest)
        } else {
            manifest_objects(self.name, self.digest)
        }
    }
}

/// The result of a push.
#[derive(Debug)]
pub struct PushedManifest {
    pub digest: Digest,
    pub media_type: MediaType,
    pub subject: Option<Digest>,
}

impl Manifests {
    #[cfg(test)]
    pub(crate) async fn push(
        &self,
        push: ManifestPush<'_>,
    ) -> Result<PushedManifest, RegistryError> {
        self.push_from(push, None).await
    }

    /// Stores a manifest with its exact bytes. First its references are made durable, then the manifest, and only then
    /// do tags point to it: a power failure leaves each tag with a complete image. `client` is checked if this node was
    /// paused: it may have pushed to another node.
    pub async fn push_from(
        &self,
        push: ManifestPush<'_>,
        client: Option<SocketAddr>,
    ) -> Result<PushedManifest, RegistryError> {
        self.push_of(ManifestSource::Client(client), push).await
    }

    /// Gives a tag to a stored manifest, if there is no tag of that name.
    pub async fn tag_again(
        &self,
        name: &Name,
        digest: &Digest,
        tag: &Tag,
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
        self.push_of(ManifestSource::Stored, push).await.map(drop)
    }

    /// As [`push_from`](Self::push_from), for any source.
    pub async fn push_of(
        &self,
        source: ManifestSource,
        push: ManifestPush<'_>,
    ) -> Result<PushedManifest, RegistryError> {
        let ManifestPush {
            name,
            reference,
            mut tags,
            content_type,
            bytes,
        } = push;
        if tags.len() > MAX_TAGS {
            return Err(RegistryError::TooManyTags { limit: MAX_TAGS });
        }
        let digest = digest_of(reference, &bytes)?;
        if let Reference::Tag(tag) = reference {
            tags.push(tag.clone());
        }
        tags.sort_unstable();
        tags.dedup();
        if matches!(source, ManifestSource::Client(_))
            || matches!(&source, ManifestSource::Peer(Some(seen)) if !seen.exists())
        {
            // Before the manifest is parsed: older clients push again in another format if that fails, and show that
            // error.
            self.tags.refuse_replacement(name, &digest, &tags).await?;
        }
        let manifest = Manifest::parse(&bytes, content_type)?;
        // Before the first admission, so that the ticket covers all attempts.
        let ticket = self.backend.cache.ticket();
        let has_quota = matches!(source, ManifestSource::Client(_) | ManifestSource::Peer(_));
        let (kind, moves) = self.begin_moves(source, name, &tags);
        let pushed = ParsedPush {
            name,
            digest: &digest,
            tags: &tags,
            manifest: &manifest,
            bytes: &bytes,
            kind,
            has_quota,
        };
        let stored = self.store_admitted(pushed, moves.of_kind(kind)).await;
        self.report_pushed(pushed, stored.as_ref().err()).await;
        stored?;
        self.backend.cache.insert_manifest(&digest, &bytes);
        let known = CachedDescriptor {
            size: bytes.len() as u64,
            media_type: Cow::Owned(manifest.media_type.as_str().to_owned()),
        };
        let key = CacheKey::manifest(name, &digest);
        self.backend.cache.insert(ticket, &key, &known);
        Ok(PushedManifest {
            digest,
            media_type: manifest.media_type,
            subject: manifest.subject.map(|subject| subject.digest),
        })
    }

    fn begin_moves(
        &self,
        source: ManifestSource,
        name: &Name,
        tags: &[Tag],
    ) -> (TagMove, TagMoves) {
        match source {
            ManifestSource::Client(client) => {
                (TagMove::Push, self.tags.begin_moves(name, tags, client))
            }
            ManifestSource::Generated => (TagMove::Push, self.tags.begin_moves(name, tags, None)),
            ManifestSource::Upstream(moves) => (TagMove::Mirror, moves),
            ManifestSource::Stored => (TagMove::Restore, self.tags.begin_moves(name, tags, None)),
            ManifestSource::Peer(seen) => (TagMove::Replica, TagMoves::of_replica(seen)),
        }
    }

    /// A push may have written its tags although the store or the lease has failed.
    async fn report_pushed(&self, pushed: ParsedPush<'_>, failure: Option<&RegistryError>) {
        if matches!(pushed.kind, TagMove::Push | TagMove::Restore)
            && let None | Some(RegistryError::Store(_) | RegistryError::Metadata(_)) = failure
        {
            let subject = pushed.manifest.subject.as_ref().map(|it| &it.digest);
            let change = ContentChange::Pushed(pushed.digest, pushed.tags, subject);
            self.backend.report_change(pushed.name, change).await;
        }
    }

    /// Repeats the push if another node deletes the manifest meanwhile, or a reference is condemned by the garbage
    /// collection.
    async fn store_admitted(
        &self,
        pushed: ParsedPush<'_>,
        mut moves: TagMoves,
    ) -> Result<(), RegistryError> {
        let ParsedPush {
            name,
            digest,
            manifest,
            ..
        } = pushed;
        let mut admission = self.backend.register_write(pushed.objects());
        for attempt in 0..ADMISSION_ATTEMPTS {
            let gone = self.backend.admit(&mut admission).await?;
            Self::refuse_missing(manifest, &gone)?;
            if !gone.is_empty() {
                self.backend.admit_upload(&mut admission).await?;
                continue;
            }
            let is_written = attempt > 0;
            let more = if pushed.needs_references() {
                self.check_children(name, manifest, is_written).await?
            } else {
                Vec::new()
            };
            if admission.add_objects(more) {
                continue;
            }
            if pushed.kind == TagMove::Restore
                && self.backend.linked_manifest(name, digest).await?.is_none()
            {
                return Err(RegistryError::manifest_unknown(
                    name,
                    digest,
                    Missing::NotInRepository,
                ));
            }
            let _space = if pushed.has_quota {
                let (store, length) = (&*self.backend.store, pushed.bytes.len());
                self.quotas
                    .reserve(store, name, digest, manifest, length)
                    .await?
            } else {
                None
            };
            if self.store_tagged(pushed, &mut moves, &admission).await? {
                return Ok(());
            }
        }
        Err(attempts_exhausted())
    }

    /// References that the garbage collection is removing count as missing. The manifest itself may be pushed again
    /// after its removal.
    fn refuse_missing(manifest: &Manifest, gone: &[GcObject]) -> Result<(), RegistryError> {
        let children = manifest.children();
        let children = children.iter().map(|child| &child.descriptor().digest);
        let gone: BTreeSet<&Digest> = gone.iter().map(object_digest).collect();
        let mut missing: Vec<Digest> = children
            .filter(|digest| gone.contains(digest))
            .cloned()
            .collect();
        missing.sort_unstable();
        missing.dedup();
        missing.truncate(MISSING_REPORTED);
        if missing.is_empty() {
            Ok(())
        } else {
            Err(RegistryError::ReferencesUnknown(missing))
        }
    }

    /// Stores the manifest and then its tags, with no deletion between the two. Returns whether all of it is valid. A
    /// node that was paused too long since the admission writes no tag: its client may have tagged something newer at
    /// another node.
    async fn store_tagged(
        &self,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
        admission: &Admission,
    ) -> Result<bool, RegistryError> {
        let ParsedPush {
            name, digest, tags, ..
        } = pushed;
        let _no_deletion = self.deletions.hold_off(name).await;
        self.store_manifest(pushed, admission).await?;
        if !self.backend.is_valid(admission)? {
            return Ok(false);
        }
        let put = self
            .tags
            .move_to(admission, moves, (name, digest, tags))
            .await;
        // Also after a failure: any of the tags may point to the manifest.
        self.deletions.report_tags(name, digest, tags);
        put?;
        if !self.backend.is_valid(admission)? {
            return Ok(false);
        }
        // Another node may have deleted the manifest, and looked for its tags before they were written.
        Ok(self.backend.lease.is_unlimited()
            || self.backend.linked_manifest(name, digest).await?.as_ref() == Some(digest))
    }

    async fn store_manifest(
        &self,
        pushed: ParsedPush<'_>,
        admission: &Admission,
    ) -> Result<(), RegistryError> {
        let ParsedPush {
            name,
            digest,
            bytes,
            ..
        } = pushed;
        // Another registry may have left torn bytes: then they are written again.
        let data = self.backend.store.ensure(vec![Put {
            path: layout::blob_data(digest),
            content: bytes.clone(),
        }]);
        let link = link_to(layout::revision_link(name, digest), digest);
        let data = async { Ok::<_, RegistryError>(data.await?) };
        let link = async {
            if pushed.kind != TagMove::Mirror {
                return self.backend.write_links(admission, vec![link.into()]).await;
            }
            Box::pin(fetched::link_manifest(
                &self.backend,
                admission,
                (name, digest, pushed.tags),
            ))
            .await
        };
        tokio::try_join!(data, link)?;
        self.referrers.stored(name, digest, pushed.manifest).await?;
        self.backend.damage.remove_record(digest).await;
        self.backend.damage.remember_sizes(pushed.manifest);
        self.backend.disk.keep(digest, bytes);
        Ok(())
    }
}

/// The digest of a manifest. One in the path of the request must match.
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
