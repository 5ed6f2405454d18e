//! A node's copy of the state of the garbage collection.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata_client::{
    CollectionRun, CollectionStamp, CollectionState, CondemnedList, GcObject,
};

use super::object_list::ObjectList;

const LINKS_AT_ONCE: usize = 10_000;

#[derive(Debug, Default)]
pub struct CollectionView {
    pub stamp: CollectionStamp,
    /// The objects that the metadata service names: condemned, or being removed.
    pub(super) named: HashSet<GcObject>,
    pub(super) list: Option<CondemnedList>,
    /// The content of that list, if this node could read it.
    pub(super) listed: Option<Arc<ObjectList>>,
    /// How long the running collection waits before it removes the condemned objects.
    pub wait: Duration,
    /// Epochs of the nodes that have yet to acknowledge the condemned objects.
    pub(super) awaited: BTreeSet<u64>,
    /// The lease epoch of the node that leads the collection.
    pub holder: Option<u64>,
}

impl CollectionView {
    pub(super) fn new(collection: &CollectionState, listed: Option<Arc<ObjectList>>) -> Self {
        let run = collection.run();
        let named = run.map(|run| run.condemned().iter().chain(run.reaping()));
        Self {
            stamp: collection.stamp(),
            named: named.into_iter().flatten().cloned().collect(),
            list: collection.list().cloned(),
            listed,
            awaited: run.map(CollectionRun::awaited).cloned().unwrap_or_default(),
            holder: collection.holder(),
            wait: run.map_or_default(CollectionRun::wait),
        }
    }

    /// The version, and whether any object is condemned, in one number.
    pub(super) fn packed_version(&self) -> u64 {
        let has_condemned = !self.named.is_empty() || self.listed.is_some();
        (self.stamp.version << 1) | u64::from(has_condemned)
    }

    pub(super) fn has_list_of(&self, collection: &CollectionState) -> bool {
        self.list.as_ref().map(|list| &list.file) == collection.list().map(|list| &list.file)
    }

    /// Whether the run has a list that this node could not read.
    pub fn lacks_list(&self) -> bool {
        self.list.is_some() && self.listed.is_none()
    }

    /// Whether the object is selected for removal, so that a request for it must ask the metadata service.
    pub fn is_condemned(&self, object: &GcObject) -> bool {
        self.named.contains(object) || self.is_listed(object)
    }

    /// Whether the object has been condemned for the run's whole wait. Beside a list, only evicted data is named.
    pub fn has_waited(&self, object: &GcObject) -> bool {
        match self.list {
            Some(_) => self.is_listed(object),
            None => self.named.contains(object),
        }
    }

    fn is_listed(&self, object: &GcObject) -> bool {
        self.listed
            .as_ref()
            .is_some_and(|listed| listed.contains(object))
            && !self.is_rescued(object)
    }

    fn is_rescued(&self, object: &GcObject) -> bool {
        self.list
            .as_ref()
            .is_some_and(|list| list.is_rescued(object))
    }

    /// All condemned objects, in no order. There may be millions.
    pub fn objects(&self) -> impl Iterator<Item = GcObject> {
        let listed = self
            .listed
            .as_deref()
            .into_iter()
            .flat_map(ObjectList::objects);
        listed
            .filter(|object| !self.is_rescued(object))
            .chain(self.named.iter().cloned())
    }

    /// The condemned links in parts, each with all of its repositories' links, so that not millions are in memory at once.
    pub fn links(&self) -> Box<dyn Iterator<Item = Vec<GcObject>> + Send + '_> {
        let Some(listed) = &self.listed else {
            let links = self
                .named
                .iter()
                .filter(|object| !matches!(object, GcObject::Data { .. }));
            return Box::new(std::iter::once(links.cloned().collect()));
        };

        let mut names = listed.repositories().collect::<BTreeSet<_>>().into_iter();
        Box::new(std::iter::from_fn(move || {
            let mut part = listed.links_in(names.next()?);
            while part.len() < LINKS_AT_ONCE
                && let Some(name) = names.next()
            {
                part.extend(listed.links_in(name));
            }
            Some(part)
        }))
    }

    /// The condemned links to manifests.
    pub fn manifests(&self) -> BTreeSet<GcObject> {
        let named = self
            .named
            .iter()
            .filter(|object| matches!(object, GcObject::Revision { .. }));
        let listed = self
            .listed
            .as_deref()
            .into_iter()
            .flat_map(ObjectList::manifests);
        listed
            .filter(|object| !self.is_rescued(object))
            .chain(named.cloned())
            .collect()
    }
}
