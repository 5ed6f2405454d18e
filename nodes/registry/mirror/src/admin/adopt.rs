//! Hands content over to a mirror that it is not known to have fetched.

use std::collections::HashSet;

use roadstead_commands::{ImageName, ImageOutcome, ImageResult};
use roadstead_oci::Reference;
use roadstead_repository::{DigestId, FetchRecord, Inventory, MirrorHoldings, MirrorScope};

use super::{MirrorAdmin, OperatorError, done};

impl MirrorAdmin {
    /// The repositories with content that no mirror is known to have fetched.
    pub(super) async fn unmanaged_repositories(&self) -> Result<Vec<ImageName>, OperatorError> {
        let found = self
            .evictor
            .caches
            .find_unmanaged(&*self.backend().store)
            .await?;
        let names = found.into_iter().map(|it| ImageName {
            repository: it.repository,
            reference: None,
        });
        Ok(names.collect())
    }

    pub(super) async fn adopt(&self, image: &ImageName) -> Result<ImageResult, OperatorError> {
        let (_, image) = self.mirrored(image)?;
        let (caches, store) = (&self.evictor.caches, &*self.backend().store);
        let (name, mut inventory) = (&image.repository, Inventory::default());
        let only = MirrorScope::One(name.clone());
        let holdings = caches.read_holdings(store, &mut inventory, &only).await?;
        let mut holdings = holdings.into_iter().next().ok_or(OperatorError::NoImage)?;
        let adopted = self.named_content(&image, &holdings, &inventory).await?;
        if adopted.is_empty() {
            return Err(OperatorError::NoImage);
        }
        // Before the records: the content gets a whole `ttl`.
        for id in &adopted {
            self.evictor.record_pull(name, &inventory.digest(*id));
        }
        self.evictor.pulls.save(&[]).await?;
        FetchRecord::write(store, name, &holdings.adopt(&adopted, &inventory)).await?;
        caches.request_pass();
        tracing::info!(%image, "handed content over to its mirror on request");
        let text = "adopted: the mirror may evict it, and its tags follow the upstream";
        Ok(done(image, ImageOutcome::Adopted, text))
    }

    /// The manifests and layers of an image, or of a repository.
    async fn named_content(
        &self,
        image: &ImageName,
        holdings: &MirrorHoldings,
        inventory: &Inventory,
    ) -> Result<HashSet<DigestId>, OperatorError> {
        let manifests = holdings.content.manifests.iter().map(|it| it.link.name);
        let layers = holdings.content.layers.iter().map(|it| it.name);
        let digest = match &image.reference {
            Some(Reference::Tag(tag)) => self.backend().tagged(&image.repository, tag).await?,
            Some(Reference::Digest(digest)) => Some(digest.clone()),
            None => return Ok(manifests.chain(layers).collect()),
        };
        Ok(holdings.below(manifests.filter(|id| Some(inventory.digest(*id)) == digest)))
    }
}
