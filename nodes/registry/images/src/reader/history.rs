//! Tells for a page of the history why its former images are still here.

pub(crate) mod deletions;
pub(crate) mod page;
pub(crate) mod rows;

use std::time::Duration;

use roadstead_oci::{Digest, Name, Reference};
use roadstead_repository::{Hold, ImageState, has_at_least};
use roadstead_storage_driver::StoreError;
use tokio::time::timeout;

use super::{ImageReader, OTHERS_WITHIN};
use crate::error::RegistryError;
use page::{HistoryPage, HistoryQuery, history_page};
use rows::Fate;

/// Any tag or index may keep an image, so the answer takes all of a repository. Beyond so many tags or manifests, only a query for
/// one image gets it.
const MOST_IN_BUCKET: usize = 1000;
const MOST_ON_DISK: usize = 10_000;

impl ImageReader {
    /// A page of the history, with the fate of each former image.
    pub async fn history(mut self, query: &HistoryQuery<'_>) -> Result<HistoryPage, RegistryError> {
        self.needs_layers = false;
        let mut page = Box::pin(history_page(&self.store, &self.journal, query)).await?;

        // The history is most needed when something is wrong, so it is shown without the states, too.
        let wait = self
            .index
            .as_ref()
            .map_or(Duration::MAX, |_| OTHERS_WITHIN * 2);
        let explained = timeout(wait, Box::pin(self.add_states(query, &mut page))).await;
        if let Ok(Err(error)) = &explained {
            tracing::warn!(%error, repository = %query.name, "could not find out until when the images without a tag stay");
        }
        page.lacks_states = !matches!(explained, Ok(Ok(true)));
        Ok(page)
    }

    /// Returns false if the repository is too large.
    async fn add_states(
        &self,
        query: &HistoryQuery<'_>,
        page: &mut HistoryPage,
    ) -> Result<bool, RegistryError> {
        let named = match &query.only {
            Some(Reference::Digest(digest)) => Some(digest),
            _ => None,
        };
        if named.is_none() && page.rows.iter().all(|row| row.restorable().is_none()) {
            return Ok(true);
        }
        if named.is_none() && self.is_large(query.name).await? {
            return Ok(false);
        }

        let images = self.report_with_deleted(query.name).await?;
        let states = images.states();
        let state_of =
            |digest: &Digest| states.get(&images.inventory.digests.find(digest)?).copied();

        for row in &mut page.rows {
            let Some(digest) = row.restorable() else {
                continue;
            };
            let unprotected = ImageState {
                hold: Hold::Released,
                since: row
                    .change
                    .time()
                    .filter(|_| row.change.new.is_none())
                    .map(Into::into),
                is_deleted: true,
                is_released: true,
                cleanup: images.cleanup,
            };
            row.fate = match state_of(digest) {
                Some(state) => Some(Fate::Stored(state)),
                None => row.fate.or(Some(Fate::Stored(unprotected))),
            };
        }

        let of_rows = page
            .rows
            .iter()
            .find(|row| row.change.former() == named)
            .and_then(|row| row.fate);
        page.fate = named.and_then(|digest| state_of(digest).map(Fate::Stored).or(of_rows));
        Ok(true)
    }

    async fn is_large(&self, name: &Name) -> Result<bool, StoreError> {
        let most = if self.store.kind().is_directory() {
            MOST_ON_DISK
        } else {
            MOST_IN_BUCKET
        };
        has_at_least(&*self.store, name, most).await
    }
}
