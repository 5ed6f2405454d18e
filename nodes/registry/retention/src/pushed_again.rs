//! Distinguishes images that were pushed again after the removal of their tag from those whose files were copied.
//!
//! Both have a link that is younger than the removal. So a copy is noticed before clients can push, and a push is written
//! into the lists, where the next copy cannot lose it.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Digest;
use roadstead_repository::{RemovedTag, StoreCopy};
use roadstead_storage_driver::layout;
use tokio::time::timeout;

use crate::{AT_ONCE, Retention};

/// A store that hangs must not delay the start of the process.
const COPY_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl Retention {
    /// Updates the records after a copy of the store or a change of a period. Call it before serving requests.
    pub async fn record_copy(&self) {
        let check = async {
            StoreCopy::record(self.store()).await?;
            Box::pin(self.content.pulls.apply_period()).await?;
            Box::pin(self.end_unset_undo()).await
        };
        let error = match timeout(COPY_CHECK_TIMEOUT, check).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => "the storage does not answer".to_owned(),
        };
        tracing::warn!(%error, "retention: could not check whether the storage was copied, or a period was changed");
    }

    /// Updates the undo lists, so that the garbage collection keeps manifests that were pushed again.
    pub(crate) async fn keep_pushed_again(&self) -> Result<(), RegistryError> {
        let store = self.store();
        let lists = self.undo_lists().await?;
        if lists.is_empty() {
            return Ok(());
        }
        let copy = StoreCopy::find(store).await?;
        for mut list in lists {
            let checks = list.tags.iter().map(|tag| self.still_released(tag, copy));
            let checks: Vec<_> = checks.collect();
            let checks = stream::iter(checks).buffered(AT_ONCE);
            let released: Vec<Vec<Digest>> = checks.collect().await;
            let mut has_changed = false;
            for (tag, released) in list.tags.iter_mut().zip(released) {
                has_changed |= tag.released != released;
                tag.released = released;
            }
            if has_changed {
                list.save(store).await?;
            }
        }
        Ok(())
    }

    async fn still_released(&self, tag: &RemovedTag, copy: StoreCopy) -> Vec<Digest> {
        let mut released = Vec::new();
        for digest in &tag.released {
            let link = layout::revision_link(&tag.repository, digest);
            // An unreadable link changes nothing: the collection compares its time, too.
            let written = self.store().modified(&link).await;
            let written = written.ok().flatten().map(Timestamp::from);
            if written.is_none_or(|it| it <= tag.removed || copy.contains(it)) {
                released.push(digest.clone());
            }
        }
        released
    }
}
