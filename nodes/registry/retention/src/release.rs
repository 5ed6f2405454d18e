//! Leaves manifests without a tag to the garbage collection, after `undo`.

use std::time::{Duration, SystemTime};

use roadstead_admin::{RetentionReply, TagSelection};
use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::Name;
use roadstead_repository::{ListKind, RemovedTag, store_time};

use crate::Retention;
use crate::leftovers::UntaggedDecision;
use crate::run::RetentionOutput;

impl Retention {
    /// Lists each image that goes like a removed tag: so the collection spares it for `undo`, and it can be restored.
    pub(crate) async fn release_untagged(
        &self,
        name: &Name,
        decided: &[UntaggedDecision],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let to_remove = decided
            .iter()
            .filter_map(|it| Some((it, it.tag()?, it.removal.as_ref()?)));
        let to_remove: Vec<_> = to_remove.collect();
        if to_remove.is_empty() {
            return Ok(());
        }
        let store = self.store();
        let removed = Timestamp::from(store_time(store).await?);
        let undo = self.settings().map_or(Duration::ZERO, |it| it.undo);
        let entries = to_remove.iter().map(|(it, tag, _)| RemovedTag {
            repository: name.clone(),
            tag: tag.clone(),
            digest: it.image.digest.clone(),
            pushed: Timestamp::from(it.image.pushed.unwrap_or(SystemTime::UNIX_EPOCH)),
            removed,
            until: removed.plus(undo),
            released: it.manifests.clone(),
        });
        let entries: Vec<RemovedTag> = entries.collect();
        let listed = ListKind::Retention.record(store, &entries).await;
        match listed.map_err(RegistryError::from) {
            Err(error) if self.goes_on_unlisted(name, &error, print) => return Ok(()),
            listed => listed?,
        }
        for (it, tag, reason) in to_remove {
            let digest = &it.image.digest;
            tracing::info!(audit = "retention", repository = %name, %tag, %digest, %reason, "retention: removed an untagged image");
            let (tag, reason) = (TagSelection::of(name, &tag), reason.clone());
            print(RetentionReply::UntaggedRemoved(tag, digest.clone(), reason));
        }
        Ok(())
    }
}
