//! Quotas: nodes append their changes, the leader merges them into a stored count, and a push is checked against both.

mod admission;
mod change;
mod count;
mod ledger;
mod merging;
mod recount;
mod schedule;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use roadstead_config::QuotaSettings;
use roadstead_oci::{Digest, Name};
use roadstead_util::{Refreshed, format_size};
use tokio::time::{Instant, timeout};

use super::breakdown::{HeldBytes, KeptContent};
use crate::backend::Backend;
use crate::changes::{ChangeListener, ContentChange};
use crate::images::RepositoryImages;
use crate::manifest_reader::ManifestReader;
use crate::usage_report::{ContentId, ContentSizes};
pub use admission::SpaceReservation;
use change::{Change, ChangeKind};
use count::sum;
use ledger::{Ledger, LedgerState};

/// The longest time that a finished push or deletion waits for the file of its change.
const SAVED_WITHIN: Duration = Duration::from_secs(5);

/// A refusal stays a problem for as long as its alert lasts. By then the client has given up, or pushed elsewhere.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_mins(30);

/// All quotas of a registry. Its methods name a quota by its position in the configuration.
#[derive(derive_more::Debug)]
#[debug("Quotas")]
pub struct Quotas {
    backend: Backend,
    manifests: ManifestReader,
    ledger: Arc<Ledger>,
    /// Locked after the ledger's state.
    reserved: Mutex<Vec<Arc<Reserved>>>,
    /// For each quota, the last image, if it was refused for lack of room.
    refused: Vec<Mutex<Option<RefusedImage>>>,
    is_server: AtomicBool,
    has_counted_all: AtomicBool,
    /// Lets all pushes wait for one count, and the time since which they do.
    first_count: Refreshed<(), bool>,
    first_needed: OnceLock<Instant>,
    /// Held during a merge. Has the end of the last count of all repositories.
    merging: tokio::sync::Mutex<Option<Instant>>,
    catching_up: Arc<tokio::sync::Mutex<()>>,
    /// A push was refused since this node last looked at the age of the count.
    has_refused: AtomicBool,
}

#[derive(Debug)]
struct Reserved {
    name: Name,
    content: ContentSizes,
}

#[derive(Debug, Clone, Copy)]
struct RefusedImage {
    /// Its new bytes.
    needed: u64,
    at: Instant,
}

#[derive(Debug)]
pub struct QuotaStatus {
    pub prefix: String,
    /// `None` until the registry has counted it.
    pub used: Option<u64>,
    pub limit: u64,
}

impl QuotaStatus {
    /// From this share on, a quota is a problem.
    pub const NEARLY_FULL_PERCENT: u64 = 90;

    pub fn warning(&self) -> Option<String> {
        let prefix = &self.prefix;
        match self.used?.saturating_mul(100) / self.limit.max(1) {
            ..Self::NEARLY_FULL_PERCENT => None,
            used @ Self::NEARLY_FULL_PERCENT..100 => {
                Some(format!("{prefix} has used {used}% of its quota"))
            }
            _ => Some(format!(
                "{prefix} has reached its quota: pushes are refused"
            )),
        }
    }
}

impl Quotas {
    pub(crate) fn new(backend: &Backend, manifests: ManifestReader) -> Arc<Self> {
        let quotas = Arc::new(Self {
            backend: backend.clone(),
            manifests,
            ledger: Ledger::new(Arc::clone(&backend.store), Arc::clone(&backend.config)),
            reserved: Mutex::default(),
            refused: backend
                .config
                .quotas
                .iter()
                .map(|_| Mutex::default())
                .collect(),
            is_server: AtomicBool::new(false),
            has_counted_all: AtomicBool::new(false),
            first_count: Refreshed::new(1, 1),
            first_needed: OnceLock::new(),
            merging: tokio::sync::Mutex::default(),
            catching_up: Arc::default(),
            has_refused: AtomicBool::new(false),
        });
        if !quotas.settings().is_empty() {
            backend.add_listener(&quotas);
        }
        quotas
    }

    fn settings(&self) -> &[QuotaSettings] {
        &self.backend.config.quotas
    }

    /// The quotas of a repository.
    fn of(&self, name: &Name) -> impl Iterator<Item = usize> {
        (0..self.settings().len())
            .filter(move |quota| self.ledger.applies(&self.settings()[*quota], name))
    }

    pub(crate) fn applies_to(&self, name: &Name) -> bool {
        self.of(name).next().is_some()
    }

    fn share_a_quota(&self, one: &Name, other: &Name) -> bool {
        self.of(one)
            .any(|quota| self.ledger.applies(&self.settings()[quota], other))
    }

    /// The content that nodes have added to a quota since its count.
    fn added(&self, state: &LedgerState, quota: usize) -> ContentSizes {
        let counted = &state.totals.reports[quota].content;
        let changes = state.unmerged().filter(|change| {
            self.ledger
                .applies(&self.settings()[quota], &change.repository)
        });
        changes
            .filter_map(Change::added)
            .filter(|(id, _)| !counted.contains_key(id))
            .collect()
    }

    fn used(&self, state: &LedgerState, quota: usize) -> u64 {
        sum(self
            .added(state, quota)
            .values()
            .chain([&state.totals.reports[quota].total.bytes]))
    }

    /// A number that changes with the counted images and tags of a repository.
    pub fn version_of(&self, name: &Name) -> u64 {
        let totals = Arc::clone(&self.ledger.state.lock().totals);
        let count = totals.count.repositories.get(name);
        BuildHasherDefault::<DefaultHasher>::default()
            .hash_one(count.map(|count| (&count.manifests, &count.removed, count.tags)))
    }

    /// A repository's counted bytes, by the reason for which they are kept.
    pub fn held_bytes(&self, images: &RepositoryImages) -> Option<HeldBytes> {
        let totals = Arc::clone(&self.ledger.state.lock().totals);
        let count = totals.count.repositories.get(images.view.name.as_ref()?)?;

        let mut content = KeptContent::default();
        for (revision, hold) in images.view.revisions.iter().zip(&images.holds) {
            let id = ContentId::of(&images.inventory.digest(revision.name));
            if let Some(parts) = count
                .manifests
                .get(&id)
                .filter(|_| !count.removed.contains(&id))
            {
                content.add(parts, *hold, false);
            }
        }
        Some(content.sum())
    }

    /// The quotas with the changes of all nodes, as far as those can be read within `wait`.
    pub async fn status(self: &Arc<Self>, wait: Duration) -> Vec<QuotaStatus> {
        let reading = async {
            self.ledger.refresh().await?;
            self.wait_for_first_count().await?;
            self.catch_up(None).await
        };
        if !self.settings().is_empty() {
            let _or_as_last_known = timeout(wait, Box::pin(reading)).await;
        }
        self.last_counted()
    }

    /// As [`status`](Self::status), without a request to the store.
    pub fn last_counted(&self) -> Vec<QuotaStatus> {
        let state = self.ledger.state.lock();
        let quotas = self
            .settings()
            .iter()
            .enumerate()
            .map(|(quota, settings)| QuotaStatus {
                prefix: settings.label(),
                used: state
                    .totals
                    .count
                    .covers(settings)
                    .then(|| self.used(&state, quota)),
                limit: settings.limit,
            });
        quotas.collect()
    }

    /// A sentence for each quota that has lately refused an image at this node, and still has no room for it.
    pub fn refusals(&self) -> Vec<String> {
        let sentences = self
            .last_counted()
            .into_iter()
            .zip(&self.refused)
            .filter_map(|(quota, refused)| {
                let RefusedImage { needed, at } = (*refused.lock())?;
                let free = quota.limit.saturating_sub(quota.used?);
                (needed > free && at.elapsed() < REFUSAL_SHOWN_FOR).then(|| {
                    format!(
                        "The quota of {} has refused an image of {}",
                        quota.prefix,
                        format_size(needed)
                    )
                })
            });
        sentences.collect()
    }

    /// Frees the quota of an uploaded blob that a client has deleted.
    pub async fn blob_deleted(&self, name: &Name, digest: &Digest) {
        self.append(name, ChangeKind::Removal(Some(ContentId::of(digest))))
            .await;
    }

    /// Frees the quota of untagged images that retention has removed.
    pub async fn images_released(&self, name: &Name) {
        self.append(name, ChangeKind::Removal(None)).await;
    }

    async fn append(&self, name: &Name, kind: ChangeKind) {
        if self.of(name).next().is_some() {
            self.ledger.state.lock().add(Change::new(name, kind));
            let _or_saved_later = timeout(SAVED_WITHIN, self.ledger.save()).await;
            Box::pin(self.merge_for_command()).await;
        }
    }
}

impl ChangeListener for Quotas {
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let ContentChange::Tags(update, [first, ..]) = change else {
                return;
            };
            let length = update.pushed.map_or(0, |(_, bytes)| bytes.len() as u64);
            let kind = match &first.new {
                Some(digest) => ChangeKind::Manifest(digest.clone(), length),
                None => ChangeKind::Removal(None),
            };
            self.append(update.name, kind).await;
        })
    }
}

#[cfg(test)]
mod tests;
