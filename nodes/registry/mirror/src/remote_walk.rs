//! The walk through the manifests of an image of another registry, for mirrors, `prefetch` and replication.
//! The other registry decides the shape of the image, so the walk bounds the work.

use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use roadstead_util::walk_children_first;

/// A manifest that the walk has read.
#[derive(Debug)]
pub struct WalkStep<T, K> {
    pub found: T,
    /// The memory that `found` holds, in the unit of [`RemoteWalk::most_held`].
    pub held: usize,
    /// The manifests below it.
    pub children: Vec<K>,
}

/// An image exceeds the bounds of this walk.
#[derive(Debug, Clone, Copy)]
pub struct ImageTooLarge(pub RemoteWalk);

#[derive(Debug, Clone, Copy)]
pub struct RemoteWalk {
    pub most_manifests: usize,
    pub most_held: usize,
}

impl RemoteWalk {
    /// Reads each manifest once. Children come before their index; a manifest for which `read` gives `None` is left out.
    pub async fn manifests<'a, K, T, E>(
        self,
        root: &K,
        read: impl Fn(K) -> BoxFuture<'a, Result<Option<WalkStep<T, K>>, E>> + Sync,
    ) -> Result<Vec<T>, E>
    where
        K: Clone + Eq + Hash + Send,
        E: From<ImageTooLarge>,
    {
        let manifests = &AtomicUsize::new(0);
        let held = &AtomicUsize::new(0);
        let read = &read;
        let bounded = move |key: K| {
            async move {
                if manifests.fetch_add(1, Ordering::Relaxed) >= self.most_manifests
                    || held.load(Ordering::Relaxed) > self.most_held
                {
                    return Err(E::from(ImageTooLarge(self)));
                }
                let Some(step) = read(key).await? else {
                    return Ok((None, Vec::new()));
                };
                held.fetch_add(step.held, Ordering::Relaxed);
                Ok((Some(step.found), step.children))
            }
            .boxed()
        };

        let found = walk_children_first(root, bounded).await?;
        Ok(found.into_iter().flatten().collect())
    }
}
