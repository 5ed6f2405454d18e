//! Limits marks to the objects that were unneeded at an earlier time.

use std::collections::{BTreeSet, HashSet};
use std::time::SystemTime;

use roadstead_machine::{GcObject, Timestamp};
use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::walk::{TAGS, below};
use roadstead_repository::{CollectError, DigestIds, Repository};
use roadstead_storage_driver::{Driver, ScanContent, StorePath, layout};
use sha2::{Digest as _, Sha256};

/// The unneeded objects that a mark looks for.
#[derive(Debug, Clone, Copy)]
pub enum MarkExtent<'a> {
    All,
    /// Those with one of these [keys](object_key).
    Within(&'a BTreeSet<u64>),
    /// Only keys, of whole trees: of all that runs would remove one after the other, unless it was written later.
    Survey {
        until: Timestamp,
    },
}

/// A hash that names an object until it is written again. Keys are stored, so the function is frozen.
pub fn object_key(object: &GcObject, modified: Option<SystemTime>) -> u64 {
    let Timestamp(time) = modified.map(Timestamp::from).unwrap_or_default();
    let hash = Sha256::digest(match object {
        GcObject::Revision { repository, digest } => {
            format!("manifest {repository} {digest} {time}")
        }
        GcObject::Layer { repository, digest } => format!("layer {repository} {digest} {time}"),
        GcObject::Data { digest } => format!("data {digest} {time}"),
    });
    let first = hash.iter().take(8);
    first.fold(0, |key, byte| key << 8 | u64::from(*byte))
}

/// A survey of a large store takes long, so the manifests whose tags have moved since `until` count as tagged.
pub(crate) async fn keep_moved_since(
    store: &dyn Driver,
    repository: &mut Repository,
    digests: &mut DigestIds,
    until: Timestamp,
) -> Result<(), CollectError> {
    let mut untagged: HashSet<_> = repository.revisions.iter().map(|it| it.name).collect();
    for id in &repository.tagged {
        untagged.remove(id);
    }
    if untagged.is_empty() {
        return Ok(());
    }
    let tags = below(&repository.path, TAGS)?;
    for (tag, written) in file_times(store, &tags, layout::CURRENT_LINK).await? {
        if written <= until {
            continue;
        }
        let mut history = Vec::new();
        for algorithm in Algorithm::ALL {
            let index = below(&tags, &format!("{tag}/{}/{algorithm}", layout::INDEXES))?;
            for (hex, time) in file_times(store, &index, "link").await? {
                history.extend(Digest::from_parts(algorithm, &hex).map(|it| (it, time)));
            }
        }
        // The last entry before `until` was the tag's image at that time.
        let last = history
            .iter()
            .map(|it| it.1)
            .filter(|it| *it <= until)
            .max();
        let since = history.iter().filter(|it| Some(it.1) >= last);
        let ids = since.map(|it| digests.id(&it.0));
        repository
            .tagged
            .extend(ids.filter(|id| untagged.contains(id)));
    }
    Ok(())
}

/// The subdirectories that have this file, with its time.
async fn file_times(
    store: &dyn Driver,
    directory: &StorePath,
    file: &str,
) -> Result<Vec<(String, Timestamp)>, CollectError> {
    let entries = store.scan(directory, file, ScanContent::Nothing).await?;
    let times = entries
        .into_iter()
        .filter_map(|it| Some((it.name, it.file?.modified?.into())));
    Ok(times.collect())
}
