//! The index of a tag (`tags/<tag>/index`): the manifests that the tag ever pointed to.

use std::collections::HashSet;

use roadstead_machine::Timestamp;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{Driver, ScanContent, StorePath, layout};

use crate::digest_ids::DigestIds;
use crate::refusal::CollectError;
use crate::view::RepositoryView;
use crate::walk::{TAGS, below, entries};

/// The manifests in a tag's index.
pub async fn read_index(store: &dyn Driver, tag: &StorePath) -> Result<Vec<Digest>, CollectError> {
    let (index, mut found) = (below(tag, layout::INDEXES)?, Vec::new());
    for algorithm in entries(store, &index).await? {
        let Ok(algorithm) = algorithm.name.parse::<Algorithm>() else {
            continue;
        };
        let entries = entries(store, &below(&index, algorithm.as_str())?).await?;
        let digests = entries.iter();
        found.extend(digests.filter_map(|it| Digest::from_parts(algorithm, &it.name).ok()));
    }
    Ok(found)
}

/// Counts manifests as tagged if their tags moved after `until`: surveying a large store takes long.
pub async fn keep_moved_since(
    store: &dyn Driver,
    repository: &mut RepositoryView,
    digests: &DigestIds,
    until: Timestamp,
) -> Result<(), CollectError> {
    let untagged: HashSet<_> = repository.without_tag().map(|it| it.name).collect();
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
        let ids = since.filter_map(|it| digests.find(&it.0));
        let ids = ids.filter(|id| untagged.contains(id));
        repository.roots.tagged.extend(ids);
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
