//! Changes of tags and links, for others that remember answers of the store.

use std::sync::Arc;

use parking_lot::RwLock;
use roadstead_oci::{Name, Tag};

use crate::content::CacheKey;

/// What a request may have done to a tag. It may also have failed, or written what was there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TagChange {
    /// Created or moved.
    Written,
    Removed,
}

/// What is no longer known. Changes may be reported more than once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped<'a> {
    /// Reported after the store has answered. Of other nodes only in a bucket, and not for new tags.
    Tag(&'a Name, &'a Tag, TagChange),
    /// A link is being removed, here or at another node: reported before and after the store removes it. A node also
    /// reports a manifest when a tag of it is removed, and content that the garbage collection may remove.
    Link(&'a CacheKey),
    /// Changes of tags at other nodes may have been missed.
    AnyTag,
    /// Removals of links may have been missed, or content was found damaged.
    AnyLink,
}

type Listener = Arc<dyn Fn(Dropped<'_>) + Send + Sync>;

#[derive(Default, derive_more::Debug)]
#[debug("Listeners")]
pub(crate) struct Listeners(RwLock<Vec<Listener>>);

impl Listeners {
    pub(crate) fn add(&self, listener: impl Fn(Dropped<'_>) + Send + Sync + 'static) {
        self.0.write().push(Arc::new(listener));
    }

    pub(crate) fn notify(&self, dropped: Dropped<'_>) {
        for listener in self.0.read().iter() {
            listener(dropped);
        }
    }
}
