//! Clients add a signature by pushing its tag with one more entry. If they do so at two sites, the tag gets the entries of both.

use bytes::Bytes;
use roadstead_oci::{Algorithm, Digest, Manifest};
use serde_json::Value;

use crate::copy::CopiedImage;

/// The winner's manifest with the loser's further entries, so that both sites make the same bytes. `None` if the loser has
/// none, or the manifests are of different kinds.
pub(super) fn merged(peer: &CopiedImage, own: &[u8], own_wins: bool) -> Option<CopiedImage> {
    let (winner, loser) = if own_wins {
        (own, &*peer.bytes)
    } else {
        (&*peer.bytes, own)
    };
    let mut merged: Value = serde_json::from_slice(winner).ok()?;
    let loser: Value = serde_json::from_slice(loser).ok()?;
    // cosign's tags have layers; the tags that stand in for the referrers API are indexes.
    let list = if merged.get("manifests").is_some() {
        "manifests"
    } else {
        "layers"
    };
    let entries = merged.get_mut(list)?.as_array_mut()?;
    let mut further = loser.get(list)?.as_array()?.clone();
    further.retain(|entry| !entries.contains(entry));
    if further.is_empty() {
        return None;
    }
    entries.append(&mut further);
    let bytes = Bytes::from(serde_json::to_vec(&merged).ok()?);
    Some(CopiedImage {
        digest: Digest::of(Algorithm::CANONICAL, &bytes),
        manifest: Manifest::parse(&bytes, None).ok()?,
        bytes,
        was_here: false,
        downloaded: 0,
    })
}
