//! Clients add a signature by pushing its tag with one more entry. If they do so at two registries, a copy from one to the
//! other has to keep the entries of both.

use std::borrow::Cow;

use serde_json::Value;

/// The first manifest with the further entries of the second: `first` itself if there are none. `None` if the manifests
/// are of different kinds.
pub fn merge_entries<'a>(first: &'a [u8], second: &[u8]) -> Option<Cow<'a, [u8]>> {
    let mut merged: Value = serde_json::from_slice(first).ok()?;
    let second: Value = serde_json::from_slice(second).ok()?;
    // cosign's tags have layers; the tags that stand in for the referrers API are indexes.
    let list = if merged.get("manifests").is_some() {
        "manifests"
    } else {
        "layers"
    };

    let entries = merged.get_mut(list)?.as_array_mut()?;
    let mut further = second.get(list)?.as_array()?.clone();
    further.retain(|entry| !entries.contains(entry));
    if further.is_empty() {
        return Some(Cow::Borrowed(first));
    }

    entries.append(&mut further);
    serde_json::to_vec(&merged).ok().map(Cow::Owned)
}
