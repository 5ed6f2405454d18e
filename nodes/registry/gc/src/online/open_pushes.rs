//! Finds the links of pushes in progress: a client has recently written or looked them up, and no later manifest names them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_content::{Backend, CollectionView};
use roadstead_metadata_client::{GcObject, Timestamp};
use roadstead_oci::{Digest, Name, Reference, References};
use roadstead_repository::manifests::READ_LIMIT;
use roadstead_storage_driver::{StoreError, layout};

/// Most pushes end within this time. A longer one keeps more of the pushes that have failed on a full disk.
pub(super) const PERIOD: Duration = Duration::from_mins(10);

/// The times of files may be ahead of the journal's by this much.
const CLOCK_SKEW: Duration = Duration::from_secs(2);

/// How long a link counts as part of a push in progress: never longer than the wait of an ordinary run.
pub(super) fn period(backend: &Backend) -> Duration {
    PERIOD.min(backend.config.gc.window.max(backend.config.gc.grace))
}

/// The condemned links that pushes at this node still need, if the run's wait is too short to protect them.
pub(super) async fn vetoes(backend: &Backend, view: Arc<CollectionView>) -> Vec<GcObject> {
    if view.wait >= period(backend) {
        return Vec::new();
    }
    let objects = view.condemned.iter().map(|it| (it, None)).collect();
    Vec::from_iter(links(backend, objects).await)
}

/// Selects the links of pushes in progress among these objects, which come with the times of their files.
pub(super) async fn links(
    backend: &Backend,
    objects: Vec<(&GcObject, Option<SystemTime>)>,
) -> HashSet<GcObject> {
    let since = Timestamp::from(roadstead_util::system_clock()()).minus(period(backend));
    let (requested, mut recent) = (
        backend.collection.in_flight().layer_times(),
        HashMap::<_, Vec<_>>::new(),
    );
    for (object, written) in objects {
        let written = written.map(|it| Timestamp::from(it).minus(CLOCK_SKEW));
        if let GcObject::Layer { repository, digest } | GcObject::Revision { repository, digest } =
            object
            && let Some(at) = written.max(requested(object)).filter(|at| *at > since)
        {
            recent
                .entry(repository)
                .or_default()
                .push((object, digest, at));
        }
    }
    let mut open = HashSet::new();
    for (name, links) in recent {
        let ended = ended_pushes(backend, name, since).await.unwrap_or_else(|error| {
tracing::warn!(%error, repository = %name, "garbage collection: could not read the history; recent content stays");
HashMap::new()
});
        let links = links
            .into_iter()
            .filter(|(_, digest, at)| ended.get(*digest) <= Some(at));
        open.extend(links.map(|it| it.0.clone()));
    }
    open
}

/// For each digest, when the last push that needed it ended. A manifest without a tag waits for its index, unless the
/// image that it refers to was removed afterwards.
async fn ended_pushes(
    backend: &Backend,
    name: &Name,
    since: Timestamp,
) -> Result<HashMap<Digest, Timestamp>, StoreError> {
    let (mut pushed, mut removed, mut untagged) = (Vec::new(), Vec::new(), Vec::new());
    for entry in backend.journal.read(name, None).await?.entries {
        match entry.reference {
            _ if entry.at < since => {}
            Reference::Digest(digest) if entry.new.is_some() => untagged.push((entry.at, digest)),
            Reference::Digest(digest) => removed.push((entry.at, digest)),
            Reference::Tag(_) => {
                pushed.extend(entry.new.map(|it| (entry.at, it)));
                removed.extend(entry.old.map(|it| (entry.at, it)));
            }
        }
    }
    let mut ended = with_parts(backend, pushed).await?;
    removed.retain(|_| !untagged.is_empty());
    let removed = with_parts(backend, removed).await?;
    for (at, digest) in untagged {
        let mut parts = references(backend, &digest).await?;
        if parts.subjects.iter().any(|it| removed.get(it) > Some(&at)) {
            parts.manifests.push(digest);
        } else if ended.get(&digest) < Some(&at) {
            ended.remove(&digest);
        }
        for part in parts.blobs.into_iter().chain(parts.manifests) {
            let last = ended.entry(part).or_default();
            *last = at.max(*last);
        }
    }
    Ok(ended)
}

/// These manifests and all below them, each with the latest time of a manifest above it.
async fn with_parts(
    backend: &Backend,
    mut pending: Vec<(Timestamp, Digest)>,
) -> Result<HashMap<Digest, Timestamp>, StoreError> {
    let mut times = HashMap::new();
    pending.sort_unstable();
    while let Some((at, digest)) = pending.pop() {
        if times.contains_key(&digest) {
            continue;
        }
        let parts = references(backend, &digest).await?;
        pending.extend(parts.manifests.into_iter().map(|it| (at, it)));
        for part in parts.blobs.into_iter().chain([digest]) {
            times.entry(part).or_insert(at);
        }
    }
    Ok(times)
}

async fn references(backend: &Backend, digest: &Digest) -> Result<References, StoreError> {
    let path = layout::blob_data(digest);
    let bytes = backend.store.get_lenient(&path, READ_LIMIT).await?;
    Ok(References::of(&bytes.unwrap_or_default()))
}
