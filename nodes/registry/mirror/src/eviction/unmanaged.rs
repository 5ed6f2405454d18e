//! Separates what mirrors have fetched from other content below them, which stays, and names the repositories of that.

use std::collections::HashSet;

use roadstead_commands::UnmanagedRepository;
use roadstead_config::Config;
use roadstead_oci::Name;
use roadstead_repository::{
    CachedContent, CachedRepository, CollectError, FetchRecord, Inventory, MirrorHoldings,
    MirrorScope,
};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_util::system_clock;

use super::MirrorCaches;

/// Repositories that one pass names in the log, and that a mirror names in its status and metrics.
const LOGGED: usize = 20;
const REPORTED: usize = 1000;

/// The fetched content of each repository, and the repositories that have other content.
fn split(all: Vec<MirrorHoldings>) -> (Vec<CachedRepository>, Vec<UnmanagedRepository>) {
    let (mut cached, mut unmanaged) = (Vec::new(), Vec::new());
    for holdings in all {
        let (repository, others) = holdings.split();
        if !others.links.is_empty() {
            unmanaged.push(UnmanagedRepository {
                repository: repository.name.clone(),
                images: others.images,
            });
        }
        cached.push(repository);
    }
    (cached, unmanaged)
}

impl MirrorCaches {
    /// Reads repositories of mirrors, and takes over the content that the CNCF registry has cached in them.
    pub(crate) async fn read_holdings(
        &self,
        store: &dyn Driver,
        inventory: &mut Inventory,
        scope: &MirrorScope,
    ) -> Result<Vec<MirrorHoldings>, CollectError> {
        let mut all = inventory.read_holdings(store, scope).await?;
        self.cncf_schedule.write().await.update(store).await?;
        let schedule = self.cncf_schedule.read().await;
        for holdings in &mut all {
            let fetched = schedule.fetched(holdings, inventory);
            let records = holdings.adopt(&fetched, inventory);
            if !self.is_read_only {
                match FetchRecord::write(store, &holdings.content.name, &records).await {
                    // The next reading finds the same.
                    Ok(()) | Err(StoreError::ReadOnly(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(all)
    }

    /// Reads repositories of mirrors, with the sizes of their cached content. Also returns whether they have other content.
    pub(crate) async fn read_content(
        &self,
        store: &dyn Driver,
        inventory: &mut Inventory,
        scope: &MirrorScope,
    ) -> Result<(CachedContent, bool), CollectError> {
        let all = self.read_holdings(store, inventory, scope).await?;
        for holdings in &all {
            holdings.remove_stale_records(store, self.now()).await?;
        }
        let (cached, unmanaged) = split(all);
        let cached = if *scope == self.repositories {
            self.report_unmanaged(&unmanaged);
            inventory.with_sizes(store, cached).await?
        } else {
            inventory.with_own_sizes(store, cached).await?
        };
        Ok((cached, !unmanaged.is_empty()))
    }

    pub(crate) async fn find_unmanaged(
        &self,
        store: &dyn Driver,
    ) -> Result<Vec<UnmanagedRepository>, CollectError> {
        let mut inventory = Inventory::default();
        let all = self.read_holdings(store, &mut inventory, &self.repositories);
        Ok(split(all.await?).1)
    }

    /// Logs each repository once.
    fn report_unmanaged(&self, all: &[UnmanagedRepository]) {
        for (at, mirror) in self.mirrors.iter().enumerate() {
            let own = all.iter();
            let own = own.filter(|it| self.mirror_at(&it.repository) == Some(at));
            let own: Vec<_> = own.take(REPORTED).cloned().collect();
            let mut known = mirror.unmanaged.lock();
            let logged: HashSet<&Name> = known.iter().map(|it| &it.repository).collect();
            let mut new = own.iter().filter(|it| !logged.contains(&it.repository));
            for UnmanagedRepository { repository, images } in new.by_ref().take(LOGGED) {
                tracing::warn!(
                    %repository,
                    images,
                    "a repository below a mirror has content that no mirror is known to have fetched: it is never evicted, and pushed tags do not follow the upstream; `roadstead mirror adopt` hands it over to the mirror"
                );
            }
            if new.next().is_some() {
                tracing::warn!(
                    "more repositories below a mirror have content that it has not fetched; `roadstead mirror status` lists them"
                );
            }
            *known = own;
        }
    }
}

/// The repositories below the mirrors of this configuration that have content which they will not evict. Writes nothing.
pub async fn read_unmanaged(
    store: &dyn Driver,
    config: &Config,
) -> Result<Vec<UnmanagedRepository>, CollectError> {
    let caches = MirrorCaches {
        is_read_only: true,
        ..MirrorCaches::new(config, system_clock())
    };
    caches.find_unmanaged(store).await
}
