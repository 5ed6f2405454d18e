//! Admits uploads and manifests within the quotas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_config::QuotaSettings;
use roadstead_images::{ContentId, ContentSizes, QuotaRefusal, RegistryError};
use roadstead_oci::{Digest, Manifest, Name};
use tokio::time::{Instant, sleep, timeout};

use super::change::{Change, ChangeKind};
use super::count::sum;
use super::ledger::LedgerState;
use super::merging::Extent;
use super::{Quotas, RefusedImage, Reserved};
use crate::counter::{children, stored_sizes};

/// A push waits this long for a count. Gateways and containerd wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Attempts of an upload that meets others at other nodes, with which it does not fit.
const ATTEMPTS: usize = 4;

/// The time in which a node notices that, and withdraws its upload.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(5);

/// Keeps the space of a push at this node until it is dropped.
#[derive(Debug)]
pub struct SpaceReservation {
    quotas: Arc<Quotas>,
    reserved: Arc<Reserved>,
    /// The stored blobs that count from then on.
    references: Vec<(ContentId, u64)>,
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        let name = &self.reserved.name;
        let mut state = self.quotas.ledger.state.lock();
        for (id, bytes) in self.quotas.uncounted(&state, name, &self.references) {
            state.add(Change::new(name, ChangeKind::Reference(id, bytes)));
        }
        self.quotas
            .reserved
            .lock()
            .retain(|other| !Arc::ptr_eq(other, &self.reserved));
    }
}

impl Quotas {
    /// Spares a client an upload that would be refused at its end.
    pub async fn refuse_if_full(self: &Arc<Self>, name: &Name) -> Result<(), RegistryError> {
        // The upload may be the image for which the rest of the quota is reserved, so only stored bytes count here.
        let check = |state: &mut LedgerState| {
            let quotas = self.of(name);
            let mut quotas = quotas.iter();
            let full = quotas.find(|quota| self.used(state, quota) >= quota.limit);
            full.map_or(Ok(()), |quota| {
                Err(self.refusal(state, quota, self.used(state, quota), 0))
            })
        };
        if !self.applies_to(name)
            || (self.is_counted(Some(name)) && check(&mut self.ledger.state.lock()).is_ok())
        {
            return Ok(());
        }
        Box::pin(self.decide(name, check)).await
    }

    /// The smallest quota of the repository. No deletion makes room for a larger blob.
    pub fn largest_blob(&self, name: &Name) -> Option<u64> {
        self.of(name).iter().map(|quota| quota.limit).min()
    }

    /// Refuses an upload of at least these bytes if they exceed a whole quota.
    pub async fn refuse_if_larger(
        self: &Arc<Self>,
        name: &Name,
        bytes: u64,
    ) -> Result<(), RegistryError> {
        let quotas = self.of(name);
        let Some(quota) = quotas.iter().find(|quota| bytes > quota.limit) else {
            return Ok(());
        };
        let refuse = |state: &mut LedgerState| {
            Err(self.refusal(state, quota, self.used(state, quota), bytes))
        };
        Box::pin(self.decide(name, refuse)).await
    }

    /// Admits a blob whose bytes are verified, before it is stored. It counts until a manifest names it, or it is removed.
    pub async fn admit_upload(
        self: &Arc<Self>,
        name: &Name,
        digest: &Digest,
        bytes: u64,
    ) -> Result<(), RegistryError> {
        if !self.applies_to(name) {
            return Ok(());
        }
        Box::pin(self.record_upload(name, ContentId::of(digest), bytes)).await
    }

    /// A node saves the upload first, and lists the changes afterwards. So of two nodes, at least one sees the other's.
    async fn record_upload(
        self: &Arc<Self>,
        name: &Name,
        id: ContentId,
        bytes: u64,
    ) -> Result<(), RegistryError> {
        let content = ContentSizes::from([(id, bytes)]);
        let record = |state: &mut LedgerState| {
            self.check(state, name, &content, None)?;
            let change = Change::new(name, ChangeKind::Upload(id, bytes));
            state.add(change.clone());
            Ok(change)
        };

        let mut attempt = 1;
        loop {
            let hopeful = self
                .is_counted(Some(name))
                .then(|| record(&mut self.ledger.state.lock()));
            let change = match hopeful {
                Some(Ok(change)) => change,
                _ => self.decide(name, record).await?,
            };
            self.ledger.save().await;

            let confirm = |state: &mut LedgerState| self.check(state, name, &content, Some(id));
            let Err(error) = self.decide_now(name, &confirm).await else {
                return Ok(());
            };
            self.ledger.withdraw(&change).await?;
            tracing::debug!(target: "recovery", "withdrew an upload from its quota");
            if attempt == ATTEMPTS || !matches!(error, RegistryError::QuotaExceeded(_)) {
                return Err(error);
            }

            // The other node may have withdrawn its upload, too.
            random_pause().await;
            attempt += 1;
        }
    }

    /// Admits a manifest of this length, whose references exist. `None` without a quota.
    pub async fn reserve(
        self: &Arc<Self>,
        name: &Name,
        digest: &Digest,
        manifest: &Manifest,
        length: usize,
    ) -> Result<Option<SpaceReservation>, RegistryError> {
        let quotas = self.of(name);
        let Some(quota) = quotas.first() else {
            return Ok(None);
        };
        let digests = children(manifest);
        let known = {
            let state = self.ledger.state.lock();
            let counted = &state.totals.report(quota).content;
            let sizes = digests
                .iter()
                .map(ContentId::of)
                .filter_map(|id| Some((id, *counted.get(&id)?)));
            sizes.chain(state.all().filter_map(Change::added)).collect()
        };
        let references = stored_sizes(&*self.ledger.store, &digests, &known).await?;

        let content = references
            .iter()
            .copied()
            .chain([(ContentId::of(digest), length as u64)])
            .collect();
        let mut reservation = self.reserve_sizes(name, content).await?;
        reservation.references = references;
        for quota in &quotas {
            self.refused.lock().remove(&quota.label());
        }
        Ok(Some(reservation))
    }

    /// Reserves quota for a whole image before its parts are stored, so that an image that does not fit leaves no parts.
    /// These sizes may be false, so each part is checked again by its real size.
    pub async fn reserve_sizes(
        self: &Arc<Self>,
        name: &Name,
        content: ContentSizes,
    ) -> Result<SpaceReservation, RegistryError> {
        let reserved = Arc::new(Reserved {
            name: name.clone(),
            content,
        });
        if self.applies_to(name) {
            let reserve = |state: &mut LedgerState| {
                self.check(state, name, &reserved.content, None)?;
                self.reserved.lock().push(Arc::clone(&reserved));
                Ok(())
            };
            Box::pin(self.decide(name, reserve)).await?;
        }
        Ok(SpaceReservation {
            quotas: Arc::clone(self),
            reserved,
            references: Vec::new(),
        })
    }

    /// Uploads that have passed the limit together are about to be withdrawn, and must not fail a push that fits.
    async fn decide<T>(
        self: &Arc<Self>,
        name: &Name,
        check: impl Fn(&mut LedgerState) -> Result<T, QuotaRefusal>,
    ) -> Result<T, RegistryError> {
        let deadline = Instant::now() + WITHDRAWN_WITHIN;
        loop {
            let decided = self.decide_now(name, &check).await;
            let is_overbooked = matches!(&decided, Err(RegistryError::QuotaExceeded(refusal)) if refusal.used > refusal.limit);
            if !is_overbooked || Instant::now() > deadline || !self.has_recent_uploads(name) {
                return decided;
            }
            random_pause().await;
        }
    }

    fn has_recent_uploads(&self, name: &Name) -> bool {
        let since = super::now().minus(WITHDRAWN_WITHIN);
        let state = self.ledger.state.lock();
        state.unmerged().any(|change| {
            change.is_upload() && change.at > since && self.share_a_quota(name, &change.repository)
        })
    }

    /// Applies a check to the present state of all nodes. A refusal stands only after the removals have been counted.
    async fn decide_now<T>(
        self: &Arc<Self>,
        name: &Name,
        check: &impl Fn(&mut LedgerState) -> Result<T, QuotaRefusal>,
    ) -> Result<T, RegistryError> {
        self.ledger.refresh().await?;
        self.wait_for_first_count(Some(name)).await?;

        // Above the limit, a client may be pushing a deleted image again, which the count still has.
        let has_removals = {
            let mut state = self.ledger.state.lock();
            let is_within = self
                .of(name)
                .iter()
                .all(|quota| self.used(&state, quota) <= quota.limit);
            if is_within
                && !self.has_uncounted_restoration(&state, name)
                && let Ok(admitted) = check(&mut state)
            {
                return Ok(admitted);
            }
            state
                .unmerged()
                .any(|change| change.is_removal() && self.share_a_quota(name, &change.repository))
        };

        let is_current = matches!(
            timeout(self.patience(), self.catch_up(Some(name))).await,
            Ok(Ok(()))
        );

        let mut state = self.ledger.state.lock();
        check(&mut state).map_err(|refusal| {
            if has_removals && !is_current {
                return RegistryError::Busy("the quota is being counted after a deletion");
            }
            self.note_refusal(&refusal);
            RegistryError::QuotaExceeded(refusal)
        })
    }

    /// Whether an image has returned that the count still leaves out as removed. Its change has only the size of its manifest.
    fn has_uncounted_restoration(&self, state: &LedgerState, name: &Name) -> bool {
        let repositories = &state.totals.count.repositories;
        state.unmerged().any(|change| {
            let ChangeKind::Manifest(digest, _length) = &change.kind else {
                return false;
            };
            let was_removed = repositories
                .get(&change.repository)
                .is_some_and(|count| count.removed.contains(&ContentId::of(digest)));
            was_removed && self.share_a_quota(name, &change.repository)
        })
    }

    /// A command has no client that would give up.
    fn patience(&self) -> Duration {
        if self.is_server.load(Ordering::Relaxed) {
            TIMEOUT
        } else {
            Duration::MAX
        }
    }

    /// Whether the count covers the quotas of a repository, or all. So a new quota holds up only its own pushes.
    ///
    /// A process that is alone on its storage checks the stored count once: another program may have run before it.
    fn is_counted(&self, name: Option<&Name>) -> bool {
        let is_covered = match name {
            Some(name) => {
                let totals = Arc::clone(&self.ledger.state.lock().totals);
                let quotas = self.of(name);
                let mut prefixes = quotas.iter().map(|quota| quota.prefix.as_ref());
                prefixes.all(|prefix| totals.count.covers(prefix))
            }
            None => self.ledger.covers_all(),
        };
        is_covered
            && (self.has_counted_all.load(Ordering::Relaxed)
                || !self.storage.lease.is_single_registry())
    }

    /// The first count of a large bucket takes minutes. Meanwhile the stored count and the new pushes decide.
    pub(super) async fn wait_for_first_count(
        self: &Arc<Self>,
        name: Option<&Name>,
    ) -> Result<(), RegistryError> {
        if self.is_counted(name) {
            return Ok(());
        }
        let waited = self
            .first_needed
            .lock()
            .get_or_insert_with(Instant::now)
            .elapsed();
        let quotas = Arc::clone(self);
        let counting = Box::pin(async move { quotas.merge(Extent::All).await });

        let wait = self.patience().saturating_sub(waited);
        self.first_count
            .read_unless(&(), |_| self.is_counted(name), wait, counting)
            .await
            .map(drop)
    }

    /// Admits content that adds nothing, or fits into each quota. `own` is an upload that does not count as admitted yet.
    fn check(
        &self,
        state: &LedgerState,
        name: &Name,
        content: &ContentSizes,
        own: Option<ContentId>,
    ) -> Result<(), QuotaRefusal> {
        for quota in &self.of(name) {
            let counted = state.totals.report(quota);

            let mut added = self.added(state, quota);
            added.retain(|id, _| Some(*id) != own);
            for reserved in self
                .reserved
                .lock()
                .iter()
                .filter(|reserved| self.ledger.applies(quota, &reserved.name))
            {
                for (id, bytes) in reserved
                    .content
                    .iter()
                    .filter(|(id, _)| !counted.content.contains_key(id))
                {
                    added.entry(*id).or_insert(*bytes);
                }
            }

            let new = content
                .iter()
                .filter(|(id, _)| !counted.content.contains_key(id));
            let needed = new
                .map(|(id, bytes)| bytes.saturating_sub(added.get(id).copied().unwrap_or(0)))
                .fold(0, u64::saturating_add);
            let used = sum(added.values().chain([&counted.total.bytes]));
            if needed > quota.limit.saturating_sub(used) {
                return Err(self.refusal(state, quota, used, needed));
            }
        }
        Ok(())
    }

    /// Those of the blobs that some quota of the repository does not count.
    fn uncounted(
        &self,
        state: &LedgerState,
        name: &Name,
        blobs: &[(ContentId, u64)],
    ) -> BTreeSet<(ContentId, u64)> {
        let mut uncounted = BTreeSet::new();
        for quota in &self.of(name) {
            let added = self.added(state, quota);
            let counted = &state.totals.report(quota).content;
            uncounted.extend(
                blobs
                    .iter()
                    .filter(|(id, _)| !counted.contains_key(id) && !added.contains_key(id)),
            );
        }
        uncounted
    }

    fn refusal(
        &self,
        state: &LedgerState,
        quota: &QuotaSettings,
        used: u64,
        needed: u64,
    ) -> QuotaRefusal {
        let repositories = &state.totals.count.repositories;
        let counted = repositories.iter().flat_map(|(name, repository)| {
            repository
                .uploads
                .iter()
                .map(move |(id, bytes)| (name, (*id, *bytes)))
        });
        let recent = state
            .unmerged()
            .filter(|change| change.is_upload())
            .filter_map(|change| Some((&change.repository, change.added()?)));

        // A manifest that is not counted yet may name any upload of its repository.
        let pushed: BTreeSet<_> = state
            .unmerged()
            .filter(|change| !change.is_upload())
            .map(|change| &change.repository)
            .collect();
        let uploads = counted
            .chain(recent)
            .filter(|(name, _)| self.ledger.applies(quota, name) && !pushed.contains(name));
        let uploads: ContentSizes = uploads.map(|(_, upload)| upload).collect();

        let report = state.totals.report(quota);
        QuotaRefusal {
            prefix: quota.label(),
            used,
            limit: quota.limit,
            needed,
            unfinished: sum(uploads.values()).min(used),
            report,
        }
    }

    fn note_refusal(&self, refusal: &QuotaRefusal) {
        self.has_refused.store(true, Ordering::Relaxed);

        // No deletion makes room for more than the whole quota, so only the client has to act then.
        let could_fit = (1..=refusal.limit).contains(&refusal.needed);
        if could_fit {
            let image = RefusedImage {
                needed: refusal.needed,
                at: Instant::now(),
            };
            self.refused.lock().insert(refusal.prefix.clone(), image);
        }
    }
}

async fn random_pause() {
    let [pause] = super::random();
    sleep(Duration::from_millis(2 * u64::from(pause))).await;
}
