//! A verification of a whole store: the recorded damage, all content if that is wanted, and then each repository.

mod hashing;
mod structure;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::Mutex;
use roadstead_config::{Config, DriverKind, ValidationSettings};
use roadstead_oci::{Digest, Name};
use roadstead_repository::links::LinkTarget;
use roadstead_repository::walk::{self, side_by_side};
use roadstead_repository::{CollectError, MirrorScope, StoredRepository};
use roadstead_storage_driver::{
    Driver, Optional as _, RateBudget, RateLimit, RateLimitedDriver, StoreError, StorePath, layout,
};
use tokio_util::sync::CancellationToken;

use crate::files::{self, HashProgress};
use crate::finding::{DamageKind, Finding, Ownership};
use crate::records::{ContentState, DamageRecords};
use crate::sizes::BlobSizes;
use hashing::HashPass;
use structure::RepositoryCheck;

/// The pause before the second check of a repository, in which pushes and deletions end that the first one saw half done.
const RECHECK_AFTER: Duration = Duration::from_secs(1);
/// From so many cases on, damage to most of the content is taken for a failure of the storage as a whole.
const MASS_DAMAGE: usize = 100;
/// Affected images after which no further repository is checked, which bounds the memory.
const MOST_IMAGES: usize = 200_000;

/// How all content is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentCheck {
    /// From where an interrupted command ended.
    Continued,
    Restarted,
    /// From where an interrupted scheduled verification ended.
    Scheduled,
}

/// Why a verification has no result.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Unreadable(String),
    #[error("most or all of the {0} are missing; check that all of the storage is mounted")]
    NotMounted(&'static str),
    #[error(
        "most blobs do not match their digests; check the storage, its encryption and this machine's memory"
    )]
    MostlyDamaged,
    #[error("stopped after {MASS_DAMAGE} failures to read; the last one: {0}")]
    Failing(String),
    #[error("interrupted")]
    Interrupted,
}

impl From<CollectError> for VerifyError {
    fn from(error: CollectError) -> Self {
        match error {
            CollectError::Refused { path, refusal } => {
                Self::Unreadable(format!("{path}: {refusal}"))
            }
            CollectError::Store(error) => Self::Store(error),
        }
    }
}

#[derive(Debug, Default)]
pub struct VerifyReport {
    pub repositories: usize,
    pub tags: usize,
    pub manifests: usize,
    /// Stored blobs, including manifests.
    pub blobs: usize,
    pub hashed: Option<HashProgress>,
    pub findings: Vec<Finding>,
    /// What could not be checked, and why.
    pub unchecked: Vec<String>,
    /// Whether registries have been notified of the findings.
    pub is_announced: bool,
}

/// Checks a store, which registries may serve meanwhile.
#[derive(Debug)]
pub struct StoreVerifier {
    store: Arc<dyn Driver>,
    /// The store with the repositories. It is the same, except for a backup.
    links: Arc<dyn Driver>,
    may_write: bool,
    mirrors: MirrorScope,
    /// Platforms that a push may leave out are not missing.
    validation: ValidationSettings,
    trusted: Vec<Name>,
    cancelled: CancellationToken,
    /// Whether the store may consist of several disks.
    has_disks: bool,
    records: DamageRecords,
    budget: RateBudget,
    damaged: Mutex<BTreeSet<Digest>>,
    unchecked: Mutex<BTreeSet<String>>,
}

impl StoreVerifier {
    /// Without `may_write`, damage is only reported, and an interrupted check begins again.
    pub fn new(
        store: Arc<dyn Driver>,
        config: &Config,
        mirrors: MirrorScope,
        may_write: bool,
        cancelled: CancellationToken,
    ) -> Self {
        let limit = RateLimit {
            requests: config.gc.requests,
            bytes: config.verify.bytes,
        };
        let store: Arc<dyn Driver> = if limit == RateLimit::default() {
            store
        } else {
            Arc::new(RateLimitedDriver::new(store, limit))
        };
        Self {
            records: DamageRecords::new(Arc::clone(&store), may_write, || {}),
            links: Arc::clone(&store),
            store,
            may_write,
            mirrors,
            validation: config.validation.clone(),
            trusted: Vec::new(),
            cancelled,
            has_disks: matches!(config.storage.driver, DriverKind::Filesystem { .. }),
            budget: RateBudget::new(config.verify.bytes),
            damaged: Mutex::default(),
            unchecked: Mutex::default(),
        }
    }

    /// The operator states that these repositories have had all that their manifests reference.
    #[must_use]
    pub fn trusting(self, trusted: Vec<Name>) -> Self {
        Self { trusted, ..self }
    }

    /// Checks the repositories of another store against the blobs of this one, before they are written to it.
    #[must_use]
    pub fn with_links_in(self, links: Arc<dyn Driver>) -> Self {
        Self { links, ..self }
    }

    /// Checks the structure, after the content if that is wanted. `progress` is called before the first blob is hashed,
    /// and after each.
    pub async fn run(
        self,
        content: Option<ContentCheck>,
        progress: &(dyn Fn(&HashProgress) + Sync),
    ) -> Result<VerifyReport, VerifyError> {
        let cancelled = &self.cancelled;
        let recorded = cancelled.run_until_cancelled(Box::pin(self.check_records()));
        recorded.await.ok_or(VerifyError::Interrupted)??;
        let mut report = VerifyReport::default();
        if let Some(check) = content {
            let pass = HashPass::begin(&self, check).await?;
            report.hashed = Some(Box::pin(pass.run(progress)).await?);
        }
        let checked = cancelled.run_until_cancelled(Box::pin(self.check_structure(&mut report)));
        checked.await.ok_or(VerifyError::Interrupted)??;

        let mut damaged = std::mem::take(&mut *self.damaged.lock());
        for digest in report.findings.iter().filter_map(|it| it.digest.as_ref()) {
            damaged.remove(digest);
        }
        report
            .findings
            .extend(damaged.into_iter().map(|digest| Finding {
                kind: DamageKind::DamagedBlob,
                repository: None,
                digest: Some(digest),
                images: Vec::new(),
                ownership: Ownership::Known,
                repair: None,
            }));
        report.unchecked = self.unchecked.lock().iter().cloned().collect();
        report.is_announced = self.announce(&report.findings).await;
        Ok(report)
    }

    /// Hashes the recorded content: an operator may have restored it.
    async fn check_records(&self) -> Result<(), VerifyError> {
        self.records.refresh().await?;
        for digest in self.records.digests() {
            if let Err(error) = self.examine(&digest).await {
                self.unchecked(format!("blob {digest}: {error}"))?;
            }
        }
        Ok(())
    }

    async fn check_structure(&self, report: &mut VerifyReport) -> Result<(), VerifyError> {
        let sizes = BlobSizes::list(&*self.store).await?;
        let directories = walk::repositories(&*self.links).await?;
        (report.blobs, report.repositories) = (sizes.count(), directories.len());
        if self.has_disks
            && sizes.count() > 0
            && directories.is_empty()
            && self.has_no_directories().await?
        {
            return Err(VerifyError::NotMounted("repositories"));
        }
        let (mut missing, mut images) = (HashSet::new(), 0);
        let mut checks = side_by_side(directories.iter().map(|it| self.check_twice(it, &sizes)));
        for directory in &directories {
            let checked = match checks.next().await {
                Some(Err(error @ (VerifyError::Store(_) | VerifyError::Unreadable(_)))) => {
                    self.unchecked(format!("{directory}: {error}"))?;
                    continue;
                }
                Some(checked) => checked?,
                None => break,
            };
            report.tags += checked.tags;
            report.manifests += checked.manifests;
            for finding in checked.findings {
                images += finding.images.len();
                if finding.ownership == Ownership::Known
                    && matches!(
                        finding.kind,
                        DamageKind::MissingBlob | DamageKind::MissingManifest
                    )
                {
                    missing.insert(finding.digest.clone());
                }
                report.findings.push(finding);
            }
            Self::refuse_mass_loss(missing.len(), &sizes)?;
            if images > MOST_IMAGES {
                return self.unchecked(format!(
                    "the repositories after {directory}: too many findings"
                ));
            }
        }
        Box::pin(self.name_owners(&directories, &mut report.findings)).await;
        Ok(())
    }

    /// Shows the operator whose content a link would open.
    async fn name_owners(&self, directories: &[StorePath], findings: &mut [Finding]) {
        let mut wanted: HashMap<Digest, Vec<&mut Finding>> = HashMap::new();
        for finding in findings {
            if let (
                DamageKind::BrokenBlobLink | DamageKind::BrokenManifestLink,
                Ownership::Unknown,
                Some(digest),
            ) = (finding.kind, &finding.ownership, finding.digest.clone())
            {
                wanted.entry(digest).or_default().push(finding);
            }
        }
        for directory in directories {
            if wanted.is_empty() {
                return;
            }
            // The check has reported the repositories that cannot be read.
            let Ok(stored) = StoredRepository::read(&*self.links, directory).await else {
                continue;
            };
            let links = stored.manifests.links.iter().chain(&stored.layers.links);
            let links = links.filter(|link| link.target != LinkTarget::Missing);
            for finding in links.filter_map(|link| wanted.remove(&link.name)).flatten() {
                finding.ownership = Ownership::Other(stored.name.clone());
            }
        }
    }

    /// Deleted repositories leave their directories; a disk that is not mounted leaves none.
    async fn has_no_directories(&self) -> Result<bool, StoreError> {
        let entries = self.links.list(&layout::repositories(), None, 1).await;
        Ok(entries.optional()?.unwrap_or_default().is_empty())
    }

    fn refuse_mass_loss(missing: usize, sizes: &BlobSizes) -> Result<(), VerifyError> {
        if missing > sizes.count() && (missing >= MASS_DAMAGE || sizes.count() == 0) {
            return Err(VerifyError::NotMounted("blobs"));
        }
        Ok(())
    }

    /// A reference is broken if two checks find it so: pushes, deletions and collections go on meanwhile.
    async fn check_twice(
        &self,
        directory: &StorePath,
        sizes: &BlobSizes,
    ) -> Result<VerifyReport, VerifyError> {
        let first = self.check_once(directory, sizes).await?;
        if first.findings.iter().all(|it| it.kind.is_recorded()) {
            return Ok(first);
        }
        tokio::time::sleep(RECHECK_AFTER).await;
        let mut second = self.check_once(directory, sizes).await?;
        let before: BTreeSet<_> = first.findings.iter().map(Finding::key).collect();
        second
            .findings
            .retain(|it| it.kind.is_recorded() || before.contains(&it.key()));
        Ok(second)
    }

    async fn check_once(
        &self,
        directory: &StorePath,
        sizes: &BlobSizes,
    ) -> Result<VerifyReport, VerifyError> {
        let stored = StoredRepository::read(&*self.links, directory).await?;
        let findings = Box::pin(RepositoryCheck::new(self, sizes, &stored).run()).await?;
        Ok(VerifyReport {
            tags: stored.tags.len(),
            manifests: stored.manifests.links.len(),
            findings,
            ..VerifyReport::default()
        })
    }

    /// Hashes content, unless it has been found damaged already.
    async fn examine(&self, digest: &Digest) -> Result<ContentState, StoreError> {
        if self.damaged.lock().contains(digest) {
            return Ok(ContentState::Damaged);
        }
        let (state, _size) =
            Box::pin(self.records.examine_within(digest, Some(&self.budget))).await?;
        if state == ContentState::Damaged {
            self.damaged.lock().insert(digest.clone());
        }
        Ok(state)
    }

    /// The state of a blob by its size in the listing and in a manifest. It is hashed only if they differ.
    async fn blob_state(
        &self,
        digest: &Digest,
        listed: Option<u64>,
        stated: Option<u64>,
    ) -> Result<ContentState, StoreError> {
        if self.damaged.lock().contains(digest) {
            return Ok(ContentState::Damaged);
        }
        let stored = match listed {
            Some(size) => size,
            // It may have been pushed since the listing.
            None => match self.store.stat_optional(&layout::blob_data(digest)).await? {
                Some(stat) if !stat.is_directory => stat.size,
                _ => return Ok(ContentState::Missing),
            },
        };
        if !self.records.has_wrong_size(digest, stored, stated).await? {
            return Ok(ContentState::Sound);
        }
        self.damaged.lock().insert(digest.clone());
        Ok(ContentState::Damaged)
    }

    /// Records something that could not be checked. Fails if that happens all the time.
    fn unchecked(&self, what: String) -> Result<(), VerifyError> {
        let mut unchecked = self.unchecked.lock();
        if unchecked.len() >= MASS_DAMAGE {
            return Err(VerifyError::Failing(what));
        }
        unchecked.insert(what);
        Ok(())
    }

    /// Registries export the number of broken references, and their caches may hold what is missing.
    async fn announce(&self, findings: &[Finding]) -> bool {
        let broken = findings.iter().filter(|it| !it.kind.is_recorded()).count();
        let has_changed = broken != self.records.broken_references();
        if !self.may_write || (findings.is_empty() && !has_changed) {
            return false;
        }
        if has_changed && let Err(error) = files::BROKEN.save(&*self.store, &broken).await {
            tracing::warn!(%error, "could not save the result of the verification for the metrics");
        }
        self.records.announce().await
    }
}
