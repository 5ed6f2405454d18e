//! Forgets the pulls of manifests that are gone.

use std::collections::HashSet;
use std::time::Duration;

use futures::TryStreamExt as _;
use roadstead_machine::Timestamp;
use roadstead_oci::Name;
use roadstead_storage_driver::{Driver, Intercepted, ListedTree, StoreError, layout};

use super::{ManifestKey, ManifestUse, PullTimes};
use crate::refusal::CollectError;
use crate::revisions::read_revisions;
use crate::walk::{self, repository_name, side_by_side};

/// Fewer old entries are not worth a listing of all repositories.
const MANY: usize = 1000;

impl PullTimes {
    /// Returns whether it has forgotten any. `kept_for` must cover each period for which a pull protects a tag: a manifest may only
    /// seem to be gone, and return from a backup or with its disk.
    pub async fn forget_deleted(
        &mut self,
        store: &dyn Driver,
        now: Timestamp,
        kept_for: Duration,
    ) -> Result<bool, CollectError> {
        let is_old = |used: &ManifestUse| {
            used.pulled.max(used.pinned_until).max(used.marked_until) < Some(now.minus(kept_for))
        };
        let mut deleted: HashSet<_> = self
            .uses
            .iter()
            .filter(|(_, used)| is_old(used))
            .map(|(key, _)| *key)
            .collect();
        if deleted.len() < MANY {
            return Ok(false);
        }

        let store = &Intercepted::around(
            store,
            ListedTree::read(store, &layout::repositories()).await?,
        );
        let paths = walk::repositories(store).await?;
        let names = paths
            .into_iter()
            .filter_map(|path| repository_name(&path).parse::<Name>().ok());
        let mut listings = side_by_side(names.map(|name| async move {
            Ok::<_, StoreError>((read_revisions(store, &name).await?, name))
        }));
        while let Some((manifests, name)) = listings.try_next().await? {
            for (digest, _pushed) in manifests {
                deleted.remove(&ManifestKey::of(&name, &digest));
            }
        }

        self.retain(|key, _| !deleted.contains(&key));
        Ok(!deleted.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use roadstead_oci::{Algorithm, Digest};
    use roadstead_storage_driver::MemoryDriver;

    use super::*;

    #[tokio::test]
    async fn only_old_pulls_of_absent_manifests_are_forgotten() {
        let store: &dyn Driver = &MemoryDriver::new();
        let name = "app".parse().unwrap();
        let digest = |number: usize| Digest::of(Algorithm::Sha256, &number.to_be_bytes());
        let key = |number| ManifestKey::of(&name, &digest(number));
        store
            .put_one(
                &layout::revision_link(&name, &digest(0)),
                digest(0).to_string().into(),
            )
            .await
            .unwrap();

        let mut times = PullTimes::default();
        times.add((0..2 * MANY).map(|number| (key(number), ManifestUse::pulled_at(Timestamp(1)))));
        let marked = ManifestUse {
            marked_until: Some(Timestamp(20_000)),
            ..ManifestUse::default()
        };
        times.add([
            (key(1), ManifestUse::pulled_at(Timestamp(9_500))),
            (key(2), marked),
        ]);

        assert!(
            times
                .forget_deleted(store, Timestamp(10_000), Duration::from_secs(1))
                .await
                .unwrap()
        );
        assert_eq!(times.manifests(), 3);
        assert!((0..3).all(|number| times.find(key(number)).pulled.is_some()));
    }
}
