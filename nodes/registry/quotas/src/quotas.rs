//! Quotas: nodes append their changes, the leader merges them into a stored count, and a push is checked against both.

mod admission;
mod change;
mod count;
mod ledger;
mod merging;
mod recount;
mod schedule;

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::{Config, QuotaSettings};
use roadstead_images::{ContentId, ContentSizes, ManifestReader, RepositoryImages};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, NamePatterns};
use roadstead_storage_state::StorageState;
use roadstead_util::{Live, Refreshed, format_size, random_bytes, system_clock};
use tokio::time::{Instant, timeout};

use super::breakdown::{HeldBytes, KeptContent};
pub use admission::SpaceReservation;
use change::{Change, ChangeKind};
use count::sum;
use ledger::{Ledger, LedgerState};
pub use schedule::Leadership;

/// The longest time that a finished push or deletion waits for the file of its change.
const SAVED_WITHIN: Duration = Duration::from_secs(5);

/// A refusal stays a problem for as long as its alert lasts. By then the client has given up, or pushed elsewhere.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_mins(30);

fn now() -> Timestamp {
    system_clock()().into()
}

fn random<const N: usize>() -> [u8; N] {
    random_bytes().expect("the operating system provides random numbers")
}

/// All quotas of a registry, by the configuration in force.
#[derive(derive_more::Debug)]
#[debug("Quotas")]
pub struct Quotas {
    storage: StorageState,
    manifests: ManifestReader,
    ledger: Arc<Ledger>,
    /// Locked after the ledger's state.
    reserved: Mutex<Vec<Arc<Reserved>>>,
    /// By the label of a quota: its last image, if that was refused for lack of room.
    refused: Mutex<HashMap<String, RefusedImage>>,
    is_server: AtomicBool,
    has_counted_all: AtomicBool,
    /// Lets all pushes wait for one count, and the time since which they do.
    first_count: Refreshed<(), bool>,
    first_needed: Mutex<Option<Instant>>,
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

    /// Keeps the quotas that say nothing about other repositories than these, and adds the default for each such namespace
    /// that is still empty. `None` keeps all.
    pub fn within(
        mut quotas: Vec<Self>,
        patterns: Option<&NamePatterns>,
        config: &Config,
    ) -> Vec<Self> {
        let Some(patterns) = patterns else {
            return quotas;
        };
        quotas.retain(|quota| patterns.has_namespace(&quota.prefix));

        let namespaces = patterns.as_slice().iter();
        let namespaces = namespaces.filter_map(|pattern| pattern.strip_suffix("/**")?.parse().ok());
        for quota in config.quotas.all(namespaces.collect::<Vec<Name>>().iter()) {
            let prefix = quota.label();
            if patterns.has_namespace(&prefix) && quotas.iter().all(|known| known.prefix != prefix)
            {
                let (used, limit) = (Some(0), quota.limit);
                quotas.push(Self {
                    prefix,
                    used,
                    limit,
                });
            }
        }
        quotas
    }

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
    pub fn new(
        storage: &StorageState,
        config: &Live<Config>,
        manifests: ManifestReader,
    ) -> Arc<Self> {
        Arc::new(Self {
            storage: storage.clone(),
            manifests,
            ledger: Ledger::new(Arc::clone(&storage.store), config.clone()),
            reserved: Mutex::default(),
            refused: Mutex::default(),
            is_server: AtomicBool::new(false),
            has_counted_all: AtomicBool::new(false),
            first_count: Refreshed::new(1, 1),
            first_needed: Mutex::default(),
            merging: tokio::sync::Mutex::default(),
            catching_up: Arc::default(),
            has_refused: AtomicBool::new(false),
        })
    }

    fn is_empty(&self) -> bool {
        self.ledger.config.get().quotas.is_empty()
    }

    /// The quotas of a repository. Mirrors have limits of their own.
    fn of(&self, name: &Name) -> Vec<QuotaSettings> {
        if self.ledger.mirrors.contains(name) {
            return Vec::new();
        }
        self.ledger.config.get().quotas.of(name)
    }

    pub fn applies_to(&self, name: &Name) -> bool {
        !self.of(name).is_empty()
    }

    fn share_a_quota(&self, one: &Name, other: &Name) -> bool {
        let quotas = self.of(one);
        quotas.iter().any(|quota| self.ledger.applies(quota, other))
    }

    /// The content that nodes have added to a quota since its count.
    fn added(&self, state: &LedgerState, quota: &QuotaSettings) -> ContentSizes {
        let counted = state.totals.report(quota);
        let changes = state
            .unmerged()
            .filter(|change| self.ledger.applies(quota, &change.repository));
        changes
            .filter_map(Change::added)
            .filter(|(id, _)| !counted.content.contains_key(id))
            .collect()
    }

    fn used(&self, state: &LedgerState, quota: &QuotaSettings) -> u64 {
        let counted = state.totals.report(quota).total.bytes;
        sum(self.added(state, quota).into_values().chain([counted]))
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
            self.wait_for_first_count(None).await?;
            self.catch_up(None).await
        };
        if !self.is_empty() {
            let _or_as_last_known = timeout(wait, Box::pin(reading)).await;
        }
        self.last_counted()
    }

    /// As [`status`](Self::status), without a request to the store.
    pub fn last_counted(&self) -> Vec<QuotaStatus> {
        let state = self.ledger.state.lock();
        let count = &state.totals.count;
        let changed = state.all().map(|change| &change.repository);
        let quotas = self
            .ledger
            .quotas_among(count.repositories.keys().chain(changed));

        let status = |quota: &QuotaSettings| QuotaStatus {
            prefix: quota.label(),
            used: count
                .covers(quota.prefix.as_ref())
                .then(|| self.used(&state, quota)),
            limit: quota.limit,
        };
        quotas.iter().map(status).collect()
    }

    /// A sentence for each quota that has lately refused an image at this node, and still has no room for it.
    pub fn refusals(&self) -> Vec<String> {
        let refused = {
            let mut refused = self.refused.lock();
            refused.retain(|_prefix, image| image.at.elapsed() < REFUSAL_SHOWN_FOR);
            refused.clone()
        };

        let sentences = self.last_counted().into_iter().filter_map(|quota| {
            let needed = refused.get(&quota.prefix)?.needed;
            let free = quota.limit.saturating_sub(quota.used?);
            (needed > free).then(|| {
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

    /// Counts a pushed manifest of this size, in place of the uploads that it names.
    pub async fn manifest_pushed(&self, name: &Name, digest: &Digest, size: u64) {
        self.append(name, ChangeKind::Manifest(digest.clone(), size))
            .await;
    }

    /// Frees the quota of images that were deleted, or that retention has removed.
    pub async fn images_released(&self, name: &Name) {
        self.append(name, ChangeKind::Removal(None)).await;
    }

    async fn append(&self, name: &Name, kind: ChangeKind) {
        if self.applies_to(name) {
            self.ledger.state.lock().add(Change::new(name, kind));
            let _or_saved_later = timeout(SAVED_WITHIN, self.ledger.save()).await;
            Box::pin(self.merge_for_command()).await;
        }
    }
}

#[cfg(test)]
mod tests;
