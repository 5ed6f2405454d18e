//! The remote registry: the upstream of a mirror, or a second site. Its clients push to [`Repository::Shared`].

pub(crate) mod mirror;
pub(crate) mod replication;

use std::rc::Rc;

use roadstead_seeded::chance;

use crate::client::{Client, Push};
use crate::image::{Image, Repository, Tag};
use crate::settings::one_of;
use crate::site::Site;

/// One of the few tags that move at the remote registry.
pub(crate) fn moving_tag() -> Tag {
    Tag::new(Repository::Shared, one_of(&["latest", "latest", "stable"]))
}

/// A client moves or deletes a tag there.
pub(crate) async fn change_tag(remote: &Site) {
    let tag = moving_tag();
    if chance::one_in(6) {
        Client::behind_balancer(remote).delete_tag(&tag).await;
    } else {
        push_new(remote, &tag).await;
    }
}

/// Returns the image if its push was acknowledged.
pub(crate) async fn push_new(site: &Site, tag: &Tag) -> Option<Rc<Image>> {
    let image = site.model.borrow_mut().new_image(tag.repository);
    let client = Client::behind_balancer(site);
    let push = Push::new(Rc::clone(&image), Some(tag.clone()), true, 1);
    if !push.finish(client).await {
        return None;
    }

    client.sign(&image).await;
    Some(image)
}
