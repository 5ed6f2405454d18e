//! One check of a repository: from its tags to its manifests, and from those to their blobs.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use roadstead_config::RequiredPlatforms;
use roadstead_oci::{Child, Descriptor, Digest, Manifest, Name, References, Tag};
use roadstead_repository::StoredRepository;
use roadstead_repository::links::{LinkListing, LinkTarget, RepositoryLink};
use roadstead_repository::manifests::{BATCH, READ_LIMIT, contents};
use roadstead_storage_driver::{StoreError, layout};

use super::{StoreVerifier, VerifyError};
use crate::finding::{DamageKind, Finding, Ownership, Repair};
use crate::records::ContentState;
use crate::sizes::BlobSizes;
use crate::tags::intended_target;

/// How a repository leads to content.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LinkState<'a> {
    /// To the bytes of this digest.
    To(&'a Digest),
    Damaged,
    Absent,
}

impl<'a> LinkState<'a> {
    fn of(listing: &'a LinkListing, digest: &Digest) -> Self {
        match find(listing, digest).map(|link| (&link.name, &link.target)) {
            None | Some((_, LinkTarget::Missing)) => Self::Absent,
            Some((name, LinkTarget::Name)) => Self::To(name),
            // Registries store content under another digest only if a client names it by another algorithm.
            Some((_, LinkTarget::Other(to))) if to.algorithm() != digest.algorithm() => {
                Self::To(to)
            }
            Some(_) => Self::Damaged,
        }
    }

    fn content(self) -> Option<&'a Digest> {
        match self {
            Self::To(content) => Some(content),
            Self::Damaged | Self::Absent => None,
        }
    }
}

/// Also a layer of which only the directory is left.
fn find<'a>(listing: &'a LinkListing, digest: &Digest) -> Option<&'a RepositoryLink> {
    let at = listing.links.binary_search_by(|link| link.name.cmp(digest));
    listing.links.get(at.ok()?)
}

pub(super) struct RepositoryCheck<'a> {
    verifier: &'a StoreVerifier,
    sizes: &'a BlobSizes,
    stored: &'a StoredRepository,
    /// `None` if it is not valid: then nothing is repaired.
    name: Option<Name>,
    is_mirror: bool,
    /// The tags of each manifest, and the indexes that list it.
    tags: HashMap<Digest, Vec<&'a str>>,
    indexes: HashMap<Digest, Vec<Digest>>,
    /// Manifests to read, and those among them that are needed and have no link.
    pending: Vec<Digest>,
    unlinked: HashSet<Digest>,
    /// Blobs that are needed, and that the repository is not known to have had.
    unknown_blobs: HashSet<Digest>,
    /// Its own blobs that were found missing.
    missing: HashSet<Digest>,
    /// Each with the manifests that it makes useless.
    damage: BTreeMap<(DamageKind, Digest), Vec<Digest>>,
    findings: Vec<Finding>,
}

impl<'a> RepositoryCheck<'a> {
    pub(super) fn new(
        verifier: &'a StoreVerifier,
        sizes: &'a BlobSizes,
        stored: &'a StoredRepository,
    ) -> Self {
        let name = stored.name.parse::<Name>().ok();
        let manifests = stored.manifests.links.iter();
        Self {
            verifier,
            sizes,
            stored,
            is_mirror: name
                .as_ref()
                .is_some_and(|name| verifier.mirrors.contains(name)),
            name,
            tags: HashMap::new(),
            indexes: HashMap::new(),
            pending: manifests.map(|link| link.name.clone()).collect(),
            unlinked: HashSet::new(),
            unknown_blobs: HashSet::new(),
            missing: HashSet::new(),
            damage: BTreeMap::new(),
            findings: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) -> Result<Vec<Finding>, VerifyError> {
        let (stored, store) = (self.stored, &*self.verifier.store);
        for tag in &stored.tags {
            self.check_tag(&tag.name, tag.target.as_ref()).await?;
        }
        while !self.pending.is_empty() {
            let batch = self
                .pending
                .split_off(self.pending.len().saturating_sub(BATCH));
            let stored_as = batch.iter().map(|digest| {
                let link = LinkState::of(&stored.manifests, digest);
                link.content().unwrap_or(digest).clone()
            });
            let stored_as: Vec<Digest> = stored_as.collect();
            let mut contents = contents(store, &stored_as).await?.zip(stream::iter(&batch));
            while let Some((content, digest)) = contents.next().await {
                if let Err(error) = self.check_manifest(digest, content).await {
                    self.verifier
                        .unchecked(format!("{}: manifest {digest}: {error}", stored.name))?;
                }
            }
            // Early, since each missing blob costs a request.
            StoreVerifier::refuse_mass_loss(self.missing.len(), self.sizes)?;
        }
        Ok(self.into_findings())
    }

    async fn check_tag(
        &mut self,
        tag: &'a str,
        current: Option<&Digest>,
    ) -> Result<(), StoreError> {
        let is_linked = current
            .is_some_and(|it| LinkState::of(&self.stored.manifests, it) != LinkState::Absent);
        let mut target = current.cloned();
        if !is_linked {
            if self.is_mirror {
                return Ok(());
            }
            let mut repair = None;
            if let (Some(repository), Ok(tag)) = (self.name.clone(), tag.parse::<Tag>())
                && let Some(intended) =
                    intended_target(&*self.verifier.links, (&repository, &tag), current, None)
                        .await?
            {
                target = Some(intended);
                repair = Some(Repair::RewriteTag {
                    repository,
                    tag: tag.to_string(),
                });
            }
            if repair.is_some() || current.is_none() {
                self.findings.push(Finding {
                    kind: DamageKind::BrokenTag,
                    repository: Some(self.stored.name.clone()),
                    digest: None,
                    images: vec![format!("{}:{tag}", self.stored.name)],
                    ownership: Ownership::Known,
                    repair,
                });
            }
        }
        if let Some(target) = target {
            self.need_manifest(&target);
            self.tags.entry(target).or_default().push(tag);
        }
        Ok(())
    }

    fn need_manifest(&mut self, digest: &Digest) {
        if LinkState::of(&self.stored.manifests, digest) == LinkState::Absent
            && self.unlinked.insert(digest.clone())
        {
            self.pending.push(digest.clone());
        }
    }

    async fn check_manifest(
        &mut self,
        digest: &Digest,
        content: Result<Bytes, StoreError>,
    ) -> Result<(), StoreError> {
        let link = LinkState::of(&self.stored.manifests, digest);
        let stored_as = link.content().unwrap_or(digest);
        let bytes = match content {
            Ok(bytes) if Digest::of(stored_as.algorithm(), &bytes) == *stored_as => bytes,
            Ok(_) | Err(StoreError::TooLarge { .. } | StoreError::NotFound(_)) => {
                let kind = match self.verifier.examine(stored_as).await? {
                    ContentState::Damaged => DamageKind::DamagedManifest,
                    ContentState::Missing => DamageKind::MissingManifest,
                    // A push has just written it.
                    ContentState::Sound => return Ok(()),
                };
                self.add(kind, stored_as, digest);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        if link.content().is_none() {
            self.add(DamageKind::BrokenManifestLink, digest, digest);
        }
        self.check_children(digest, &bytes).await
    }

    async fn check_children(&mut self, parent: &Digest, bytes: &[u8]) -> Result<(), StoreError> {
        let Ok(manifest) = Manifest::parse(bytes, None) else {
            // Of another registry: not every digest in it need be a blob.
            for digest in References::of(bytes).blobs {
                self.check_blob(parent, &digest, None, false).await?;
            }
            return Ok(());
        };
        let validation = &self.verifier.validation;
        let needs_platforms = !validation.disabled && validation.indexes == RequiredPlatforms::All;
        for child in manifest.children() {
            let entry = child.descriptor();
            let (digest, size) = (&entry.digest, Some(entry.size));
            let is_foreign = entry.urls.as_ref().is_some_and(|urls| !urls.is_empty());
            // Clients may push the manifests of an index as blobs.
            let is_manifest = matches!(child, Child::Manifest(_))
                && (LinkState::of(&self.stored.manifests, digest) != LinkState::Absent
                    || LinkState::of(&self.stored.layers, digest) == LinkState::Absent);
            if is_manifest {
                if self.is_deleted_referrer(entry).await {
                    continue;
                }
                self.indexes
                    .entry(digest.clone())
                    .or_default()
                    .push(parent.clone());
                if needs_platforms && !self.is_mirror {
                    self.need_manifest(digest);
                }
            } else {
                self.check_blob(parent, digest, size, !self.is_mirror && !is_foreign)
                    .await?;
            }
        }
        Ok(())
    }

    /// Clients delete a referrer without updating the lists that name it, and a repair must not bring a signature back.
    async fn is_deleted_referrer(&self, entry: &Descriptor) -> bool {
        let link = LinkState::of(&self.stored.manifests, &entry.digest);
        if link != LinkState::Absent || entry.platform.is_some() {
            return false;
        }
        let path = layout::blob_data(&entry.digest);
        let bytes = self.verifier.store.get(&path, READ_LIMIT).await;
        bytes.is_ok_and(|it| !References::of(&it).subjects.is_empty())
    }

    async fn check_blob(
        &mut self,
        parent: &Digest,
        digest: &Digest,
        stated: Option<u64>,
        is_needed: bool,
    ) -> Result<(), StoreError> {
        let link = LinkState::of(&self.stored.layers, digest);
        if link == LinkState::Absent && !is_needed {
            return Ok(());
        }
        let is_known = find(&self.stored.layers, digest).is_some();
        if !is_known {
            self.unknown_blobs.insert(digest.clone());
        }
        let stored_as = link.content().unwrap_or(digest);
        let state = if self.missing.contains(stored_as) {
            ContentState::Missing
        } else {
            self.verifier
                .blob_state(stored_as, self.sizes.get(stored_as), stated)
                .await?
        };
        match state {
            ContentState::Damaged => self.add(DamageKind::DamagedBlob, stored_as, parent),
            ContentState::Missing if self.is_mirror => {}
            ContentState::Missing => {
                self.missing.extend(is_known.then(|| stored_as.clone()));
                self.add(DamageKind::MissingBlob, stored_as, parent);
            }
            ContentState::Sound if link.content().is_none() => {
                self.add(DamageKind::BrokenBlobLink, digest, parent);
            }
            ContentState::Sound => {}
        }
        Ok(())
    }

    /// A mirror fetches whatever it lacks.
    fn add(&mut self, kind: DamageKind, digest: &Digest, manifest: &Digest) {
        if kind.is_recorded() || !self.is_mirror {
            self.damage
                .entry((kind, digest.clone()))
                .or_default()
                .push(manifest.clone());
        }
    }

    fn into_findings(mut self) -> Vec<Finding> {
        let mut findings = std::mem::take(&mut self.findings);
        for ((kind, digest), manifests) in std::mem::take(&mut self.damage) {
            let ownership = self.ownership(kind, &digest);
            let repair = self.repair(kind, digest.clone());
            findings.push(Finding {
                kind,
                repository: Some(self.stored.name.clone()),
                images: self.images(manifests),
                repair: repair.filter(|_| ownership == Ownership::Known),
                ownership,
                digest: Some(digest),
            });
        }
        findings
    }

    fn ownership(&self, kind: DamageKind, digest: &Digest) -> Ownership {
        let is_known = match kind {
            DamageKind::DamagedBlob | DamageKind::MissingBlob | DamageKind::BrokenBlobLink => {
                !self.unknown_blobs.contains(digest)
            }
            DamageKind::DamagedManifest
            | DamageKind::MissingManifest
            | DamageKind::BrokenManifestLink
            | DamageKind::BrokenTag
            | DamageKind::MissingTag => {
                !self.unlinked.contains(digest)
                    || self.tags.contains_key(digest)
                    || self.stored.manifests.emptied.binary_search(digest).is_ok()
            }
        };
        let is_trusted = |name| self.verifier.trusted.contains(name);
        if is_known || self.name.as_ref().is_some_and(is_trusted) {
            Ownership::Known
        } else {
            Ownership::Unknown
        }
    }

    /// The images that contain one of these manifests.
    fn images(&self, mut manifests: Vec<Digest>) -> Vec<String> {
        let (mut images, mut seen) = (BTreeSet::new(), HashSet::new());
        let name = &self.stored.name;
        while let Some(manifest) = manifests.pop() {
            if !seen.insert(manifest.clone()) {
                continue;
            }
            let (tags, indexes) = (self.tags.get(&manifest), self.indexes.get(&manifest));
            images.extend(
                tags.into_iter()
                    .flatten()
                    .map(|tag| format!("{name}:{tag}")),
            );
            manifests.extend(indexes.into_iter().flatten().cloned());
            if tags.is_none() && indexes.is_none() {
                images.insert(format!("{name}@{manifest}"));
            }
        }
        images.into_iter().collect()
    }

    fn repair(&self, kind: DamageKind, digest: Digest) -> Option<Repair> {
        let repository = self.name.clone()?;
        match kind {
            DamageKind::BrokenBlobLink => Some(Repair::LinkBlob { repository, digest }),
            DamageKind::BrokenManifestLink => Some(Repair::LinkManifest { repository, digest }),
            DamageKind::DamagedBlob if self.is_mirror => {
                Some(Repair::FetchBlob { repository, digest })
            }
            DamageKind::DamagedManifest if self.is_mirror => {
                Some(Repair::FetchManifest { repository, digest })
            }
            _ => None,
        }
    }
}
