//! Protects immutable tags from deletion. A mirror's tags follow the mirrored registry, but `deletable: false` still
//! binds clients there, since the image may have been pushed earlier.

use roadstead_oci::{Name, Tag};
use roadstead_repository::list_tags;

use super::Tags;
use crate::error::RegistryError;

impl Tags {
    /// Whether a deletion of the tag is refused, or needs a warning.
    pub fn is_protected(&self, name: &Name, tag: &Tag) -> bool {
        self.backend.immutable.is_undeletable(name, tag)
            || (self.is_immutable(name, tag) && !self.backend.mirrored.contains(name))
    }

    /// As `check_deletable`, for a tag that is removed with its manifest. Mirrors are exempt, since they must evict.
    pub(crate) fn check_removable(&self, name: &Name, tag: &Tag) -> Result<(), RegistryError> {
        if self.backend.mirrored.contains(name) {
            return Ok(());
        }
        self.check_deletable(name, tag)
    }

    /// Fails for a tag of a rule with `deletable: false`.
    pub fn check_deletable(&self, name: &Name, tag: &Tag) -> Result<(), RegistryError> {
        if self.backend.immutable.is_undeletable(name, tag) {
            let (name, tag) = (name.clone(), tag.clone());
            return Err(RegistryError::TagUndeletable { name, tag });
        }
        Ok(())
    }

    /// The immutable tags that the repository has.
    pub async fn immutable_tags(&self, name: &Name) -> Result<Vec<Tag>, RegistryError> {
        if !self.backend.immutable.has_repository(name) {
            return Ok(Vec::new());
        }
        let mut tags = list_tags(&*self.backend.store, name, None, usize::MAX).await?;
        tags.retain(|tag| self.is_protected(name, tag));
        Ok(tags)
    }
}
