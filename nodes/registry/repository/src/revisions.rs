//! Lists the manifests of a repository.

use std::time::SystemTime;

use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_storage_driver::{Driver, ScanContent, StoreError, layout};

/// The manifests of a repository, with the times of their links.
pub async fn read_revisions(
    store: &dyn Driver,
    name: &Name,
) -> Result<Vec<(Digest, Option<SystemTime>)>, StoreError> {
    let mut found = Vec::new();
    for algorithm in Algorithm::ALL {
        let directory = layout::revisions(name).join(algorithm.as_str())?;
        let entries = store.scan(&directory, "link", ScanContent::Nothing).await?;
        found.extend(entries.into_iter().filter_map(|entry| {
            let digest = Digest::from_parts(algorithm, &entry.name).ok()?;
            Some((digest, entry.file?.modified))
        }));
    }
    Ok(found)
}
