//! Compares this site with a peer by the peer's listing and the links in the storage. The records of replication only tell
//! which images were removed here, so it also finds that they are wrong.

mod arrival;
mod completeness;
mod report;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use futures::{StreamExt as _, TryFutureExt as _, stream};
use parking_lot::Mutex;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_repository::read_tags;
use roadstead_storage_driver::{Driver, StoreError, StorePath};

use crate::listing::{ListedImage, Listing};
use crate::peer::Peer;
use crate::record::Key;
use crate::records::Records;
use crate::rules::{Selection, TagChoice};
use crate::wanted;
pub use arrival::{Arrival, WantedImage, arrival};
use completeness::StoredImages;
pub use report::{Difference, DifferenceKind, Report, RepositoryReport};

/// Images that are looked up in the storage at a time.
const AT_ONCE: usize = 16;

/// The images that the rules select, and those among them that this site lacks.
pub async fn preview(peer: &Arc<Peer>, store: &Arc<dyn Driver>) -> Report {
    Box::pin(compare(peer, store, false)).await
}

/// The same, and the images that are not whole at this site.
pub async fn verify(peer: &Arc<Peer>, store: &Arc<dyn Driver>) -> Report {
    let mut report = Box::pin(compare(peer, store, true)).await;
    if report.is_complete() && report.repositories.iter().all(|it| it.tags == 0) {
        let failure = "the rules select no image that the login sees, so nothing was compared; check remoteurl, the \
                       rules and the login's rights";
        report.failures.push(failure.to_owned());
    }
    report
}

async fn compare(peer: &Peer, store: &Arc<dyn Driver>, checks_parts: bool) -> Report {
    let mut report = Report {
        peer: peer.name.clone(),
        repositories: Vec::new(),
        failures: Vec::new(),
    };
    let comparing = Box::pin(fill(&mut report, peer, store, checks_parts));
    let ended = peer.unless_frozen(comparing).await;
    report.failures.extend(ended.err());
    report
}

async fn fill(report: &mut Report, peer: &Peer, store: &Arc<dyn Driver>, checks_parts: bool) {
    let listing = Listing::new(peer, store);
    let (mut names, failure) = listing.repositories().await;
    report.failures.extend(failure);
    let reading =
        async { wanted::read(&**store, wanted::paths(&**store, &peer.name).await?).await };
    let mut wanted = reading.await.unwrap_or_else(|error| {
        let failure = format!("could not read the digests that were read through: {error}");
        report.failures.push(failure);
        BTreeMap::new()
    });
    names.extend(
        wanted
            .keys()
            .filter_map(|it| Some(peer.rules.of_local(it)?.remote)),
    );
    names.sort_unstable();
    names.dedup();
    let records = Records::new(Arc::clone(store));
    let _then_removed_tags_count_as_missing = records.refresh().await;
    for name in &names {
        let Some(selection) = peer.rules.of_remote(name) else {
            continue;
        };
        let stored = StoredImages::new(&listing, &selection, store, checks_parts);
        match repository(
            &listing,
            &selection,
            &stored,
            &records,
            wanted.remove(&selection.local).unwrap_or_default(),
            &mut report.failures,
        )
        .await
        {
            Ok(compared) => report.repositories.push(compared),
            Err(failure) => report.failures.push(failure),
        }
        if listing.is_interrupted() {
            break;
        }
    }
    if report.is_complete() {
        report
            .failures
            .extend(peer.require_other_site().await.err());
    }
}

async fn repository(
    listing: &Listing<'_>,
    selection: &Selection<'_>,
    stored: &StoredImages<'_>,
    records: &Records,
    wanted: Vec<(StorePath, Digest)>,
    failures: &mut Vec<String>,
) -> Result<RepositoryReport, String> {
    let (listed, images) = (listing.repository(selection).await?, Mutex::new(Vec::new()));
    failures.extend(listed.visit(&|image| images.lock().push(image)).await);
    let mut images: Vec<ListedImage> = images.into_inner();
    let local = &selection.local;
    let here = local_tags(stored.store, local).await;
    let here = here.map_err(|error| format!("could not read the tags of {local} here: {error}"))?;
    let is_only_here = |tag: &&Tag| {
        selection.tag(tag) == TagChoice::Take && listed.tags.binary_search(tag).is_err()
    };
    let tags = images.iter().filter(|image| image.tag.is_some()).count();
    let mut report = RepositoryReport {
        remote: selection.remote.clone(),
        local: local.clone(),
        tags,
        referrers: images.len() - tags,
        only_here: here.keys().filter(is_only_here).count(),
        removed_here: 0,
        differences: Vec::new(),
    };
    report.removed_here = leave_out_removed(&mut images, |tag, digest| {
        let removed = || records.get(local, &Key::Tag(tag.clone())).removed;
        !here.contains_key(tag) && removed().as_ref() == Some(digest)
    });
    for (_, digest) in wanted {
        images.push(ListedImage::untagged(&digest));
        images.extend(listed.attachments(&digest).await?);
    }
    images.retain(|it| it.tag.is_some() || !records.is_deleted(local, &it.key()));
    let mut checks = stream::iter(images)
        .map(|image| {
            let tagged = image.tag.as_ref().and_then(|tag| here.get(tag));
            let deleted_here = records.is_deleted(local, &image.key());
            let explain = move |it| Difference { deleted_here, ..it };
            stored
                .difference(image, tagged)
                .map_ok(move |it| it.map(explain))
        })
        .buffer_unordered(AT_ONCE);
    while let Some(checked) = checks.next().await {
        match checked {
            Ok(difference) => report.differences.extend(difference),
            Err(failure) => failures.push(failure),
        }
    }
    report.differences.sort_by(|a, b| a.image.cmp(&b.image));
    report.differences.dedup();
    Ok(report)
}

/// Leaves out the removed tags, and the attachments of images that have no other tag. Returns the number of these tags.
fn leave_out_removed(
    images: &mut Vec<ListedImage>,
    is_removed: impl Fn(&Tag, &Digest) -> bool,
) -> usize {
    let before = images.len();
    images.retain(|it| {
        !it.tag
            .as_ref()
            .is_some_and(|tag| is_removed(tag, &it.digest))
    });
    let removed = before - images.len();
    let tagged = images.iter().filter(|it| it.digest == it.image);
    let tagged: HashSet<Digest> = tagged.map(|it| it.digest.clone()).collect();
    images.retain(|it| tagged.contains(&it.image));
    removed
}

async fn local_tags(store: &dyn Driver, name: &Name) -> Result<HashMap<Tag, Digest>, StoreError> {
    let tags = read_tags(store, name).await?.into_iter();
    let tags = tags.filter_map(|entry| entry.tag().zip(entry.target));
    Ok(tags.collect())
}
