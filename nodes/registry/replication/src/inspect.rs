//! Compares this site with a peer, by the peer's listing and feed and the links in the storage. This site's records only tell
//! which images were removed here, so it also finds that they are wrong.

mod arrival;
mod completeness;
mod fetch;
mod report;

use std::collections::{HashMap, HashSet};
use std::iter::repeat;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::Driver;
use roadstead_tag_rules::subject_of;

use crate::feed::KeptImages;
use crate::listing::{ListedImage, Listing};
use crate::peer::Peer;
use crate::records::Records;
use crate::rules::{Selection, TagChoice};
use crate::version::Target;
use crate::wanted;
pub use arrival::{Arrival, WantedImage, arrival};
use completeness::StoredImages;
pub use fetch::{Fetched, fetch};
pub use report::{Difference, DifferenceKind, Report, RepositoryReport};

/// The images that the rules select, and those among them that this site lacks.
pub async fn preview(peer: &Arc<Peer>, store: &Arc<dyn Driver>) -> Report {
    Box::pin(compare(peer, store, false)).await
}

/// The same, and the images that are not whole at this site.
pub async fn verify(peer: &Arc<Peer>, store: &Arc<dyn Driver>) -> Report {
    let mut report = Box::pin(compare(peer, store, true)).await;
    if report.is_complete() && report.is_empty() {
        let failure = "the rules select no image that the login sees, so nothing was compared; check remoteurl, the \
                       rules and the login's rights";
        report.failures.push(failure.to_owned());
    }
    report
}

async fn compare(peer: &Peer, store: &Arc<dyn Driver>, checks_parts: bool) -> Report {
    let mut report = Report {
        peer: peer.name.clone(),
        lists_all: !checks_parts,
        ..Report::default()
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
    let mut kept = HashMap::new();
    if !listing.is_interrupted() {
        match peer.kept_images(&**store).await {
            Ok(Some(images)) => kept = images,
            Ok(None) => report.listed_only = true,
            Err(failure) => report.failures.push(failure),
        }
    }
    let reading =
        async { wanted::read(&**store, wanted::paths(&**store, &peer.name).await?).await };
    let wanted = reading.await.inspect_err(|error| {
        let failure = format!("could not read the digests that were read through: {error}");
        report.failures.push(failure);
    });
    for (name, files) in wanted.unwrap_or_default() {
        if let Some(selection) = peer.rules.of_local(&name) {
            let images = kept.entry(selection.remote).or_default();
            // The listing has the tags.
            let digests = files.iter().filter_map(|(_, key)| key.digest());
            images.wanted.extend(digests.cloned());
        }
    }
    names.extend(kept.keys().cloned());
    names.sort_unstable();
    names.dedup();
    let records = Records::new(Arc::clone(store));
    let _then_removed_tags_count_as_missing = records.refresh().await;
    for name in &names {
        let Some(selection) = peer.rules.of_remote(name) else {
            continue;
        };
        let stored = StoredImages::new(&listing, &selection, checks_parts);
        let (kept, failures) = (kept.remove(name).unwrap_or_default(), &mut report.failures);
        match Box::pin(repository(&stored, Some(&records), kept, failures)).await {
            Ok(compared) => report.repositories.push(compared),
            Err(failure) => report.failures.push(failure),
        }
        if listing.is_interrupted() {
            break;
        }
    }
    report.loss = first_loss(report, &records).await;
    report.blocked = listing.blocked.into_inner();
    if report.is_complete() {
        report
            .failures
            .extend(peer.require_other_site().await.err());
    }
}

/// With `records`, it leaves out what was removed here and is not in use.
async fn repository(
    stored: &StoredImages<'_>,
    records: Option<&Records>,
    kept: KeptImages,
    failures: &mut Vec<String>,
) -> Result<RepositoryReport, String> {
    let (listing, selection) = (stored.listing, stored.selection);
    let (listed, images) = (listing.repository(selection).await?, Mutex::new(Vec::new()));
    failures.extend(listed.visit(&|image| images.lock().push(image)).await);
    let mut images: Vec<ListedImage> = images.into_inner();
    let local = &selection.local;
    let here = stored.tags().await?;
    let is_only_here = |tag: &&Tag| {
        selection.tag(tag) == TagChoice::Take && listed.tags.binary_search(tag).is_err()
    };
    let tags = images.iter().filter(|image| image.tag.is_some()).count();
    let untagged = &untagged(&kept, selection, &images) | &kept.wanted;
    let mut report = RepositoryReport {
        remote: selection.remote.clone(),
        local: local.clone(),
        tags,
        referrers: images.len() - tags,
        untagged: untagged.len(),
        only_here: here.keys().filter(is_only_here).count(),
        removed_here: 0,
        differences: Vec::new(),
    };
    let is_in_use = |it: &Digest| kept.in_use.contains(it) || kept.wanted.contains(it);
    // A feed has the referrers of the others as manifests.
    for digest in untagged.iter().filter(|it| is_in_use(it)) {
        match listed.attachments(digest).await {
            Ok(attached) => images.extend(attached),
            Err(failure) => failures.push(failure),
        }
    }
    images.extend(untagged.iter().map(|it| ListedImage::new(None, it)));
    if let Some(records) = records {
        report.removed_here = leave_out_removed(&mut images, |image| {
            let record = records.get(local, &image.key());
            let may_go = match &image.tag {
                Some(tag) => {
                    !kept.tags.contains(tag)
                        && !here.contains_key(tag)
                        && record.removed.as_ref() == Some(&image.digest)
                }
                None => !is_in_use(&image.digest) || record.void_use.is_some(),
            };
            may_go && record.state.target == Target::Removed
        });
        images.retain(|it| it.tag.is_some() || !records.is_deleted(local, &it.key()));
    }
    report.differences = stored.differences(images, &here, failures).await;
    for it in &mut report.differences {
        it.deleted_here = records.is_some_and(|records| records.is_deleted(local, &it.key));
    }
    Ok(report)
}

/// The first difference of an image that had arrived, so that no copy is on its way. `records` are from before the
/// comparison, and must say the same afterwards: images arrive and are deleted meanwhile.
async fn first_loss(report: &Report, records: &Records) -> Option<String> {
    let is_lost = |(name, it): &(&Name, &Difference)| {
        !it.is_other_image() && records.get(name, &it.key).digest() == Some(&it.digest)
    };
    let all = report.repositories.iter();
    let all = all.flat_map(|it| repeat(&it.local).zip(&it.differences));
    let mut lost: Vec<_> = all.filter(is_lost).collect();
    let _or_the_earlier_reading = records.refresh().await;
    lost.retain(is_lost);
    lost.first().map(|it| it.1.to_string())
}

/// Leaves out the removed images, and the attachments of no other image. Returns the number of the images' tags.
fn leave_out_removed(
    images: &mut Vec<ListedImage>,
    is_removed: impl Fn(&ListedImage) -> bool,
) -> usize {
    let expected = images
        .iter()
        .filter(|it| it.digest == it.image && !is_removed(it));
    let (expected, mut tags): (HashSet<Digest>, _) =
        (expected.map(|it| it.digest.clone()).collect(), 0);
    images.retain(|it| {
        if it.digest != it.image || !is_removed(it) {
            return expected.contains(&it.image);
        }
        let subject = it.tag.as_ref().and_then(subject_of);
        let is_attached =
            subject.is_some_and(|subject| subject != it.digest && expected.contains(&subject));
        tags += usize::from(it.tag.is_some() && !is_attached);
        is_attached
    });
    tags
}

/// The manifests that the rules select by their digest. An image in use counts also without its tags.
fn untagged(
    kept: &KeptImages,
    selection: &Selection<'_>,
    listed: &[ListedImage],
) -> HashSet<Digest> {
    let mut untagged = kept.manifests.clone();
    untagged.retain(|_| selection.has_all_tags());
    for image in listed {
        if kept.in_use.contains(&image.digest) {
            untagged.insert(image.digest.clone());
        } else {
            untagged.remove(&image.digest);
        }
    }
    untagged
}
