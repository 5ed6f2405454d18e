//! Looks for the images of one registry in the storage of another.

use super::{data_key, has_link, image_of, link_key, tag_key};
use crate::image::{Image, Tag};
use crate::remote::replication::{Link, links};
use crate::site::Site;
use crate::storage::Storage;
use crate::world::trace;

pub(super) fn check(site: &Site) {
    if let Some(remote) = &site.remote {
        check_content(site, remote);
    }
    for link in links(site) {
        check_tags(link);
    }
}

/// Whatever the remote registry has sent, a stored blob matches its digest.
fn check_content(site: &Site, remote: &Site) {
    for image in &remote.model.borrow().images {
        for blob in image.blobs() {
            let stored = site.cluster.storage.content(&data_key(blob));
            if stored.is_some_and(|content| content != blob.content) {
                let problem = format!("the storage has other bytes for {} of {image}", blob.digest);
                trace::violated(&[image.to_string()], problem);
            }
        }
    }
}

/// A copied tag leads to a whole image that it has had at the origin.
fn check_tags(Link { origin, copy, .. }: Link<'_>) {
    let model = origin.model.borrow();
    let storage = &copy.cluster.storage;

    for tag in model
        .attempts
        .tags()
        .iter()
        .filter(|tag| storage.has(&tag_key(tag)))
    {
        let problem =
            match image_of(storage, &model, tag).filter(|image| model.has_had(tag, image.id)) {
                None => format!("the copy of {tag} has an image that this tag has never had"),
                Some(image) if model.was_ever_deleted(image.id) => continue,
                Some(image) => match missing_part(storage, &image) {
                    Some(key) => {
                        format!("the copy of {tag} leads to {image}, and the storage lacks {key}")
                    }
                    None => continue,
                },
            };
        trace::violated(&[tag.to_string()], problem);
    }
}

/// Whether the copy has the whole image that the origin serves under this tag, if it serves one.
pub(crate) fn is_copied(Link { origin, copy, .. }: Link<'_>, tag: &Tag) -> bool {
    let model = origin.model.borrow();
    let served = image_of(&origin.cluster.storage, &model, tag);
    let Some(image) = served.filter(|image| has_link(&origin.cluster.storage, image, &image.top))
    else {
        return true;
    };

    let storage = &copy.cluster.storage;
    image_of(storage, &model, tag).is_some_and(|copied| copied.id == image.id)
        && missing_part(storage, &image).is_none()
}

pub(crate) fn has_tags(site: &Site) -> bool {
    let tags = site.model.borrow().attempts.tags();
    tags.iter()
        .any(|tag| site.cluster.storage.has(&tag_key(tag)))
}

fn missing_part(storage: &Storage, image: &Image) -> Option<String> {
    let mut keys = image
        .blobs()
        .flat_map(|blob| [data_key(blob), link_key(image, blob)]);
    keys.find(|key| !storage.has(key))
}
