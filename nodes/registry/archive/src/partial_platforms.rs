//! The platforms that an export leaves out of a mirror's images. A mirror also has manifests that clients have only read.

use std::collections::HashSet;

use roadstead_content::{Completeness, Content, WholeImages};
use roadstead_oci::Digest;

use crate::image::Repository;

/// The platforms of the selected indexes that are not whole, their attestations, and each index without a whole platform.
pub(crate) async fn partial_manifests(
    content: &Content,
    repository: &Repository,
) -> HashSet<Digest> {
    let images = WholeImages {
        content,
        name: &repository.name,
    };

    let mut partial = HashSet::new();
    let mut whole = HashSet::new();
    for root in &repository.selected {
        // The export reads the image again, and reports the error then.
        let mut platforms = images.platforms(&root.digest).await.unwrap_or_default();
        // Lists of referrers and build caches are indexes, too.
        platforms.retain(|entry| entry.platform.is_some());

        for platform in platforms {
            let manifests = if platform.completeness == Completeness::Whole {
                &mut whole
            } else {
                &mut partial
            };
            manifests.extend([root.digest.clone(), platform.manifest]);
            manifests.extend(platform.attestations);
        }
    }
    &partial - &whole
}
