//! Images to which no tag leads, and why they still take space.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use roadstead_garbage::{
    ManifestKey, ManifestUse, PresentManifests, PullTimes, RemovedTag, removed_tags, store_time,
};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::Driver;
use roadstead_tag_rules::Age;

use crate::error::RegistryError;
use crate::manifest_graph::RepositoryGraph;

/// Why a manifest without a tag is still there. Times are those that are left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum UntaggedState {
    #[display("untagged, and restorable for another {}", Age(*_0))]
    Restorable(Duration),
    #[display("untagged, and in use for another {}", Age(*_0))]
    InUse(Duration),
    /// Its subject is in another repository.
    #[display("attached to an image in another repository")]
    Attached,
    /// Retention has released it to the garbage collection.
    #[display("untagged, and left to the garbage collection")]
    Released,
    #[display("untagged")]
    Unused,
}

/// The top of a tree of manifests without a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UntaggedImage {
    pub digest: Digest,
    pub state: UntaggedState,
    pub pushed: Option<SystemTime>,
}

/// The records that keep images without a tag, at one moment.
#[derive(Debug)]
pub struct ImageHolds {
    pub now: Timestamp,
    pub present: PresentManifests,
    pulls: PullTimes,
    removed: HashMap<Name, Vec<RemovedTag>>,
}

/// The states of all manifests of a repository to which no tag leads.
pub type UntaggedStates = HashMap<Digest, UntaggedState>;

impl ImageHolds {
    pub async fn read(store: &dyn Driver) -> Result<Self, RegistryError> {
        let mut removed: HashMap<Name, Vec<RemovedTag>> = HashMap::new();
        let lists = removed_tags(store).await?;
        for tag in lists.into_iter().flat_map(|list| list.tags) {
            removed.entry(tag.repository.clone()).or_default().push(tag);
        }
        Ok(Self {
            present: PresentManifests::default(),
            pulls: PullTimes::load(store).await?,
            now: Timestamp::from(store_time(store).await?),
            removed,
        })
    }

    pub fn use_of(&self, name: &Name, digest: &Digest) -> ManifestUse {
        self.pulls.find(ManifestKey::of(name, digest))
    }

    /// The manifests that retention has released, in any repository.
    pub fn all_released(&self) -> impl Iterator<Item = &Digest> {
        self.removed.values().flatten().flat_map(|it| &it.released)
    }

    fn left(&self, until: Option<Timestamp>) -> Option<Duration> {
        let until = until.filter(|until| *until > self.now)?;
        Some(Duration::from_millis(until.0 - self.now.0))
    }

    fn in_use_for(&self, name: &Name, digest: &Digest) -> Option<Duration> {
        let used = self.use_of(name, digest);
        self.left(used.pinned_until.max(used.marked_until))
    }

    /// Follows the garbage collection, which keeps the same manifests. Needs the whole graph.
    pub async fn states(
        &self,
        store: &dyn Driver,
        name: &Name,
        graph: &RepositoryGraph,
    ) -> Result<UntaggedStates, RegistryError> {
        let (mut states, mut elsewhere) = (self.own_states(name, graph), Vec::new());
        for (referrer, subjects) in &graph.subjects {
            for subject in subjects {
                let is_detached = states.contains_key(referrer) && !graph.contains(subject);
                if is_detached && self.present.contains(store, subject).await? {
                    elsewhere.push(referrer.clone());
                }
            }
        }
        for digest in graph.below(elsewhere) {
            let state = states.entry(digest);
            state.and_modify(|it| *it = UntaggedState::Attached);
        }
        Ok(states)
    }

    fn own_states(&self, name: &Name, graph: &RepositoryGraph) -> UntaggedStates {
        let tagged = graph.below(graph.tagged.iter().cloned());
        let untagged = || graph.pushed.keys().filter(|it| !tagged.contains(it));
        if untagged().next().is_none() {
            return UntaggedStates::new();
        }
        let (mut restorable, mut in_use, mut released) = (Vec::new(), Vec::new(), Vec::new());
        for tag in self.removed.get(name).into_iter().flatten() {
            restorable.extend(
                self.left(Some(tag.until))
                    .map(|left| (left, tag.digest.clone())),
            );
            let uses = tag
                .released
                .iter()
                .filter_map(|it| self.in_use_for(name, it));
            in_use.extend(uses.max().map(|left| (left, tag.digest.clone())));
            let removed = SystemTime::from(tag.removed);
            released.extend(tag.released.iter().filter(|digest| {
                let pushed = graph.pushed.get(*digest).copied().flatten();
                pushed.is_some_and(|pushed| pushed <= removed)
            }));
        }
        for digest in graph.pushed.keys() {
            if let Some(left) = self.in_use_for(name, digest) {
                in_use.extend(
                    graph
                        .above([digest.clone()])
                        .into_iter()
                        .map(|it| (left, it)),
                );
            }
        }
        // Later entries replace earlier ones.
        let mut states: UntaggedStates = untagged()
            .map(|it| (it.clone(), UntaggedState::Unused))
            .collect();
        let mut set = |digest: &Digest, state| {
            if let Some(known) = states.get_mut(digest) {
                *known = state;
            }
        };
        for digest in released {
            set(digest, UntaggedState::Released);
        }
        in_use.sort_unstable();
        restorable.sort_unstable();
        let in_use = in_use
            .into_iter()
            .map(|(left, it)| (it, UntaggedState::InUse(left)));
        let restorable = restorable
            .into_iter()
            .map(|(left, it)| (it, UntaggedState::Restorable(left)));
        for (root, state) in in_use
            .chain(restorable)
            .filter(|(it, _)| !tagged.contains(it))
        {
            for digest in graph.below([root]) {
                set(&digest, state);
            }
        }
        states
    }
}

/// The manifests that belong to no other one, the oldest first.
pub fn untagged_images(graph: &RepositoryGraph, states: &UntaggedStates) -> Vec<UntaggedImage> {
    let tops = states
        .iter()
        .filter(|(digest, _)| graph.owners(digest).next().is_none());
    let tops = tops.map(|(digest, state)| UntaggedImage {
        digest: digest.clone(),
        state: *state,
        pushed: graph.pushed.get(digest).copied().flatten(),
    });
    let mut tops: Vec<UntaggedImage> = tops.collect();
    tops.sort_unstable_by(|one, other| {
        (one.pushed, &one.digest).cmp(&(other.pushed, &other.digest))
    });
    tops
}
