//! While an immutable tag that retention removed can be restored, pushes cannot give it another image.

use std::time::Duration;

use roadstead_images::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::{NoteKind, UndoPeriods, store_time};
use roadstead_storage_driver::layout;
use roadstead_util::Age;

use super::Tags;

impl Tags {
    /// Fails if this absent tag can be restored with another image.
    pub(super) async fn refuse_restorable(
        &self,
        name: &Name,
        digest: &Digest,
        tag: &Tag,
    ) -> Result<(), RegistryError> {
        // The tags in a damaged file cannot be restored.
        let mut removals = Box::pin(self.backend.journal.notes(name))
            .await
            .or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;
        removals.retain(|note| note.kind == NoteKind::Removal && note.tag.as_ref() == Some(tag));
        if removals.is_empty() {
            return Ok(());
        }

        let store = &*self.backend.store;
        let now = Timestamp::from(store_time(store).await?);
        Box::pin(UndoPeriods::read(store, &self.backend.hold_periods()))
            .await?
            .apply(&mut removals);

        let Some(last) = removals.into_iter().rfind(|note| now < note.until) else {
            return Ok(());
        };
        if last.digest == *digest {
            return Ok(());
        }

        // A client may have deleted the image since.
        let image = layout::revision_link(name, &last.digest);
        if !self.backend.exists(&image).await? {
            return Ok(());
        }

        Err(RegistryError::TagRestorable {
            name: last.repository,
            tag: tag.clone(),
            current: last.digest,
            left: Age(Duration::from_millis(last.until.0 - now.0)),
        })
    }
}
