//! Merges the changes of all nodes into a new count: in the store, or only for this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt as _;
use roadstead_config::Config;
use roadstead_images::RegistryError;
use roadstead_oci::Name;
use roadstead_storage_driver::layout::own::QUOTAS;
use roadstead_storage_driver::{Optional as _, Put, StoreError};
use roadstead_util::Live;
use tokio::time::Instant;

use super::change::Change;
use super::count::QuotaCount;
use super::ledger::{Ledger, StoredCount, Totals, hashes_in};
use super::recount::Recount;
use super::{QuotaStatus, Quotas};
use crate::counter::UsageCounter;

/// Attempts of a count while other nodes store theirs.
const ATTEMPTS: usize = 4;

/// A refusal names the largest repositories. For that alone, no more than these are counted again.
const FEW_REPOSITORIES: usize = 3;

const OVERTAKEN: &str = "other nodes keep replacing the count of the quotas";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Changed,
    All,
}

/// The state of the ledger with which a count begins.
struct Base {
    totals: Arc<Totals>,
    stored: StoredCount,
    changes: Vec<Change>,
    files: BTreeSet<String>,
}

impl Base {
    fn of(ledger: &Ledger) -> Self {
        let state = ledger.state.lock();
        Self {
            totals: Arc::clone(&state.totals),
            stored: state.stored,
            changes: state.unmerged().cloned().collect(),
            files: state
                .files
                .iter()
                .chain(state.changes.keys())
                .cloned()
                .collect(),
        }
    }
}

impl Quotas {
    /// Returns whether it has stored a new count. Call [`Ledger::refresh`] before.
    pub(super) async fn merge(&self, extent: Extent) -> Result<bool, RegistryError> {
        let asked = Instant::now();
        let mut counted_all_at = self.merging.lock().await;
        if *counted_all_at > Some(asked) {
            return Ok(false);
        }

        let mut base = Base::of(&self.ledger);
        let mut count = self.recount(&base, extent).await?;
        count.merged.retain(|file| base.files.contains(file));
        if extent == Extent::Changed && count.merged.is_empty() && base.stored.is_readable {
            return Ok(false);
        }

        // The first count of a command may be that of a dry run.
        let saves = !self.storage.is_read_only()
            && (extent == Extent::Changed || self.is_server.load(Ordering::Relaxed));
        for _ in 0..ATTEMPTS {
            let stored = if saves {
                self.store_next(&count, base.stored).await?
            } else {
                Some(base.stored)
            };
            if let Some(stored) = stored {
                self.adopt(count, stored, &base).await?;
                if extent == Extent::All {
                    *counted_all_at = Some(Instant::now());
                    self.has_counted_all.store(true, Ordering::Relaxed);
                    *self.first_needed.lock() = None;
                }
                return Ok(stored.number != base.stored.number);
            }

            self.ledger.refresh().await?;
            if extent == Extent::Changed {
                return Ok(false);
            }
            let newer = Base::of(&self.ledger);
            count = count.rebased(&base.totals.count, &newer.totals.count);
            base = newer;
        }
        Err(RegistryError::Busy(OVERTAKEN))
    }

    /// Returns the stored count, which is the former one in a full storage. `None` if another merge has created the next one.
    async fn store_next(
        &self,
        count: &QuotaCount,
        former: StoredCount,
    ) -> Result<Option<StoredCount>, StoreError> {
        // A long count may have been overtaken twice, so that the next number is free again.
        self.ledger.refresh().await?;
        if self.ledger.state.lock().stored.number != former.number {
            return Ok(None);
        }

        let content = count.encode().map_err(|cause| {
            StoreError::other("encoding the count of the quotas".to_owned(), cause)
        })?;
        let next = StoredCount {
            number: former.number.saturating_add(1),
            bytes: content.len(),
            is_readable: true,
        };
        let put = Put {
            path: QUOTAS.join(&QuotaCount::file(next.number))?,
            content: content.into(),
        };
        Ok(
            match self.ledger.store.put_new(put).await.unless_refused()? {
                Some(is_created) => is_created.then_some(next),
                None => Some(former),
            },
        )
    }

    /// Uses a count from now on. If it is stored, removes the files that it replaces.
    async fn adopt(
        &self,
        count: QuotaCount,
        stored: StoredCount,
        base: &Base,
    ) -> Result<(), StoreError> {
        let ledger = &self.ledger;
        let is_replaced =
            |file: &&String| count.merged.contains(*file) || QuotaCount::number_in(file).is_some();
        let replaced: Vec<_> = base
            .files
            .iter()
            .filter(is_replaced)
            .filter_map(|file| QUOTAS.join(file).ok())
            .collect();

        let totals = ledger.totals_of(count);
        {
            let mut names = ledger.reading.lock().await;
            *names = hashes_in(&totals.count);

            let mut state = ledger.state.lock();
            if state.stored.number == base.stored.number {
                state.totals = totals;
                state.stored = stored;
            }
        }

        if stored.number != base.stored.number {
            ledger.store.remove_files(&replaced).await?;
            ledger.refresh().await?;
        }
        Ok(())
    }

    /// Counts the removals in the quotas of a repository, or in all, only for this node: a refusal cannot wait for the leader.
    pub(super) async fn catch_up(
        self: &Arc<Self>,
        name: Option<&Name>,
    ) -> Result<(), RegistryError> {
        let only_one = Arc::clone(&self.catching_up).lock_owned().await;
        let quotas = Arc::clone(self);
        let name = name.cloned();

        // It outlasts its request, so that the client's next attempt finds the result.
        let counting = tokio::spawn(async move {
            let _only_one = only_one;
            for _ in 0..ATTEMPTS {
                if quotas.try_catching_up(name.as_ref()).await? {
                    return Ok(());
                }
            }
            Err(RegistryError::Busy(OVERTAKEN))
        });
        counting
            .await
            .map_err(|_stopping| RegistryError::Busy("the registry is stopping"))?
    }

    /// False if a new count has arrived meanwhile.
    async fn try_catching_up(&self, name: Option<&Name>) -> Result<bool, RegistryError> {
        let mut base = Base::of(&self.ledger);
        base.changes
            .retain(|change| name.is_none_or(|name| self.share_a_quota(name, &change.repository)));

        let with = |is_wanted: fn(&Change) -> bool| -> BTreeSet<Name> {
            base.changes
                .iter()
                .filter(|change| is_wanted(change))
                .map(|change| change.repository.clone())
                .collect()
        };
        let mut repositories = with(|change| !change.is_upload());
        if repositories.len() > FEW_REPOSITORIES {
            repositories = with(Change::is_removal);
        }
        if repositories.is_empty() {
            return Ok(true);
        }

        base.changes
            .retain(|change| repositories.contains(&change.repository));
        let totals = self
            .ledger
            .totals_of(self.recount(&base, Extent::Changed).await?);

        let mut state = self.ledger.state.lock();
        let is_current = Arc::ptr_eq(&state.totals, &base.totals);
        if is_current {
            state.totals = totals;
        }
        Ok(is_current)
    }

    async fn recount(&self, base: &Base, extent: Extent) -> Result<QuotaCount, RegistryError> {
        let counter = UsageCounter::new(Arc::clone(&self.ledger.store));
        let config = self.ledger.config.get();
        let recount = Recount::new(&counter, &self.manifests, &config);

        let mut count = base.totals.count.clone();
        let counting = match extent {
            Extent::Changed => recount.changed(&mut count, &base.changes).boxed(),
            Extent::All => recount
                .all(&mut count, &base.changes, &self.ledger.mirrors)
                .boxed(),
        };
        counting.await?;
        Ok(count)
    }
}

impl UsageCounter {
    /// Each quota that lies within this counter's repositories, as a count finds it now. It writes no count.
    pub async fn count_quotas(&self, config: &Config) -> Result<Vec<QuotaStatus>, RegistryError> {
        if config.quotas.is_empty() {
            return Ok(Vec::new());
        }
        let ledger = Ledger::new(Arc::clone(&self.store), Live::new(config.clone()));
        ledger.refresh().await?;

        let mut count = ledger.state.lock().totals.count.clone();
        let changes: Vec<_> = ledger.state.lock().unmerged().cloned().collect();
        Box::pin(Recount::new(self, &self.reader, config).all(
            &mut count,
            &changes,
            &ledger.mirrors,
        ))
        .await?;

        let totals = ledger.totals_of(count);
        let quotas = ledger.quotas_among(totals.count.repositories.keys());
        let counted = quotas.iter().map(|quota| QuotaStatus {
            prefix: quota.label(),
            used: Some(totals.report(quota).total.bytes),
            limit: quota.limit,
        });
        Ok(QuotaStatus::within(
            counted.collect(),
            self.within.as_ref(),
            config,
        ))
    }
}
