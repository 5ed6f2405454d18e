//! Marks images as in use (`roadstead retention mark`): a machine may run an image for months without pulling it.

use std::collections::HashSet;

use futures::FutureExt as _;
use roadstead_admin::{ImageReference, RetentionReply};
use roadstead_content::RegistryError;
use roadstead_oci::Name;
use roadstead_repository::ManifestKey;
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use crate::Retention;
use crate::planner::TagToRemove;
use crate::run::RetentionOutput;

impl Retention {
    /// Marks the images durably. An unknown one is an error, after the others are marked.
    pub(crate) async fn mark(
        &self,
        images: &[ImageReference],
        print: RetentionOutput<'_>,
    ) -> Result<(), RegistryError> {
        let period = self.settings().map(|settings| settings.in_use);
        if period.is_some_and(|period| period.is_zero()) {
            return Err(RegistryError::Unsupported(
                "retention.inuse is 0, so a mark would end at once",
            ));
        }

        let mut marked = self.marked.write().await;
        let lookups = images.iter().map(|image| self.key_of(image));
        let found = run_side_by_side(ITEMS_AT_ONCE, lookups).boxed().await?;

        let mut keys = Vec::new();
        for (image, key) in images.iter().zip(found) {
            match key {
                Some(key) => keys.push(key),
                None => print(RetentionReply::UnknownImage(image.clone())),
            }
        }
        self.content.pulls.save(&keys).await?;
        if self.running.try_lock().is_err() {
            marked.extend(&keys);
        }
        let period = self.content.pulls.in_use();
        print(RetentionReply::Marked(keys.len(), period));
        if keys.len() < images.len() {
            return Err(RegistryError::Unsupported(
                "some images are unknown; name them without the host of the registry",
            ));
        }
        Ok(())
    }

    /// `None` for an unknown image.
    async fn key_of(&self, image: &ImageReference) -> Result<Option<ManifestKey>, RegistryError> {
        let name = &image.repository;
        match self.content.manifests.find(name, &image.reference).await {
            Ok(found) => Ok(Some(ManifestKey::of(name, &found.digest))),
            Err(RegistryError::ManifestUnknown { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Leaves out the tags whose image, or a platform of it, was marked after the run had read the marks.
    pub(crate) async fn unmarked<'a>(
        &self,
        name: &Name,
        tags: &[TagToRemove<'a>],
        marked: &HashSet<ManifestKey>,
    ) -> Result<Vec<TagToRemove<'a>>, RegistryError> {
        let (reader, mut unmarked) = (&self.content.manifests.reader, Vec::new());
        let is_marked = |it: &_| marked.contains(&ManifestKey::of(name, it));
        for tag in tags {
            if marked.is_empty() || !reader.tree(&tag.0.digest).await?.iter().any(is_marked) {
                unmarked.push(*tag);
            }
        }
        Ok(unmarked)
    }
}
