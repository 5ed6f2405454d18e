//! Marks for images that run: a machine may run an image for months without pulling it.

use roadstead_content::RegistryError;
use roadstead_repository::ManifestKey;
use roadstead_tag_rules::Age;

use super::Retention;
use super::command::ImageReference;
use super::run::{NO_RULES, RetentionOutput};

impl Retention {
    /// Marks the images durably. An unknown one is an error, after the others are marked.
    pub(super) async fn mark(
        &self,
        images: &[ImageReference],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let period = self
            .settings()
            .ok_or(RegistryError::Unsupported(NO_RULES))?
            .in_use;
        if period.is_zero() {
            return Err(RegistryError::Unsupported(
                "retention.inuse is 0, so a mark would end at once",
            ));
        }
        let mut keys = Vec::new();
        for image in images {
            let name = &image.repository;
            match self.content.manifests.find(name, &image.reference).await {
                Ok(found) => keys.push(ManifestKey::of(name, &found.digest)),
                Err(RegistryError::ManifestUnknown { .. }) => {
                    print(format!("{image} is not in the registry"));
                }
                Err(error) => return Err(error),
            }
        }
        self.content.pulls.save(&keys).await?;
        print(format!(
            "{} images marked as in use for {}",
            keys.len(),
            Age(period)
        ));
        if keys.len() < images.len() {
            return Err(RegistryError::Unsupported(
                "some images are unknown; name them without the host of the registry",
            ));
        }
        Ok(())
    }
}
