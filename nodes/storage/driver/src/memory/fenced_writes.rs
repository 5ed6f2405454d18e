//! Conditional and fenced writes to memory: one lock guards files and epochs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::{File, MemoryDriver, now};
use crate::driver::{
    Existing, Expected, FencedPut, FencedWrites, FencingToken, FileVersion, IsHeld, Put,
    RemovalOutcome, StillAllowed,
};
use crate::{StoreError, StorePath};

#[async_trait]
impl FencedWrites for MemoryDriver {
    async fn put_new(&self, write: Put) -> Result<bool, StoreError> {
        let mut store = self.lock();
        let is_new = !store.files.contains_key(write.path.as_str());
        if is_new {
            store.put(write, None);
        }
        Ok(is_new)
    }

    async fn remove_if_held(
        &self,
        path: &StorePath,
        expected: Expected<'_>,
        is_held: IsHeld<'_>,
    ) -> Result<bool, StoreError> {
        let mut store = self.lock();
        if !is_held() {
            return Err(StoreError::Fenced);
        }

        let is_expected = store
            .files
            .get(path.as_str())
            .is_some_and(|now| match expected {
                Expected::Content(content) => now.holds(content),
                Expected::Version(seen) => now.is(seen),
            });
        if is_expected {
            store.files.remove(path.as_str());
        }
        Ok(is_expected)
    }

    async fn versions(&self, paths: &[StorePath]) -> Result<Vec<FileVersion>, StoreError> {
        let (store, at) = (self.lock(), now());
        let seen = paths
            .iter()
            .map(|path| match store.files.get(path.as_str()) {
                Some(file) => FileVersion::file(Arc::clone(&file.pieces), at),
                None => FileVersion::nothing(at),
            });
        Ok(seen.collect())
    }

    async fn begin_epoch(&self, epoch: u64) -> Result<(), StoreError> {
        self.lock().epochs.insert(epoch);
        Ok(())
    }

    async fn epochs(&self) -> Result<Vec<u64>, StoreError> {
        Ok(self.lock().epochs.iter().copied().collect())
    }

    async fn end_epochs(&self, epochs: &[u64]) -> Result<Duration, StoreError> {
        self.lock().epochs.retain(|epoch| !epochs.contains(epoch));
        Ok(Duration::ZERO)
    }

    async fn remove_fenced(
        &self,
        directories: &[StorePath],
        still: StillAllowed<'_>,
    ) -> Result<Vec<RemovalOutcome>, StoreError> {
        let seen: Vec<_> = {
            let store = self.lock();
            let seen = directories.iter().map(|directory| store.below(directory));
            seen.collect()
        };
        if !still().await {
            return Err(StoreError::Fenced);
        }
        let mut store = self.lock();
        let gone = seen.into_iter().zip(directories).map(|(seen, directory)| {
            for (path, file) in seen {
                let is_it = |now: &File| Arc::ptr_eq(&now.pieces, &file.pieces);
                if store.files.get(&path).is_some_and(is_it) {
                    store.files.remove(&path);
                }
            }
            if store.below(directory).is_empty() {
                RemovalOutcome::Removed
            } else {
                RemovalOutcome::NotEmpty
            }
        });
        Ok(gone.collect())
    }

    /// One lock guards epochs and files.
    async fn prove_fences(&self) -> Result<(), StoreError> {
        Ok(())
    }

    async fn put_fenced(
        &self,
        token: FencingToken<'_>,
        writes: Vec<FencedPut>,
    ) -> Result<(), StoreError> {
        let mut store = self.lock();
        if !store.epochs.contains(&token.epoch) {
            return Err(StoreError::Fenced);
        }
        for FencedPut { put, existing } in writes {
            let now = store.files.get(put.path.as_str());
            let (is_kept, modified) = match &existing {
                Existing::Replace => (false, None),
                Existing::Keep => (now.is_some(), None),
                Existing::KeepEqual => (now.is_some_and(|now| now.holds(&put.content)), None),
                Existing::KeepNewer(seen) => {
                    let is_newer = |now: &File| !now.is(seen) && now.modified >= seen.at();
                    (now.is_some_and(is_newer), Some(seen.at()))
                }
            };
            if !is_kept {
                store.put(put, modified);
            }
        }
        Ok(())
    }
}
