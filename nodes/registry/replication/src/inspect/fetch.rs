//! `roadstead replication fetch`: finds what this site lacks of an image or a repository, and has the leader copy it.

use std::sync::Arc;
use std::time::Duration;

use roadstead_mirror::ImageName;
use roadstead_oci::{Name, Reference};
use roadstead_storage_driver::{Driver, StoreError};
use tokio::time::{Instant, sleep};

use super::{Difference, DifferenceKind, StoredImages, differences, local_tags, repository};
use crate::listing::{ListedImage, Listing};
use crate::peer::Peer;
use crate::pending::{Request, request};
use crate::record::Key;
use crate::rules::{Selection, TagChoice};
use crate::wanted;

/// Each look reads the tags of the repository.
const PAUSE: Duration = Duration::from_millis(500);

/// Returns the number of tags and manifests that have arrived, and those that still differ after `limit`. `None` if the
/// peer's rules do not select the image, or the peer lacks it.
pub async fn fetch(
    peer: &Peer,
    store: &Arc<dyn Driver>,
    image: &ImageName,
    limit: Duration,
) -> Result<Option<(usize, Vec<Difference>)>, String> {
    let Some(selection) = peer.rules.of_local(&image.repository) else {
        return Ok(None);
    };
    let (listing, name, began) = (Listing::new(peer, store), &selection.local, Instant::now());
    let stored = StoredImages::new(&listing, &selection, store, true);
    let finding = Box::pin(lacking(peer, (&listing, &selection), &stored, image));
    let Some(mut left) = peer.unless_frozen(finding).await?? else {
        return Ok(None);
    };
    // A tag with another image stays as it is.
    let is_different = |it: &Difference| matches!(it.kind, DifferenceKind::Different { .. });
    let count = left.len();
    let mut different: Vec<_> = left.extract_if(.., |it| is_different(it)).collect();
    if !left.is_empty() {
        ask_leader(&**store, peer, name, &left).await?;
    }
    while !left.is_empty() && began.elapsed() < limit {
        sleep(PAUSE).await;
        let images = left
            .iter()
            .map(|it| ListedImage::new(it.key.tag().cloned(), &it.digest));
        left = check(&stored, name, images.collect()).await?;
        different.extend(left.extract_if(.., |it| is_different(it)));
    }
    left.append(&mut different);
    Ok(Some((count - left.len(), left)))
}

async fn lacking(
    peer: &Peer,
    (listing, selection): (&Listing<'_>, &Selection<'_>),
    stored: &StoredImages<'_>,
    image: &ImageName,
) -> Result<Option<Vec<Difference>>, String> {
    let Some(reference) = &image.reference else {
        let kept = peer.kept_images(stored.store).await?;
        let kept = kept.and_then(|mut it| it.remove(&selection.remote));
        let mut failures = Vec::new();
        let found = repository(
            listing,
            selection,
            stored,
            None,
            kept.unwrap_or_default(),
            &mut failures,
        )
        .await?;
        let found = (found.tags + found.untagged > 0).then_some(found.differences);
        return failures.pop().map_or(Ok(found), Err);
    };
    if matches!(reference, Reference::Tag(tag) if selection.tag(tag) == TagChoice::Skip) {
        return Ok(None);
    }
    let resolved = listing.resolve(&selection.remote, reference).await;
    let Some(resolved) = resolved.map_err(|error| error.to_string())? else {
        return Ok(None);
    };
    let mut images = listing
        .repository(selection)
        .await?
        .attachments(&resolved.digest)
        .await?;
    let tag = Key::from(reference.clone()).tag().cloned();
    images.push(ListedImage::new(tag, &resolved.digest));
    check(stored, &selection.local, images).await.map(Some)
}

async fn check(
    stored: &StoredImages<'_>,
    name: &Name,
    images: Vec<ListedImage>,
) -> Result<Vec<Difference>, String> {
    let here = local_tags(stored.store, name).await?;
    let mut failures = Vec::new();
    let found = differences(stored, images, &here, &mut failures).await;
    failures.pop().map_or(Ok(found), Err)
}

/// The feed or the next listing brings the tags. Digests, and the images of stored tags, need a file, as after a read-through.
async fn ask_leader(
    store: &dyn Driver,
    peer: &Peer,
    name: &Name,
    lacking: &[Difference],
) -> Result<(), String> {
    let here = local_tags(store, name).await?;
    let references = lacking
        .iter()
        .flat_map(|it| [it.key.to_string(), it.digest.to_string()]);
    let fetch = Request::Fetch {
        repository: name.clone(),
        references: references.collect(),
    };
    request(store, fetch).await.map_err(|it| it.to_string())?;
    let by_digest = lacking
        .iter()
        .filter(|it| it.key.tag().is_none_or(|tag| here.contains_key(tag)));
    let files = by_digest.map(|it| wanted::file(&peer.name, name, &it.digest));
    let files: Result<Vec<_>, StoreError> = files.collect();
    let saving = async { store.put(files?).await };
    saving
        .await
        .map_err(|error| format!("could not queue the copies: {error}"))
}
