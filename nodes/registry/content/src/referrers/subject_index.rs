//! The subjects of manifests, remembered by repository.
//!
//! The subject of a manifest never changes, so each manifest is read once. This process adds the manifests that it
//! stores; others are found by listing the revisions of a repository when their directory has changed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use roadstead_garbage::DigestIds;
use roadstead_oci::{Algorithm, Digest, Manifest, Name};
use tokio::time::Instant;

/// Repositories in the index, and manifests of all together: about 50 MB.
const REPOSITORIES: usize = 1024;
const MANIFESTS: usize = 1_000_000;

/// A repository with more manifests is not listed for each request, if no other process should write to it. Listing may
/// take one twentieth of the time: enough to find the manifests of another registry on the same storage.
const LARGE: usize = 10_000;
const LISTING_PAUSE: u32 = 20;

/// The subjects of manifests, by repository.
#[derive(Debug, Default)]
pub(crate) struct SubjectIndex {
    repositories: Mutex<HashMap<Name, Arc<RepositorySubjects>>>,
}

/// The index of one repository.
#[derive(Default, derive_more::Debug)]
#[debug("RepositorySubjects")]
pub struct RepositorySubjects {
    /// Locked by the request that lists the revisions.
    pub(super) listing: tokio::sync::Mutex<()>,
    known: Mutex<KnownManifests>,
}

/// Manifests that were read once; some may be deleted since.
#[derive(Default)]
pub(super) struct KnownManifests {
    /// The modification time of each algorithm's directory when it was last listed.
    listed_at: HashMap<Algorithm, SystemTime>,
    looked_at: DigestIds,
    pub(super) by_subject: HashMap<Digest, BTreeMap<Digest, ReferrerType>>,
    last_listing: Option<(Instant, Duration)>,
}

/// The artifact type of a referrer: enough to skip most manifests that a filter excludes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReferrerType {
    Of(Option<Box<str>>),
    /// Too long to remember, or not read.
    Unknown,
}

/// Length up to which an artifact type is remembered.
const KIND: usize = 255;

impl ReferrerType {
    fn of(artifact_type: Option<&str>) -> Self {
        if artifact_type.is_some_and(|kind| kind.len() > KIND) {
            Self::Unknown
        } else {
            Self::Of(artifact_type.map(Into::into))
        }
    }

    pub(super) fn may_be(&self, wanted: Option<&str>) -> bool {
        match (self, wanted) {
            (Self::Of(kind), Some(_)) => kind.as_deref() == wanted,
            (Self::Unknown, _) | (_, None) => true,
        }
    }
}

impl SubjectIndex {
    /// The index of an existing repository. Names that clients invent must not get here: they would displace others.
    pub(super) fn of(&self, name: &Name) -> Arc<RepositorySubjects> {
        let mut repositories = self.lock();
        if let Some(known) = repositories.get(name) {
            return Arc::clone(known);
        }
        let mut held: usize = repositories
            .values()
            .map(|it| it.lock().looked_at.count())
            .sum();
        while repositories.len() >= REPOSITORIES || held > MANIFESTS {
            let Some(other) = repositories.keys().next().cloned() else {
                break;
            };
            let gone = repositories.remove(&other);
            held -= gone
                .map_or(0, |gone| gone.lock().looked_at.count())
                .min(held);
        }
        Arc::clone(repositories.entry(name.clone()).or_default())
    }

    /// Adds a manifest that was pushed, if its repository is in the index.
    pub(crate) fn stored(&self, name: &Name, digest: &Digest, manifest: &Manifest) {
        let known = self.lock().get(name).cloned();
        if let Some(known) = known {
            known.lock().add(digest, Some(manifest));
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Arc<RepositorySubjects>>> {
        self.repositories.lock()
    }
}

impl RepositorySubjects {
    /// Up to `limit` manifests with this subject; some may be deleted since.
    pub fn referrers(&self, subject: &Digest, limit: usize) -> Vec<Digest> {
        let known = self.lock();
        let found = known.by_subject.get(subject).into_iter().flatten();
        found.map(|(it, _)| it.clone()).take(limit).collect()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, KnownManifests> {
        self.known.lock()
    }
}

impl KnownManifests {
    /// Whether the directory is unchanged since it was listed.
    pub(super) fn is_listed(&self, algorithm: Algorithm, changed: Option<SystemTime>) -> bool {
        changed.is_some() && self.listed_at.get(&algorithm).copied() == changed
    }

    /// `None` if the directory may have changed since without a new time.
    pub(super) fn listed(&mut self, algorithm: Algorithm, changed: Option<SystemTime>) {
        match changed {
            Some(changed) => self.listed_at.insert(algorithm, changed),
            None => self.listed_at.remove(&algorithm),
        };
    }

    pub(super) fn listed_in(&mut self, took: Duration) {
        self.last_listing = Some((Instant::now(), took));
    }

    /// Whether it is too early to list a large repository again.
    pub(super) fn was_listed_recently(&self) -> bool {
        self.looked_at.count() > LARGE
            && self
                .last_listing
                .is_some_and(|(ended, took)| ended.elapsed() <= took.saturating_mul(LISTING_PAUSE))
    }

    pub(super) fn has(&self, digest: &Digest) -> bool {
        self.looked_at.find(digest).is_some()
    }

    /// `None` if the manifest is invalid.
    pub(super) fn add(&mut self, digest: &Digest, manifest: Option<&Manifest>) {
        self.looked_at.id(digest);
        if let Some(manifest) = manifest
            && let Some(subject) = &manifest.subject
        {
            let referrers = self.by_subject.entry(subject.digest.clone()).or_default();
            referrers.insert(digest.clone(), ReferrerType::of(manifest.artifact_type()));
        }
    }
}
