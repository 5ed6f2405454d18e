//! Finds the selected images in the storage, with their referrers, and reads their manifests.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::Mutex;
use roadstead_content::{Content, RegistryError};
use roadstead_images::RepositoryFilter;
use roadstead_oci::{Digest, Name, References};
use roadstead_repository::{read_revisions, read_tags};

use super::read_ahead::RecentManifests;
use super::{ExportOptions, PushTimes};
use crate::error::{ArchiveError, refusal};
use crate::image::{ManifestSource, Repository, Root};
use crate::layout::needs_all_platforms;
use crate::partial_platforms::partial_manifests;

/// Manifests that are read at a time, in the search for referrers.
const AT_ONCE: usize = 16;

pub(super) struct StoreSource<'a> {
    pub(super) content: &'a Content,
    pub(super) options: &'a ExportOptions,
    push_time: &'a PushTimes,
    /// The platforms that the registry lacks.
    pub(super) absent: Mutex<BTreeSet<Digest>>,
    /// Manifests that count as absent, since a mirror has only parts of their platforms.
    partial: Mutex<HashMap<Name, HashSet<Digest>>>,
    recent: RecentManifests,
}

impl<'a> StoreSource<'a> {
    pub(super) fn new(
        content: &'a Content,
        options: &'a ExportOptions,
        push_time: &'a PushTimes,
    ) -> Self {
        Self {
            content,
            options,
            push_time,
            absent: Mutex::default(),
            partial: Mutex::default(),
            recent: RecentManifests::default(),
        }
    }

    /// The oldest tag comes first, so that an import keeps their order for retention.
    pub(super) async fn repository(&self, name: Name) -> Result<Repository, ArchiveError> {
        let (store, selection) = (&*self.content.backend.store, &self.options.selection);
        let history = self.content.backend.journal.push_times(&name, None).await;
        let tags = read_tags(store, &name).await?.into_iter().filter_map(|it| {
            let (tag, digest, time) = it.valid()?;
            Some((
                (self.push_time)(&history, (&tag, &digest), time),
                tag,
                digest,
            ))
        });
        let mut tags: Vec<_> = tags.collect();
        tags.sort_unstable();
        let mut repository = Repository::new(name.clone());
        for (_, tag, digest) in tags {
            let is_selected = selection.select(Some(&name), Some(&tag), &digest);
            let tag = Some(tag);
            repository.add(Root { tag, digest }, is_selected);
        }
        for digest in selection.digests(&name) {
            if refusal(self.manifest(&name, digest).await)? != Ok(None) {
                repository.add(
                    Root::untagged(digest.clone()),
                    selection.select(Some(&name), None, digest),
                );
            }
        }
        if !repository.selected.is_empty() || self.options.untagged {
            Box::pin(self.add_untagged(&mut repository)).await?;
        }
        if self.content.backend.is_mirrored(&name) {
            let partial = Box::pin(partial_manifests(self.content, &repository)).await;
            self.partial.lock().insert(name, partial);
        }
        Ok(repository)
    }

    fn is_partial(&self, name: &Name, manifest: &Digest) -> bool {
        let partial = self.partial.lock();
        partial
            .get(name)
            .is_some_and(|manifests| manifests.contains(manifest))
    }

    /// Adds the referrers of all that the selected tags lead to, or else all manifests.
    async fn add_untagged(&self, repository: &mut Repository) -> Result<(), RegistryError> {
        let (name, reader) = (repository.name.clone(), &self.content.manifests.reader);
        let manifests = read_revisions(&*self.content.backend.store, &name).await?;
        let manifests: BTreeSet<Digest> = manifests.into_iter().map(|it| it.0).collect();
        let is_linked = |it: &Digest| manifests.contains(it);
        let (mut next, mut index, mut seen) = (Vec::new(), None, HashSet::new());
        if self.options.untagged {
            next.extend(manifests.iter().cloned());
        } else {
            next.extend(repository.selected.iter().map(|it| it.digest.clone()));
            index = self.content.referrers.index_of(&name).await?;
        }
        while !next.is_empty() {
            next.retain(|it| seen.insert(it.clone()));
            for some in std::mem::take(&mut next).chunks(AT_ONCE) {
                let read = try_join_all(some.iter().map(|it| reader.references(it))).await?;
                for (digest, read) in some.iter().zip(read) {
                    let read = read.unwrap_or_default();
                    next.extend(index.iter().flat_map(|it| it.referrers(digest, None)));
                    next.extend(repository.attached_to(digest).map(|it| it.digest.clone()));
                    // An index may list layers, which must not be read as manifests.
                    next.extend(read.manifests.iter().filter(|it| is_linked(it)).cloned());
                    if !is_linked(digest) {
                        continue;
                    }
                    if Box::pin(self.lists_deleted_referrer(&read, &is_linked)).await? {
                        repository
                            .replace_list(digest, read.manifests.into_iter().filter(is_linked));
                        continue;
                    }
                    repository.add_referrer(digest, read.subjects);
                    if self.options.untagged
                        && self.options.selection.select(Some(&name), None, digest)
                    {
                        repository.add(Root::untagged(digest.clone()), true);
                    }
                }
            }
        }
        Ok(())
    }

    /// No registry accepts such a list, so the other referrers in it travel without it.
    async fn lists_deleted_referrer(
        &self,
        index: &References,
        is_linked: &impl Fn(&Digest) -> bool,
    ) -> Result<bool, RegistryError> {
        if !index.subjects.is_empty() || index.manifests.iter().all(is_linked) {
            return Ok(false);
        }
        for entry in &index.manifests {
            let entry = self.content.manifests.reader.references(entry).await?;
            if entry.is_none_or(|it| it.subjects.is_empty()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn lacks(&self, name: &Name, what: &str) -> String {
        let remedy = if self.content.backend.is_mirrored(name) {
            "fetch the image with roadstead mirror prefetch"
        } else {
            "unless the image was just deleted, run roadstead verify --content, and push the image again"
        };
        format!("{what} is missing or damaged in the registry; {remedy}")
    }
}

/// A mirror has only the parts that clients have pulled: it is exported only if a pattern names it.
impl RepositoryFilter for StoreSource<'_> {
    fn has(&self, name: &Name) -> bool {
        let (backend, selection) = (&self.content.backend, &self.options.selection);
        let is_mirror = backend.config.proxy.is_none() && backend.is_mirrored(name);
        selection.has_repository(name) && !(is_mirror && selection.is_default)
    }

    fn may_have(&self, beginning: &str) -> bool {
        self.options.selection.may_have(beginning)
    }
}

impl ManifestSource for StoreSource<'_> {
    async fn manifest(&self, name: &Name, digest: &Digest) -> Result<Option<Bytes>, ArchiveError> {
        if self.is_partial(name, digest) {
            return Ok(None);
        }
        self.recent.read(self.content, name, digest).await
    }

    fn missing(&self, name: &Name, digest: &Digest, is_platform: bool) -> Option<String> {
        let part = if self.is_partial(name, digest) {
            format!("a manifest, a layer or the attestation of {digest}")
        } else {
            format!("manifest {digest}")
        };
        let lacks = self.lacks(name, &part);
        if !is_platform {
            return Some(lacks);
        }
        self.absent.lock().insert(digest.clone());
        (needs_all_platforms(self.content) && !self.options.partial)
            .then(|| format!("{lacks}, or export the index without this platform with --partial"))
    }
}
