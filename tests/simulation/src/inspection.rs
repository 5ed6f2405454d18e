//! Looks into the bucket, by the layout of the CNCF registry. Unlike a pull, that protects no image, and no cache can hide a loss.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::bucket::MemoryBucket;
use crate::image::{Blob, Image, Tag};
use crate::model::{Model, Pull, Span};
use crate::site::Site;
use crate::world::clock;

const BLOBS: &str = "docker/registry/v2/blobs/sha256/";
const REPOSITORIES: &str = "docker/registry/v2/repositories/";
const UPLOADS: &str = "roadstead/uploads/";

/// Checks that the bucket has all that the model promises.
pub(crate) fn check(site: &Site) {
    let bucket = site.cluster.bucket.lock();
    let model = site.model.borrow();
    let now = Span::at(clock::now());

    let mut tagged = BTreeSet::new();
    for tag in model.tags() {
        let found = image_of(&bucket, &model, &tag);
        // Clients get 404 for a tag whose manifest is deleted.
        let served = found
            .as_ref()
            .filter(|image| has_link(&bucket, image, &image.top));
        site.check_tag("the bucket", &tag, served.map(|image| image.id), now);
        tagged.extend(found.map(|image| image.id));
    }

    for image in &model.images {
        let mut needed: Vec<String> = image.blobs().map(data_key).collect();
        let links = image.blobs().map(|blob| link_key(image, blob));

        let reason = if let Some(reason) = model.why_pullable(image.id, now) {
            needed.extend(links);
            reason
        } else if tagged.contains(&image.id) && !model.was_ever_deleted(image.id) {
            needed.extend(links);
            "a tag leads to it"
        } else if model.is_restorable(image.id, now) {
            "its deletion can still be undone"
        } else {
            continue;
        };

        if let Some(key) = needed.iter().find(|key| bucket.content(key).is_none()) {
            site.violated(
                image.id,
                format_args!(
                    "{} is not whole, although {reason}: the bucket lacks {key}",
                    image.id
                ),
            );
        }
    }
}

/// Lets the pulls count that no fault has disturbed, and no removal has overtaken. Call it some seconds after the last one.
pub(crate) fn confirm_pulls(site: &Site, round: Span) {
    let bucket = site.cluster.bucket.lock();
    let mut model = site.model.borrow_mut();
    let mut pulls = std::mem::take(&mut model.new_pulls);
    if model.faults.overlap(round) {
        return;
    }

    pulls.retain(|Pull { image, tag, .. }| {
        let image = &model.images[image.0];
        has_link(&bucket, image, &image.top)
            && tag
                .as_ref()
                .is_none_or(|tag| image_of(&bucket, &model, tag).is_some())
    });
    model.saved_pulls.extend(pulls);
}

/// Describes each upload, each tag that its rule does not keep, and each blob that no image needs, once all periods are over.
pub(crate) fn garbage(site: &Site, keeps_untagged: bool) -> Vec<String> {
    let bucket = site.cluster.bucket.lock();
    let model = site.model.borrow();

    let mut needed = BTreeSet::new();
    for image in model
        .tags()
        .iter()
        .filter_map(|tag| image_of(&bucket, &model, tag))
    {
        needed.extend(image.blobs().map(data_key));
    }
    for image in &model.images {
        let has_manifest = image
            .blobs()
            .any(|blob| blob.is_manifest() && has_link(&bucket, image, blob));
        if has_manifest && (keeps_untagged || model.may_be_in_use(image.id, clock::now())) {
            needed.extend(image.blobs().map(data_key));
        }
    }

    let describe = |key: &String| {
        let owner = model
            .images
            .iter()
            .rfind(|image| image.blobs().any(|blob| data_key(blob) == *key));
        owner.map_or_else(|| key.clone(), |image| format!("{key} of {}", image.id))
    };
    let blobs = bucket
        .keys_below(BLOBS)
        .filter(|key| !needed.contains(*key));
    blobs
        .map(describe)
        .chain(bucket.keys_below(UPLOADS).cloned())
        .chain(displaced_tags(&bucket, &model))
        .collect()
}

fn displaced_tags(bucket: &MemoryBucket, model: &Model) -> Vec<String> {
    let mut tagged = BTreeMap::new();
    for tag in model.tags() {
        if let Some(image) = image_of(bucket, model, &tag)
            && has_link(bucket, &image, &image.top)
        {
            tagged.insert(image.id, tag);
        }
    }

    tagged
        .iter()
        .filter(|(image, _)| model.is_displaced(**image, tagged.keys().copied()))
        .map(|(image, tag)| format!("{tag} of {image}"))
        .collect()
}

fn image_of(bucket: &MemoryBucket, model: &Model, tag: &Tag) -> Option<Rc<Image>> {
    let key = format!(
        "{REPOSITORIES}{}/_manifests/tags/{}/current/link",
        tag.repository, tag.name
    );
    model.image_with(str::from_utf8(bucket.content(&key)?).ok()?)
}

fn has_link(bucket: &MemoryBucket, image: &Image, blob: &Blob) -> bool {
    bucket.content(&link_key(image, blob)).is_some()
}

fn link_key(image: &Image, blob: &Blob) -> String {
    let kind = if blob.is_manifest() {
        "_manifests/revisions"
    } else {
        "_layers"
    };
    format!(
        "{REPOSITORIES}{}/{kind}/sha256/{}/link",
        image.repository,
        blob.digest.hex()
    )
}

fn data_key(blob: &Blob) -> String {
    format!("{BLOBS}{0:.2}/{0}/data", blob.digest.hex())
}
