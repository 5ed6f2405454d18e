//! The manifest that a tag with a damaged link stood for.

use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::read_index;
use roadstead_storage_driver::{Driver, StoreError, layout};

/// Digests of different content differ in more hex digits than this: finding content for the other 48 is infeasible.
const CHANGED_DIGITS: usize = 16;

/// The digest that a damaged link of a tag held, if that can be proved. `current` is the digest that it holds now, and
/// `pushed` a further candidate.
///
/// `None` also if the link is not damaged: the store knows its digest, though it may have lost the manifest.
pub async fn intended_target(
    store: &dyn Driver,
    (name, tag): (&Name, &Tag),
    current: Option<&Digest>,
    pushed: Option<&Digest>,
) -> Result<Option<Digest>, StoreError> {
    if let Some(current) = current {
        let traces = [
            layout::revision_link(name, current),
            layout::blob_data(current),
            layout::tag_index(name, tag, current),
        ];
        if store.which_exist(&traces).await?.contains(&true) {
            return Ok(None);
        }
    }
    let history = read_index(store, &layout::tag(name, tag)).await;
    let history = history.or_else(|error| error.into_entry().map(|_damaged| Vec::new()))?;
    let is_near = |other: &&Digest| current.is_some_and(|current| is_near(current, other));
    let near = history.iter().chain(pushed).find(is_near);
    Ok(match (near, history.as_slice()) {
        (Some(near), _) | (None, [near]) => Some(near.clone()),
        (None, _) => None,
    })
}

fn is_near(one: &Digest, other: &Digest) -> bool {
    let pairs = one.hex().bytes().zip(other.hex().bytes());
    let changed = pairs.filter(|(one, other)| one != other).count();
    one.algorithm() == other.algorithm() && changed <= CHANGED_DIGITS
}
