//! Looks into the storage, by the layout of the CNCF registry. Unlike a pull, that protects no image, and no cache can hide a loss.

mod copies;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::image::{Blob, Image, ImageId, Repository, Tag};
use crate::model::{Model, Pull, Span};
use crate::site::Site;
use crate::storage::Storage;
use crate::world::{clock, trace};
pub(crate) use copies::{has_tags, is_copied};

const BLOBS: &str = "docker/registry/v2/blobs/sha256/";
const REPOSITORIES: &str = "docker/registry/v2/repositories/";
const UPLOADS: &str = "roadstead/uploads/";

/// Checks that the storage has all that the model promises.
pub(crate) fn check(site: &Site) {
    check_images(site);
    check_quota(site);
    copies::check(site);
}

fn check_images(site: &Site) {
    let storage = &site.cluster.storage;
    let model = site.model.borrow();
    let now = Span::at(clock::now());

    let mut tagged = BTreeSet::new();
    for tag in model.attempts.tags() {
        let found = image_of(storage, &model, &tag);
        // Clients get 404 for a tag whose manifest is deleted.
        let served = found
            .as_ref()
            .filter(|image| has_link(storage, image, &image.top));
        site.check_tag("the storage", &tag, served.map(|image| image.id), now);
        if let Some(image) = &found
            && served.is_none()
            && !model.may_leave_tag(&tag, image.id)
        {
            let problem = format_args!("{tag} has outlasted the deletion of {}", image.id);
            site.violated(image.id, problem);
        }
        tagged.extend(found.map(|image| image.id));
    }

    for image in &model.images {
        check_signature(site, image, now);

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

        if let Some(key) = needed.iter().find(|key| !storage.has(key)) {
            site.violated(
                image.id,
                format_args!(
                    "{} is not whole, although {reason}: the storage lacks {key}",
                    image.id
                ),
            );
        }
    }
}

/// Counts only the layers and configurations of stored images, although a quota counts more.
fn check_quota(site: &Site) {
    let model = site.model.borrow();
    let Some(limit) = model.enforced_quota() else {
        return;
    };

    let is_stored = |image: &&Rc<Image>| {
        image.repository == Repository::Library
            && has_link(&site.cluster.storage, image, &image.top)
    };
    let parts = model
        .images
        .iter()
        .filter(is_stored)
        .flat_map(|image| &image.parts);
    let sizes: BTreeMap<&str, usize> = parts
        .filter(|part| !part.is_manifest())
        .map(|part| (part.digest.as_str(), part.content.len()))
        .collect();

    let used: usize = sizes.values().sum();
    if used as u64 > limit {
        trace::violated(
            &[],
            format_args!("images of {used} bytes exceed the quota of {limit}"),
        );
    }
}

fn check_signature(site: &Site, image: &Image, now: Span) {
    let Some(reason) = site.model.borrow().why_signed(image.id, now) else {
        return;
    };

    let files = image
        .signature_blobs()
        .flat_map(|blob| [data_key(blob), link_key(image, blob)]);
    let mut needed = files.chain(signature_tag_key(image));
    if let Some(key) = needed.find(|key| !site.cluster.storage.has(key)) {
        let id = image.id;
        site.violated(
            id,
            format_args!("{id} has lost its signature, although {reason}: the storage lacks {key}"),
        );
    }
}

pub(crate) fn blobs(site: &Site) -> Vec<String> {
    site.cluster.storage.keys_below(BLOBS)
}

/// The stored images that no tag leads to.
pub(crate) fn untagged_images(site: &Site) -> Vec<Rc<Image>> {
    let storage = &site.cluster.storage;
    let model = site.model.borrow();
    let tagged = tagged_images(storage, &model);

    let mut images = model.images.clone();
    images.retain(|image| {
        !tagged.contains(&image.id)
            && image
                .parts
                .iter()
                .any(|part| !part.is_base_layer() && storage.has(&data_key(part)))
    });
    images
}

fn tagged_images(storage: &Storage, model: &Model) -> BTreeSet<ImageId> {
    let tags = model.attempts.tags();
    let images = tags.iter().filter_map(|tag| image_of(storage, model, tag));
    images.map(|image| image.id).collect()
}

/// Lets the pulls count that no fault has disturbed, and no removal has overtaken. Call it some seconds after the last one.
pub(crate) fn confirm_pulls(site: &Site, round: Span) {
    let storage = &site.cluster.storage;
    let mut model = site.model.borrow_mut();
    let mut pulls = std::mem::take(&mut model.new_pulls);
    if model.faults.overlap(round) {
        return;
    }

    pulls.retain(|Pull { image, tag, .. }| {
        let image = &model.images[image.0];
        has_link(storage, image, &image.top)
            && tag
                .as_ref()
                .is_none_or(|tag| image_of(storage, &model, tag).is_some())
    });
    model.saved_pulls.extend(pulls);
}

/// Describes each upload, each tag that its rule does not keep, and each blob that no image needs, once all periods are over.
pub(crate) fn garbage(site: &Site, keeps_untagged: bool) -> Vec<String> {
    let storage = &site.cluster.storage;
    let model = site.model.borrow();

    let tagged = tagged_images(storage, &model);
    let mut needed = BTreeSet::new();
    for image in &model.images {
        let is_linked = |blob: &Blob| blob.is_manifest() && has_link(storage, image, blob);
        let may_stay = keeps_untagged || model.may_be_in_use(image.id, clock::now());
        let stays = tagged.contains(&image.id) || may_stay && image.blobs().any(is_linked);
        if stays {
            needed.extend(image.blobs().map(data_key));
        }

        let has_tag = signature_tag_key(image).is_some_and(|key| storage.has(&key));
        if stays || has_tag || keeps_untagged && image.signature_blobs().any(is_linked) {
            needed.extend(image.signature_blobs().map(data_key));
        }
    }

    // A mirror or a second site may keep any of them.
    if let Some(remote) = &site.remote {
        for image in &remote.model.borrow().images {
            needed.extend(image.blobs().chain(image.signature_blobs()).map(data_key));
        }
    }

    let describe = |key: &String| {
        let owner = model.images.iter().rfind(|image| {
            image
                .blobs()
                .chain(image.signature_blobs())
                .any(|blob| data_key(blob) == *key)
        });
        owner.map_or_else(|| key.clone(), |image| format!("{key} of {}", image.id))
    };
    let blobs = blobs(site);
    blobs
        .iter()
        .filter(|key| !needed.contains(*key))
        .map(describe)
        .chain(storage.keys_below(UPLOADS))
        .chain(displaced_tags(storage, &model))
        .collect()
}

fn displaced_tags(storage: &Storage, model: &Model) -> Vec<String> {
    let mut tagged = BTreeMap::new();
    for tag in model.attempts.tags() {
        if let Some(image) = image_of(storage, model, &tag)
            && has_link(storage, &image, &image.top)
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

fn image_of(storage: &Storage, model: &Model, tag: &Tag) -> Option<Rc<Image>> {
    model.image_with(str::from_utf8(&storage.content(&tag_key(tag))?).ok()?)
}

fn tag_key(tag: &Tag) -> String {
    format!(
        "{REPOSITORIES}{}/_manifests/tags/{}/current/link",
        tag.repository, tag.name
    )
}

fn signature_tag_key(image: &Image) -> Option<String> {
    image.signature.as_ref()?.tag.as_ref().map(tag_key)
}

fn has_link(storage: &Storage, image: &Image, blob: &Blob) -> bool {
    storage.has(&link_key(image, blob))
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
