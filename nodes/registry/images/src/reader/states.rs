//! The state of each image in a repository that was read, without I/O.

use std::collections::{HashMap, HashSet};
use std::slice;

use roadstead_oci::Digest;
use roadstead_repository::{
    DigestId, Hold, ImageState, MarkRules, RepositoryView, holds, restorable_indexes,
};

use super::{RepositoryImages, UntaggedImage};

impl RepositoryImages {
    /// The states of all manifests, and of the deleted ones whose bytes are kept.
    pub fn states(&self) -> HashMap<DigestId, ImageState> {
        let view = &self.view;
        let later = RepositoryView {
            roots: view.roots.without_dates(),
            ..view.clone()
        };
        let later_holds =
            holds(slice::from_ref(&later), &self.inventory, &MarkRules::PLAIN).concat();
        let state = |id, hold, is_deleted, later| ImageState {
            hold,
            since: view.roots.last_changes.get(&id).copied(),
            is_deleted,
            is_released: later == Hold::Released,
            cleanup: self.cleanup,
        };

        let mut states = HashMap::new();
        for ((revision, hold), later) in view.revisions.iter().zip(&self.holds).zip(&later_holds) {
            states.insert(revision.name, state(revision.name, *hold, false, *later));
        }

        let later_indexes: HashMap<_, _> = restorable_indexes(&later, &later_holds)
            .into_iter()
            .collect();
        let undoable = view
            .roots
            .undoable
            .iter()
            .map(|(id, date)| (*id, Hold::Dated(*date)));
        for (id, hold) in undoable.chain(restorable_indexes(view, &self.holds)) {
            if !self.inventory.is_unreadable(id) {
                let later = later_indexes.get(&id).copied().unwrap_or(Hold::Released);
                let known = states
                    .entry(id)
                    .or_insert_with(|| state(id, hold, true, later));
                known.hold = hold.max(known.hold);
            }
        }
        states
    }

    /// The manifests without a tag that belong to no other one, the oldest first.
    pub fn untagged(&self) -> Vec<UntaggedImage> {
        let parts = self.graph.below(self.view.linked());
        let states = self.states();

        let mut tops = Vec::new();
        for revision in self
            .view
            .revisions
            .iter()
            .filter(|revision| !parts.contains(&revision.name))
        {
            if let Some(state) = states
                .get(&revision.name)
                .filter(|state| state.hold != Hold::Tagged)
            {
                tops.push(UntaggedImage {
                    pushed: revision.modified,
                    ..self.image(revision.name, revision.content, *state)
                });
            }
        }
        tops.sort_unstable();
        tops
    }

    /// Whether the journal says that a tag has had this manifest.
    pub fn has_lost_tag(&self, digest: &Digest) -> bool {
        let id = self.inventory.digests.find(digest);
        id.is_some_and(|id| self.view.roots.formerly_tagged.contains(&id))
    }

    /// The deleted images that an undo keeps, without their platforms and signatures.
    pub fn deleted(&self) -> Vec<UntaggedImage> {
        let mut states = self.states();
        states.retain(|id, state| state.is_deleted && self.view.roots.undoable.contains_key(id));
        let parts: HashSet<_> = states
            .keys()
            .flat_map(|id| self.inventory.refs(*id).manifests())
            .collect();

        let is_top = |id: &DigestId| {
            let subjects = self.inventory.refs(*id).subjects();
            !parts.contains(id) && !subjects.iter().any(|subject| states.contains_key(subject))
        };
        let tops = states.iter().filter(|(id, _)| is_top(id));
        let mut tops: Vec<_> = tops
            .map(|(id, state)| self.image(*id, *id, *state))
            .collect();
        tops.sort_unstable_by_key(|image| (image.state.since, image.digest.clone()));
        tops
    }

    fn image(&self, name: DigestId, content: DigestId, state: ImageState) -> UntaggedImage {
        let subjects = self.inventory.refs(content).subjects().iter();
        UntaggedImage {
            pushed: None,
            digest: self.inventory.digest(name),
            state,
            subjects: subjects.map(|id| self.inventory.digest(*id)).collect(),
        }
    }
}
