//! The lists of removed tags, after their tags can no longer be restored.
//!
//! A list stays until the garbage collection has removed the images in it, since it reads there what it may remove.

use std::collections::{BTreeMap, HashSet};

use roadstead_garbage::{CollectError, RemovedTag, removed_tags, store_time};
use roadstead_metadata::{Timestamp, Unavailable};
use roadstead_oci::{Digest, Name};
use roadstead_retention::{Decision, KeepReason, RemoveReason};
use roadstead_storage::{StorePath, layout};

use super::Retention;
use super::planner::{RepositoryWalk, RetentionPlanner};
use crate::error::RegistryError;

impl Retention {
    /// Forgets images that are gone, or are tagged again, and removes the signatures that belonged to them.
    pub(super) async fn clean_up(&self, planner: &RetentionPlanner) -> Result<(), RegistryError> {
        let store = &*self.backend.store;
        let lists = removed_tags(store).await.map_err(unreadable)?;
        if lists.is_empty() {
            return Ok(());
        }
        let now = Timestamp::from(store_time(store).await?);
        let mut detached: BTreeMap<Name, HashSet<Digest>> = BTreeMap::new();
        let mut shorter = Vec::new();
        for mut list in lists {
            let (mut kept, before) = (Vec::new(), list.tags.len());
            for tag in std::mem::take(&mut list.tags) {
                if now < tag.until {
                    kept.push(tag);
                } else if !self.is_tagged(&tag).await? {
                    let gone = self.collected(&tag).await?;
                    if gone.len() < tag.released.len() {
                        kept.push(tag.clone());
                    }
                    if !gone.is_empty() {
                        detached.entry(tag.repository).or_default().extend(gone);
                    }
                }
            }
            list.tags = kept;
            if list.tags.len() < before {
                shorter.push(list);
            }
        }
        let walk = planner.walk().await?;
        for (name, gone) in detached {
            self.remove_detached(&walk, name, &gone).await?;
        }
        // At the end: an interrupted clean-up is repeated.
        for list in shorter {
            list.save(store).await?;
        }
        Ok(())
    }

    /// The released manifests that the garbage collection has removed.
    async fn collected(&self, tag: &RemovedTag) -> Result<Vec<Digest>, RegistryError> {
        let links = tag.released.iter();
        let links = links.map(|digest| layout::revision_link(&tag.repository, digest));
        let links: Vec<StorePath> = links.collect();
        let exist = self.backend.store.which_exist(&links).await?;
        let gone = tag.released.iter().zip(exist);
        let gone = gone.filter(|(_, exists)| !exists);
        Ok(gone.map(|(digest, _)| digest.clone()).collect())
    }

    /// Whether the tag has the image again, or still.
    async fn is_tagged(&self, tag: &RemovedTag) -> Result<bool, RegistryError> {
        let link = layout::tag_current(&tag.repository, &tag.tag);
        Ok(self.backend.read_link(&link).await?.as_ref() == Some(&tag.digest))
    }

    /// Removes the tags of signatures and other attachments of images that are gone.
    async fn remove_detached(
        &self,
        walk: &RepositoryWalk,
        name: Name,
        gone: &HashSet<Digest>,
    ) -> Result<(), RegistryError> {
        let mut decided = walk.decide(name).await?;
        for (_, decision) in &mut decided.images {
            *decision = match decision {
                Decision::Keep(KeepReason::Attachment(subject)) if gone.contains(subject) => {
                    Decision::Remove(RemoveReason::Detached(subject.clone()))
                }
                // The others are decided by the run.
                _ => Decision::Keep(KeepReason::UnknownPush),
            };
        }
        self.remove_tags(&decided, &|_line| {}).await?;
        Ok(())
    }
}

pub(super) fn unreadable(error: CollectError) -> RegistryError {
    match error {
        CollectError::Store(error) => error.into(),
        refused @ CollectError::Refused { .. } => Unavailable::because(refused).into(),
    }
}
