//! Clients add a signature by pushing its tag with one more entry. If they do so at two sites, the tag gets the entries of both.

use std::borrow::Cow;

use bytes::Bytes;
use roadstead_oci::{Algorithm, Digest, Manifest, merge_entries};

use crate::copy::CopiedImage;

/// The winner's manifest with the loser's further entries, so that both sites make the same bytes. `None` if the loser has
/// none, or the manifests are of different kinds.
pub(super) fn merged(peer: &CopiedImage, own: &[u8], own_wins: bool) -> Option<CopiedImage> {
    let (winner, loser) = if own_wins {
        (own, &*peer.bytes)
    } else {
        (&*peer.bytes, own)
    };
    let Cow::Owned(merged) = merge_entries(winner, loser)? else {
        return None;
    };

    let bytes = Bytes::from(merged);
    Some(CopiedImage {
        digest: Digest::of(Algorithm::CANONICAL, &bytes),
        manifest: Manifest::parse(&bytes, None).ok()?,
        bytes,
        was_here: false,
        downloaded: 0,
    })
}
