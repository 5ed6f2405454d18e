//! Immutable tags as deletions see them. Those of a mirror are not immutable: they follow the mirrored registry.

use roadstead_oci::{Name, Tag};

use super::{STEP, Tags};
use crate::error::RegistryError;
use crate::mirror::eviction::mirror_scope;

impl Tags {
    /// Whether a rule makes tags of the repository immutable.
    pub(crate) fn may_have_immutable(&self, name: &Name) -> bool {
        self.backend.immutable.has_repository(name)
            && !mirror_scope(&self.backend.config).contains(name)
    }

    /// Fails for a tag of a rule with `deletable: false`.
    pub(crate) fn check_deletable(&self, name: &Name, tag: &Tag) -> Result<(), RegistryError> {
        if self.backend.immutable.is_undeletable(name, tag) && self.may_have_immutable(name) {
            let (name, tag) = (name.clone(), tag.clone());
            return Err(RegistryError::TagUndeletable { name, tag });
        }
        Ok(())
    }

    /// The immutable tags that the repository has.
    pub(crate) async fn immutable_tags(&self, name: &Name) -> Result<Vec<Tag>, RegistryError> {
        let (mut found, mut after) = (Vec::new(), None);
        let mut has_more = self.may_have_immutable(name);
        while has_more {
            let page = match self.list(name, after.as_ref().map(Tag::as_str), STEP).await {
                Err(RegistryError::NameUnknown(_)) => break,
                page => page?,
            };
            (after, has_more) = (page.items.last().cloned(), page.more);
            found.extend(
                page.items
                    .into_iter()
                    .filter(|it| self.is_immutable(name, it)),
            );
        }
        Ok(found)
    }

    /// Those of them that may not be deleted.
    pub(crate) async fn undeletable_tags(&self, name: &Name) -> Result<Vec<Tag>, RegistryError> {
        let rules = &self.backend.immutable;
        if !rules.has_undeletable_in(name) {
            return Ok(Vec::new());
        }
        let mut tags = self.immutable_tags(name).await?;
        tags.retain(|tag| rules.is_undeletable(name, tag));
        Ok(tags)
    }
}
